//! The redb file: opening, checking, writing.

use super::backend::FileBackend;
use super::commits::{self, CounterFile};
use super::record::{RecordError, unseal};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use ringfleet_env::{Disk, DiskLock};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");

const VOTE: &str = "vote";
const PURGED: &str = "purged";
const SNAPSHOT_META: &str = "snapshot_meta";
const SNAPSHOT_DATA: &str = "snapshot_data";
const ROLLED_BACK: &str = "rolled_back";

/// How to replace a coordinator whose data cannot be trusted.
pub(crate) const REPLACE: &str =
    "run `ringfleet coordinators remove`, empty the folder, start it, and run `ringfleet coordinators add`";

const COUNTER_FILE: &str = "commits";
const LOCK_FILE: &str = "lock";
const OWNER_FILE: &str = "owner";
const LOG_FILE: &str = "raft.redb";
/// First line of the owner file: what the folder is, and then its format version.
const OWNER_MAGIC: &str = "ringfleet coordinator data ";
/// The format version of the folder.
const OWNER_VERSION: &str = "2";
/// redb's cache: the log is read once, at the start.
const CACHE_BYTES: usize = 4 << 20;

/// Whose a data folder is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The cluster.
    pub cluster: String,
    /// The coordinator.
    pub name: String,
}

/// Why a data folder cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// It cannot be created, written or read.
    #[error("using data folder {}", .folder.display())]
    Folder {
        /// The folder.
        folder: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// Another process works in it.
    #[error("data folder {} is used by another running coordinator", .folder.display())]
    Locked {
        /// The folder.
        folder: PathBuf,
    },
    /// It belongs to somebody else.
    #[error("data folder {} holds the data of coordinator `{}` of cluster `{}`", .folder.display(), .owner.name, .owner.cluster)]
    Foreign {
        /// The folder.
        folder: PathBuf,
        /// Whose it is.
        owner: Owner,
    },
    /// What it holds is not what was written.
    #[error("{} is corrupt: {reason}; {REPLACE}", .file.display())]
    Damaged {
        /// The file.
        file: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// Another version of the program wrote it. Nothing is wrong with it, and who emptied it would lose votes and records (C1).
    #[error("data folder {} was written by another version: {reason}; the folder is left as it is; start the build that wrote it", .folder.display())]
    OtherVersion {
        /// The folder.
        folder: PathBuf,
        /// What has which version.
        reason: String,
    },
}

/// Why a file is not read.
enum Unread {
    /// A disk that is full, or fails, says nothing against what it holds: nobody must be told to empty the folder for it.
    Disk(io::Error),
    /// What it holds is not what was written.
    Damaged(String),
    /// Another version wrote it.
    OtherVersion(String),
}

impl Unread {
    fn of_redb(error: impl Into<redb::Error>) -> Self {
        match error.into() {
            redb::Error::Io(e) if matches!(e.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) => {
                Self::Damaged(e.to_string())
            }
            redb::Error::Io(e) => Self::Disk(e),
            e @ redb::Error::PreviousIo => Self::Disk(io::Error::other(e.to_string())),
            e @ redb::Error::UpgradeRequired(_) => Self::OtherVersion(e.to_string()),
            e => Self::Damaged(e.to_string()),
        }
    }

    fn of_record(name: &str, error: RecordError) -> Self {
        let reason = format!("{name} {error}");
        match error {
            RecordError::OtherVersion { .. } => Self::OtherVersion(reason),
            RecordError::TooShort | RecordError::Digest => Self::Damaged(reason),
        }
    }
}

/// A change of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// The vote.
    Vote(Vec<u8>),
    /// Records of the log, by index.
    Append(Vec<(u64, Vec<u8>)>),
    /// Remove the records from this index on.
    TruncateFrom(u64),
    /// Remove the records up to and with `through`.
    Purge {
        /// The last index removed.
        through: u64,
        /// What is remembered of it.
        mark: Vec<u8>,
    },
    /// Mark the folder as one that has lost acknowledged records, with the reason. It cannot be opened again.
    #[doc(hidden)]
    RolledBack(Vec<u8>),
    /// Replace the snapshot.
    Snapshot {
        /// The last record it covers. One that covers less than its forerunner is passed over: a snapshot that was being
        /// built while a younger one was installed comes late.
        index: u64,
        /// What it is of.
        meta: Vec<u8>,
        /// The state.
        data: Vec<u8>,
    },
}

/// What a [`Write`] does to the log.
enum LogChange<'a> {
    Append(&'a [(u64, Vec<u8>)]),
    /// From the first index to the last.
    Remove(u64, u64),
}

/// What was found in the file, unsealed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Loaded {
    /// The vote.
    pub vote: Option<Vec<u8>>,
    /// The purge mark.
    pub purged: Option<Vec<u8>>,
    /// The log, without gaps.
    pub log: Vec<(u64, Vec<u8>)>,
    /// Meta and data of the snapshot.
    pub snapshot: Option<(Vec<u8>, Vec<u8>)>,
}

