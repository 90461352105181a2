//! Exactly-once input from a source that can be read again (C3, C5). See `docs/internals/producers.md`.
//!
//! ```text
//!   open, rewind   claim the name on every shard, and get each shard's positions               `names`
//!   send           drop what the record's shard has; queue the rest, each with its mark        `input`, `marks`
//!   every second   raise every shard's positions to what it has acknowledged                   `progress`
//! ```
//! Within one session the channels deliver exactly once. Whatever would break one ends the session, and a rewind opens another.

mod error;
pub(crate) mod feed;
mod input;
mod lease;
mod ledger;
mod marks;
mod names;
mod note;
mod ownership;
mod progress;
mod repair;
mod watermarks;

use std::collections::BTreeMap;
use std::time::Duration;

use ringfleet_abi::{ActorKey, SetId};
use ringfleet_actor::{Accepts, AnyMessage};
use ringfleet_proto::producer::{Positions, partitions_max};

pub use self::error::ProducerError;
use self::input::{Columns, Input, Scratch};
use self::ledger::Ledger;
use self::names::Claim;
pub use self::names::{PartitionInfo, ProducerInfo};
pub use self::note::Note;
pub use self::ownership::{Watermarker, Writer};
use self::watermarks::HISTORY;
pub use self::watermarks::Resumed;
use crate::client::Client;
use crate::columns::encode;
use crate::error::FailedTell;
use crate::key_texts::KeyError;
use crate::session::{Counters, Session, Tell};

/// A larger buffer of encoded messages is freed after its call.
const PAYLOAD_BYTES_KEPT: usize = 8 << 20;

/// One message of [`Producer::send`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record<'a> {
    /// Where it lies in its partition, such as an offset or the number of a row.
    pub position: u64,
    /// The target's key.
    pub key: ActorKey,
    /// The ID of the message type.
    pub kind: u16,
    /// The encoded message.
    pub payload: &'a [u8],
}

impl<'a> Record<'a> {
    /// A record with these fields.
    #[must_use]
    pub const fn new(position: u64, key: ActorKey, kind: u16, payload: &'a [u8]) -> Self {
        Self { position, key, kind, payload }
    }

    #[inline]
    fn tell(&self, set: SetId) -> Tell<'a> {
        Tell { set, key: self.key, kind: self.kind, payload: self.payload }
    }
}

#[derive(Debug, Default)]
struct Partition {
    resume: Option<u64>,
    /// No shard has applied a record from here on.
    end: u64,
    /// The lowest position that may still be sent.
    next: u64,
    /// By shard: below it, earlier sessions have applied that shard's records. Empty for a new partition.
    applied: Vec<u64>,
}

/// Sends the records of a replayable source to one durable set, so that each takes effect once.
///
/// The source has numbered partitions, in each of which the records have ascending positions. It must give the same record at the same
/// position every time. Each shard stores with its actors how far it has applied each partition.
///
/// 1. Open it with [`Client::producer`], and read each partition from its [`Producer::resume_position`].
/// 2. [Send](Producer::send) the records. Those that their shard has already applied are dropped.
/// 3. On [`ProducerError::Rewind`], call [`Producer::rewind`] and go back to the resume positions.
///
/// The source must keep everything from [`Producer::durable_position`] on.
#[derive(Debug)]
pub struct Producer {
    client: Client,
    set_name: String,
    claim: Claim,
    partitions: BTreeMap<u32, Partition>,
    /// What was durable before the last rewind.
    durable_before: Positions,
    repeats: u64,
    ledger: Ledger,
    scratch: Scratch,
}

fn partitions_of(claim: &mut Claim) -> BTreeMap<u32, Partition> {
    let entries = std::mem::take(&mut claim.entries);
    let partition = |info: &PartitionInfo| {
        let applied = entries.iter().map(|it| it.positions.get(&info.partition).copied().unwrap_or(0)).collect();
        let (resume, end) = (info.resume_position, info.end_position);
        (info.partition, Partition { resume, end, next: resume.unwrap_or(0), applied })
    };
    claim.partitions.iter().map(partition).collect()
}

fn invalid<T>(reason: String) -> Result<T, ProducerError> {
    Err(ProducerError::Invalid { reason })
}

