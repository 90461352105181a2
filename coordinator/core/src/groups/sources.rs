//! Whose parts and streams a recovering node needs, so that not every node reads all of them. Kept from [`Rules::V3`](crate::Rules) on.
//!
//! A part or a stream has only shards that its writer owned. A node seals every stream that it reads, so each stream with a shard's
//! messages is still sealed before that shard is restored (C5).

use super::Group;
use crate::placement::Placement;
use ringfleet_abi::ShardId;
use ringfleet_control::durability::Sources;
use std::collections::{BTreeMap, BTreeSet};

record! {
    /// What has happened since the cut of the last committed checkpoint.
    pub(super) struct History {
        /// By packed shard id: the incarnations that have given it up or lost it.
        former_owners: BTreeMap<u32, BTreeSet<u64>>,
        /// The incarnations whose parts have messages in flight.
        senders: Vec<u64>,
    }
}

impl History {
    /// At a commit. No shard has changed its owner since the cut.
    pub(super) const fn new(senders: Vec<u64>) -> Self {
        Self { former_owners: BTreeMap::new(), senders }
    }
}

impl Group {
    /// An incarnation has given up or lost a shard.
    pub(super) fn remember_owner(&mut self, shard: ShardId, incarnation: u64) {
        if let Some(history) = &mut self.history {
            history.former_owners.entry(shard.pack()).or_default().insert(incarnation);
        }
    }

    pub(super) fn sources(&self, incarnation: u64, placement: &Placement) -> Option<Sources> {
        let (history, recovery) = (self.history.as_ref()?, self.recovery.as_ref().filter(|_| self.is_recovering())?);
        let shards = self.shards(placement);
        let own = shards.filter(|(_, record)| record.owner.is_some_and(|owner| owner.incarnation == incarnation));
        let former = own.filter_map(|(shard, _)| history.former_owners.get(&shard.pack())).flatten().copied();
        let owners: BTreeSet<u64> = former.chain([incarnation]).collect();
        Some(Sources { recovery: recovery.id, owners: owners.into_iter().collect(), senders: history.senders.clone() })
    }
}
