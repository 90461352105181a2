//! Shared tables: their versions, and which of them handlers see. See `docs/internals/packages.md`.
//!
//! | module | job |
//! |---|---|
//! | `requests` | uploads, rollbacks and deletions |
//! | `readers` | which sets and nodes read a table, and what nodes report |
//! | `switch` | the phases of a switch, and the expiry of versions |
//! | `stores` | which store has which version |
//! | `status` | what operators and nodes are told |

mod readers;
mod requests;
mod status;
mod stores;
mod switch;

use crate::changes::Changes;
use crate::groups::Groups;
use crate::placement::Placement;
use crate::security::{TableSizes, Tenants};
use ringfleet_control::tables::{StoredTable, SwitchPhase, TableReport, TableVerb, TableVersion};
use std::collections::{BTreeMap, VecDeque};

/// Folders that wait to be deleted. Beyond this the oldest stays in the store.
const GARBAGE_MAX: usize = 1024;

record! {
    /// A record of the log that concerns tables.
    #[allow(missing_docs, reason = "the fields are those of the requests")]
    pub enum TableCommand {
        /// An operator asks for a change.
        Requested(TableVerb),
        /// A node reports.
        Reported { incarnation: u64, report: TableReport },
    }
}

record! {
    /// A version, under the ticket of the switch to it.
    #[derive(Copy)]
    struct Ticketed {
        ticket: u64,
        version: u32,
    }
}

record! {
    /// A switch in progress.
    #[derive(Copy)]
    struct Switch {
        to: Ticketed,
        phase: SwitchPhase,
        /// The record that began the phase.
        since: u64,
        /// Whether the version was uploaded for this switch, and so is dropped if handlers never see it.
        is_new: bool,
    }
}

record! {
    /// One table.
    #[derive(Default)]
    struct Table {
        /// Oldest first.
        versions: Vec<TableVersion>,
        /// The highest number that a version has had.
        last_version: u32,
        /// What handlers see, or are changing over to.
        current: Option<Ticketed>,
        /// The unfinished upload, after its number.
        upload: Option<(u64, TableVersion)>,
        switch: Option<Switch>,
        finished: u64,
        refused: Option<(u64, String)>,
    }
}

impl Table {
    fn version(&self, number: u32) -> Option<&TableVersion> {
        self.versions.iter().find(|version| version.version == number)
    }

    /// The version that a switch has yet to make current.
    fn staged(&self) -> Option<Ticketed> {
        self.switch.filter(|switch| switch.phase < SwitchPhase::Switching).map(|switch| switch.to)
    }

    /// What nodes hold.
    fn held(&self) -> impl Iterator<Item = Ticketed> {
        self.current.into_iter().chain(self.staged())
    }
}

record! {
    /// All tables.
    #[derive(Default)]
    pub(crate) struct Tables {
        by_name: BTreeMap<String, Table>,
        /// The store and folder of uploads that nothing refers to, oldest first.
        garbage: VecDeque<(String, String)>,
    }
}

impl Tables {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_name.is_empty() && self.garbage.is_empty()
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str)
    }

    pub(crate) fn current(&self, name: &str) -> Option<&TableVersion> {
        let table = self.by_name.get(name)?;
        table.version(table.current?.version)
    }

    /// By name, the size of each table's largest version that is retained or being uploaded.
    pub(crate) fn sizes(&self) -> TableSizes<'_> {
        let largest = |table: &Table| {
            let versions = table.versions.iter().chain(table.upload.as_ref().map(|(_, version)| version));
            versions.map(|version| version.bytes).max().unwrap_or(0)
        };
        self.by_name.iter().map(|(name, table)| (name.as_str(), largest(table))).collect()
    }

    /// The current versions of the tables that these sets read: what their checkpoint pins.
    pub(crate) fn read_by(&self, sets: &[u16], placement: &Placement) -> Vec<StoredTable> {
        let is_read = |name: &str| sets.iter().any(|set| readers::reads(placement, &placement.sets()[*set], name));
        let tables = self.by_name.iter().filter(|(name, _)| is_read(name));
        tables
            .filter_map(|(name, table)| {
                Some(StoredTable { name: name.clone(), version: table.version(table.current?.version)?.clone() })
            })
            .collect()
    }

    fn discard(&mut self, versions: impl IntoIterator<Item = TableVersion>) {
        self.garbage.extend(versions.into_iter().map(|version| (version.store, version.folder)));
        self.garbage.drain(..self.garbage.len().saturating_sub(GARBAGE_MAX));
    }
}

/// What the tables borrow to apply the record at `index`.
pub(crate) struct Context<'a> {
    pub(crate) index: u64,
    pub(crate) changes: &'a mut Changes,
    pub(crate) placement: &'a Placement,
    /// A switch asks them for checkpoints, and waits for those.
    pub(crate) groups: &'a mut Groups,
    pub(crate) tenants: &'a Tenants,
}
