//! Dividing mixed runs among workers or trunks, and counting their rows by shard, ahead of the agent's loop.
//!
//! The loop owns a [`Division`], which gives each shard a group. The threads that bring it runs have a [`Divider`] each, and divide by
//! the table that they last got from it. The loop takes their result only if that table is still its own, and otherwise divides by
//! itself. So another thread only saves it work: no outcome depends on when, or whether, one runs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use ringfleet_abi::SetId;

use crate::{Bundle, Destination, Groups, Run, Sharding};

/// The memory of the lists that wait to be counted. At the bound the owner counts them itself (C9).
const UNCOUNTED_BYTES_MAX: usize = 512 << 10;
/// What a list takes beside its shards.
const LIST_BYTES: usize = 64;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug, Default)]
struct Uncounted {
    lists: Vec<Vec<u16>>,
    bytes: usize,
}

/// A count of rows for each shard. Adding a list costs the same whatever its length, because the next thread to divide a run counts it.
#[derive(Debug, Default)]
pub struct Counts {
    shards: usize,
    /// Empty until there is something to count. Locked before `uncounted`.
    totals: Mutex<Vec<u64>>,
    uncounted: Mutex<Uncounted>,
}

impl Counts {
    /// Counts a row for each entry that is a shard of the set.
    pub fn add(&self, shards: Vec<u16>) {
        let mut uncounted = lock(&self.uncounted);
        uncounted.bytes += LIST_BYTES + size_of_val(&shards[..]);
        uncounted.lists.push(shards);
        if uncounted.bytes > UNCOUNTED_BYTES_MAX {
            drop(uncounted);
            self.catch_up(&mut lock(&self.totals));
        }
    }

    /// The rows of a shard, with all that were added.
    #[must_use]
    pub fn of(&self, shard: u16) -> u64 {
        self.with_total(shard, |total| *total)
    }

    /// The same, and the count begins anew.
    pub fn take(&self, shard: u16) -> u64 {
        self.with_total(shard, std::mem::take)
    }

    fn with_total(&self, shard: u16, read: impl FnOnce(&mut u64) -> u64) -> u64 {
        let mut totals = lock(&self.totals);
        self.catch_up(&mut totals);
        totals.get_mut(usize::from(shard)).map_or(0, read)
    }

    /// Counts what waits, unless another thread does.
    fn help(&self) {
        if let Ok(mut totals) = self.totals.try_lock() {
            self.catch_up(&mut totals);
        }
    }

    fn catch_up(&self, totals: &mut Vec<u64>) {
        let lists = std::mem::take(&mut *lock(&self.uncounted)).lists;
        for list in lists {
            totals.resize(self.shards, 0);
            let totals = &mut totals[..];
            for shard in list {
                if let Some(total) = totals.get_mut(usize::from(shard)) {
                    *total += 1;
                }
            }
        }
    }
}

/// The slots of a run that belong to one group, in their order.
#[derive(Clone, Debug)]
pub struct Share {
    /// 0 for shards without a group, and keys without a shard.
    pub group: u32,
    /// The slots.
    pub rows: Run,
    /// The shard of each.
    pub shards: Vec<u16>,
}

/// It never changes while another thread has it, so its address identifies its contents.
#[derive(Clone, Debug)]
struct Table {
    sharding: Sharding,
    groups: Vec<u32>,
    counts: Arc<[Counts; 2]>,
}

impl Table {
    fn divide(&self, run: &Run, groups: &mut Groups) -> Vec<Share> {
        self.counts.iter().for_each(Counts::help);
        let mut shards = Vec::with_capacity(run.len());
        run.shards(self.sharding, &mut shards);
        let table = &self.groups[..];
        let group_of = |&shard: &u16| table.get(usize::from(shard)).copied().unwrap_or(0);
        let group = shards.first().map_or(0, group_of);
        if shards.iter().all(|shard| group_of(shard) == group) {
            return vec![Share { group, rows: run.clone(), shards }];
        }
        groups.divide(shards.iter().map(|shard| group_of(shard) as usize));
        let share = |(group, own): (usize, &[u32])| Share {
            group: group as u32,
            rows: run.select(own),
            shards: own.iter().map(|&slot| shards[slot as usize]).collect(),
        };
        groups.iter().map(share).collect()
    }
}

/// A divider's tables, by set.
type Tables = Arc<Mutex<BTreeMap<u16, Weak<Table>>>>;

/// The group of each shard of a set, and the counts of its rows.
#[derive(Debug)]
pub struct Division(Arc<Table>);

impl Division {
    /// No shard has a group or rows yet.
    #[must_use]
    pub fn new(sharding: Sharding) -> Self {
        let shards = usize::from(sharding.shards());
        let counts = Arc::new(std::array::from_fn(|_| Counts { shards, ..Counts::default() }));
        Self(Arc::new(Table { sharding, groups: vec![0; shards], counts }))
    }

    /// Of the set.
    #[inline]
    #[must_use]
    pub fn sharding(&self) -> Sharding {
        self.0.sharding
    }

    /// Gives a shard of the set a group, or none with 0. What was divided before no longer counts as divided.
    pub fn assign(&mut self, shard: u16, group: u32) {
        if let Some(known) = Arc::make_mut(&mut self.0).groups.get_mut(usize::from(shard)) {
            *known = group;
        }
    }

    /// For the rows that enter a group.
    #[must_use]
    pub fn entered(&self) -> &Counts {
        &self.0.counts[0]
    }

    /// For those that leave it.
    #[must_use]
    pub fn left(&self) -> &Counts {
        &self.0.counts[1]
    }

