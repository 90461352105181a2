//! Topics on a node: one log per topic, and a cursor per subscriber (C3, C7, C9). See `docs/internals/topics.md`.
//!
//! A log keeps what some subscriber has not consumed. Beyond [`TOPIC_LAG_SLOTS`] it keeps only what a subscriber with backpressure
//! needs, and that counts against the queue memory of the publishing sets.

use std::collections::{BTreeMap, VecDeque};

use bytemuck::bytes_of;
use ringfleet_abi::{Envelope, SessionId, SetId};
use ringfleet_control::NodeView;
use ringfleet_proto::now::NS_PER_MS;
use ringfleet_proto::peer::LinkId;
use ringfleet_proto::wire::PACKED_SINCE;
use ringfleet_proto::wire::streams::{Position, Response, pack_published};
use ringfleet_runs::{Queue, Run};

use crate::effects::Effects;

/// Subscriptions per node. One more is refused.
const SUBSCRIPTIONS_MAX: usize = 1024;
/// Slots by which a subscriber may lag before it skips or causes backpressure; at most a sixteenth of the queue memory.
const TOPIC_LAG_SLOTS: usize = 64 << 10;
/// Messages sent to a subscriber that its application has not taken, plus at most one frame.
const WINDOW_MESSAGES: u64 = 8 << 10;
/// Slots of one frame, plus at most one message.
const FRAME_SLOTS: u64 = 1024;
/// How long a subscription outlives its link, and how long a new node keeps messages for subscribers that have yet to find it.
const GRACE_NS: u64 = 10_000 * NS_PER_MS;
/// How long a subscriber may hold clients back without reading before operators are told.
const STALL_NS: u64 = 2_000 * NS_PER_MS;

/// The number of a tenant and the tag of a name. No tenant can name another's topic (C11).
pub(crate) type TopicKey = (u16, u32);

/// A subscriber with backpressure that holds clients back and reads nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stall {
    /// The tag of the subscriber's topic.
    pub topic: u32,
    /// The subscriber's session.
    pub session: SessionId,
    /// A set that publishes to the topic.
    pub publisher: Option<SetId>,
}

/// The counters of topics, for operators. The totals count messages since this incarnation began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicStats {
    /// Messages that actors of this node have published.
    pub published: u64,
    /// Messages sent, once for each subscriber.
    pub sent: u64,
    /// Messages reported as a gap, once for each subscriber.
    pub skipped: u64,
    /// Subscriptions now.
    pub subscriptions: u64,
    /// Slots in logs now.
    pub slots: u64,
    /// One stalled subscriber, if there is any.
    pub stall: Option<Stall>,
}

/// A place between two messages of a log.
#[derive(Clone, Copy, Debug, Default)]
struct Cursor {
    message: u64,
    slot: u64,
}

#[derive(Debug)]
struct Subscriber {
    /// The subscriber's link or, while it has none, when the subscription expires.
    link: Result<LinkId, u64>,
    skip: bool,
    /// The data protocol of the subscriber's link.
    version: u16,
    sent: Cursor,
    consumed: u64,
    /// The view and the losses of the last frame without messages.
    announced: Option<(u64, u32)>,
    idle_view: u64,
}

#[derive(Debug, Default)]
struct Topic {
    slots: Queue,
    base: Cursor,
    /// The number of the next message.
    end: u64,
    /// The places in the log at which the view or the losses change. The first is at or before `base`.
    positions: VecDeque<Position>,
    publishers: Vec<SetId>,
    /// The earliest message at which a subscription that is new here starts. Earlier messages may be a deleted tenant's (C11).
    floor: u64,
    subscribers: BTreeMap<(SessionId, u64), Subscriber>,
    /// The count that the slowest subscriber has consumed, and since when, while the topic causes backpressure.
    blocked: Option<(u64, u64)>,
}

impl Topic {
    /// Moves a cursor over whole messages, until it has reached either of these numbers.
    fn advance(&self, cursor: Cursor, message: u64, slot: u64) -> Cursor {
        if self.end - self.base.message == self.slots.len() as u64 {
            // The log has no long message.
            let steps = message.saturating_sub(cursor.message).min(slot.saturating_sub(cursor.slot));
            return Cursor { message: cursor.message + steps, slot: cursor.slot + steps };
        }
        if cursor.message >= message || cursor.slot >= slot {
            return cursor;
        }
        let [from, messages, slots] =
            [cursor.slot - self.base.slot, message - cursor.message, slot - cursor.slot].map(|count| count as usize);
        let (messages, slots) = self.slots.pass_messages(from, messages, slots);
        Cursor { message: cursor.message + messages as u64, slot: cursor.slot + slots as u64 }
    }

