//! Work on the store that belongs to no checkpoint. The leader hands it to any node that asks. See `docs/internals/store.md`.
//!
//! ```text
//!   Next --> Job --> the store --> Saved or Report --> Ended
//! ```
//! Every job may run twice, also at the same time.

use super::audit::{AuditLog, AuditPage};
use super::backup::{Backup, BackupVersion};
use super::durability::StoreReport;
use super::tables::TableVersion;
use super::topics::{Entry, Home, StoredTopic};

/// For so long after its first failure, a transfer is tried again and shown in `status`.
pub const TRANSFER_RETRY_MS: u64 = 24 * 3_600_000;

wire! {
    /// Names a job.
    #[derive(PartialOrd, Ord)]
    pub enum JobId {
        /// Write the security backup to the store with this identity.
        Backup(String),
        /// Apply retention to the topics without a group in that store.
        Retention(String),
        /// The [`Transfer`] with this number.
        Transfer(u64),
    }
}

impl JobId {
    /// The labels in metrics.
    pub const KINDS: [&str; 3] = ["backup", "retention", "transfer"];

    /// Its label.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Backup(_) => Self::KINDS[0],
            Self::Retention(_) => Self::KINDS[1],
            Self::Transfer(_) => Self::KINDS[2],
        }
    }
}

wire! {
    /// What a move has left in the old store.
    pub struct Transfer {
        /// Its number.
        pub id: u64,
        /// The cluster's name.
        pub cluster: String,
        /// The old store.
        pub from: StoreReport,
        /// The identity of the new one.
        pub to: String,
        /// The sets whose provenance is copied. Absent: all, also deleted ones.
        pub sets: Option<Vec<String>>,
        /// Versions of tables.
        pub tables: Vec<TableVersion>,
        /// Topics without a group.
        pub topics: Vec<StoredTopic>,
    }
}

wire! {
    /// A job with what it needs.
    #[allow(missing_docs, reason = "`JobId` describes them")]
    pub enum Job {
        /// The node fetches the backup when it begins.
        Backup { store: String },
        /// Each topic comes with whether it has expired objects that are this cluster's to delete.
        Retention { store: String, topics: Vec<(StoredTopic, bool)> },
        /// Copy to another store.
        Transfer(Transfer),
    }
}

impl Job {
    /// Its name.
    #[must_use]
    pub fn id(&self) -> JobId {
        match self {
            Self::Backup { store } => JobId::Backup(store.clone()),
            Self::Retention { store, .. } => JobId::Retention(store.clone()),
            Self::Transfer(transfer) => JobId::Transfer(transfer.id),
        }
    }
}

wire! {
    /// Why a transfer is incomplete.
    pub struct TransferFailure {
        /// Unix time of the first failure.
        pub time_ms: u64,
        /// The first error of the last attempt.
        pub reason: String,
        /// Whether the old store is gone or does not answer.
        pub is_lost: bool,
    }
}

wire! {
    /// What a job has done to the cluster's state. A report that is out of date changes nothing.
    #[allow(missing_docs, reason = "each variant describes its fields")]
    pub enum UpkeepReport {
        /// At `time_ms`, the topic in `home` retains its entries from `first` on.
        Trimmed { home: Home, first: Option<Entry>, time_ms: u64 },
        /// Its objects before the entry `index` are deleted.
        Swept { home: Home, index: u64 },
        /// The folders of `tables`, and the `topics` from these homes, are whole in the new store of the transfer `id`.
        Transferred { id: u64, tables: Vec<String>, topics: Vec<Home>, failure: Option<TransferFailure> },
    }
}

wire! {
    /// What a node asks about upkeep.
    #[allow(missing_docs, reason = "each variant describes its fields")]
    pub enum UpkeepCall {
        /// Waits for a job.
        Next { wait_ms: u32 },
        /// The present backup for the store with this identity.
        Backup { store: String },
        /// The page of a backup's audit log that ends with the entry `last`.
        Page { log: AuditLog, last: u64 },
        /// That backup is in the store. It `is_final` if it says that the cluster has moved.
        Saved { store: String, version: BackupVersion, is_final: bool },
        /// For the log.
        Report(UpkeepReport),
        /// The node has stopped working on a job, with a `problem` or none.
        Ended { job: JobId, problem: Option<String> },
    }
}

wire! {
    /// The answer to an [`UpkeepCall`].
    pub enum UpkeepAnswer {
        /// To `Next`.
        Job(Box<Job>),
        /// To `Backup`.
        Backup(Box<Backup>),
        /// To `Page`.
        Page(AuditPage),
        /// To any other, or there is nothing of the kind.
        Nothing,
    }
}

wire! {
    /// How far a store's security backup is.
    #[derive(Default)]
    pub enum BackupState {
        /// The cluster keeps none there.
        #[default]
        NotKept,
        /// It has every change.
        Current,
        /// A node is about to write it.
        Pending,
        /// It lacks changes, for this reason.
        Late(String),
    }
}

wire! {
    /// A store, and what in the cluster needs it.
    #[derive(Default)]
    pub struct StoreInfo {
        /// The store. Its location is empty if the cluster has forgotten it.
        pub store: StoreReport,
        /// The groups that are there, or move there.
        pub groups: Vec<String>,
        /// The live nodes that were started with it.
        pub nodes: Vec<String>,
        /// Versions of tables: the name, the number, and whether it is current.
        pub tables: Vec<(String, u32, bool)>,
        /// The topics whose messages are there.
        pub topics: Vec<String>,
        /// Whether a group has been there. It may have left checkpoints and provenance.
        pub has_had_groups: bool,
        /// The URL of the store that the cluster has left it for.
        pub moved_to: Option<String>,
        /// Whether something waits to be copied from it.
        pub is_transferring: bool,
        /// Why that has failed.
        pub failure: Option<TransferFailure>,
        /// Its security backup.
        pub backup: BackupState,
    }
}