    /// The shares of a run. `ahead` is what a divider has made of the same run; if that is of no use, the divider gets the present table.
    pub fn shares(&self, run: Run, ahead: Option<Divided>, groups: &mut Groups) -> Vec<Share> {
        match ahead {
            Some(Divided { result: Some((table, mut shares)), .. }) if Arc::ptr_eq(&table, &self.0) => {
                let slots: usize = shares.iter().map(|share| share.rows.len()).sum();
                assert_eq!(slots, run.len(), "C3: the shares are those of this run");
                // The caller accounts for the buffer of its own run.
                if let [whole] = &mut shares[..] {
                    whole.rows = run;
                }
                return shares;
            }
            Some(Divided { set, tables, .. }) => {
                let mut tables = lock(&tables);
                tables.retain(|_, table| table.strong_count() > 0);
                tables.insert(set.0, Arc::downgrade(&self.0));
            }
            None => {}
        }
        self.0.divide(&run, groups)
    }
}

/// What a [`Divider`] has made of a run, for [`Division::shares`].
#[derive(Clone, Debug)]
pub struct Divided {
    set: SetId,
    tables: Tables,
    /// `None` if it had no table.
    result: Option<(Arc<Table>, Vec<Share>)>,
}

/// Divides runs on their way to the owner of a [`Division`].
#[derive(Debug, Default)]
pub struct Divider {
    tables: Tables,
    groups: Groups,
}

impl Divider {
    /// Divides a run of whole messages to this set.
    pub fn divide(&mut self, set: SetId, run: &Run) -> Divided {
        let table = lock(&self.tables).get(&set.0).and_then(Weak::upgrade);
        let shares = table.as_ref().map(|table| table.divide(run, &mut self.groups));
        Divided { set, tables: self.tables.clone(), result: table.zip(shares) }
    }

    /// Divides the mixed runs of a bundle, unless another divider has.
    pub fn divide_bundle(&mut self, bundle: &mut Bundle) {
        if bundle.divided.is_empty() {
            for (destination, run) in &bundle.runs {
                if let Destination::Set(set) = *destination {
                    bundle.divided.push(self.divide(set, run));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{Envelope, KeySpace};

    use super::*;
    use crate::NO_SHARD;
    use crate::long::tests::messages;

    const SET: SetId = SetId(1);

    /// Four shards, of which the last has no group.
    fn division() -> Division {
        let mut division = Division::new(Sharding::new(KeySpace::Dense { count: 1000 }, 4));
        [1, 2, 1].into_iter().zip(0..).for_each(|(group, shard)| division.assign(shard, group));
        division
    }

    /// Checks the shares, and returns whether the owner had to divide the run by itself.
    fn owner_divides(division: &Division, slots: &[Envelope], ahead: Divided, groups_by_shard: [u32; 4]) -> bool {
        let mut groups = Groups::default();
        let shares = division.shares(Run::of(slots), Some(ahead), &mut groups);
        let shard_of = |slot: &Envelope| (slot.to_key / 250) as u16;
        for Share { group, rows, shards } in &shares {
            let own = slots.iter().filter(|slot| groups_by_shard[usize::from(shard_of(slot))] == *group);
            assert!(rows.iter().eq(own.clone().copied()) && shards.iter().copied().eq(own.map(shard_of)));
        }
        assert_eq!(shares.iter().map(|share| share.rows.len()).sum::<usize>(), slots.len());
        groups.iter().next().is_some()
    }

    #[test]
    fn the_owner_divides_a_run_only_when_the_divider_lacked_its_present_table() {
        for bytes in [8, 80, 512] {
            let (mut division, mut divider, slots) = (division(), Divider::default(), messages(0..100, bytes));
            let mut ahead = || divider.divide(SET, &Run::of(&slots));
            assert!(owner_divides(&division, &slots, ahead(), [1, 2, 1, 0]));
            assert!(!owner_divides(&division, &slots, ahead(), [1, 2, 1, 0]));
            let stale = ahead();
            division.assign(0, 0);
            assert!(owner_divides(&division, &slots, stale, [0, 2, 1, 0]));
            assert!(!owner_divides(&division, &slots, ahead(), [0, 2, 1, 0]));
            division.assign(3, 2);
            assert!(owner_divides(&division, &slots, ahead(), [0, 2, 1, 2]));
        }
    }

    #[test]
    fn a_divider_counts_what_waits_and_a_reader_gets_everything() {
        let (division, mut divider, run) = (division(), Divider::default(), Run::of(&messages(0..10, 8)));
        let waiting = || lock(&division.entered().uncounted).lists.len();
        division.shares(run.clone(), Some(divider.divide(SET, &run)), &mut Groups::default());
        division.entered().add(vec![1, 3, NO_SHARD, 1]);
        assert_eq!(waiting(), 1);
        divider.divide(SET, &run);
        assert_eq!(waiting(), 0);
        division.entered().add(vec![1]);
        assert_eq!([division.entered().take(1), division.entered().of(1), division.entered().of(3)], [3, 0, 1]);
        (0..100_000).for_each(|_| division.entered().add(vec![2]));
        assert!(waiting() <= UNCOUNTED_BYTES_MAX / LIST_BYTES);
        assert_eq!([division.entered().of(2), division.left().of(2)], [100_000, 0]);
    }

    #[test]
    fn counts_are_exact_while_another_thread_helps() {
        let (division, mut divider, run) = (division(), Divider::default(), Run::of(&messages(0..10, 8)));
        division.shares(run.clone(), Some(divider.divide(SET, &run)), &mut Groups::default());
        std::thread::scope(|scope| {
            scope.spawn(|| (0..2_000).for_each(|_| _ = divider.divide(SET, &run)));
            for added in 1..2_000 {
                division.left().add(vec![2; 50]);
                assert!(added % 7 > 0 || division.left().of(2) == 50 * added);
            }
        });
    }
}
