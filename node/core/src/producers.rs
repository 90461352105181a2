//! The producers of a node's shards: claims, fencing, and the positions of the messages that workers have handled (C3, C5).
//!
//! ```text
//!   Claim:  fence the earlier holder -> its accepted messages finish -> log -> answer with the positions
//!   a run:  of the holder? -> accepted, without the repeats -> done: the positions rise, in the journal record of its messages
//! ```
//! A record below the shard's position is a repeat: it is acknowledged in its turn, and no worker sees it.

use std::cell::OnceCell;
use std::collections::{BTreeMap, VecDeque};

use ringfleet_abi::hash::fnv1a16;
use ringfleet_abi::{DeadLetters, DeadReason, Epoch, SessionId, SetId, ShardId};
use ringfleet_control::NodeView;
use ringfleet_proto::map::IdMap;
use ringfleet_proto::peer::Source;
use ringfleet_proto::producer::{Entry, FEED_NAME, Positions, RESERVED_FROM, Table};
use ringfleet_proto::wire::RunHeader;
use ringfleet_proto::wire::producers::Status;

use crate::inbound::{FilterId, Inbound};
use crate::marks::{SlotMarks, Stretch};
use crate::residence::{Resident, keeps_state};
use crate::worker_queue::{QueuedRun, RunKind};

/// A page of a list ends with the entry that exceeds this.
const PAGE_BYTES: usize = 32 << 10;
const WATERMARK_KIND: u16 = fnv1a16(b"Watermark");

/// The producers on one node, for metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerStats {
    /// Names, by set id.
    pub names: BTreeMap<u16, u64>,
    /// Records that were applied.
    pub records: u64,
    /// Records that were dropped because their shard had applied them.
    pub repeats: u64,
    /// Runs and requests that were refused because their name has a newer holder.
    pub fenced: u64,
}

/// The producer of a run, and the mark of each of its envelopes.
#[derive(Clone, Copy)]
pub(crate) struct ProducerMarks<'a> {
    pub name: &'a str,
    /// `None` if the producer sent too few.
    pub marks: Option<&'a SlotMarks>,
}

/// The marks of one channel's accepted messages. Those at the end may have been taken back. Without any, it only saves
/// the channel's next run its allocations.
#[derive(Debug)]
struct Accepted {
    name: String,
    filter: FilterId,
    first_seq: u64,
    /// By run, none of them empty.
    marks: VecDeque<SlotMarks>,
    slots: usize,
}

impl Accepted {
    fn is_of(&self, filter: FilterId) -> bool {
        self.filter == filter && self.slots > 0
    }

    fn truncate(&mut self, slots: usize) {
        while self.slots > slots
            && let Some(mut last) = self.marks.pop_back()
        {
            self.slots -= last.len();
            if self.slots < slots {
                last.truncate(slots - self.slots);
                self.slots = slots;
                self.marks.push_back(last);
            }
        }
    }

    /// Takes the marks of the oldest run out, as far as they lie before this sequence number.
    fn pop_before(&mut self, end_seq: u64) -> Option<SlotMarks> {
        let most = end_seq.checked_sub(self.first_seq).filter(|&most| most > 0)? as usize;
        let marks = match self.marks.pop_front_if(|first| first.len() <= most) {
            None => self.marks.front_mut()?.split_off(most)?,
            Some(first) => first,
        };
        (self.first_seq, self.slots) = (self.first_seq + marks.len() as u64, self.slots - marks.len());
        Some(marks)
    }
}

#[derive(Debug)]
struct ShardProducers {
    table: Table,
    /// An epoch in which the shard had the state that the positions describe.
    epoch: Epoch,
    accepted: Vec<Accepted>,
}

#[derive(Debug, Default)]
pub(crate) struct Producers {
    shards: IdMap<ShardId, ShardProducers>,
    /// [`ProducerStats::names`], until a table gains or loses a name.
    names: OnceCell<BTreeMap<u16, u64>>,
    /// When a handler of each set last faulted on a watermark. A device sends no NACK for the copies of a broadcast.
    watermark_faults: BTreeMap<SetId, u64>,
    records: u64,
    repeats: u64,
    fenced: u64,
}

impl Producers {
    /// The entries of a shard, for a checkpoint or a migration.
    pub fn entries(&self, shard: ShardId) -> &[Entry] {
        self.shards.get(&shard).map_or(&[], |kept| kept.table.entries())
    }