    /// The cursor before a message. One that has left the log is behind `base`, and its slot means nothing.
    fn seek(&self, message: u64) -> Cursor {
        if message >= self.end {
            return Cursor { message: self.end, slot: self.base.slot + self.slots.len() as u64 };
        }
        self.advance(Cursor { message: self.base.message.min(message), ..self.base }, message, u64::MAX)
    }

    /// Drops messages below `before` while more than `keep` slots are left.
    fn trim(&mut self, before: u64, keep: usize) {
        let end_slot = self.base.slot + self.slots.len() as u64;
        let base = if keep == 0 && before >= self.end { self.seek(self.end) } else { self.base };
        let base = self.advance(base, before, end_slot.saturating_sub(keep as u64));
        self.slots.drop_front((base.slot - self.base.slot) as usize);
        self.base = base;
        while self.positions.get(1).is_some_and(|next| next.first <= base.message) {
            self.positions.pop_front();
        }
        self.slots.shrink();
    }

    /// Writes the subscriber's next frame, if it has one. `now` is the position of the log's end.
    fn write(&self, id: u64, to: &mut Subscriber, now: Position, stats: &mut TopicStats, frame: &mut Vec<u8>) {
        let is_behind = to.sent.message < self.end;
        if is_behind && to.sent.message >= to.consumed.saturating_add(WINDOW_MESSAGES) {
            return;
        }
        if to.sent.message < self.base.message {
            stats.skipped += self.base.message - to.sent.message;
            (to.sent, to.announced) = (self.base, None);
        }
        if to.sent.message == self.end {
            if to.announced.replace((now.view, now.losses)) != Some((now.view, now.losses)) {
                Response::Published { id, at: now, slots: &[] }.encode(frame);
            }
            return;
        }
        let (from, next) = (to.sent, self.positions.partition_point(|at| at.first <= to.sent.message));
        let until = self.positions.get(next).map_or(self.end, |at| at.first);
        to.sent = self.advance(from, until, from.slot + FRAME_SLOTS);
        let at = Position { first: from.message, ..self.positions[next - 1] };
        Response::Published { id, at, slots: &[] }.encode(frame);
        let range = (from.slot - self.base.slot) as usize..(to.sent.slot - self.base.slot) as usize;
        if to.version >= PACKED_SINCE {
            let taken = pack_published(to.version, frame, &self.slots, range) as u64;
            to.sent = self.advance(from, until, from.slot + taken);
        } else {
            self.slots.range(range).for_each(|slot| frame.extend_from_slice(bytes_of(&slot)));
        }
        stats.sent += to.sent.message - from.message;
    }
}

/// All topics of a node.
#[derive(Debug, Default)]
pub(crate) struct Topics {
    topics: BTreeMap<TopicKey, Topic>,
    /// The topic of each subscription.
    tags: BTreeMap<(SessionId, u64), TopicKey>,
    view: u64,
    is_idle: bool,
    /// Devices lost so far. Each may have held messages of any topic.
    losses: u32,
    /// The time until which messages are kept without subscribers. The first view sets it.
    new_until_ns: u64,
    /// When a subscription or `new_until_ns` expires, or a subscriber counts as stalled.
    due_ns: Option<u64>,
    is_dirty: bool,
    /// Slots kept beyond the lag limit, by publishing set.
    congested: BTreeMap<SetId, u64>,
    stats: TopicStats,
}

impl Topics {
    fn topic(&mut self, tag: TopicKey) -> &mut Topic {
        self.is_dirty = true;
        self.topics.entry(tag).or_default()
    }

    /// Appends a whole message.
    pub fn publish(&mut self, tag: TopicKey, message: &[Envelope]) {
        self.append(tag, SetId(message[0].from_set), 1).extend(message.iter().copied());
    }

    /// Appends a run of one set's messages by reference.
    pub fn publish_run(&mut self, tag: TopicKey, set: SetId, run: Run) {
        self.append(tag, set, run.messages() as u64).push_run(run);
    }

    /// Expands all runs, so that no log keeps a shared buffer.
    pub fn release_buffers(&mut self) {
        self.topics.values_mut().for_each(|topic| _ = topic.slots.flatten());
    }

