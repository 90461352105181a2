//! The sizes of hashed shards' tables (C9). The worker's part is `device/growth.cuh`, and the copies are made by [`crate::resizer`].
//!
//! A shard has two tables while it moves from one to the other. Its request is denied only when no memory is about to be freed, because a
//! denial may end in `shard_full`, which is final.

use std::collections::{BTreeMap, BTreeSet};

use ringfleet_abi::{KeySpace, ShardId, ShardIndex, WorkerIndex};
use ringfleet_kernels::layout::{Growth, ShardEntry};

use super::{Extent, Outcome, Owner, TableWrite, Tables, reached};

/// Places of a new shard. The coordinator's planner reserves as many (`node/src/usage.rs`).
const FIRST_PLACES: u32 = 64;
/// A table shrinks when it has this many places for each actor, and is then at most a quarter full.
const SPARSE: u64 = 16;

/// The places that a shard of at most so many actors begins with.
pub(super) fn first_places(actors_max: u32) -> u32 {
    (2 * actors_max.clamp(2, FIRST_PLACES / 2)).next_power_of_two()
}

#[derive(Debug, Default)]
pub(super) struct Resizing {
    /// The tables that shards are moving into.
    next: BTreeMap<ShardId, Extent>,
    /// Those of them that were offered to a running shard: its worker, and the version that carries the offer.
    offers: BTreeMap<ShardId, (WorkerIndex, u32)>,
    /// Shards that were told that they cannot grow.
    denied: BTreeSet<ShardId>,
    /// Shards that have changed tables since the last [`Tables::shrink`], which spares them.
    recent: BTreeSet<ShardId>,
}

impl Tables {
    /// Takes memory for another table of a hashed shard. Returns it as the device names it: `base << 32 | capacity`.
    pub(crate) fn begin_resize(&mut self, shard: ShardId, capacity: u32) -> Option<u64> {
        let (set, Owner::Owned { extent, .. }) = (self.set(shard.set)?, self.owner(shard)?) else { return None };
        let (units, end) = (set.units(capacity), extent.base + set.units(extent.capacity));
        let base = self.loans.reclaim_for(&mut self.arena, |arena| arena.take_successor(units, end))?;
        let before = self.resizing.next.insert(shard, Extent { base, capacity });
        assert!(before.is_none(), "C9: a shard moves into one table at a time");
        Some(base << 32 | u64::from(capacity))
    }

    /// Frees the table that the shard does not use, if it has two.
    pub(crate) fn finish_resize(&mut self, shard: ShardId, has_moved: bool) {
        let Some(mut unused) = self.resizing.next.remove(&shard) else { return };
        if has_moved && let Some(Owner::Owned { worker, epoch, extent }) = self.owner(shard) {
            self.set_owner(shard, Owner::Owned { worker, epoch, extent: unused });
            self.resizing.recent.insert(shard);
            unused = extent;
        }
        self.give_back(shard, unused);
    }

    /// Whether the shard's table may change at any moment. No transfer begins then.
    pub(crate) fn has_offer(&self, shard: ShardId) -> bool {
        self.resizing.offers.contains_key(&shard)
    }

    /// Answers the shards that have asked for larger tables; `requests` is by index. `busy` are in transfers. Returns whether some request
    /// must be looked at again.
    pub(crate) fn answer_requests(&mut self, requests: &[Growth], busy: &[ShardId]) -> bool {
        let has_asked = |index: u32| requests.get(index as usize).is_some_and(|growth| growth.pending != 0);
        let asking: Vec<_> = self.hashed_shards().filter(|&(_, index, _)| has_asked(index)).collect();
        let mut is_any_left = false;
        for (shard, _, capacity) in asking {
            if self.has_offer(shard) || busy.contains(&shard) {
                is_any_left = true;
            } else if !capacity.checked_mul(2).is_some_and(|capacity| self.offer(shard, capacity)) {
                if self.is_freeing() {
                    is_any_left = true;
                } else {
                    self.deny(shard);
                }
            }
        }
        is_any_left
    }

    /// The shards whose workers have answered their offers, each with its index.
    pub(crate) fn offers_seen(&self, seen: impl Fn(WorkerIndex) -> u32) -> Vec<(ShardId, u32)> {
        let answered = self.resizing.offers.iter().filter(|&(_, &(worker, version))| reached(seen(worker), version));
        answered.filter_map(|(&shard, _)| Some((shard, self.index_of(shard)?))).collect()
    }

