//! Shared tables on a GPU: their memory in the arena, their upload, and each set's list of them.
//!
//! ```text
//!   put ── LoadTable ── memory ── pieces ── TableLoaded
//!          BindTable ─────────────────────── write the set's other list, name it in its rules ── all workers adopt ── TableBound
//! ```
//!
//! A set has two lists in device memory. Workers note which one holds when they adopt a version, and the host writes only the other, so a
//! set has one switch under way at a time. A table's memory is freed when it was dropped and no list that a worker may read names it.

use std::collections::{BTreeMap, VecDeque};

use ringfleet_abi::control::TABLE_SLOTS;
use ringfleet_abi::{SetId, Status, WorkerIndex};
use ringfleet_device::device::Full;
use ringfleet_device::tables::SharedTable;
use ringfleet_kernels::device_type::RECORD_UNIT_BYTES;

use super::{TableWrite, Tables, reached};

/// Copied at once. Controls, leases and transfers wait for no more than that.
const PIECE_BYTES: usize = 1 << 20;
/// Binds of one set that wait; one more is refused.
const BINDS_MAX: usize = 256;

/// The tickets of a set's tables by slot; 0: none.
type Slots = [u64; TABLE_SLOTS as usize];

/// One version of a table in the arena.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Placed {
    /// In bytes from the arena's begin.
    pub(crate) offset: u64,
    pub(crate) rows: u64,
    pub(crate) version: u32,
}

#[derive(Debug)]
enum Load {
    /// Not asked for, or there was no room.
    Idle(SharedTable),
    NeedsMemory(SharedTable),
    /// With the bytes that have been copied.
    Uploading(SharedTable, usize),
    Done,
}

#[derive(Debug)]
struct Ticket {
    load: Load,
    placed: Placed,
    /// Of the arena, once it has them.
    units: u64,
    unanswered: usize,
    is_dropped: bool,
}

/// A change of a set's list that not all workers have adopted.
#[derive(Debug)]
struct Switch {
    version: u32,
    binds: Vec<(u16, u64)>,
    before: Slots,
}

#[derive(Debug, Default)]
struct Bindings {
    slots: Slots,
    /// Which of the set's lists holds.
    side: bool,
    /// Slot and ticket of binds that wait for a load, or for the switch.
    waiting: VecDeque<(u16, u64)>,
    switch: Option<Switch>,
    /// A bit for each slot whose last bind has failed.
    failed: u32,
}

impl Bindings {
    fn uses(&self, table: u64) -> bool {
        self.slots.contains(&table)
            || self.switch.as_ref().is_some_and(|switch| switch.before.contains(&table))
            || self.waiting.iter().any(|(_, waiting)| *waiting == table)
    }
}

#[derive(Debug, Default)]
pub(super) struct SharedTables {
    tickets: BTreeMap<u64, Ticket>,
    /// Those that need memory or are being uploaded.
    loading: Vec<u64>,
    sets: BTreeMap<SetId, Bindings>,
    /// The sets that have a switch, oldest first.
    switching: VecDeque<SetId>,
}

impl SharedTables {
    /// Whether a dropped table is freed as soon as workers have adopted a version.
    pub(super) fn is_freeing(&self) -> bool {
        let mut switches = self.switching.iter().filter_map(|set| self.sets.get(set)?.switch.as_ref());
        let is_dropped = |table: &u64| self.tickets.get(table).is_some_and(|ticket| ticket.is_dropped);
        switches.any(|switch| switch.before.iter().any(is_dropped))
    }
}

/// Whether a set's handlers see the tables of its last binds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    Yes,
    NotYet,
    /// A load has failed.
    Never,
}

impl Tables {
    pub(crate) fn put_table(&mut self, table: u64, data: SharedTable) {
        let placed = Placed { offset: 0, rows: data.data().rows(), version: data.data().version() };
        let ticket = Ticket { load: Load::Idle(data), placed, units: 0, unanswered: 0, is_dropped: false };
        self.shared.tickets.entry(table).or_insert(ticket);
    }

