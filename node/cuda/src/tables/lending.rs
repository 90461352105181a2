//! The arena's free memory, lent to shadows (C5). Actors and shared tables come first: a request that finds no room takes it back.

use std::collections::BTreeMap;

use ringfleet_abi::{SetId, ShardId, ShardIndex};

use super::{Owner, Site, Tables};
use crate::ranges::Ranges;

#[derive(Debug, Default)]
pub(super) struct Loans {
    /// Base and units, by ticket.
    lent: BTreeMap<u64, (u64, u64)>,
    /// The one that workers may be writing, which cannot be taken back.
    pinned: Option<u64>,
}

impl Loans {
    /// Calls `take`, and if that finds no room, once more without the shadows.
    pub(super) fn reclaim_for(&mut self, arena: &mut Ranges, take: impl Fn(&mut Ranges) -> Option<u64>) -> Option<u64> {
        take(arena).or_else(|| {
            let reclaimed = self.lent.extract_if(.., |ticket, _| Some(*ticket) != self.pinned);
            reclaimed.for_each(|(_, (base, units))| arena.give_back(base, units));
            take(arena)
        })
    }
}

impl Tables {
    /// Lends memory that stays pinned until [`Tables::unpin_loan`]. Returns its base.
    pub(crate) fn lend(&mut self, ticket: u64, units: u64) -> Option<u64> {
        self.end_loan(ticket);
        let base = self.arena.take_last(units)?;
        self.loans.lent.insert(ticket, (base, units));
        self.loans.pinned = Some(ticket);
        Some(base)
    }

    pub(crate) fn unpin_loan(&mut self) {
        self.loans.pinned = None;
    }

    /// Whether the shadow still has its memory.
    pub(crate) fn has_loan(&self, ticket: u64) -> bool {
        self.loans.lent.contains_key(&ticket)
    }

    pub(crate) fn end_loan(&mut self, ticket: u64) {
        if let Some((base, units)) = self.loans.lent.remove(&ticket) {
            self.arena.give_back(base, units);
        }
    }

    /// The shards of a set that are here, and not leaving.
    pub(crate) fn sites_of(&self, set: SetId) -> impl Iterator<Item = (ShardId, Site)> {
        let owners = self.set(set).into_iter().flat_map(|known| known.owners.iter().enumerate());
        owners.filter_map(move |(at, owner)| {
            let Owner::Owned { epoch, .. } = owner else { return None };
            let shard = ShardId::new(set, ShardIndex(at as u16));
            Some((shard, self.site(shard, *epoch)?))
        })
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{Control, Epoch, KeySpace, RestartMode, Status, WorkerIndex};
    use ringfleet_kernels::device_type::Record;

    use super::*;

    #[test]
    fn an_assignment_takes_the_memory_of_a_shadow_back_unless_workers_are_writing_it() {
        let mut tables = Tables::new(1, vec![[Record { units: 1, keeps: false }; 2]], 8, 25);
        tables.load(&[0]);
        let (set, keys, restart) = (SetId(1), KeySpace::Dense { count: 18 }, RestartMode::Stop);
        let add = Control::AddSet { set, tag: 1, type_index: Some(0), keys, shards: 2, actors_per_shard: 9, restart };
        tables.submit(add).expect("room");
        let assign = |tables: &mut Tables, index| {
            let shard = ShardId::new(set, ShardIndex(index));
            tables.submit(Control::Assign { shard, epoch: Epoch(1), worker: WorkerIndex(0) }).expect("room");
            let version = tables.version();
            matches!(tables.poll(|_| version, |_| 0), Some(Status::Assigned { .. }))
        };
        assert_eq!((tables.lend(7, 26), tables.lend(7, 12)), (None, Some(13)));
        assert!(assign(&mut tables, 0) && !assign(&mut tables, 1) && tables.has_loan(7));
        tables.unpin_loan();
        assert!(assign(&mut tables, 1) && !tables.has_loan(7));
        assert_eq!(tables.sites_of(set).map(|(_, site)| site.base).collect::<Vec<_>>(), [0, 10]);
    }
}
