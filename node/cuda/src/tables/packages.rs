//! Uploaded types on a GPU. Each package is one more type, whose code comes in with a swap of the kernel.
//!
//! A load is answered when the kernel has the code. A bind changes the type in the set's entry, which workers copy between two batches.
//! Until the kernel has the new code, the old one runs and the set's assignments wait.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ringfleet_abi::control::{TYPE_NONE, TYPE_SLOT};
use ringfleet_abi::{RestartBudget, SetId, Status, WorkerIndex};
use ringfleet_actor::loaded::Loaded;
use ringfleet_kernels::device_type::Record;

use super::{Bound, Owner, TableWrite, Tables, reached};

#[derive(Debug)]
struct Ticket {
    ty: u16,
    code: Arc<Loaded>,
    unanswered: usize,
}

/// A set's uploaded type.
#[derive(Debug)]
struct Binding {
    /// That of the last bind.
    code: Arc<Loaded>,
    ty: u16,
    /// The binds that wait for the kernel to have it.
    waiting: Vec<u64>,
    has_failed: bool,
}

#[derive(Debug, Default)]
pub(super) struct Packages {
    tickets: BTreeMap<u64, Ticket>,
    sets: BTreeMap<SetId, Binding>,
    /// Binds that are in effect when all workers have adopted a version.
    switching: VecDeque<(u32, SetId, u64)>,
    /// Types whose tickets are dropped, while a set still has them.
    dropped: Vec<u16>,
}

impl Packages {
    pub(super) fn has(&self, ticket: u64) -> bool {
        self.tickets.contains_key(&ticket)
    }

    /// The types that a load or a bind waits for.
    pub(super) fn awaited(&self) -> impl Iterator<Item = u16> {
        let loads = self.tickets.values().filter(|ticket| ticket.unanswered > 0).map(|ticket| ticket.ty);
        loads.chain(self.sets.values().filter(|it| !it.waiting.is_empty()).map(|it| it.ty))
    }

    pub(super) fn bound(&self, set: SetId) -> Bound {
        match self.sets.get(&set) {
            Some(binding) if binding.has_failed => Bound::Never,
            Some(binding) if !binding.waiting.is_empty() => Bound::NotYet,
            _ => Bound::Yes,
        }
    }

    pub(super) fn remove_set(&mut self, set: SetId) {
        self.sets.remove(&set);
    }

    pub(super) fn drop_ticket(&mut self, ticket: u64) {
        self.dropped.extend(self.tickets.remove(&ticket).map(|ticket| ticket.ty));
    }
}

impl Tables {
    /// Whether a package with this ticket would be a new type.
    pub(crate) fn takes_package(&self, ticket: u64) -> bool {
        !self.packages.has(ticket) && self.types.len() < TYPE_NONE.into()
    }

    /// Makes a package the next type.
    pub(crate) fn put_package(&mut self, ticket: u64, code: Arc<Loaded>, records: [Record; 2]) {
        self.packages.tickets.insert(ticket, Ticket { ty: self.types.len() as u16, code, unanswered: 0 });
        self.types.push(records);
        self.loaded.push(None);
    }

    /// The uploaded types that nothing will ask for again.
    pub(crate) fn take_unused(&mut self) -> Vec<u16> {
        if self.packages.dropped.is_empty() {
            return Vec::new();
        }
        let in_use = self.types_in_use();
        let unused = Vec::from_iter(self.packages.dropped.extract_if(.., |ty| !in_use.contains(ty)));
        self.wanted.retain(|ty| !unused.contains(ty));
        unused
    }

    pub(super) fn load_package(&mut self, ticket: u64) {
        self.packages.tickets.entry(ticket).and_modify(|ticket| ticket.unanswered += 1);
        self.advance_packages();
    }

    pub(super) fn bind_package(&mut self, set: SetId, table: u64) {
        let Some(known) = self.sets.get_mut(&set).filter(|known| known.capacity > 0) else {
            return self.events.push_back(Status::TableBound { set, slot: TYPE_SLOT, table });
        };
        let is_empty = known.owners.iter().all(|owner| matches!(owner, Owner::Free { .. }));
        let before = self.packages.sets.get_mut(&set);
        let fits = |ticket: &&Ticket| is_empty || before.as_ref().is_some_and(|it| it.code.is_like(&ticket.code));
        let Some(&Ticket { ty, ref code, .. }) = self.packages.tickets.get(&table).filter(fits) else {
            before.into_iter().for_each(|binding| binding.has_failed = true);
            return self.try_coming();
        };
        let mut waiting = before.map(|binding| std::mem::take(&mut binding.waiting)).unwrap_or_default();
        waiting.push(table);
        self.packages.sets.insert(set, Binding { code: code.clone(), ty, waiting, has_failed: false });
        if is_empty {
            let budget = RestartBudget {
                restarts: known.entry.restarts,
                window_ms: known.entry.window_ms,
                parent: known.entry.parent,
            };
            (known.ty, known.record) = (Some(ty), self.types[usize::from(ty)][usize::from(budget.is_counted())]);
            known.entry.type_index = TYPE_NONE;
            (known.entry.record_units, known.entry.keeps) = (known.record.units, known.record.keeps.into());
            let write = TableWrite::Set(known.place, known.entry);
            self.change(Some(write));
        }
        self.advance_packages();
    }

    /// Answers the loads and carries out the binds whose code the kernel has, and asks for that of the others.
    pub(super) fn advance_packages(&mut self) {
        let loaded = |ty: u16| self.loaded[usize::from(ty)];
        for (&table, ticket) in self.packages.tickets.iter_mut().filter(|(_, ticket)| loaded(ticket.ty).is_some()) {
            self.events
                .extend(std::iter::repeat_n(Status::TableLoaded { table }, std::mem::take(&mut ticket.unanswered)));
        }
        let mut switched = Vec::new();
        for (set, binding) in self.packages.sets.iter_mut().filter(|(_, binding)| !binding.waiting.is_empty()) {
            let Some((known, at)) = self.sets.get_mut(set).zip(loaded(binding.ty)) else { continue };
            (known.ty, known.entry.type_index) = (Some(binding.ty), at);
            switched.push((*set, TableWrite::Set(known.place, known.entry), std::mem::take(&mut binding.waiting)));
        }
        for (set, write, tables) in switched {
            self.change(Some(write));
            self.packages.switching.extend(tables.into_iter().map(|table| (self.version, set, table)));
        }
        self.wanted.extend(self.packages.awaited());
        self.try_coming();
    }

    /// There will be no code of these types.
    pub(super) fn fail_packages(&mut self, types: &[u16]) {
        for (&table, ticket) in self.packages.tickets.iter_mut().filter(|(_, ticket)| types.contains(&ticket.ty)) {
            self.events
                .extend(std::iter::repeat_n(Status::TableFailed { table }, std::mem::take(&mut ticket.unanswered)));
        }
        for binding in self.packages.sets.values_mut().filter(|binding| types.contains(&binding.ty)) {
            (binding.waiting, binding.has_failed) = (Vec::new(), true);
        }
    }

    pub(super) fn settle_packages(&mut self, seen: impl Fn(WorkerIndex) -> u32) {
        let workers = self.workers;
        let is_adopted =
            |it: &mut (u32, SetId, u64)| (0..workers).all(|worker| reached(seen(WorkerIndex(worker)), it.0));
        if let Some((_, set, table)) = self.packages.switching.pop_front_if(is_adopted) {
            self.events.push_back(Status::TableBound { set, slot: TYPE_SLOT, table });
        }
    }
}