    /// Counts so many messages, and returns the log that the caller must add them to.
    fn append(&mut self, tag: TopicKey, set: SetId, messages: u64) -> &mut Queue {
        self.stats.published += messages;
        let (view, losses) = (self.view, self.losses);
        let topic = self.topic(tag);
        if topic.positions.back().is_none_or(|last| (last.view, last.losses) != (view, losses)) {
            topic.positions.push_back(Position { first: topic.end, view, losses, idle: false });
        }
        if !topic.publishers.contains(&set) {
            topic.publishers.push(set);
        }
        topic.end += messages;
        &mut topic.slots
    }

    /// Adopts a view. The shards that it takes away have handed over all that they published, because the coordinator
    /// waited for that.
    pub fn handle_view(&mut self, now_ns: u64, view: &NodeView, incarnation: u64) {
        if self.view == 0 {
            self.new_until_ns = now_ns + GRACE_NS;
        }
        self.is_idle = view.shards.iter().all(|shard| shard.incarnation != incarnation);
        (self.view, self.is_dirty) = (view.index, true);
        for (&(tenant, _), topic) in &mut self.topics {
            let before = topic.publishers.len();
            topic.publishers.retain(|set| view.sets.iter().any(|known| known.set == set.0));
            if tenant != 0 && topic.publishers.len() < before {
                topic.floor = topic.end;
            }
        }
    }

    /// Notes that a device was lost, with any messages that it held.
    pub fn note_loss(&mut self) {
        (self.losses, self.is_dirty) = (self.losses.wrapping_add(1), true);
    }

    /// Starts or resumes a subscription. Returns false at the limit.
    pub fn subscribe(
        &mut self,
        key: (SessionId, u64),
        (link, version): (LinkId, u16),
        tag: TopicKey,
        skip: bool,
        from: Option<(u64, u64)>,
    ) -> bool {
        let is_resumed = self.tags.get(&key) == Some(&tag);
        self.cancel(key);
        if self.tags.len() >= SUBSCRIPTIONS_MAX {
            return false;
        }
        self.tags.insert(key, tag);
        let topic = self.topic(tag);
        let (from, consumed) = from.unwrap_or((topic.end, topic.end));
        let sent = topic.seek(if is_resumed { from } else { from.max(topic.floor) });
        let consumed = consumed.min(sent.message);
        topic
            .subscribers
            .insert(key, Subscriber { link: Ok(link), skip, version, sent, consumed, announced: None, idle_view: 0 });
        true
    }

    /// Opens a subscription's window. Returns false if there is no such subscription.
    pub fn consumed(&mut self, key: (SessionId, u64), count: u64, idle_view: u64) -> bool {
        let topic = self.tags.get(&key).and_then(|tag| self.topics.get_mut(tag));
        let Some(subscriber) = topic.and_then(|topic| topic.subscribers.get_mut(&key)) else { return false };
        subscriber.consumed = count.clamp(subscriber.consumed, subscriber.sent.message);
        (subscriber.idle_view, self.is_dirty) = (idle_view, true);
        true
    }

    pub fn cancel(&mut self, key: (SessionId, u64)) {
        if let Some(tag) = self.tags.remove(&key) {
            self.topic(tag).subscribers.remove(&key);
        }
    }

    pub fn link_down(&mut self, now_ns: u64, link: LinkId) {
        let subscribers = self.topics.values_mut().flat_map(|topic| topic.subscribers.values_mut());
        for subscriber in subscribers.filter(|subscriber| subscriber.link == Ok(link)) {
            (subscriber.link, self.is_dirty) = (Err(now_ns + GRACE_NS), true);
        }
    }