/// An open data folder. Closed when dropped.
pub struct Store {
    id: u64,
    database: Database,
    counter: CounterFile,
    snapshot_index: AtomicU64,
    _lock: Box<dyn DiskLock>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Store")
    }
}

impl Store {
    /// Opens the folder, creating it where there is none, and reads everything. Blocks. A new folder gets `new_id` as the number of its
    /// coordinator in the group, for good.
    ///
    /// # Errors
    /// [`StoreError`], one line each.
    pub fn open(disk: &Arc<dyn Disk>, folder: &Path, owner: &Owner, new_id: u64) -> Result<(Self, Loaded), StoreError> {
        let bad_folder = |source| StoreError::Folder { folder: folder.to_owned(), source };
        disk.create_dir_all(folder).map_err(bad_folder)?;
        let lock = disk.lock(&folder.join(LOCK_FILE)).map_err(|source| match source.kind() {
            io::ErrorKind::WouldBlock => StoreError::Locked { folder: folder.to_owned() },
            _ => bad_folder(source),
        })?;
        let known = read_owner(disk, folder)?;
        if let Some((other, _)) = known.as_ref().filter(|(known, _)| known != owner) {
            return Err(StoreError::Foreign { folder: folder.to_owned(), owner: other.clone() });
        }
        let id = known.as_ref().map_or(new_id, |(_, id)| *id);
        let path = folder.join(LOG_FILE);
        let damaged = |reason: String| StoreError::Damaged { file: path.clone(), reason };
        let file = disk.open(&path).map_err(bad_folder)?;
        if known.is_some() && file.is_empty().map_err(bad_folder)? {
            // Starting from nothing would forget votes, and with them that a term had its leader (C2).
            return Err(damaged("it is empty, and the folder has been used before".to_owned()));
        }
        let counter = CounterFile(disk.open(&folder.join(COUNTER_FILE)).map_err(bad_folder)?);
        let acknowledged = counter.read().map_err(bad_folder)?;
        disk.sync_dir(folder).map_err(bad_folder)?;
        // redb asserts some of what it reads; for bytes from outside that must be an error.
        let opened = catch_unwind(AssertUnwindSafe(|| {
            let database = redb::Builder::new()
                .set_cache_size(CACHE_BYTES)
                .set_check_integrity_on_open(true)
                .create_with_backend(FileBackend(file))
                .map_err(Unread::of_redb)?;
            let (written_by, commits) = create_tables(&database).map_err(Unread::of_redb)?.unwrap_or((id, 0));
            if commits < acknowledged {
                return Err(Unread::Damaged(format!("it holds {commits} of {acknowledged} acknowledged commits")));
            }
            let loaded = load(&database)?;
            if written_by != id || (known.is_none() && loaded != Loaded::default()) {
                return Err(Unread::Damaged(format!("the file `{OWNER_FILE}` beside it is missing or has another id")));
            }
            Ok((database, loaded))
        }));
        let (database, loaded) = match opened {
            Ok(result) => result.map_err(|unread| match unread {
                Unread::Disk(source) => bad_folder(source),
                Unread::Damaged(reason) => damaged(reason),
                Unread::OtherVersion(reason) => StoreError::OtherVersion { folder: folder.to_owned(), reason },
            })?,
            Err(_) => return Err(damaged("its structure contradicts itself".to_owned())),
        };
        if known.is_none() {
            let text = format!(
                "{OWNER_MAGIC}{OWNER_VERSION}\ncluster {}\ncoordinator {}\nid {id:x}\n",
                owner.cluster, owner.name
            );
            disk.write_atomic(&folder.join(OWNER_FILE), text.as_bytes()).map_err(bad_folder)?;
        }
        Ok((Self { id, database, counter, snapshot_index: AtomicU64::new(0), _lock: lock }, loaded))
    }

    /// The number of this folder's coordinator in the group.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Makes the changes durable, all or none, in their order. Blocks.
    ///
    /// # Errors
    /// Whatever redb or the disk said. Nothing is known about the file then; stop using it.
    pub fn commit(&self, writes: &[Write]) -> io::Result<()> {
        self.transact(writes).map_err(|e| io::Error::other(format!("writing the log failed: {e}")))
    }

    /// Makes the copy of the commit counter durable. Blocks.
    pub(super) fn sync_counter(&self) -> io::Result<()> {
        self.counter.0.sync()
    }