    /// Ends an offer, given the shard's entry as its worker has left it.
    pub(crate) fn settle_offer(&mut self, shard: ShardId, entry: &ShardEntry) {
        self.resizing.offers.remove(&shard);
        let Some(next) = self.resizing.next.get(&shard).copied() else { return };
        let has_moved = u64::from(entry.base) == next.base;
        self.finish_resize(shard, has_moved);
        if has_moved {
            return;
        }
        // A shard that is closed has not seen the offer. One that declines a larger table would ask again at once.
        if entry.worker != u32::MAX && next.capacity > entry.capacity {
            self.deny(shard);
        } else {
            self.tell_growth(shard, true);
        }
    }

    /// Lets shards that were denied ask again, if there is room for them now.
    pub(crate) fn reconsider(&mut self) {
        if self.resizing.denied.is_empty() {
            return;
        }
        let largest = self.arena.largest();
        let fits = |&(shard, _, capacity): &(ShardId, u32, u32)| {
            let units = self.set(shard.set).zip(capacity.checked_mul(2)).map(|(set, capacity)| set.units(capacity));
            self.resizing.denied.contains(&shard) && units.is_some_and(|units| units <= largest)
        };
        let fitting: Vec<_> = self.hashed_shards().filter(fits).collect();
        for (shard, ..) in fitting {
            self.resizing.denied.remove(&shard);
            self.tell_growth(shard, true);
        }
    }

    /// Whether any table is larger than a new one.
    pub(crate) fn has_grown(&self) -> bool {
        self.hashed_shards().any(|(_, _, capacity)| capacity > FIRST_PLACES)
    }

    /// Offers smaller tables to shards that most of their actors have left; `live` is by index.
    pub(crate) fn shrink(&mut self, live: &[u32], busy: &[ShardId]) {
        let recent = std::mem::take(&mut self.resizing.recent);
        let smaller = |(shard, index, capacity): (ShardId, u32, u32)| {
            let actors = *live.get(index as usize)?;
            let is_sparse = capacity > FIRST_PLACES && u64::from(actors) * SPARSE <= u64::from(capacity);
            let is_at_rest = !recent.contains(&shard) && !self.has_offer(shard) && !busy.contains(&shard);
            (is_sparse && is_at_rest).then(|| (shard, (4 * actors).next_power_of_two().max(FIRST_PLACES)))
        };
        let sparse: Vec<_> = self.hashed_shards().filter_map(smaller).collect();
        for (shard, capacity) in sparse {
            self.offer(shard, capacity);
        }
    }

    /// Tells the owner of a hashed shard whether to ask for room, and forgets what it has asked.
    pub(super) fn tell_growth(&mut self, shard: ShardId, may_grow: bool) {
        self.write_growth(shard, Growth { offer: 0, may_grow: may_grow.into(), pending: 0 });
    }

    /// The shard is leaving. A table that it was offered is freed with its own.
    pub(super) fn stop_growth(&mut self, shard: ShardId) {
        self.resizing.offers.remove(&shard);
        self.resizing.denied.remove(&shard);
        self.resizing.recent.remove(&shard);
        self.tell_growth(shard, false);
    }

    fn offer(&mut self, shard: ShardId, capacity: u32) -> bool {
        let Some(Owner::Owned { worker, .. }) = self.owner(shard) else { return false };
        let Some(offer) = self.begin_resize(shard, capacity) else { return false };
        self.resizing.denied.remove(&shard);
        self.write_growth(shard, Growth { offer, may_grow: 1, pending: 1 });
        self.resizing.offers.insert(shard, (WorkerIndex(worker), self.version));
        true
    }

    fn deny(&mut self, shard: ShardId) {
        self.resizing.denied.insert(shard);
        self.tell_growth(shard, false);
    }

    fn write_growth(&mut self, shard: ShardId, growth: Growth) {
        let is_hashed = self.set(shard.set).is_some_and(|set| set.keys == KeySpace::Hashed);
        if let Some(index) = self.index_of(shard).filter(|_| is_hashed) {
            self.change(Some(TableWrite::Growth(index, growth)));
        }
    }

    pub(super) fn is_freeing(&self) -> bool {
        !self.resizing.next.is_empty()
            || self.shared.is_freeing()
            || self.waiting.iter().any(|(_, outcome)| matches!(outcome, Outcome::Released { .. }))
    }

