//! The client's side of a subscription: merges the streams of all nodes into each publisher's order (C3, C9).
//!
//! Every batch carries the view that its node had. A shard starts on another node only in a later view than any in which it published
//! on the previous one. So delivering batches in the order of their views keeps each publisher's order: a batch waits until every
//! node has announced its view or has left the directory. See `docs/internals/topics.md`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use ringfleet_abi::Incarnation;

use crate::control::Directory;
use crate::wire::streams::{Position, Request, slots};

/// Why a subscriber missed messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GapReason {
    /// It was too slow, and had chosen to skip.
    Lagged,
    /// It could not reach the node for longer than the node keeps messages.
    Disconnected,
    /// The node left the cluster while it had shards or unsent messages.
    NodeLost,
    /// The node lost a device, or ran out of queue memory.
    Dropped,
    /// A durable set went back to a checkpoint. Messages published since then may be published again, or differently.
    Recovered,
}

impl GapReason {
    /// The word used in output.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Lagged => "lagged",
            Self::Disconnected => "disconnected",
            Self::NodeLost => "node_lost",
            Self::Dropped => "dropped",
            Self::Recovered => "recovered",
        }
    }
}

impl fmt::Display for GapReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A place in a subscription where messages are, or may be, missing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// Why.
    pub reason: GapReason,
    /// How many, if that is known.
    pub missed: Option<u64>,
    /// The node on which they were published; empty after a recovery.
    pub node: String,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { reason, missed, node } = self;
        match (reason, missed) {
            (GapReason::Recovered, _) => write!(f, "a durable set went back to a checkpoint; messages may repeat"),
            (_, Some(missed)) => write!(f, "missed {missed} messages from node {node} ({reason})"),
            (_, None) => write!(f, "may have missed messages from node {node} ({reason})"),
        }
    }
}

/// What a subscriber gets next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// The slots of whole messages; see [`slots`].
    Messages(Vec<u8>),
    /// Missing messages.
    Gap(Gap),
}

#[derive(Debug)]
struct Queued {
    view: u64,
    /// The node's number of the message after it.
    end: u64,
    item: Item,
}

/// What one node sends.
#[derive(Debug, Default)]
struct Source {
    name: String,
    queue: VecDeque<Queued>,
    /// No later batch has a lower view.
    view: u64,
    /// The number of the next message; `None` until a node that we join in mid-stream has answered.
    next: Option<u64>,
    consumed: u64,
    losses: u32,
    /// The last view in which it said that it was idle.
    idle_view: u64,
    /// The last directory in which it had a shard.
    owner_view: u64,
    is_up: bool,
    is_gone: bool,
    /// No frame has arrived since the link came up.
    is_resuming: bool,
    must_subscribe: bool,
    must_acknowledge: bool,
}

impl Source {
    fn position(&self) -> u64 {
        self.queue.front().map_or(self.view, |queued| queued.view)
    }

    fn push_gap(&mut self, view: u64, reason: GapReason, missed: Option<u64>) {
        let gap = Item::Gap(Gap { reason, missed, node: self.name.clone() });
        // Repeats of an uncounted gap say nothing new, and no window bounds them.
        if missed.is_some() || self.queue.back().is_none_or(|last| last.item != gap) {
            self.queue.push_back(Queued { view, end: self.next.unwrap_or(0), item: gap });
        }
    }

    fn pop(&mut self) -> Option<Item> {
        let Queued { end, item, .. } = self.queue.pop_front()?;
        (self.consumed, self.must_acknowledge) = (end, true);
        Some(item)
    }
}

/// One subscription, without I/O.
#[derive(Debug)]
pub struct Merger {
    id: u64,
    topic: u32,
    skip: bool,
    directory_index: u64,
    /// The first view that every node's stream covers whole. Earlier messages are discarded, because some of their successors are missing.
    start: Option<u64>,
    sources: BTreeMap<Incarnation, Source>,
    /// The last recovery of each group, by its prefix.
    groups: BTreeMap<String, u64>,
    /// The views that began recoveries which the subscriber has not heard of.
    recoveries: BTreeSet<u64>,
}

impl Merger {
    /// A subscription to the topic with this tag. Call [`Merger::handle_directory`] next.
    #[must_use]
    pub fn new(id: u64, topic: u32, skip: bool) -> Self {
        let (sources, groups, recoveries) = Default::default();
        Self { id, topic, skip, directory_index: 0, start: None, sources, groups, recoveries }
    }

    /// Follows the members of the cluster.
    pub fn handle_directory(&mut self, directory: &Directory) {
        if directory.index <= self.directory_index {
            return;
        }
        self.directory_index = directory.index;
        let known = std::mem::take(&mut self.groups);
        for group in &directory.groups {
            let recovery = group.recovery.as_ref().map_or(0, |recovery| recovery.id);
            if self.start.is_some() && known.get(&group.prefix).is_some_and(|last| *last < recovery) {
                self.recoveries.insert(recovery);
            }
            self.groups.insert(group.prefix.clone(), recovery);
        }
        let owners: BTreeSet<u64> = directory.shards.iter().map(|shard| shard.incarnation).collect();
        for member in &directory.members {
            // A node that joins later is read from its first message.
            let (next, view) = if self.start.is_some() { (Some(0), member.incarnation) } else { (None, 0) };
            let source = self.sources.entry(member.incarnation());
            let source =
                source.or_insert_with(|| Source { name: member.name.clone(), next, view, ..Source::default() });
            if owners.contains(&member.incarnation) {
                source.owner_view = directory.index;
            }
        }
        let members: BTreeSet<u64> = directory.members.iter().map(|member| member.incarnation).collect();
        for (_, source) in
            self.sources.iter_mut().filter(|(node, source)| !source.is_gone && !members.contains(&node.0))
        {
            if source.owner_view > source.idle_view {
                source.push_gap(source.view, GapReason::NodeLost, None);
            }
            (source.is_gone, source.is_up, source.view) = (true, false, u64::MAX);
        }
        self.sources.retain(|_, source| !source.is_gone || !source.queue.is_empty());
        self.find_start();
    }

