//! The receiving side of channels: order and duplicate filters (C3), their bounds and their expiry (C9).
//!
//! There is one filter for each pair of source and resident shard. It holds the highest accepted and handled sequence numbers of one generation.
//!
//! ```text
//!   no filter --first_seq 1--> accepted 0 --in sequence--> accepted n --worker done--> handled n
//!   no filter --other--> ChannelLost(ShardRestarted)         a session that expired: ChannelLost(SessionExpired)
//!   newer generation --first_seq 1--> begins anew            older generation: ignored
//!   sequence <= accepted: skipped, acknowledged again        sequence > accepted + 1: Busy at accepted + 1
//!   refused by the device at n: accepted goes back to n - 1, Busy at n
//! ```
//!
//! **Order, by go-back-N.** A message is accepted only if its number is `accepted + 1`. After a refusal at n (by this agent, for a gap, or by
//! the device), `accepted` is n - 1, so every later message is refused until n is resent. The refusal is sent once per attempt. That is
//! enough because answers travel on a reliable ordered stream, and the sender begins a new attempt if that stream breaks.
//!
//! **No silent restart.** A filter is created only for sequence number 1, which starts a generation. An expired session leaves a tombstone
//! with its highest generation; beyond [`TOMBSTONES_MAX`], the oldest merge into a floor. Only a higher generation is admitted then, and a
//! sender starts one only after it has reported `ChannelLost` to its caller. Filters migrate with their shard. A shard that restarts empty
//! has none, and its senders break their channels when they see the new epoch.

mod acks;
mod durability;
mod migration;
mod trunks;
mod unread;

use std::collections::{BTreeMap, VecDeque};

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{Incarnation, LostReason, SetId, ShardId};
use ringfleet_proto::map::IdMap;
use ringfleet_proto::now::NS_PER_MS;
use ringfleet_proto::peer::{LinkId, Source};
use ringfleet_proto::wire::{Answer, RunHeader};
use ringfleet_runs::Queue;

pub(crate) use self::acks::Acks;
pub(crate) use self::trunks::{Notice, trunk_ack};
pub(crate) use self::unread::Unread;
use crate::limits::{ACCEPTED_UNACKED_MAX, FILTERS_MAX, SOURCES_MAX, TOMBSTONES_MAX};

/// A generational index of a filter: a slot is used again, but an id is not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FilterId {
    slot: u32,
    version: u32,
}

impl FilterId {
    /// The id of no filter.
    pub const NONE: FilterId = FilterId { slot: u32::MAX, version: 0 };
}

/// A duplicate filter's decision on a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filtered {
    /// Take the envelopes from the `skip`-th on, then [`Inbound::accept`] them. Earlier ones are duplicates.
    Take {
        /// The filter.
        filter: FilterId,
        /// How many envelopes were accepted before.
        skip: u32,
    },
    /// Nothing to take; duplicates are acknowledged again, an answer has been queued if one is due.
    Done {
        /// How many envelopes were duplicates.
        duplicates: u32,
    },
}

/// Bounds of one [`Inbound`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InboundConfig {
    /// Sources remembered.
    pub sources_max: usize,
    /// Filters remembered.
    pub filters_max: usize,
    /// Expired sessions remembered one by one.
    pub tombstones_max: usize,
    /// How long a client session may be idle.
    pub session_idle_ms: u64,
}