    pub(super) fn load_table(&mut self, table: u64) {
        let Some(ticket) = self.shared.tickets.get_mut(&table) else {
            return self.events.push_back(Status::TableFailed { table });
        };
        match &ticket.load {
            Load::Done => return self.events.push_back(Status::TableLoaded { table }),
            Load::Idle(data) => {
                ticket.load = Load::NeedsMemory(data.clone());
                self.shared.loading.push(table);
            }
            Load::NeedsMemory(_) | Load::Uploading(..) => {}
        }
        ticket.unanswered += 1;
        self.place_tables();
    }

    pub(super) fn bind_table(&mut self, set: SetId, slot: u16, table: u64) -> Result<(), Full> {
        let bindings = self.shared.sets.entry(set).or_default();
        if bindings.waiting.len() >= BINDS_MAX {
            return Err(Full);
        }
        bindings.failed &= !(1 << slot);
        bindings.waiting.push_back((slot, table));
        self.advance_binds();
        Ok(())
    }

    pub(super) fn drop_table(&mut self, table: u64) {
        if let Some(ticket) = self.shared.tickets.get_mut(&table) {
            ticket.is_dropped = true;
            self.free_tables();
        }
    }

    /// The set has no shard here, so no handler reads its tables.
    pub(super) fn unbind_tables(&mut self, set: SetId) {
        self.packages.remove_set(set);
        self.shared.sets.remove(&set);
        self.shared.switching.retain(|other| *other != set);
        self.free_tables();
    }

    pub(crate) fn bound(&self, set: SetId) -> Bound {
        match self.shared.sets.get(&set) {
            Some(bindings) if bindings.failed != 0 => Bound::Never,
            Some(bindings) if bindings.switch.is_some() || !bindings.waiting.is_empty() => Bound::NotYet,
            _ => self.packages.bound(set),
        }
    }

    pub(crate) fn is_uploading(&self) -> bool {
        self.shared.loading.iter().any(|table| matches!(self.shared.tickets[table].load, Load::Uploading(..)))
    }

    /// Copies one piece to an offset in the arena with `write`, which returns when it is there. The table with the least left goes first.
    pub(crate) fn upload_piece<E>(&mut self, write: impl FnOnce(usize, &[u8]) -> Result<(), E>) -> Result<(), E> {
        self.place_tables();
        let left = |table: &u64| match &self.shared.tickets[table].load {
            Load::Uploading(data, copied) => Some((data.data().bytes().len() - copied, *table)),
            _ => None,
        };
        let Some((left, table)) = self.shared.loading.iter().filter_map(left).min() else { return Ok(()) };
        if let Some(Ticket { load: Load::Uploading(data, copied), placed, .. }) = self.shared.tickets.get_mut(&table)
            && left > 0
        {
            write(placed.offset as usize + *copied, &data.data().bytes()[*copied..][..left.min(PIECE_BYTES)])?;
            *copied += left.min(PIECE_BYTES);
        }
        if left <= PIECE_BYTES {
            self.end_load(table, Load::Done, Status::TableLoaded { table });
        }
        Ok(())
    }

    /// Takes memory for the loads that have none. One fails only if no memory is about to be freed.
    fn place_tables(&mut self) {
        for table in self.shared.loading.clone() {
            let Some(ticket) = self.shared.tickets.get_mut(&table) else { continue };
            let Load::NeedsMemory(data) = &ticket.load else { continue };
            let data = data.clone();
            let units = (data.data().bytes().len() as u64).div_ceil(RECORD_UNIT_BYTES.into());
            let mut take = || self.loans.reclaim_for(&mut self.arena, |arena| arena.take(units));
            if let Some(base) = if units == 0 { Some(0) } else { take() } {
                ticket.placed.offset = base * u64::from(RECORD_UNIT_BYTES);
                (ticket.units, ticket.load) = (units, Load::Uploading(data, 0));
            } else if !self.is_freeing() {
                self.end_load(table, Load::Idle(data), Status::TableFailed { table });
            }
        }
    }