    fn transact(&self, writes: &[Write]) -> Result<(), redb::Error> {
        // The default durability: `commit` returns after the disk's sync.
        let transaction = self.database.begin_write()?;
        // Most commits are of records alone, and a table that is opened is written again from its root: only what is needed is opened.
        let mut in_log: Vec<LogChange<'_>> = Vec::new();
        let mut in_meta: Vec<(&str, &[u8])> = Vec::new();
        for write in writes {
            match write {
                Write::Vote(record) => in_meta.push((VOTE, record)),
                Write::RolledBack(reason) => in_meta.push((ROLLED_BACK, reason)),
                Write::Append(records) => in_log.push(LogChange::Append(records)),
                Write::TruncateFrom(first) => in_log.push(LogChange::Remove(*first, u64::MAX)),
                Write::Purge { through, mark } => {
                    in_meta.push((PURGED, mark));
                    in_log.push(LogChange::Remove(0, *through));
                }
                Write::Snapshot { index, meta: of, data } => {
                    // Only the writer's task comes here, so the order of its queue is the order of these.
                    if self.snapshot_index.fetch_max(*index, Ordering::Relaxed) > *index {
                        continue;
                    }
                    in_meta.push((SNAPSHOT_META, of));
                    in_meta.push((SNAPSHOT_DATA, data));
                }
            }
        }
        if !in_meta.is_empty() {
            let mut meta = transaction.open_table(META)?;
            for (key, value) in in_meta {
                meta.insert(key, value)?;
            }
        }
        if !in_log.is_empty() {
            let mut log = transaction.open_table(LOG)?;
            for change in in_log {
                match change {
                    LogChange::Append(records) => {
                        for (index, record) in records {
                            log.insert(index, record.as_slice())?;
                        }
                    }
                    LogChange::Remove(first, last) => log.retain_in(first..=last, |_, _| false)?,
                }
            }
        }
        let count = commits::increment(&transaction, self.id)?;
        transaction.commit()?;
        Ok(self.counter.write(count)?)
    }
}

fn read_owner(disk: &Arc<dyn Disk>, folder: &Path) -> Result<Option<(Owner, u64)>, StoreError> {
    let path = folder.join(OWNER_FILE);
    let bad_folder = |source| StoreError::Folder { folder: folder.to_owned(), source };
    if !disk.exists(&path).map_err(bad_folder)? {
        return Ok(None);
    }
    let bytes = disk.read(&path).map_err(bad_folder)?;
    let text = String::from_utf8_lossy(&bytes);
    let mut lines = text.lines();
    let version = lines.next().and_then(|line| line.strip_prefix(OWNER_MAGIC));
    if let Some(found) = version.filter(|found| *found != OWNER_VERSION && found.parse::<u32>().is_ok()) {
        let reason = format!("it has format version {found}, this build reads version {OWNER_VERSION}");
        return Err(StoreError::OtherVersion { folder: folder.to_owned(), reason });
    }
    let mut field = |name: &str| lines.next().and_then(|line| line.strip_prefix(name)?.strip_prefix(' '));
    let (cluster, name, id) = (field("cluster"), field("coordinator"), field("id"));
    match (version, cluster, name, id.and_then(|id| u64::from_str_radix(id, 16).ok())) {
        (Some(OWNER_VERSION), Some(cluster), Some(name), Some(id)) => {
            Ok(Some((Owner { cluster: cluster.to_owned(), name: name.to_owned() }, id)))
        }
        _ => Err(StoreError::Damaged {
            file: path,
            reason: format!(
                "it does not begin with `{OWNER_MAGIC}{OWNER_VERSION}`, a cluster, a coordinator and its number"
            ),
        }),
    }
}

/// Returns [`commits::current`].
fn create_tables(database: &Database) -> Result<Option<(u64, u64)>, redb::Error> {
    let transaction = database.begin_write()?;
    transaction.open_table(META)?;
    transaction.open_table(LOG)?;
    let current = commits::current(&transaction)?;
    transaction.commit()?;
    Ok(current)
}

fn load(database: &Database) -> Result<Loaded, Unread> {
    let transaction = database.begin_read().map_err(Unread::of_redb)?;
    let meta = transaction.open_table(META).map_err(Unread::of_redb)?;
    let log = transaction.open_table(LOG).map_err(Unread::of_redb)?;
    let field = |key: &str| -> Result<Option<Vec<u8>>, Unread> {
        let Some(record) = meta.get(key).map_err(Unread::of_redb)? else { return Ok(None) };
        let payload = unseal(record.value()).map_err(|e| Unread::of_record(&format!("its {key}"), e))?;
        Ok(Some(payload.to_vec()))
    };
    let mut loaded = Loaded { vote: field(VOTE)?, purged: field(PURGED)?, ..Loaded::default() };
    if let Some(reason) = field(ROLLED_BACK)? {
        return Err(Unread::Damaged(String::from_utf8_lossy(&reason).into_owned()));
    }
    let (of, data) = (field(SNAPSHOT_META)?, field(SNAPSHOT_DATA)?);
    if of.is_some() != data.is_some() {
        return Err(Unread::Damaged("half of its snapshot is missing".to_owned()));
    }
    loaded.snapshot = of.zip(data);
    for entry in log.iter().map_err(Unread::of_redb)? {
        let (index, record) = entry.map_err(Unread::of_redb)?;
        let index = index.value();
        if let Some((last, _)) = loaded.log.last()
            && *last + 1 != index
        {
            return Err(Unread::Damaged(format!("record {} of its log is missing", last + 1)));
        }
        let payload = unseal(record.value());
        let payload = payload.map_err(|e| Unread::of_record(&format!("record {index} of its log"), e))?;
        loaded.log.push((index, payload.to_vec()));
    }
    Ok(loaded)
}