    /// The resident hashed shards, each with its index and its places.
    fn hashed_shards(&self) -> impl Iterator<Item = (ShardId, u32, u32)> {
        self.sets.iter().filter(|(_, set)| set.keys == KeySpace::Hashed).flat_map(|(&id, set)| {
            set.owners.iter().enumerate().filter_map(move |(at, owner)| {
                let Owner::Owned { extent, .. } = owner else { return None };
                Some((ShardId::new(id, ShardIndex(at as u16)), set.route_base + at as u32, extent.capacity))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{Control, Epoch, RestartMode, SetId};
    use ringfleet_kernels::device_type::Record;

    use super::*;

    const RECORD: Record = Record { units: 1, keeps: false };
    const ASKED: Growth = Growth { offer: 0, may_grow: 1, pending: 1 };
    const EPOCH: Epoch = Epoch(1);

    fn shard(index: u16) -> ShardId {
        ShardId::new(SetId(1), ShardIndex(index))
    }

    /// Two new shards, and room for one table of twice their size.
    fn two_shards() -> Tables {
        let units = 2 * RECORD.units_of_table(64) + RECORD.units_of_table(128);
        let mut tables = Tables::new(1, vec![[RECORD; 2]], 8, units);
        tables.load(&[0]);
        let (set, keys, restart) = (SetId(1), KeySpace::Hashed, RestartMode::Stop);
        let add =
            Control::AddSet { set, tag: 1, type_index: Some(0), keys, shards: 2, actors_per_shard: u32::MAX, restart };
        let assign = |index| Control::Assign { shard: shard(index), epoch: EPOCH, worker: WorkerIndex(0) };
        [add, assign(0), assign(1)].into_iter().for_each(|control| tables.submit(control).expect("room"));
        adopt(&mut tables);
        tables
    }

    /// Returns what the worker was told: index, offered places, and whether it may grow.
    fn adopt(tables: &mut Tables) -> Vec<(u32, u32, bool)> {
        let writes = tables.take_changes().map(|(writes, _)| writes).unwrap_or_default();
        let version = tables.version();
        while tables.poll(|_| version, |_| 0).is_some() {}
        let told = |write| match write {
            TableWrite::Growth(index, growth) => Some((index, growth.offer as u32, growth.may_grow != 0)),
            _ => None,
        };
        writes.into_iter().filter_map(told).collect()
    }

    fn entry(extent: Extent, worker: u32) -> ShardEntry {
        ShardEntry { base: extent.base as u32, capacity: extent.capacity, worker, ..ShardEntry::default() }
    }

    fn accept(tables: &mut Tables, index: u16) {
        let moved = entry(tables.resizing.next[&shard(index)], 0);
        tables.settle_offer(shard(index), &moved);
    }

    fn release(tables: &mut Tables, index: u16) {
        tables.submit(Control::Release { shard: shard(index), epoch: EPOCH }).expect("room");
        adopt(tables);
    }

    #[test]
    fn a_request_is_denied_once_nothing_is_being_freed_and_until_there_is_room() {
        let mut tables = two_shards();
        assert!(tables.answer_requests(&[ASKED; 2], &[]));
        assert_eq!(adopt(&mut tables), [(0, 128, true)]);
        assert_eq!(tables.offers_seen(|_| tables.version() - 2), []);
        assert_eq!(tables.offers_seen(|_| tables.version()), [(shard(0), 0)]);
        accept(&mut tables, 0);
        assert_eq!(tables.site(shard(0), EPOCH).map(|site| site.capacity), Some(128));

        let second = [Growth::default(), ASKED];
        assert!(tables.answer_requests(&second, &[shard(1)]), "it is in a transfer");
        assert!(!tables.answer_requests(&second, &[]));
        tables.reconsider();
        assert_eq!(adopt(&mut tables), [(1, 0, false)]);
        release(&mut tables, 0);
        tables.reconsider();
        assert_eq!(adopt(&mut tables), [(1, 0, true)]);
    }

    #[test]
    fn a_declined_offer_is_a_denial_unless_the_shard_was_closed() {
        for (worker, may_grow) in [(0, false), (u32::MAX, true)] {
            let mut tables = two_shards();
            let free = tables.arena.largest();
            tables.answer_requests(&[ASKED], &[]);
            adopt(&mut tables);
            tables.settle_offer(shard(0), &entry(Extent { base: 0, capacity: 64 }, worker));
            assert_eq!((adopt(&mut tables), tables.arena.largest()), (vec![(0, 0, may_grow)], free));
        }
    }

    #[test]
    fn a_sparse_table_shrinks_after_a_rest_and_a_release_frees_both_tables() {
        let mut tables = two_shards();
        tables.answer_requests(&[ASKED], &[]);
        accept(&mut tables, 0);
        adopt(&mut tables);
        for (live, told) in [(8, vec![]), (9, vec![]), (8, vec![(0, 64, true)])] {
            tables.shrink(&[live, 0], &[]);
            assert_eq!(adopt(&mut tables), told);
        }
        (0..2).for_each(|index| release(&mut tables, index));
        assert_eq!(tables.arena.largest(), 2 * RECORD.units_of_table(64) + RECORD.units_of_table(128));
    }
}
