//! Shared tables on a CPU device. Workers read the node's own mapping, so a load copies nothing and ends at once.
//!
//! A bind travels in every worker's control ring, with its data in a channel beside it. So each worker switches between two batches, and
//! before it carries out a later assignment or restore.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering;

use ringfleet_abi::{SetId, Status};
use ringfleet_device::tables::SharedTable;

use super::{Worker, WorkerPage, phase};

/// The host's side.
#[derive(Debug, Default)]
pub(crate) struct HostTables {
    /// By ticket.
    pub(crate) data: BTreeMap<u64, SharedTable>,
    /// The slots of the longest message that all rings take.
    message_slots: usize,
    /// Slots whose last bind had no data.
    failed: BTreeSet<(SetId, u16)>,
    /// The answers to binds that some worker has not carried out.
    unanswered: VecDeque<Status>,
    answered: u64,
}

impl HostTables {
    pub(crate) fn new(message_slots: usize) -> Self {
        Self { message_slots, ..Self::default() }
    }

    /// The load of a type whose messages do not fit the rings fails.
    pub(crate) fn put(&mut self, table: u64, data: SharedTable) {
        if data.code().is_none_or(|code| code.package().program.message_slots() <= self.message_slots) {
            self.data.entry(table).or_insert(data);
        }
    }

    /// The answer to a load.
    pub(crate) fn load(&self, table: u64) -> Status {
        if self.data.contains_key(&table) { Status::TableLoaded { table } } else { Status::TableFailed { table } }
    }

    /// Notes a bind that all workers are told.
    pub(crate) fn begin_bind(&mut self, set: SetId, slot: u16, table: u64) {
        self.failed.remove(&(set, slot));
        self.unanswered.push_back(Status::TableBound { set, slot, table });
    }

    pub(crate) fn fail_bind(&mut self, set: SetId, slot: u16) {
        self.failed.insert((set, slot));
    }

    /// Whether the set's handlers would see an older version than they were told to.
    pub(crate) fn is_outdated(&self, set: SetId) -> bool {
        self.failed.range((set, 0)..=(set, u16::MAX)).next().is_some()
    }

    pub(crate) fn remove_set(&mut self, set: SetId) {
        self.failed.retain(|(other, _)| *other != set);
    }

    pub(crate) fn unanswered(&self) -> usize {
        self.unanswered.len()
    }

    /// The next bind that every worker has carried out. A lost worker runs no handler, and is not waited for.
    pub(crate) fn poll(&mut self, workers: &[WorkerPage]) -> Option<Status> {
        // Acquire: pairs with the release in `bind_table`.
        let is_done = |page: &WorkerPage| {
            page.binds.load(Ordering::Acquire) > self.answered || page.phase.load(Ordering::Acquire) == phase::LOST
        };
        let answer = self.unanswered.pop_front_if(|_| workers.iter().all(is_done))?;
        self.answered += 1;
        Some(answer)
    }
}

impl Worker {
    /// Handlers find a table by its name, so it replaces the one of the same tag.
    pub(super) fn bind_table(&mut self, set: SetId, slot: usize) {
        let data = self.tables.try_recv().expect("the port sends a bind's data before the bind");
        if let Some(code) = data.code() {
            self.core.sets.set_code(set, code);
        } else if let Some(entry) = self.core.sets.get_mut(set.0) {
            let data = data.data().clone();
            entry.table_versions.resize(entry.table_versions.len().max(slot + 1), 0);
            entry.table_versions[slot] = data.version();
            entry.tables.retain(|old| old.tag() != data.tag());
            entry.tables.push(data);
        }
        let binds = &self.page.workers[self.core.index as usize].binds;
        // Release: pairs with the acquire in `HostTables::poll`. Only this worker writes it.
        binds.store(binds.load(Ordering::Relaxed) + 1, Ordering::Release);
        self.core.driver_news = true;
    }
}