    fn end_load(&mut self, table: u64, load: Load, answer: Status) {
        self.shared.loading.retain(|other| *other != table);
        if let Some(ticket) = self.shared.tickets.get_mut(&table) {
            ticket.load = load;
            self.events.extend(std::iter::repeat_n(answer, std::mem::take(&mut ticket.unanswered)));
        }
        self.advance_binds();
    }

    /// Ends the oldest switch if all workers have adopted it.
    pub(super) fn settle_switch(&mut self, seen: impl Fn(WorkerIndex) -> u32) {
        let Some(&set) = self.shared.switching.front() else { return };
        let workers = self.workers;
        let is_adopted = |switch: &mut Switch| (0..workers).all(|it| reached(seen(WorkerIndex(it)), switch.version));
        if let Some(switch) = self.shared.sets.get_mut(&set).and_then(|bindings| bindings.switch.take_if(is_adopted)) {
            self.shared.switching.pop_front();
            self.events.extend(switch.binds.into_iter().map(|(slot, table)| Status::TableBound { set, slot, table }));
            self.advance_binds();
        }
    }

    /// Carries out the binds that need not wait any more, and what follows from that.
    pub(super) fn advance_binds(&mut self) {
        let waiting = self.shared.sets.iter().filter(|(_, bindings)| !bindings.waiting.is_empty());
        for set in waiting.map(|(set, _)| *set).collect::<Vec<_>>() {
            let Some(mut bindings) = self.shared.sets.remove(&set) else { continue };
            match self.set(set).filter(|known| known.ty.is_some()).map(|known| known.place) {
                Some(place) => self.switch(set, place, &mut bindings),
                None => {
                    let bound = |(slot, table)| Status::TableBound { set, slot, table };
                    self.events.extend(bindings.waiting.drain(..).map(bound));
                }
            }
            self.shared.sets.insert(set, bindings);
        }
        self.free_tables();
        self.try_coming();
    }

    /// Begins a switch to the tables that are loaded. The binds of one slot keep their order.
    fn switch(&mut self, set: SetId, place: u16, bindings: &mut Bindings) {
        let (mut binds, mut blocked) = (Vec::new(), 0_u32);
        let mut rest = std::mem::take(&mut bindings.waiting);
        while let Some((slot, table)) = rest.pop_front() {
            match self.shared.tickets.get(&table).map(|ticket| &ticket.load) {
                None | Some(Load::Idle(_)) => {
                    bindings.failed |= u32::from(rest.iter().all(|(later, _)| *later != slot)) << slot;
                }
                Some(Load::Done) if bindings.switch.is_none() && blocked & (1 << slot) == 0 => {
                    binds.push((slot, table))
                }
                Some(_) => {
                    blocked |= 1 << slot;
                    bindings.waiting.push_back((slot, table));
                }
            }
        }
        if binds.is_empty() {
            return;
        }
        let before = bindings.slots;
        binds.iter().for_each(|&(slot, table)| bindings.slots[usize::from(slot)] = table);
        bindings.side = !bindings.side;
        let list = 1 + 2 * u32::from(place) + u32::from(bindings.side);
        let placed = |table: &u64| self.shared.tickets.get(table).map(|ticket| ticket.placed).unwrap_or_default();
        let entries = bindings.slots.iter().map(placed).collect();
        // The list first: a worker may read the rules at any time.
        self.change(Some(TableWrite::TableList(list, entries)));
        self.change_rules(set, |rules| rules.table_list = list);
        bindings.switch = Some(Switch { version: self.version, binds, before });
        self.shared.switching.push_back(set);
    }

    fn free_tables(&mut self) {
        let SharedTables { tickets, loading, sets, .. } = &mut self.shared;
        tickets.retain(|table, ticket| {
            let is_kept = !ticket.is_dropped || sets.values().any(|bindings| bindings.uses(*table));
            if !is_kept && ticket.units > 0 {
                self.arena.give_back(ticket.placed.offset / u64::from(RECORD_UNIT_BYTES), ticket.units);
            }
            is_kept
        });
        loading.retain(|table| tickets.contains_key(table));
    }
}

#[cfg(test)]
mod tests;
