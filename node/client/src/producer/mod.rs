//! Exactly-once input from a source that can be read again (C3, C5). See `docs/internals/producers.md`.
//!
//! ```text
//!   open, rewind   claim the name on every shard, and get each shard's positions               `names`
//!   send           drop what the record's shard has; queue the rest, each with its mark        here, `feed`
//!   every second   raise every shard's positions to what it has acknowledged                   `progress`
//! ```
//! Within one session the channels deliver exactly once. Whatever would break one ends the session, and a rewind opens another.

mod error;
pub(crate) mod feed;
mod lease;
mod ledger;
mod names;
mod note;
mod ownership;
mod progress;
mod repair;
mod watermarks;

use std::collections::BTreeMap;
use std::time::Duration;

use ringfleet_abi::slots::slots_for_payload;
use ringfleet_abi::{ActorKey, SetId};
use ringfleet_actor::{Accepts, AnyMessage};
use ringfleet_proto::producer::{Positions, partitions_max};
use ringfleet_proto::wire::producers::mark;
use ringfleet_runs::Sharding;

pub use self::error::ProducerError;
use self::ledger::Ledger;
use self::names::Claim;
pub use self::names::{PartitionInfo, ProducerInfo};
pub use self::note::Note;
pub use self::ownership::{Watermarker, Writer};
use self::watermarks::HISTORY;
pub use self::watermarks::Resumed;
use crate::client::Client;
use crate::columns::{SORTED_MAX, encode};
use crate::error::FailedTell;
use crate::key_texts::KeyError;
use crate::session::{Counters, Session, Tell, check};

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
        self.check()?;
        self.check_records(records)?;
        let next = self.partition(partition)?.next;
        let (repeats, mut rest) = records.split_at(records.partition_point(|record| record.position < next));
        self.repeats += repeats.len() as u64;
        let counted = self.ledger.partitions.entry(partition).or_default();
        repeats.iter().for_each(|record| counted.take(record.position, false));
        while !rest.is_empty() {
            self.claim.session.wait_for_room().await;
            rest = &rest[self.take(partition, rest)?..];
        }
        Ok(())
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
        let mut payloads = Vec::new();
        encode(messages, &mut payloads);
        let width = payloads.len() / keys.len().max(1);
        let record = |row: usize| Record::new(positions[row], keys[row], kind, &payloads[row * width..][..width]);
        let records: Vec<_> = (0..keys.len()).map(record).collect();
        self.send(partition, &records).await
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

    fn check_records(&self, records: &[Record<'_>]) -> Result<(), ProducerError> {
        let (set, mut last) = (self.set(), None);
        for record @ Record { position, .. } in records {
            if let Some(last) = last.replace(position).filter(|last| *last >= position) {
                return invalid(format!("position {position} follows {last}; positions must ascend"));
            }
            if let Err(error) = check(&record.tell(set), self.claim.route) {
                return invalid(format!("position {position}: {error}"));
            }
        }
        if last == Some(&u64::MAX) { invalid(format!("a position must be below {}", u64::MAX)) } else { Ok(()) }
    }

    /// Queues or drops the first records while the window has room, and returns how many.
    ///
    /// Their marks come first, so the driver finds them. The session then takes all of them, because nobody else fills its window.
    fn take(&mut self, number: u32, records: &[Record<'_>]) -> Result<usize, ProducerError> {
        self.check()?;
        let (shared, route) = (&self.claim.session.shared, self.claim.route);
        let mut room = shared.window.saturating_sub(shared.lock().slots());
        let partition = self.partitions.entry(number).or_default();
        let counted = self.ledger.partitions.entry(number).or_default();
        let (mut feed, mut count) = (shared.feed(), 0);
        let (set, sharding) = (feed.set, Sharding::new(route.keys, route.shards));
        let mut tells = Vec::with_capacity(records.len().min(SORTED_MAX));
        for record in records.iter().take(SORTED_MAX) {
            if room == 0 {
                break;
            }
            assert!(record.position >= partition.next, "C3: a shard would drop a record that is out of order");
            (count, partition.next) = (count + 1, record.position + 1);
            let shard = usize::from(sharding.shard_of(record.key).unwrap_or_default().0);
            let is_needed = partition.applied.get(shard).is_none_or(|&next| record.position >= next);
            counted.take(record.position, is_needed);
            if is_needed {
                let slots = slots_for_payload(record.payload);
                feed.channels[shard].push(mark(number, record.position), slots);
                tells.push(record.tell(set));
                room = room.saturating_sub(slots as u64);
            }
        }
        feed.progress.sent.insert(number, partition.next);
        drop(feed);
        self.repeats += (count - tells.len()) as u64;
        let mut rest = &tells[..];
        while !rest.is_empty() {
            match shared.take_alike(rest).map_or_else(|| shared.take(rest.iter().copied()), Ok) {
                Ok(taken @ 1..) => rest = &rest[taken..],
                refused => {
                    let reason = refused.map_or_else(|(_, error)| error.to_string(), |_| "its window is full".into());
                    shared.stop_producer(ProducerError::Rewind { reason });
                    return self.check().map(|()| count);
                }
            }
        }
        Ok(count)
    }
}
