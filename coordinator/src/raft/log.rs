//! The log as openraft wants it: all in memory, and on disk before it counts.
//!
//! The log is bounded by snapshots (`compaction` purges what a snapshot covers), so it is kept in memory as a whole; the disk
//! is read once, at the start. Order: every change goes through the one [`Writer`], so a vote, an append and a truncation
//! reach the disk in the order in which openraft asked for them.

use super::stored::{pack, unpack};
use super::types::{Entry, LogId, SnapshotMeta, Types, Vote};
use crate::store::{Loaded, REPLACE, Write, Writer};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use ringfleet_abi::mutants::{Mutant, is_on};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Bytes of records that travel in one message, so that it fits a frame. One record is always sent, and is smaller
/// (`Group::propose`).
pub const BATCH_BYTES_MAX: usize = 512 << 10;

struct Stored {
    entry: Entry,
    bytes: usize,
}

#[derive(Default)]
struct Memory {
    vote: Option<Vote>,
    purged: Option<LogId>,
    log: BTreeMap<u64, Stored>,
}

impl Memory {
    /// Checks that the vote, the log and the snapshot that ends at `snapshot` belong together.
    fn check(&self, snapshot: Option<LogId>) -> Result<(), String> {
        let covered = snapshot.map_or(0, |id| id.index + 1);
        let first = self.log.keys().next().copied().max(self.purged.map(|id| id.index + 1)).unwrap_or(0);
        if first > covered {
            return Err(format!("records {covered} to {} are in neither the snapshot nor the log", first - 1));
        }
        let term = self.log.values().next_back().map_or(0, |stored| stored.entry.log_id.leader_id.term);
        if self.vote.map_or(0, |vote| vote.leader_id.term) < term && !is_on(Mutant::VoteInMemory) {
            return Err(format!("the log reaches term {term}, but the vote of that term is missing"));
        }
        Ok(())
    }
}

/// A look at a log, for checks from outside. The log stands still meanwhile.
pub struct LogView<'a>(MutexGuard<'a, Memory>);

impl LogView<'_> {
    /// Index and term of every record, in order.
    pub fn ids(&self) -> impl DoubleEndedIterator<Item = (u64, u64)> {
        self.0.log.iter().map(|(index, stored)| (*index, stored.entry.log_id.leader_id.term))
    }

    /// A record as it is written to the disk.
    #[must_use]
    pub fn record(&self, index: u64) -> Option<Vec<u8>> {
        pack(&self.0.log.get(&index)?.entry).ok()
    }
}

/// Where a log ended while its coordinator's vote was for itself.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogEnd {
    pub(super) term: u64,
    pub(super) index: u64,
}

/// The log without its writer, so that who keeps this does not keep the file open.
#[derive(Clone)]
pub(super) struct LogViewer(Arc<Mutex<Memory>>);

impl LogViewer {
    pub(super) fn view(&self) -> LogView<'_> {
        LogView(self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// `None` if the log is empty, or the vote is not for coordinator `own`.
    pub(super) fn end(&self, own: u64) -> Option<LogEnd> {
        let memory = self.view().0;
        let leader = memory.vote.map(|vote| vote.leader_id).filter(|leader| leader.voted_for == own)?;
        Some(LogEnd { term: leader.term, index: *memory.log.last_key_value()?.0 })
    }

    /// The last record to purge, so that at most so many records and bytes remain of those that the snapshot covers.
    pub(super) fn last_surplus(&self, snapshot: u64, records_max: u64, bytes_max: usize) -> Option<u64> {
        let (view, mut bytes) = (self.view(), 0);
        view.0.log.range(..=snapshot).rev().find_map(|(&index, stored)| {
            bytes += stored.bytes;
            (snapshot - index >= records_max || bytes > bytes_max).then_some(index)
        })
    }
}

/// The log of one coordinator.
#[derive(Clone)]
pub struct LogStore {
    memory: Arc<Mutex<Memory>>,
    writer: Writer,
}

impl LogStore {
    /// The log that was found on disk.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn new(loaded: &Loaded, writer: Writer) -> Result<Self, String> {
        let mut memory = Memory::default();
        if let Some(vote) = &loaded.vote {
            memory.vote = Some(unpack(vote).map_err(|e| format!("the vote {e}"))?);
        }
        if let Some(purged) = &loaded.purged {
            memory.purged = Some(unpack(purged).map_err(|e| format!("the purge mark {e}"))?);
        }
        for (index, payload) in &loaded.log {
            let entry: Entry = unpack(payload).map_err(|e| format!("record {index} {e}"))?;
            if entry.log_id.index != *index {
                return Err(format!("record {index} says that it is record {}", entry.log_id.index));
            }
            memory.log.insert(*index, Stored { entry, bytes: payload.len() });
        }
        let snapshot = loaded.snapshot.as_ref().map(|(meta, _)| unpack::<SnapshotMeta>(meta)).transpose();
        let snapshot = snapshot.map_err(|e| format!("the snapshot's metadata {e}"))?.and_then(|meta| meta.last_log_id);
        memory.check(snapshot).map_err(|reason| format!("the data folder is corrupt: {reason}; {REPLACE}"))?;
        Ok(Self { memory: Arc::new(Mutex::new(memory)), writer })
    }

    pub(super) fn viewer(&self) -> LogViewer {
        LogViewer(self.memory.clone())
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        // Nothing panics while it is held; were it so, the group stops anyway.
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        Ok(self.memory().log.range(range).map(|(_, stored)| stored.entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.memory().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let memory = self.memory();
        let mut bytes = 0;
        let fits = |stored: &&Stored| {
            let first = bytes == 0;
            bytes += stored.bytes;
            first || bytes <= BATCH_BYTES_MAX
        };
        Ok(memory.log.range(start..end).map(|(_, stored)| stored).take_while(fits).map(|s| s.entry.clone()).collect())
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let memory = self.memory();
        let last = memory.log.last_key_value().map(|(_, stored)| stored.entry.log_id());
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: last.or(memory.purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        if !is_on(Mutant::VoteInMemory) {
            self.writer.write(Write::Vote(pack(vote)?)).await?;
        }
        self.memory().vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut records = Vec::new();
        {
            let mut memory = self.memory();
            for entry in entries {
                let record = pack(&entry)?;
                let index = entry.index();
                memory.log.insert(index, Stored { entry, bytes: record.len() });
                records.push((index, record));
            }
        }
        if is_on(Mutant::AppendEarly) {
            callback.io_completed(Ok(()));
            return self.writer.submit(Write::Append(records), Box::new(drop)).await;
        }
        self.writer.submit(Write::Append(records), Box::new(|result| callback.io_completed(result))).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let first = last.map_or(0, |id| id.index + 1);
        drop(self.memory().log.split_off(&first));
        self.writer.write(Write::TruncateFrom(first)).await
    }

    async fn purge(&mut self, through: LogId) -> Result<(), io::Error> {
        {
            let mut memory = self.memory();
            memory.log = memory.log.split_off(&(through.index + 1));
            memory.purged = Some(through);
        }
        self.writer.write(Write::Purge { through: through.index, mark: pack(&through)? }).await
    }
}