    /// Takes the table of a shard that arrives or recovers.
    pub fn replace(&mut self, shard: ShardId, epoch: Epoch, table: Table) {
        self.names.take();
        self.shards.remove(&shard);
        if !table.entries().is_empty() {
            self.shards.insert(shard, ShardProducers { table, epoch, accepted: Vec::new() });
        }
    }

    /// Drops the tables of shards that have left incarnation `own`, or go back to a checkpoint.
    pub fn handle_view(&mut self, view: &NodeView, own: u64) {
        self.names.take();
        self.shards.retain(|&shard, kept| keeps_state(view, own, shard, kept.epoch));
        self.watermark_faults.retain(|set, _| view.sets.iter().any(|it| it.set == set.0));
    }

    pub fn note_dead_letters(&mut self, letters: &DeadLetters, now_ms: u64) {
        if (letters.reason, letters.kind) == (DeadReason::HandlerFailed, WATERMARK_KIND) {
            let at_ms = self.watermark_faults.entry(letters.set).or_default();
            *at_ms = now_ms.max(*at_ms + 1);
        }
    }

    /// The answer to a request for a set's watermarks. Guests get it too, so it names no producer and no session (C11).
    pub fn watermarks(&self, shard: ShardId) -> (u64, Vec<Entry>) {
        let shown = |entry: &Entry| {
            let (name, first) = if entry.name == FEED_NAME { (FEED_NAME, 0) } else { ("", RESERVED_FROM) };
            let positions = Positions::from_iter(entry.positions.range(first..).map(|(at, next)| (*at, *next)));
            let (name, era) = (name.to_owned(), if name.is_empty() { 0 } else { entry.era });
            (!positions.is_empty()).then(|| Entry { name, era, positions, ..Entry::default() })
        };
        let entries = self.entries(shard).iter().filter(|_| shard.index.0 == 0).filter_map(shown);
        (self.watermark_faults.get(&shard.set).copied().unwrap_or(0), entries.collect())
    }

    pub fn feed(&self, shard: ShardId) -> Option<&Entry> {
        self.shards.get(&shard)?.table.entry(FEED_NAME)
    }

    pub fn held_by(&self, shard: ShardId, name: &str, session: SessionId) -> Option<&Entry> {
        let entry = self.shards.get(&shard)?.table.entry(name)?;
        (entry.holder.session == session.0).then_some(entry)
    }

    /// Whether a run is of its name's holder. A later generation would continue behind messages that may be lost.
    pub fn admits(&mut self, source: Source, run: &RunHeader, producer: ProducerMarks<'_>) -> bool {
        let Source::Client(session) = source else { return false };
        let is_held = self.held_by(run.shard, producer.name, session).is_some();
        self.fenced += u64::from(!is_held);
        is_held && run.generation == 1 && producer.marks.is_some()
    }

    /// Whether the shard has applied the record of each envelope of a run. `None` if it has applied none from the `skip`-th on.
    pub fn repeats(&self, shard: ShardId, producer: ProducerMarks<'_>, skip: usize) -> Option<Vec<bool>> {
        let (marks, positions) = (producer.marks?, &self.shards.get(&shard)?.table.entry(producer.name)?.positions);
        let is_applied =
            |(partition, position): (u32, u64)| positions.get(&partition).is_some_and(|&next| position < next);
        let has_repeats = marks.stretches(skip).any(|stretch| is_applied((stretch.partition, stretch.first)));
        has_repeats.then(|| marks.iter().map(is_applied).collect())
    }

    /// Keeps the marks of a run that was accepted from its `skip`-th envelope on.
    pub fn accept(&mut self, run: &RunHeader, filter: FilterId, skip: u32, producer: ProducerMarks<'_>) {
        let Some((kept, marks)) = self.shards.get_mut(&run.shard).zip(producer.marks) else { return };
        let first_seq = run.first_seq + u64::from(skip);
        let at = kept.accepted.iter().position(|it| it.filter == filter).unwrap_or_else(|| {
            kept.accepted.push(Accepted { name: String::new(), filter, first_seq, marks: VecDeque::new(), slots: 0 });
            kept.accepted.len() - 1
        });
        let (accepted, marks) = (&mut kept.accepted[at], marks.skipping(skip as usize));
        accepted.truncate(first_seq.saturating_sub(accepted.first_seq) as usize);
        if accepted.slots == 0 {
            producer.name.clone_into(&mut accepted.name);
            accepted.first_seq = first_seq;
        }
        accepted.slots += marks.len();
        accepted.marks.push_back(marks);
    }

