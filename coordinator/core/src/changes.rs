//! Which parts of the view changed last, so that who follows it is sent those and no others (C1).
//!
//! ```text
//!   a record changes a member, a set, a shard --> ClusterState::note(index, part): the only place that raises the placement index
//!   who has the view of index h               --> the parts noted after h, as they are now: there, or gone
//!             h is before all that is remembered --> nothing: the whole view is sent
//! ```
//! This is part of the state: every coordinator remembers the same, also after a snapshot, so a new leader goes on where the last one was.
//! Whatever is forgotten costs a longer answer and nothing else. That no change goes unnoted is looked at after every record
//! ([`ClusterState::check_since`]), and once more by whoever puts a change and a view together (`NodeView::changed`).

use crate::limits::CHANGES_KEPT;
use crate::query::{member_view, set_view, shard_view};
use crate::state::ClusterState;
use ringfleet_abi::ShardId;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_control::ViewChange;
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

record! {
    /// A part of the view.
    #[derive(Copy, PartialOrd, Ord)]
    pub(crate) enum Part {
        Coordinators,
        /// By node id.
        Member(u32),
        /// By set id.
        Set(u16),
        /// By packed shard id.
        Shard(u32),
        Migrations,
        Groups,
        /// Not in the view: nodes read the tables after each one.
        Tables,
        /// Not in the view: nodes get the durable topics before it.
        Topics,
        /// The same for grants and bounds on actors.
        Borders,
    }
}

record! {
    /// What is remembered.
    #[derive(Default)]
    pub struct Changes {
        /// Nothing that changed after this record is forgotten.
        from_index: u64,
        /// By the record that changed it.
        parts: BTreeSet<(u64, Part)>,
    }
}

impl Changes {
    fn note(&mut self, index: u64, part: Part) {
        self.parts.insert((index, part));
        if self.parts.len() > CHANGES_KEPT
            && let Some((oldest, _)) = self.parts.pop_first()
        {
            self.from_index = oldest;
        }
    }

    /// What changed after the record at `index`, once each; `None` if some of it is forgotten.
    fn since(&self, index: u64) -> Option<BTreeSet<Part>> {
        let after = (index + 1, Part::Coordinators);
        (index >= self.from_index).then(|| self.parts.range(after..).map(|&(_, part)| part).collect())
    }

    /// Hashes the youngest of them.
    pub(crate) fn hash_recent(&self, kept: usize, hasher: &mut impl Hasher) {
        hasher.write_usize(self.parts.len().min(kept));
        self.parts.iter().rev().take(kept).for_each(|noted| noted.hash(hasher));
    }
}

impl ClusterState {
    /// The record at `index` changes this part of the view.
    pub(crate) fn note(&mut self, index: u64, part: Part) {
        self.view_index = index;
        self.changes.note(index, part);
    }

    /// What changed since the view of `from_index`, and the `digest` of the view now, which all who ask share. `None`: the whole view is
    /// needed, because there was none or too much is forgotten.
    #[must_use]
    pub fn view_change(&self, from_index: u64, digest: u64) -> Option<ViewChange> {
        let mut parts = self.changes.since(from_index).filter(|_| from_index > 0)?;
        if is_on(Mutant::ChangeUntold) {
            parts.pop_last();
        }
        let mut change = ViewChange { from_index, index: self.view_index, digest, ..ViewChange::default() };
        for part in parts {
            match part {
                Part::Coordinators => change.coordinators = Some(self.coordinator_views()),
                Part::Migrations => change.migrations = Some(self.migration_views()),
                Part::Tables | Part::Topics | Part::Borders => {}
                Part::Groups => change.groups = Some(self.group_views()),
                Part::Member(node) => match self.members.get(&node).filter(|member| member.is_alive()) {
                    Some(member) => change.members.push(member_view(member)),
                    None => change.members_gone.push(node),
                },
                Part::Set(set) => match self.sets.get(&set) {
                    Some(record) => change.sets.push(set_view(record)),
                    None => change.sets_gone.push(set),
                },
                Part::Shard(packed) => match self.shards.get(&packed) {
                    Some(record) => change.shards.push(shard_view(ShardId::unpack(packed), record)),
                    None => change.shards_gone.push(packed),
                },
            }
        }
        Some(change)
    }
}