    /// Drops the messages that no subscriber needs, and those that exceed the limits. `budget` is the queue memory in slots.
    fn trim(&mut self, now_ns: u64, budget: usize) {
        let (lag, is_new) = (TOPIC_LAG_SLOTS.min(budget / 16), now_ns < self.new_until_ns);
        self.topics.retain(|_, topic| topic.end > 0 || !topic.subscribers.is_empty());
        for topic in self.topics.values_mut() {
            let needed = |all: bool| {
                let subscribers = topic.subscribers.values().filter(|subscriber| all || !subscriber.skip);
                subscribers.map(|subscriber| subscriber.consumed).fold(topic.end, u64::min)
            };
            let (by_any, by_blocking) = (needed(true), needed(false));
            topic.trim(if is_new { 0 } else { by_any }, 0);
            topic.trim(by_blocking, lag);
        }
        // C9: backpressure holds clients and timers back, but not actors that keep each other busy.
        while self.slots() > budget / 4 * 3
            && let Some(longest) = self.topics.values_mut().max_by_key(|topic| topic.slots.len())
        {
            longest.trim(longest.end, longest.slots.len() / 4 * 3);
        }
        self.congested.clear();
        for topic in self.topics.values().filter(|topic| topic.slots.len() > lag) {
            for &set in &topic.publishers {
                *self.congested.entry(set).or_default() += ((topic.slots.len() - lag) / topic.publishers.len()) as u64;
            }
        }
        let subscribers = self.topics.values().flat_map(|topic| topic.subscribers.values());
        let release = (is_new && self.slots() > 0).then_some(self.new_until_ns);
        let expiry = subscribers.filter_map(|subscriber| subscriber.link.err()).chain(release).min();
        self.due_ns = expiry.into_iter().chain(self.find_stall(now_ns, lag)).min();
    }

    /// Notes a stalled subscriber. Returns when the next one would count as stalled.
    fn find_stall(&mut self, now_ns: u64, lag: usize) -> Option<u64> {
        let mut due_ns = None;
        self.stats.stall = None;
        for (&(_, tag), topic) in &mut self.topics {
            let blocking =
                topic.subscribers.iter().filter(|(_, subscriber)| !subscriber.skip && topic.slots.len() > lag);
            let slowest =
                blocking.map(|(key, subscriber)| (subscriber.consumed, key.0)).min_by_key(|&(consumed, _)| consumed);
            let before = topic.blocked.take();
            let Some((consumed, session)) = slowest else { continue };
            let (_, since_ns) =
                *topic.blocked.insert(before.filter(|before| before.0 == consumed).unwrap_or((consumed, now_ns)));
            if now_ns >= since_ns + STALL_NS {
                self.stats.stall.get_or_insert(Stall {
                    topic: tag,
                    session,
                    publisher: topic.publishers.first().copied(),
                });
            } else {
                due_ns = due_ns.into_iter().chain([since_ns + STALL_NS]).min();
            }
        }
        due_ns
    }

    pub fn slots(&self) -> usize {
        self.topics.values().map(|topic| topic.slots.len()).sum()
    }

    pub fn due_ns(&self) -> Option<u64> {
        self.due_ns
    }

    /// Slots kept beyond the lag limit, by publishing set.
    pub fn congested(&self) -> &BTreeMap<SetId, u64> {
        &self.congested
    }

    /// Sends what subscribers have room for. `budget` is the queue memory in slots. Returns whether there may be new actions.
    pub fn advance(&mut self, now_ns: u64, budget: usize, effects: &mut Effects) -> bool {
        if !std::mem::take(&mut self.is_dirty) && self.due_ns.is_none_or(|due_ns| due_ns > now_ns) {
            return false;
        }
        for topic in self.topics.values_mut() {
            let now = Position { first: topic.end, view: self.view, losses: self.losses, idle: self.is_idle };
            let mut subscribers = std::mem::take(&mut topic.subscribers);
            subscribers.retain(|key, subscriber| match subscriber.link {
                Ok(link) => loop {
                    let mut frame = effects.spare_frame();
                    topic.write(key.1, subscriber, now, &mut self.stats, &mut frame);
                    if frame.is_empty() {
                        effects.recycle(frame);
                        return true;
                    }
                    effects.answer(link, frame);
                },
                Err(expires_ns) => expires_ns > now_ns || self.tags.remove(key).is_none(),
            });
            topic.subscribers = subscribers;
        }
        self.trim(now_ns, budget);
        true
    }

    /// Whether this node has no shards, and a connected subscriber has yet to confirm that it has everything.
    pub fn has_unconfirmed_publishes(&self) -> bool {
        let Topics { topics, view, is_idle, .. } = self;
        let mut subscribers = topics.values().flat_map(|topic| topic.subscribers.values());
        *is_idle && subscribers.any(|subscriber| subscriber.link.is_ok() && subscriber.idle_view < *view)
    }

    pub fn stats(&self) -> TopicStats {
        TopicStats { subscriptions: self.tags.len() as u64, slots: self.slots() as u64, ..self.stats }
    }
}