    /// Copies the marks that wait out of their frames.
    pub fn release_buffers(&mut self) {
        let accepted = self.shards.values_mut().flat_map(|kept| &mut kept.accepted);
        accepted.flat_map(|accepted| &mut accepted.marks).for_each(SlotMarks::detach);
    }

    /// Whether a channel's accepted messages are a producer's records.
    pub fn has_records(&self, shard: ShardId, filter: FilterId) -> bool {
        self.shards.get(&shard).is_some_and(|kept| kept.accepted.iter().any(|it| it.is_of(filter)))
    }

    /// Raises the positions by the first `executed` envelopes of a finished run. Returns the change, if the run is a producer's.
    pub fn apply(&mut self, shard: ShardId, run: &QueuedRun, executed: u64) -> Option<Entry> {
        let kept = self.shards.get_mut(&shard)?;
        let accepted = kept.accepted.iter_mut().find(|it| it.is_of(run.filter))?;
        let counter = if run.kind == RunKind::Repeats { &mut self.repeats } else { &mut self.records };
        let mut positions = Positions::new();
        while let Some(marks) = accepted.pop_before(run.first_seq + executed) {
            *counter += marks.records();
            for Stretch { partition, last, .. } in marks.stretches(0) {
                positions.insert(partition, last.saturating_add(1));
            }
        }
        let change = kept.table.entry(&accepted.name).map(|entry| entry.with_positions(positions));
        change.inspect(|change| _ = kept.table.merge(change))
    }

    /// Gives a name to a new holder, and fences the earlier one. Returns the entry once no message of an earlier holder
    /// can change it.
    pub fn claim(&mut self, resident: &Resident, claim: &Entry, inbound: &Inbound) -> Result<Entry, Status> {
        self.names.take();
        let fresh = || ShardProducers { table: Table::default(), epoch: resident.epoch, accepted: Vec::new() };
        let kept = self.shards.entry(resident.shard).or_insert_with(fresh);
        if kept.table.entry(&claim.name).is_some_and(|entry| entry.holder > claim.holder) {
            return Err(Status::Fenced);
        }
        let fence = Entry { name: claim.name.clone(), holder: claim.holder, ..Entry::default() };
        kept.table.merge(&fence).ok_or(Status::Full)?;
        let is_running = |it: &Accepted| inbound.position(it.filter).is_some_and(|(.., next)| it.first_seq < next);
        kept.accepted.retain(|it| it.slots > 0 && (it.name != claim.name || is_running(it)));
        if kept.accepted.iter().any(|it| it.name == claim.name) {
            return Err(Status::Retry);
        }
        kept.table.merge(&claim.with_positions(Positions::new())).cloned().ok_or(Status::Full)
    }

    /// Raises a holder's positions without messages. Returns the change.
    pub fn advance(&mut self, shard: ShardId, session: SessionId, to: Entry) -> Result<Entry, Status> {
        let change = self.held_by(shard, &to.name, session).ok_or(Status::Fenced)?.with_positions(to.positions);
        self.shards.get_mut(&shard).and_then(|kept| kept.table.merge(&change)).ok_or(Status::Fenced)?;
        Ok(change)
    }

    pub fn page(&self, shard: ShardId, after: &str) -> (Status, Vec<Entry>) {
        let (mut bytes, mut page) = (0, Vec::new());
        for entry in self.entries(shard).iter().filter(|entry| entry.name.as_str() > after) {
            if bytes > PAGE_BYTES {
                return (Status::More, page);
            }
            bytes += entry.bytes();
            page.push(entry.clone());
        }
        (Status::Done, page)
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.shards.is_empty()
    }

    /// Counts a request that was refused because its name has a newer holder.
    pub fn count_fenced(&mut self) {
        self.fenced += 1;
    }

    /// The producers' names, and the counts of their records.
    #[must_use]
    pub fn stats(&self) -> ProducerStats {
        let Producers { records, repeats, fenced, .. } = *self;
        let count_names = || {
            let mut names = BTreeMap::new();
            for (shard, kept) in
                self.shards.iter().filter(|(_, it)| it.table.entries().iter().any(|it| it.name != FEED_NAME))
            {
                let most: &mut u64 = names.entry(shard.set.0).or_default();
                *most = (*most).max(kept.table.entries().iter().filter(|entry| !entry.is_forgotten).count() as u64);
            }
            names
        };
        let names = self.names.get_or_init(count_names).clone();
        ProducerStats { names, records, repeats, fenced }
    }
}