impl Producer {
    fn new(client: Client, set: &str, mut claim: Claim) -> Self {
        let (set_name, partitions) = (set.to_owned(), partitions_of(&mut claim));
        Self {
            client,
            set_name,
            claim,
            partitions,
            durable_before: Positions::new(),
            repeats: 0,
            ledger: Ledger::default(),
            scratch: Scratch::default(),
        }
    }

    /// Its set.
    #[must_use]
    pub fn set(&self) -> SetId {
        self.claim.session.shared.feed().set
    }

    /// The first position that the source must deliver again, as of the open or the last rewind. `None`: the partition's beginning.
    #[must_use]
    pub fn resume_position(&self, partition: u32) -> Option<u64> {
        self.partitions.get(&partition)?.resume
    }

    /// No record from this position on was applied then. Some between the resume position and this one were.
    #[must_use]
    pub fn end_position(&self, partition: u32) -> u64 {
        self.partitions.get(&partition).map_or(0, |partition| partition.end)
    }

    /// The partitions that the set knew then, or that have been used since, in ascending order.
    #[must_use]
    pub fn partitions(&self) -> Vec<u32> {
        self.partitions.range(..HISTORY).map(|(number, _)| *number).collect()
    }

    /// Everything below this position survives any crash, and no later resume position is lower.
    ///
    /// It follows what was sent within about a second, and in a `snapshot` set with the next checkpoint after that.
    #[must_use]
    pub fn durable_position(&self, partition: u32) -> Option<u64> {
        self.claim.session.shared.durable_position(partition).max(self.durable_before.get(&partition).copied())
    }

    /// Queues records of one partition, and waits while the window is full. Their positions must ascend, and may have gaps.
    ///
    /// A record that its shard has applied, or that lies below what this producer has sent, is dropped as a repeat. So a call that was
    /// cancelled may be made again.
    ///
    /// # Errors
    /// [`ProducerError`]. After [`ProducerError::Invalid`] or [`ProducerError::Limit`], none of the records was queued.
    pub async fn send(&mut self, partition: u32, records: &[Record<'_>]) -> Result<(), ProducerError> {
        self.send_input(partition, Input::Records(records)).await
    }

    /// The typed form of [`Producer::send`]: `messages[i]` has `positions[i]`, and goes to the actor `keys[i]`.
    ///
    /// # Errors
    /// [`ProducerError`], also if the columns differ in length.
    pub async fn send_columns<A: Accepts<M>, M: AnyMessage>(
        &mut self,
        partition: u32,
        positions: &[u64],
        keys: &[ActorKey],
        messages: &[M],
    ) -> Result<(), ProducerError> {
        let lengths = [positions.len(), keys.len(), messages.len()];
        if lengths != [keys.len(); 3] {
            return invalid(format!("the columns of positions, keys and messages have {lengths:?} rows"));
        }
        let kind = M::DESCRIPTOR.kind;
        if self.session().misreads::<M>(self.set()).await {
            return invalid(format!("the set's message `{}` has other fields than this program's", M::DESCRIPTOR.name));
        }
        let mut payloads = std::mem::take(&mut self.scratch.payloads);
        encode(messages, &mut payloads);
        let sent = self.send_encoded(partition, positions, keys, kind, &payloads).await;
        if payloads.capacity() <= PAYLOAD_BYTES_KEPT {
            self.scratch.payloads = payloads;
        }
        sent
    }

    /// [`Producer::send_columns`] for messages of one kind and size that lie one after the other in `payloads`.
    #[doc(hidden)]
    pub async fn send_encoded(
        &mut self,
        partition: u32,
        positions: &[u64],
        keys: &[ActorKey],
        kind: u16,
        payloads: &[u8],
    ) -> Result<(), ProducerError> {
        let (rows, bytes) = (keys.len(), payloads.len());
        let payload_bytes = bytes / rows.max(1);
        if positions.len() != rows || payload_bytes * rows != bytes {
            return invalid(format!("{} positions, {rows} keys and {bytes} bytes are no columns", positions.len()));
        }
        self.send_input(partition, Input::Columns(Columns { positions, keys, kind, payloads, payload_bytes })).await
    }

    /// [`Producer::send`] for `count` records that the caller has in its own columns. `record` is called several times for a row.
    #[doc(hidden)]
    pub async fn send_rows<'a>(
        &mut self,
        partition: u32,
        count: usize,
        record: impl Fn(usize) -> Record<'a> + Sync,
    ) -> Result<(), ProducerError> {
        self.send_input(partition, Input::Rows(count, &|row| record(row))).await
    }

