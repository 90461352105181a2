//! Counts each co-located shard on the worker of the shard that it follows, where it will end up.
//!
//! A rebalance that counted it where it is would move shards away from their own followers, or from those that are about to leave, without end.

use super::{Planning, Residence};
use ringfleet_abi::SetId;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Followers {
    /// What a shard weighs beyond itself, by packed id: the number of its followers, or -1 for a follower.
    extra: BTreeMap<u32, i32>,
    /// The sum of `extra` over the shards that each worker will own.
    by_worker: BTreeMap<Residence, i32>,
}

impl Followers {
    pub(super) fn of(planning: Planning<'_>, homes: &BTreeMap<u32, Residence>) -> Self {
        let mut followers = Self::default();
        for set in planning.sets.all().filter(|set| set.definition.colocate_with.is_some()) {
            for (shard, _) in planning.shards.resident(SetId(set.set)) {
                let Some(partner) = planning.sets.partner(set, shard.pack()) else { continue };
                followers.extra.insert(shard.pack(), -1);
                *followers.extra.entry(partner).or_default() += 1;
            }
        }
        for (shard, extra) in &followers.extra {
            let Some(&home) = homes.get(shard) else { continue };
            *followers.by_worker.entry(home).or_default() += extra;
        }
        followers
    }

    pub(super) fn moved(&mut self, shard: u32, from: Option<Residence>, to: Residence) {
        let Some(&extra) = self.extra.get(&shard) else { return };
        for (worker, change) in from.map(|from| (from, -extra)).into_iter().chain([(to, extra)]) {
            *self.by_worker.entry(worker).or_default() += change;
        }
    }

    /// What to add to a worker's count of other sets' shards. The followers of `own` shards belong to those, and do not count.
    pub(super) fn corrections(&self, own: impl Iterator<Item = (u32, Residence)>) -> impl Fn(Residence) -> i32 {
        let mut of_own: BTreeMap<Residence, i32> = BTreeMap::new();
        own.for_each(|(shard, home)| *of_own.entry(home).or_default() += self.extra.get(&shard).unwrap_or(&0));
        move |worker| self.by_worker.get(&worker).unwrap_or(&0) - of_own.get(&worker).unwrap_or(&0)
    }
}
