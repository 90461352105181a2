//! A group moves to another store, from [`Rules::V3`](crate::Rules) on. The old store need not work any more.
//!
//! The group is closed, and takes a full checkpoint in the new store once all its owners have opened that. The commit changes the store
//! and rolls the group back to that checkpoint, so nothing that follows depends on the old store or on a node that has only that (C5).

use super::{Group, Groups};
use crate::names::list;
use crate::outcome::Outcome;
use crate::placement::{Placement, remember_store};
use crate::validate;
use ringfleet_control::durability::StoreReport;
use ringfleet_control::{Refusal, RefusalCode};
use std::collections::BTreeSet;

impl Group {
    /// The checkpoint in the new store has just been committed.
    pub(super) fn finish_move(&mut self, index: u64) {
        let Some(to) = self.moving_to.take() else { return };
        let cause = format!("it moved to the store at {}", to.location);
        remember_store(&mut self.former_stores, &std::mem::replace(&mut self.store, to).id);
        self.checkpoints.drain(..self.checkpoints.len().saturating_sub(1));
        self.roll_back(index, cause);
    }

    /// The owners that have yet to open the store that the group moves to. `None` if it does not move.
    fn unprepared<'a>(&'a self, placement: &'a Placement) -> Option<BTreeSet<&'a str>> {
        let to = self.moving_to.as_ref()?;
        let owners = self.live_owners(placement);
        Some(owners.filter(|member| !member.has_store(to)).map(|member| member.name.as_str()).collect())
    }

    /// Whether a cut that began now would be the one in the new store.
    pub(super) fn can_move(&self, placement: &Placement) -> bool {
        self.unprepared(placement).is_some_and(|nodes| nodes.is_empty())
    }

    pub(super) fn move_problem(&self, placement: &Placement) -> Option<String> {
        let nodes = self.unprepared(placement).filter(|nodes| !nodes.is_empty())?;
        Some(format!(
            "waiting for {} to open the store at {} (their logs say why, unless they need an upgrade; `--move-to {}` cancels)",
            list(nodes),
            self.moving_to.as_ref()?.location,
            self.store.location
        ))
    }
}

impl Groups {
    /// Begins a move. A move to the group's own store cancels one.
    pub(crate) fn begin_move(&mut self, index: u64, name: &str, to: &StoreReport) -> Result<Outcome, Refusal> {
        validate::store(to)?;
        let Some(group) = self.by_name.get_mut(name) else { return Err(self.unknown(name)) };
        let to = (to.id != group.store.id).then(|| to.clone());
        if to.is_some() && group.is_recovering() {
            let message = format!(
                "group `{name}` is recovering, so its state is only in its present store; try again afterwards"
            );
            return Err(Refusal::new(RefusalCode::Recovering, message));
        }
        if group.moving_to != to {
            group.moving_to = to;
            group.cut_again(index);
        }
        Ok(Outcome::Requested { index })
    }

    /// The name, folder and store of each group.
    pub(crate) fn homes(&self) -> impl Iterator<Item = (&str, &str, &StoreReport)> {
        self.by_name.iter().map(|(name, group)| (name.as_str(), group.prefix.as_str(), &group.store))
    }

    /// Each group with its store, and with the one that it moves to.
    pub(crate) fn stores(&self) -> impl Iterator<Item = (&str, &StoreReport)> {
        let groups = self.by_name.iter();
        groups.flat_map(|(name, group)| group.moving_to.iter().chain([&group.store]).map(|it| (name.as_str(), it)))
    }

    /// Whether a group uses the store with this identity, or moves to it.
    pub(crate) fn has_store(&self, id: &str) -> bool {
        self.stores().any(|(_, store)| store.id == id)
    }
}