    /// The link to a node has come up or gone down.
    pub fn handle_link(&mut self, node: Incarnation, is_up: bool) {
        if let Some(source) = self.sources.get_mut(&node).filter(|source| !source.is_gone && source.is_up != is_up) {
            (source.is_up, source.must_subscribe, source.is_resuming) = (is_up, true, true);
        }
    }

    /// A `Published` frame has arrived.
    pub fn handle_published(&mut self, node: Incarnation, at: Position, bytes: &[u8]) {
        let Some(source) = self.sources.get_mut(&node).filter(|source| !source.is_gone) else { return };
        let Some(expected) = source.next else {
            (source.next, source.consumed, source.losses) = (Some(at.first), at.first, at.losses);
            return self.handle_published(node, at, bytes);
        };
        let reason = match (std::mem::take(&mut source.is_resuming), self.skip) {
            (true, _) => GapReason::Disconnected,
            (false, true) => GapReason::Lagged,
            (false, false) => GapReason::Dropped,
        };
        // A gap goes before the missing messages' successors, on whichever node. One that reaches the start is not discarded.
        let gap_view = source.view.max(at.view.min(self.start.unwrap_or(u64::MAX)));
        source.next = Some(at.first);
        if at.first > expected {
            source.push_gap(gap_view, reason, Some(at.first - expected));
        }
        if std::mem::replace(&mut source.losses, at.losses) != at.losses {
            source.push_gap(gap_view, GapReason::Dropped, None);
        }
        source.view = source.view.max(at.view);
        let end = at.first + slots(bytes).filter(|slot| !slot.is_continuation()).count() as u64;
        source.next = Some(end);
        if !bytes.is_empty() {
            source.queue.push_back(Queued { view: source.view, end, item: Item::Messages(bytes.to_vec()) });
        }
        if at.idle {
            (source.idle_view, source.must_acknowledge) = (at.view, true);
        }
        self.find_start();
    }

    fn find_start(&mut self) {
        if self.start.is_none() {
            let live = || self.sources.values().filter(|source| !source.is_gone);
            let latest = live().map(|source| source.view).fold(self.directory_index, u64::max);
            if latest == self.directory_index && live().all(|source| source.next.is_some()) {
                self.start = Some(latest);
            }
        }
        let Some(start) = self.start else { return };
        for source in self.sources.values_mut() {
            while source.queue.front().is_some_and(|queued| queued.view < start) {
                source.pop();
            }
        }
    }

    /// A node that the subscription is not established with yet, or `None` if all that is published from now on will be accounted for.
    #[must_use]
    pub fn waiting_for(&self) -> Option<&str> {
        let is_behind = |source: &&Source| source.next.is_none() || source.view < self.start.unwrap_or(0);
        let behind = self.sources.values().filter(|source| !source.is_gone).find(is_behind);
        behind.map(|source| source.name.as_str()).or(self.start.is_none().then_some("the coordinators"))
    }

    /// The next request, and the node to send it to.
    pub fn poll_request(&mut self) -> Option<(Incarnation, Request)> {
        let Self { id, topic, skip, .. } = *self;
        self.sources.iter_mut().filter(|(_, source)| source.is_up).find_map(|(&node, source)| {
            if std::mem::take(&mut source.must_subscribe) {
                return Some((
                    node,
                    Request::Subscribe { id, topic, skip, from: source.next, consumed: source.consumed },
                ));
            }
            let consumed = Request::Consumed { id, count: source.consumed, idle_view: source.idle_view };
            std::mem::take(&mut source.must_acknowledge).then_some((node, consumed))
        })
    }

    /// The next item that nothing can precede any more. Within a view, the batch with the oldest first message goes first.
    pub fn poll_item(&mut self) -> Option<Item> {
        self.start?;
        let view = self.sources.values().map(Source::position).fold(self.directory_index, u64::min);
        if self.recoveries.first().is_some_and(|began| *began <= view) {
            self.recoveries.pop_first();
            return Some(Item::Gap(Gap { reason: GapReason::Recovered, missed: None, node: String::new() }));
        }
        let age = |source: &Source| match &source.queue.front().filter(|queued| queued.view <= view)?.item {
            Item::Messages(bytes) => slots(bytes).next().map(|slot| slot.hlc),
            Item::Gap(_) => Some(0),
        };
        let ready = self.sources.values_mut().filter_map(|source| Some((age(source)?, source)));
        ready.min_by_key(|(age, _)| *age)?.1.pop()
    }
}
