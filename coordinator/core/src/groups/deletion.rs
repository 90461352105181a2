//! A durable set is deleted after a final checkpoint, which commits what its clients were told of and what it has published (C5).
//!
//! The set is closed to clients and stays active meanwhile, so nodes need not know why.

use super::{Group, Groups};
use crate::placement::{Placement, SetRecord};
use std::collections::BTreeSet;

/// The checkpoints that a deletion causes: the final one, and the first without the set.
const CHECKPOINTS_PER_DELETION: u16 = 2;
/// Bounds the checkpoints beyond `keep`, in case deletions follow each other more closely than the group's interval.
const SPARED_MAX: u16 = 64;

impl Group {
    /// Whether deleting `set` now would lose something that was acknowledged before the record `since`.
    fn has_uncommitted(&self, set: u16, since: u64, placement: &Placement, has_topics: bool) -> bool {
        // A recovery has only what is stored. But its replay publishes again, and sends to the sets that stay.
        let replay_matters = || {
            let stays = |other: &u16| *other != set && !self.deleting.contains_key(other);
            self.has_journal(placement) && (has_topics || self.sets.iter().any(stays))
        };
        self.stores(set) && self.committed() < since && (!self.is_recovering() || replay_matters())
    }
}

impl Groups {
    /// Whether a set must wait for a checkpoint that begins with the record `since` or later. `with_topics` names the groups that have topics.
    pub(crate) fn has_uncommitted(
        &self,
        set: &SetRecord,
        since: u64,
        placement: &Placement,
        with_topics: &BTreeSet<&str>,
    ) -> bool {
        let Some((name, group)) = set.group().zip(self.of(set)) else { return false };
        group.has_uncommitted(set.set, since, placement, with_topics.contains(name))
    }

    /// Closes a set and asks for its final checkpoint. A repeat changes nothing.
    pub(crate) fn begin_deletion(&mut self, index: u64, set: &SetRecord) {
        if let Some(group) = self.of_mut(set).filter(|group| !group.deleting.contains_key(&set.set)) {
            group.deleting.insert(set.set, index);
            group.cut_wanted = true;
            self.spare_for_deletion(set);
        }
    }

    /// Whoever deletes sets in order to restore an older checkpoint must still find it.
    pub(crate) fn spare_for_deletion(&mut self, set: &SetRecord) {
        set.group().into_iter().for_each(|name| self.spare(name, CHECKPOINTS_PER_DELETION));
    }

    /// Retains so many more checkpoints until the next periodic one.
    pub(crate) fn spare(&mut self, name: &str, count: u16) {
        if let Some(group) = self.by_name.get_mut(name) {
            group.spared = (group.spared + count).min(SPARED_MAX);
        }
    }

    pub(crate) fn is_deleting(&self, set: &SetRecord) -> bool {
        self.of(set).is_some_and(|group| group.deleting.contains_key(&set.set))
    }

    /// The names of the closed sets that need wait no longer.
    pub(crate) fn due_deletions(&self, placement: &Placement, with_topics: &BTreeSet<&str>) -> Vec<String> {
        let closed = self.by_name.values().flat_map(|group| &group.deleting);
        let closed = closed.map(|(&set, &since)| (&placement.sets()[set], since));
        let due = closed.filter(|&(set, since)| !self.has_uncommitted(set, since, placement, with_topics));
        due.map(|(set, _)| set.name().to_owned()).collect()
    }
}