    /// Says that the partition has no further records below `next`: they were skipped, or it begins there.
    ///
    /// # Errors
    /// [`ProducerError`].
    pub fn advance(&mut self, partition: u32, next: u64) -> Result<(), ProducerError> {
        self.check()?;
        let known = self.partition(partition)?;
        known.next = known.next.max(next);
        let next = known.next;
        self.claim.session.shared.feed().progress.sent.insert(partition, next);
        Ok(())
    }

    /// Waits until everything that was sent or [advanced](Producer::advance) is durable. It asks a `snapshot` set for a checkpoint.
    ///
    /// # Errors
    /// As [`Producer::check`].
    pub async fn flush(&self) -> Result<(), ProducerError> {
        self.claim.session.shared.wait_until_durable(&self.claim.wake).await
    }

    /// Whether the producer may go on. Call it now and then while the source is idle, because a rollback needs earlier records again.
    ///
    /// # Errors
    /// [`ProducerError::Rewind`], [`ProducerError::Full`], [`ProducerError::Fenced`], or [`ProducerError::Unavailable`] for a wrong clock.
    pub fn check(&self) -> Result<(), ProducerError> {
        self.claim.session.shared.check_producer()
    }

    /// Reads the positions again. Afterwards read every partition from its [`Producer::resume_position`].
    ///
    /// Unlike opening the name again, this never takes it back from a newer holder. If the set was restored, or deleted and applied
    /// again, the producer goes on with that set's positions, and [`Producer::set`] changes.
    ///
    /// # Errors
    /// [`ProducerError`]. After [`ProducerError::Unavailable`], call it again.
    pub async fn rewind(&mut self, limit: Duration) -> Result<(), ProducerError> {
        let shared = self.claim.session.shared.clone();
        shared.stop_producer(ProducerError::Rewind { reason: "a rewind has not finished".to_owned() });
        if let Err(fenced @ ProducerError::Fenced { .. }) = self.check() {
            return Err(fenced);
        }
        let (name, set) = {
            let feed = shared.feed();
            (feed.name.clone(), feed.set)
        };
        let claimed = self.client.claim(&self.set_name, &name, Some(self.claim.token), limit).await;
        if let Err(fenced @ ProducerError::Fenced { .. }) = &claimed {
            shared.feed().stop = Some(fenced.clone());
        }
        let claim = claimed?;
        self.carry_ledger(&claim.session.shared);
        self.claim = claim;
        self.partitions = partitions_of(&mut self.claim);
        self.durable_before.extend(shared.durable_positions());
        if self.set() != set {
            self.durable_before.clear();
        }
        Ok(())
    }

    /// [`Session::name_keys`] for its set. Name text keys here before each send, so that their texts are as durable as the records.
    ///
    /// # Errors
    /// [`KeyError`], also once [`Producer::check`] fails.
    pub async fn name_keys<T: AsRef<str> + Sync>(
        &self,
        texts: &[T],
        timeout: Duration,
    ) -> Result<Vec<ActorKey>, KeyError> {
        self.claim.session.name_keys(self.set(), texts, timeout).await
    }

    /// How many records were dropped as repeats.
    #[must_use]
    pub fn repeats(&self) -> u64 {
        self.repeats
    }

    /// The counters since the open or the last rewind.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.claim.session.counters()
    }

    /// The next record since then that became a dead letter, because its handler failed or it is malformed. It counts as applied.
    #[must_use]
    pub fn poll_failed(&self) -> Option<FailedTell> {
        self.claim.session.poll_failed()
    }

    /// Its present session, for keys and the directory. A message through it stops the producer.
    #[doc(hidden)]
    #[must_use]
    pub fn session(&self) -> &Session {
        &self.claim.session
    }

    fn partition(&mut self, partition: u32) -> Result<&mut Partition, ProducerError> {
        let (shards, most) = (self.claim.route.shards, partitions_max(self.claim.route.shards));
        if self.partitions.len() >= most && !self.partitions.contains_key(&partition) {
            let reason = format!("a producer has at most {most} partitions on a set with {shards} shards");
            return Err(ProducerError::Limit { reason });
        }
        Ok(self.partitions.entry(partition).or_default())
    }
}
