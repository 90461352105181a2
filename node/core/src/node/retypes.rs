//! The shell's side of a change that pauses a set. `durability::retype` has the steps.

use std::sync::Arc;

use ringfleet_abi::{SetId, ShardId, ShardIndex};

use super::NodeProto;
use crate::durability::Captured;

impl NodeProto {
    /// Pauses and captures the shards of a set. Returns false while an earlier change of the set is under way.
    pub fn begin_retype(&mut self, set: SetId, ticket: u64) -> bool {
        self.durable.begin_retype(set, ticket, self.now.mono_ns)
    }

    /// The next set that is captured, or cannot be.
    pub fn poll_captured(&mut self) -> Option<Captured> {
        self.durable.poll_captured()
    }

    /// Takes the images of a captured set in their new layout.
    pub fn handle_converted(&mut self, set: SetId, ticket: u64, images: Vec<(ShardId, Arc<Vec<u8>>)>) {
        self.durable.handle_converted(set, ticket, images);
    }

    /// Gives a set the version with this ticket, and its shards their converted images. Returns false while an earlier change of the set
    /// is under way.
    pub fn commit_retype(&mut self, set: SetId, ticket: u64) -> bool {
        let is_taken = self.durable.commit_retype(set, ticket, self.now.mono_ns);
        // A set without shards here gets its type before the next view can make this node the target of a migration.
        // The other sets must see that view first.
        self.advance_retypes(Some(set));
        is_taken
    }

    /// Lets a set go on as it was.
    pub fn abort_retype(&mut self, set: SetId, ticket: u64) {
        self.durable.abort_retype(set, ticket);
    }

    /// Whether a set has its new type and waits for its tables. With `may_open` it goes on.
    pub fn open_retyped(&mut self, set: SetId, may_open: bool) -> bool {
        self.durable.open_retyped(set, may_open)
    }

    /// Whether a change of the set is under way.
    #[must_use]
    pub fn is_retyping(&self, set: SetId) -> bool {
        self.durable.is_retyping(set)
    }

    /// Returns whether anything happened.
    pub(super) fn advance_retypes(&mut self, only: Option<SetId>) -> bool {
        let sets = self.with_durable(|durable, cx| durable.advance_retypes(only, cx));
        for &set in &sets {
            let shards = self.residence.set(set).map_or(0, |it| it.shards);
            (0..shards).for_each(|index| self.reconcile(ShardId::new(set, ShardIndex(index))));
        }
        !sets.is_empty()
    }
}