impl Default for InboundConfig {
    fn default() -> Self {
        Self {
            sources_max: SOURCES_MAX,
            filters_max: FILTERS_MAX,
            tombstones_max: TOMBSTONES_MAX,
            session_idle_ms: ringfleet_proto::limits::SESSION_IDLE_MS,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Filter {
    source: u32,
    shard: ShardId,
    generation: u32,
    /// Highest attempt seen.
    attempt: u32,
    accepted: u64,
    handled: u64,
    /// The attempt that was last refused, so that each is refused once.
    refused_attempt: Option<u32>,
    /// An attempt that was refused at a run of duplicates, or by a detachment. Its next run leaves no gap, and must not be accepted all the same.
    closed_attempt: Option<u32>,
    /// Whether the channel's further messages come in a trunk.
    is_attached: bool,
    /// Whether an acknowledgement is due.
    dirty: bool,
    version: u32,
    live: bool,
}

#[derive(Debug)]
struct Sender {
    source: Source,
    link: Option<LinkId>,
    last_seen_ns: u64,
    filters: Vec<u32>,
    /// Filters whose acknowledgement is due.
    dirty: Vec<u32>,
    /// Answers that are due, in order.
    answers: Vec<Answer>,
    /// The acknowledgements that are due for the sender's trunks, by set.
    trunk_acks: BTreeMap<SetId, Answer>,
    /// Whether the sender is in the list of sources that have an answer due.
    listed: bool,
    generation_max: u32,
    /// The sender's messages that were accepted and that no worker has finished.
    outstanding: u64,
    live: bool,
}

/// Counters of one [`Inbound`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InboundStats {
    /// Answers `Busy`.
    pub busy_answers: u64,
    /// Answers `Moved`.
    pub moved_answers: u64,
    /// Answers `ChannelLost`.
    pub channel_lost_answers: u64,
    /// Messages skipped as duplicates.
    pub duplicates: u64,
    /// Sessions expired.
    pub expired: u64,
}

/// All filters of one agent.
#[derive(Debug)]
pub struct Inbound {
    config: InboundConfig,
    sources: Vec<Sender>,
    sources_free: Vec<u32>,
    by_source: IdMap<u64, u32>,
    filters: Vec<Filter>,
    filters_free: Vec<u32>,
    by_channel: IdMap<u64, u32>,
    /// The last accepted messages of each filter while they are in no worker's queue, by shard and slot of the filter.
    unread: BTreeMap<(ShardId, u32), Queue>,
    tombstones: IdMap<u32, u32>,
    tombstone_order: VecDeque<u32>,
    session_floor: u32,
    generation_floor: u32,
    due: VecDeque<u32>,
    /// Whether an answer is due that says more than that messages were accepted.
    due_urgent: bool,
    /// Messages that were accepted since nothing was due.
    unacked: u64,
    next_sweep_ns: u64,
    stats: InboundStats,
    /// Lets duplicates through, as a negative control for the checkers.
    #[cfg(test)]
    pub(crate) duplicate_filter_off: bool,
}

fn source_key(source: Source) -> u64 {
    match source {
        Source::Node(incarnation) => incarnation.0 << 1,
        Source::Client(session) => u64::from(session.0) << 1 | 1,
    }
}

fn channel_key(source: u32, shard: ShardId) -> u64 {
    u64::from(source) << 32 | u64::from(shard.pack())
}

/// How much of a bound may be taken before a source gets nothing new: clients, who may be many, leave half of it to nodes.
fn share(source: Source, max: usize) -> usize {
    if source.is_client() { max / 2 } else { max }
}

impl Inbound {
    /// A receiver that has no sources or filters yet.
    #[must_use]
    pub fn new(config: InboundConfig) -> Self {
        Self {
            config,
            sources: Vec::new(),
            sources_free: Vec::new(),
            by_source: IdMap::default(),
            filters: Vec::new(),
            filters_free: Vec::new(),
            by_channel: IdMap::default(),
            unread: BTreeMap::new(),
            tombstones: IdMap::default(),
            tombstone_order: VecDeque::new(),
            session_floor: 0,
            generation_floor: 0,
            due: VecDeque::new(),
            due_urgent: false,
            unacked: 0,
            next_sweep_ns: 0,
            stats: InboundStats::default(),
            #[cfg(test)]
            duplicate_filter_off: false,
        }
    }

    /// The counters.
    #[must_use]
    pub fn stats(&self) -> InboundStats {
        self.stats
    }

    /// Sources and filters remembered now.
    #[cfg(test)]
    pub fn sizes(&self) -> (usize, usize) {
        (self.by_source.len(), self.by_channel.len())
    }

    // ---- sources ----

    /// The slot of a source whose frames come over `link`, made if there is room.
    pub fn source(&mut self, source: Source, link: LinkId, now_ns: u64) -> Option<u32> {
        if let Some(&slot) = self.by_source.get(&source_key(source)) {
            let sender = &mut self.sources[slot as usize];
            sender.last_seen_ns = now_ns;
            if sender.link != Some(link) {
                self.relink(slot, Some(link));
            }
            return Some(slot);
        }
        if self.by_source.len() >= share(source, self.config.sources_max) {
            return None;
        }
        Some(self.add_source(source, Some(link), now_ns))
    }

    fn add_source(&mut self, source: Source, link: Option<LinkId>, now_ns: u64) -> u32 {
        let sender = Sender {
            source,
            link,
            last_seen_ns: now_ns,
            filters: Vec::new(),
            dirty: Vec::new(),
            answers: Vec::new(),
            trunk_acks: BTreeMap::new(),
            listed: false,
            generation_max: 0,
            outstanding: 0,
            live: true,
        };
        let slot = match self.sources_free.pop() {
            Some(slot) => {
                self.sources[slot as usize] = sender;
                slot
            }
            None => {
                self.sources.push(sender);
                (self.sources.len() - 1) as u32
            }
        };
        self.by_source.insert(source_key(source), slot);
        slot
    }

    /// The link of a source is up or down. What was due over another one is dropped: the sender begins a new attempt, and its
    /// re-sending brings acknowledgements up again.
    pub fn set_link(&mut self, source: Source, link: Option<LinkId>) {
        if let Some(&slot) = self.by_source.get(&source_key(source)) {
            self.relink(slot, link);
        }
    }

    fn relink(&mut self, slot: u32, link: Option<LinkId>) {
        let sender = &mut self.sources[slot as usize];
        sender.link = link;
        sender.answers.clear();
        sender.trunk_acks.clear();
        if link.is_some() && !sender.dirty.is_empty() {
            self.list(slot);
        }
    }

    /// Forgets a node's incarnation that is fenced (C2); the view refuses it from now on.
    pub fn forget_nodes(&mut self, fenced: impl Fn(Incarnation) -> bool) {
        for slot in 0..self.sources.len() as u32 {
            let sender = &self.sources[slot as usize];
            if let Source::Node(incarnation) = sender.source
                && sender.live
                && fenced(incarnation)
            {
                self.forget(slot);
            }
        }
    }

    /// Ends the filters of a shard whose residence here ends. Their last acknowledgements are queued first.
    pub fn forget_shard(&mut self, shard: ShardId) {
        let slot_of = |source: u32| self.by_channel.get(&channel_key(source, shard)).copied();
        let mut slots: Vec<u32> = (0..self.sources.len() as u32).filter_map(slot_of).collect();
        slots.sort_unstable();
        slots.into_iter().for_each(|slot| self.end_filter(slot));
    }

    /// Ends the filters of all shards that `gone` selects, as [`Inbound::forget_shard`] does.
    pub fn forget_shards(&mut self, gone: impl Fn(ShardId) -> bool) {
        for slot in 0..self.filters.len() as u32 {
            let filter = self.filters[slot as usize];
            if filter.live && gone(filter.shard) {
                self.end_filter(slot);
            }
        }
    }

    fn end_filter(&mut self, slot: u32) {
        let Filter { source, shard, generation, accepted, handled, .. } = self.filters[slot as usize];
        self.queue(source, Answer::Ack { shard, generation, accepted_through: accepted, handled_through: handled });
        self.drop_filter(slot);
    }

    /// Forgets client sessions that were idle for too long.
    pub fn expire(&mut self, now_ns: u64) {
        if now_ns < self.next_sweep_ns {
            return;
        }
        let idle_ns = self.config.session_idle_ms * NS_PER_MS;
        self.next_sweep_ns = now_ns + (idle_ns / 16).max(NS_PER_MS);
        for slot in 0..self.sources.len() as u32 {
            let sender = &self.sources[slot as usize];
            let Source::Client(session) = sender.source else { continue };
            // A session with messages in a worker is not idle, however long the worker takes.
            if sender.live && sender.outstanding == 0 && now_ns >= sender.last_seen_ns.saturating_add(idle_ns) {
                // A session whose acknowledgements wait for the journal is not idle either, however long the store takes (C5).
                let is_waiting = |&at: &u32| self.filters[at as usize].accepted > self.filters[at as usize].handled;
                if sender.filters.iter().any(is_waiting) {
                    self.sources[slot as usize].last_seen_ns = now_ns;
                    continue;
                }
                if sender.generation_max > 0 {
                    let generation = sender.generation_max;
                    self.add_tombstone(session.0, generation);
                    self.stats.expired += 1;
                }
                self.forget(slot);
            }
        }
    }

    /// When [`Inbound::expire`] has something to do, in monotonic ns.
    #[must_use]
    pub fn next_sweep(&self) -> Option<u64> {
        (!self.by_source.is_empty()).then_some(self.next_sweep_ns)
    }

    fn add_tombstone(&mut self, session: u32, generation: u32) {
        self.tombstones.insert(session, generation);
        self.tombstone_order.push_back(session);
        while self.tombstone_order.len() > self.config.tombstones_max {
            let Some(oldest) = self.tombstone_order.pop_front() else { break };
            if let Some(generation) = self.tombstones.remove(&oldest) {
                self.session_floor = self.session_floor.max(oldest);
                self.generation_floor = self.generation_floor.max(generation);
            }
        }
    }

    /// The highest generation of an expired session, 0 if it is not known to have expired.
    fn expired_generation(&self, source: Source) -> u32 {
        let Source::Client(session) = source else { return 0 };
        match self.tombstones.get(&session.0) {
            Some(&generation) => generation,
            None if session.0 <= self.session_floor => self.generation_floor,
            None => 0,
        }
    }

    fn forget(&mut self, slot: u32) {
        for filter in std::mem::take(&mut self.sources[slot as usize].filters) {
            self.drop_filter(filter);
        }
        let sender = &mut self.sources[slot as usize];
        sender.live = false;
        sender.answers = Vec::new();
        sender.dirty = Vec::new();
        let key = source_key(sender.source);
        self.by_source.remove(&key);
        self.due.retain(|&due| due != slot);
        if self.sources[slot as usize].outstanding == 0 {
            self.sources_free.push(slot);
        }
    }

    fn drop_filter(&mut self, slot: u32) {
        let filter = &mut self.filters[slot as usize];
        assert!(!filter.is_attached, "C3: a channel is detached before its filter ends");
        filter.live = false;
        filter.dirty = false;
        filter.version = filter.version.wrapping_add(1);
        let (source, shard) = (filter.source, filter.shard);
        self.by_channel.remove(&channel_key(source, shard));
        self.unread.remove(&(shard, slot));
        let sender = &mut self.sources[source as usize];
        sender.filters.retain(|&of_source| of_source != slot);
        sender.dirty.retain(|&due| due != slot);
        self.filters_free.push(slot);
    }

    // ---- runs ----

    /// Decides on a run of `source` to a shard that is resident here at the run's epoch.
    pub fn admit(&mut self, source: u32, run: &RunHeader) -> Filtered {
        let slot = match self.by_channel.get(&channel_key(source, run.shard)) {
            Some(&slot) if self.filters[slot as usize].generation >= run.generation => slot,
            known => {
                let known = known.copied();
                match self.begin(source, run, known) {
                    Some(slot) => slot,
                    None => return Filtered::Done { duplicates: 0 },
                }
            }
        };
        let filter = &mut self.filters[slot as usize];
        if filter.generation > run.generation || filter.closed_attempt == Some(run.attempt) {
            return Filtered::Done { duplicates: 0 };
        }
        filter.attempt = run.attempt;
        let next = filter.accepted + 1;
        if run.first_seq > next && is_on(Mutant::GapAccepted) {
            filter.accepted = run.first_seq - 1;
            return Filtered::Take { filter: FilterId { slot, version: filter.version }, skip: 0 };
        }
        if run.first_seq > next {
            let answer = busy(run, next, true);
            self.refuse(slot, answer);
            return Filtered::Done { duplicates: 0 };
        }
        #[cfg(test)]
        if self.duplicate_filter_off {
            return Filtered::Take { filter: FilterId { slot, version: filter.version }, skip: 0 };
        }
        if is_on(Mutant::DuplicateFilterOff) && run.first_seq < next {
            filter.accepted = run.first_seq - 1;
            return Filtered::Take { filter: FilterId { slot, version: filter.version }, skip: 0 };
        }
        let skip = (next - run.first_seq).min(u64::from(run.count)) as u32;
        if skip > 0 {
            self.stats.duplicates += u64::from(skip);
            self.due_urgent = true;
            self.mark_dirty(slot);
        }
        if skip == run.count {
            return Filtered::Done { duplicates: skip };
        }
        Filtered::Take { filter: FilterId { slot, version: self.filters[slot as usize].version }, skip }
    }

    /// Makes the filter of a new generation, or queues the answer that says why not.
    fn begin(&mut self, source: u32, run: &RunHeader, known: Option<u32>) -> Option<u32> {
        let of = self.sources[source as usize].source;
        let expired_generation = self.expired_generation(of);
        let lost = |reason, generation_floor| Answer::ChannelLost {
            shard: run.shard,
            generation: run.generation,
            attempt: run.attempt,
            after_seq: run.first_seq - 1,
            generation_floor,
            reason,
        };
        if run.generation <= expired_generation {
            self.queue(source, lost(LostReason::SessionExpired, expired_generation));
            return None;
        }
        if run.first_seq != 1 {
            self.queue(source, lost(LostReason::ShardRestarted, 0));
            return None;
        }
        if known.is_none() && self.by_channel.len() >= share(of, self.config.filters_max) {
            self.queue(source, busy(run, 1, false));
            return None;
        }
        Some(self.add_filter(source, run.shard, run.generation, known))
    }

    /// Starts a filter, in the slot of the channel's previous generation if that is `known`.
    fn add_filter(&mut self, source: u32, shard: ShardId, generation: u32, known: Option<u32>) -> u32 {
        let sender = &mut self.sources[source as usize];
        sender.generation_max = sender.generation_max.max(generation);
        let fresh = Filter {
            source,
            shard,
            generation,
            attempt: 0,
            accepted: 0,
            handled: 0,
            refused_attempt: None,
            closed_attempt: None,
            is_attached: false,
            dirty: false,
            version: 0,
            live: true,
        };
        if let Some(slot) = known {
            // The version rises: what is still under way of the old generation does not count for the new one.
            let old = self.filters[slot as usize];
            self.unread.remove(&(shard, slot));
            self.filters[slot as usize] = Filter { version: old.version.wrapping_add(1), dirty: old.dirty, ..fresh };
            return slot;
        }
        let slot = match self.filters_free.pop() {
            Some(slot) => {
                let version = self.filters[slot as usize].version;
                self.filters[slot as usize] = Filter { version, ..fresh };
                slot
            }
            None => {
                self.filters.push(fresh);
                (self.filters.len() - 1) as u32
            }
        };
        self.by_channel.insert(channel_key(source, shard), slot);
        self.sources[source as usize].filters.push(slot);
        slot
    }

    /// Accepts the next `count` sequences of a channel.
    #[inline]
    pub fn accept(&mut self, id: FilterId, count: u32) {
        let filter = &mut self.filters[id.slot as usize];
        assert!(filter.version == id.version, "C3: a run is accepted by the filter that admitted it");
        filter.accepted += u64::from(count);
        if is_on(Mutant::AckBeforeHandled) {
            filter.handled = filter.accepted;
        }
        filter.refused_attempt = None;
        let source = filter.source;
        self.sources[source as usize].outstanding += u64::from(count);
        self.unacked += u64::from(count);
        self.mark_dirty(id.slot);
    }

    /// The sequence that the filter of a channel takes next, and true; the run's own first and false if there is no filter of
    /// its generation. It is for a refusal, which says nothing of what was handled: a sender that repeats itself has not heard of that,
    /// so it is acknowledged again.
    #[must_use]
    pub fn next_of(&mut self, source: u32, run: &RunHeader) -> (u64, bool) {
        let slot = self.by_channel.get(&channel_key(source, run.shard)).copied();
        let Some(slot) = slot.filter(|&slot| self.filters[slot as usize].generation == run.generation) else {
            return (run.first_seq, false);
        };
        let next = self.filters[slot as usize].accepted + 1;
        if run.first_seq < next {
            self.mark_dirty(slot);
        }
        if run.first_seq + u64::from(run.count) <= next {
            self.filters[slot as usize].closed_attempt = Some(run.attempt);
        }
        (next, true)
    }

    /// The sequence that the filter takes next.
    #[must_use]
    pub fn next_seq(&self, id: FilterId) -> u64 {
        self.filters[id.slot as usize].accepted + 1
    }

    /// The worker is done with `count` sequences up to `through`. Returns how many of them count as handled: those that were
    /// not taken back, and 0 if the filter has gone.
    #[inline]
    pub fn done(&mut self, source: u32, id: FilterId, through: u64, count: u64) -> u64 {
        let counted = self.lose(source, id, through, count);
        let filter = &mut self.filters[id.slot as usize];
        let handled = through.min(filter.accepted);
        if filter.version == id.version && handled > filter.handled {
            filter.handled = handled;
            self.due_urgent = true;
            self.mark_dirty(id.slot);
        }
        counted
    }

    /// Ends the wait for `count` sequences up to `through` without acknowledging them. Returns how many had not been
    /// taken back.
    #[inline]
    pub fn lose(&mut self, source: u32, id: FilterId, through: u64, count: u64) -> u64 {
        self.withdraw(source, count);
        let filter = &self.filters[id.slot as usize];
        let known = filter.version == id.version;
        if known { count - through.saturating_sub(filter.accepted).min(count) } else { count }
    }

    /// Messages that were accepted leave before a worker has seen them. See [`Inbound::take_back`] for the filter's side.
    pub fn withdraw(&mut self, source: u32, count: u64) {
        let sender = &mut self.sources[source as usize];
        assert!(sender.outstanding >= count, "C7: only what was accepted is done with or withdrawn");
        sender.outstanding -= count;
        if sender.outstanding == 0 && !sender.live {
            self.sources_free.push(source);
        }
    }

    /// The device, or the end of the residence, has refused everything from `at` on that was accepted. Returns whether that was
    /// news.
    pub fn take_back(&mut self, id: FilterId, at: u64) -> bool {
        let filter = &mut self.filters[id.slot as usize];
        if filter.version != id.version || at > filter.accepted {
            return false;
        }
        assert!(
            at > filter.handled || is_on(Mutant::AckBeforeHandled),
            "C4: what was acknowledged as handled is never refused"
        );
        assert!(!filter.is_attached, "C3: only the end of a channel is taken back");
        filter.accepted = at - 1;
        filter.refused_attempt = None;
        true
    }

    /// Channel coordinates for an answer: shard, generation, attempt, and the next sequence.
    #[must_use]
    pub fn position(&self, id: FilterId) -> Option<(ShardId, u32, u32, u64)> {
        let filter = &self.filters[id.slot as usize];
        (filter.version == id.version).then_some((filter.shard, filter.generation, filter.attempt, filter.accepted + 1))
    }

    /// Refuses a run with `Busy`, at the position that its channel's filter has reached.
    pub fn refuse_busy(&mut self, source: u32, run: &RunHeader) {
        let (at, certain) = self.next_of(source, run);
        self.queue(source, busy(run, at, certain));
    }

    /// Queues a refusal by the filter of its channel, once per attempt.
    pub fn refuse_by(&mut self, id: FilterId, answer: Answer) {
        if self.filters[id.slot as usize].version == id.version {
            self.refuse(id.slot, answer);
        }
    }

    fn refuse(&mut self, slot: u32, answer: Answer) {
        let filter = &mut self.filters[slot as usize];
        let attempt = Some(filter.attempt);
        if filter.refused_attempt != attempt {
            filter.refused_attempt = attempt;
            let source = filter.source;
            self.mark_dirty(slot);
            self.queue(source, answer);
        }
    }

    // ---- answers ----

    /// Queues an answer. It is dropped if the source has no link: its sender begins a new attempt with the next one.
    pub fn queue(&mut self, source: u32, answer: Answer) {
        match answer {
            Answer::Ack { .. } => {}
            Answer::Busy { .. } => self.stats.busy_answers += 1,
            Answer::Moved { .. } => self.stats.moved_answers += 1,
            Answer::ChannelLost { .. } => self.stats.channel_lost_answers += 1,
        }
        let sender = &mut self.sources[source as usize];
        if sender.link.is_some() {
            sender.answers.push(answer);
            self.due_urgent = true;
            self.list(source);
        }
    }

    fn mark_dirty(&mut self, slot: u32) {
        let filter = &mut self.filters[slot as usize];
        if !std::mem::replace(&mut filter.dirty, true) {
            let source = filter.source;
            self.sources[source as usize].dirty.push(slot);
            self.list(source);
        }
    }

    fn list(&mut self, source: u32) {
        let sender = &mut self.sources[source as usize];
        if !std::mem::replace(&mut sender.listed, true) {
            self.due.push_back(source);
        }
    }

    /// Whether some source has an answer due.
    #[must_use]
    pub fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Whether what is due says more than that messages were accepted, which only their sender's window needs to know, and that not
    /// soon.
    #[must_use]
    pub fn has_urgent(&self) -> bool {
        (self.due_urgent || self.unacked >= ACCEPTED_UNACKED_MAX) && self.has_due()
    }

    /// Takes up to `room` answers for the next source that has some due and a link. Refusals go first, because each says more
    /// than the acknowledgement that follows from it.
    pub fn poll_answers(&mut self, room: usize, into: &mut Vec<Answer>) -> Option<(LinkId, Source)> {
        let found = self.take_answers(room, into);
        if self.due.is_empty() {
            (self.due_urgent, self.unacked) = (false, 0);
        }
        found
    }

    fn take_answers(&mut self, room: usize, into: &mut Vec<Answer>) -> Option<(LinkId, Source)> {
        for _ in 0..self.due.len() {
            let slot = self.due.pop_front()?;
            let sender = &mut self.sources[slot as usize];
            let Some(link) = sender.link else {
                // Acknowledgements stay marked; the sender's re-sending brings them up again.
                sender.listed = false;
                continue;
            };
            let answers = sender.answers.len().min(room);
            into.extend(sender.answers.drain(..answers));
            let acks = sender.dirty.len().min(room - answers);
            for at in sender.dirty.drain(..acks) {
                let filter = &mut self.filters[at as usize];
                filter.dirty = false;
                into.push(Answer::Ack {
                    shard: filter.shard,
                    generation: filter.generation,
                    accepted_through: filter.accepted,
                    handled_through: filter.handled,
                });
            }
            // Trunks get only the room that refusals and acknowledgements have left, because a trunk's acknowledgement
            // relies on all of those.
            let trunks = sender.trunk_acks.len().min(room - answers - acks);
            into.extend((0..trunks).filter_map(|_| sender.trunk_acks.pop_first()).map(|(_, ack)| ack));
            if sender.answers.is_empty() && sender.dirty.is_empty() && sender.trunk_acks.is_empty() {
                sender.listed = false;
            } else {
                self.due.push_back(slot);
            }
            if !into.is_empty() {
                return Some((link, sender.source));
            }
        }
        None
    }
}

/// Busy at `at`; `certain` if a filter says so.
#[must_use]
pub fn busy(run: &RunHeader, at: u64, certain: bool) -> Answer {
    Answer::Busy { shard: run.shard, generation: run.generation, attempt: run.attempt, at, certain }
}

#[cfg(test)]
mod tests;
