//! A group moves to another store, from [`Rules::V3`](crate::Rules) on. The old store need not work any more.
//!
//! The group is closed, and takes a full checkpoint in the new store once all its owners have opened that. The commit changes the store
//! and rolls the group back to that checkpoint, so nothing that follows depends on the old store or on a node that has only that (C5).

use super::Group;
use crate::command::Outcome;
use crate::sets::list;
use crate::state::ClusterState;
use crate::validate;
use ringfleet_abi::Incarnation;
use ringfleet_control::durability::StoreReport;
use ringfleet_control::{Refusal, RefusalCode};
use std::collections::BTreeSet;

/// Stores that a group remembers having left, and that a node is remembered to have opened.
const STORES_MAX: usize = 64;

fn remember(stores: &mut Vec<String>, id: &str) {
    stores.retain(|known| known != id);
    stores.push(id.to_owned());
    stores.drain(..stores.len().saturating_sub(STORES_MAX));
}

impl Group {
    /// The checkpoint in the new store has just been committed.
    pub(super) fn finish_move(&mut self, index: u64) {
        let Some(to) = self.moving_to.take() else { return };
        let cause = format!("it moved to the store at {}", to.location);
        remember(&mut self.former_stores, &std::mem::replace(&mut self.store, to).id);
        self.checkpoints.drain(..self.checkpoints.len().saturating_sub(1));
        self.roll_back(index, cause);
    }
}

impl ClusterState {
    /// Begins a move. A move to the group's own store cancels one.
    pub(super) fn move_group(&mut self, index: u64, name: &str, to: &StoreReport) -> Result<Outcome, Refusal> {
        validate::store(to)?;
        let Some(group) = self.groups.get_mut(name) else { return Err(self.no_group(name)) };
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

    pub(super) fn store_opened(&mut self, index: u64, incarnation: u64, id: &str) {
        let is_known = self
            .groups
            .values()
            .flat_map(|group| group.moving_to.iter().chain([&group.store]))
            .any(|store| store.id == id);
        let member = self.members.values_mut().find(|member| member.is_alive() && member.incarnation == incarnation);
        if let Some(member) = member.filter(|_| is_known) {
            remember(&mut member.placement.opened_stores, id);
            self.capacity_added(index);
            self.place_pending(index);
        }
    }

    /// The owners that have yet to open the store that the group moves to. `None` if it does not move.
    fn unprepared(&self, group: &Group) -> Option<BTreeSet<&str>> {
        let to = group.moving_to.as_ref()?;
        let owners = self.owners_of(group).shards.into_keys().filter_map(|owner| self.live(Incarnation(owner)));
        Some(owners.filter(|member| !member.has_store(to)).map(|member| member.name.as_str()).collect())
    }

    /// Whether a cut that began now would be the one in the new store.
    pub(super) fn can_move(&self, group: &Group) -> bool {
        self.unprepared(group).is_some_and(|nodes| nodes.is_empty())
    }

    pub(super) fn move_problem(&self, group: &Group) -> Option<String> {
        let nodes = self.unprepared(group).filter(|nodes| !nodes.is_empty())?;
        Some(format!(
            "waiting for {} to open the store at {} (their logs say why, unless they need an upgrade; `--move-to {}` cancels)",
            list(nodes),
            group.moving_to.as_ref()?.location,
            group.store.location
        ))
    }
}
