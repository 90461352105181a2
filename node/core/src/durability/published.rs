//! Keeps the messages that a group's actors publish to durable topics, until the coordinator has heard that they are stored (C5, C9).
//!
//! ```text
//!   egress --> open, by topic --seal--> Job::Publish --store, report--> handle_published
//! ```
//! The open messages are sealed into segments when there are enough, at a cut, and before a shard leaves. A rollback drops them all.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringfleet_abi::limits::ENVELOPE_BYTES;
use ringfleet_abi::{Envelope, SetId};
use ringfleet_control::durability::GroupEvent;
use ringfleet_control::topics::{SegmentId, TopicView};
use ringfleet_runs::{Queue, Run};

use super::{Durable, Group, Phase};
use crate::jobs::{Job, Sealed};
use crate::key_texts::Dictionaries;
use crate::residence::Residence;

/// Open slots that are sealed at once; at most a 32nd of the queue memory. A segment has at most twice as many.
const SEGMENT_SLOTS: usize = 64 << 10;
/// Sealed slots that may wait for the store before the group's clients wait; at most an eighth of the queue memory.
const UNSTORED_SLOTS_MAX: usize = 1 << 20;
/// The number of uncommitted segments at which the node asks for an early checkpoint.
const UNCOMMITTED_MANY: usize = 256;
/// The number of uncommitted segments above which the group's clients wait, because the coordinators list each until it
/// is committed.
const UNCOMMITTED_MAX: usize = 4 * UNCOMMITTED_MANY;
/// A shorter run takes less memory as envelopes.
const RUN_ROWS_MIN: usize = 8;

#[derive(Debug, Default)]
struct Open {
    messages: Queue,
    sets: Vec<SetId>,
}

/// One group's published messages on this node.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// The messages that are not sealed yet, by the topic's tag.
    open: BTreeMap<u32, Open>,
    open_slots: usize,
    /// The number and the slots of each segment that is not reported yet, oldest first.
    unstored: VecDeque<(u64, usize)>,
    unstored_slots: usize,
    /// The stamps of the segments that no checkpoint has committed, oldest first.
    uncommitted: VecDeque<u64>,
    /// The cut after which this node has asked for an early one.
    asked_after: u64,
}

impl Outbox {
    pub(super) fn bytes(&self) -> u64 {
        ((self.open_slots + self.unstored_slots) * ENVELOPE_BYTES) as u64
    }
}

/// The state of durable topics that all groups share.
#[derive(Debug, Default)]
pub(super) struct Publishing {
    /// The durable topics, by tag. Several tenants may have one of the same name.
    topics: BTreeMap<u32, Vec<TopicView>>,
    last_number: u64,
    /// Slots beyond the limit, by set of their group.
    congested: BTreeMap<SetId, u64>,
    is_full: bool,
}

/// The topic of this tag that stores what a group publishes.
#[inline]
fn topic_of<'a>(topics: &'a BTreeMap<u32, Vec<TopicView>>, tag: u32, group: &str) -> Option<&'a TopicView> {
    topics.get(&tag)?.iter().find(|topic| topic.group == group)
}

impl Durable {
    pub fn set_topics(&mut self, topics: &[TopicView]) {
        let before = std::mem::take(&mut self.publishing.topics);
        topics.iter().for_each(|topic| self.publishing.topics.entry(topic.folder.tag).or_default().push(topic.clone()));
        for Group { outbox, view, .. } in &mut self.groups {
            let folder = |topics, tag: &u32| topic_of(topics, *tag, &view.name).map(|topic| topic.folder);
            outbox.open.retain(|tag, _| folder(&before, tag) == folder(&self.publishing.topics, tag));
            outbox.open_slots = outbox.open.values().map(|open| open.messages.len()).sum();
        }
    }

    /// The queue for so many slots, if the topic stores what this set publishes.
    #[inline]
    fn open_for(&mut self, tag: u32, set: SetId, slots: usize) -> Option<&mut Queue> {
        let topics = self.publishing.topics.get(&tag)?;
        let at = self.role(set).group?;
        let group = self.groups.get_mut(at)?;
        // C5: until the old shards have stopped and the devices are flushed, a message is of the abandoned timeline.
        let is_abandoned = matches!(group.phase, Phase::Stopping(_)) || group.shards.is_empty();
        if is_abandoned || topics.iter().all(|topic| topic.group != group.view.name) {
            return None;
        }
        group.outbox.open_slots += slots;
        let open = group.outbox.open.entry(tag).or_default();
        if !open.sets.contains(&set) {
            open.sets.push(set);
        }
        Some(&mut open.messages)
    }

    /// Keeps a whole message, if its topic is durable.
    #[inline]
    pub fn publish(&mut self, tag: u32, message: &[Envelope]) {
        if let Some(open) = self.open_for(tag, SetId(message[0].from_set), message.len()) {
            message.iter().for_each(|slot| open.push(slot));
        }
    }

    /// Keeps a run of one set's messages, if its topic is durable. The run is copied, so that it does not keep the
    /// whole buffer of its bundle.
    #[inline]
    pub fn publish_run(&mut self, tag: u32, set: SetId, run: &Run) {
        match self.open_for(tag, set, run.len()) {
            Some(open) if run.len() >= RUN_ROWS_MIN => open.push_run(run.copied()),
            Some(open) => run.iter().for_each(|slot| open.push(&slot)),
            None => {}
        }
    }

    /// Makes segments of all open messages of a group.
    pub(super) fn seal(&mut self, group: &mut Group, residence: &Residence, dictionaries: &Dictionaries) {
        // The checkpoint covers the stamps below its id, and this node may have seen views beyond that.
        let stamp = group.cut.map_or(residence.view_index(), |cut| cut.id - 1);
        let recovery = group.view.recovery.as_ref().map_or(0, |recovery| recovery.id);
        for (tag, Open { mut messages, sets }) in std::mem::take(&mut group.outbox.open) {
            let Some(&TopicView { folder, era, .. }) = topic_of(&self.publishing.topics, tag, &group.view.name) else {
                continue;
            };
            let has_texts = group.shards.iter().any(|&it| sets.contains(&it.set) && dictionaries.of(it).is_some());
            // A segment and its texts must fit into one reply to a reader.
            let most = if has_texts { SEGMENT_SLOTS / 4 } else { SEGMENT_SLOTS };
            while !messages.is_empty() {
                let mut segment = Queue::default();
                if messages.len() <= 2 * most {
                    segment = std::mem::take(&mut messages);
                } else {
                    messages.move_front(most + messages.following_slots(most - 1), &mut segment);
                }
                self.publishing.last_number += 1;
                let number = self.publishing.last_number;
                group.outbox.unstored.push_back((number, segment.len()));
                group.outbox.unstored_slots += segment.len();
                group.outbox.uncommitted.push_back(stamp);
                let mut publishers: BTreeMap<_, _> = sets.iter().map(|&set| (set, Vec::new())).collect();
                if has_texts {
                    add_key_texts(&mut publishers, &segment, residence, dictionaries);
                }
                let id = SegmentId { era, stamp, incarnation: residence.incarnation(), number };
                let sealed = Sealed { recovery, folder, id, publishers, messages: segment };
                self.jobs.push_back(Job::Publish { prefix: group.view.prefix.clone(), sealed: Box::new(sealed) });
            }
        }
        group.outbox.open_slots = 0;
    }

    /// Seals what a set's group has published so far. Returns the mark for [`Durable::has_stored`].
    pub fn flush_published(&mut self, set: SetId, residence: &Residence, dictionaries: &Dictionaries) -> u64 {
        if let Some(at) = self.role(set).group {
            let mut group = std::mem::take(&mut self.groups[at]);
            self.seal(&mut group, residence, dictionaries);
            self.groups[at] = group;
        }
        self.publishing.last_number
    }

    /// Whether the coordinator knows all segments of a set's group up to a mark.
    pub fn has_stored(&self, set: SetId, mark: u64) -> bool {
        let oldest = self.role(set).group.and_then(|at| self.groups[at].outbox.unstored.front());
        oldest.is_none_or(|&(number, _)| number > mark)
    }

    /// The group's segments up to this number are stored and reported.
    pub fn handle_published(&mut self, prefix: &str, through: u64) {
        let Some(outbox) = self.group_mut(prefix).map(|group| &mut group.outbox) else { return };
        while let Some((_, slots)) = outbox.unstored.pop_front_if(|(number, _)| *number <= through) {
            outbox.unstored_slots -= slots;
        }
    }

    /// Seals what has collected, and decides who waits. `budget` is the queue memory in slots. Returns whether that has changed.
    pub fn advance_published(&mut self, budget: usize, residence: &Residence, dictionaries: &Dictionaries) -> bool {
        if self.publishing.last_number == 0 && self.publishing.topics.is_empty() {
            return false;
        }
        let (mut groups, mut congested, mut unstored) = (std::mem::take(&mut self.groups), BTreeMap::new(), 0);
        for group in &mut groups {
            while group.outbox.uncommitted.pop_front_if(|stamp| *stamp < group.view.committed).is_some() {}
            if group.outbox.open_slots >= SEGMENT_SLOTS.min(budget / 32).max(1) {
                self.seal(group, residence, dictionaries);
            }
            let is_idle = !group.view.cutting && group.view.plan.is_none();
            if is_idle
                && group.outbox.uncommitted.len() >= UNCOMMITTED_MANY
                && std::mem::replace(&mut group.outbox.asked_after, group.view.cut) != group.view.cut
            {
                self.jobs.push_back(group.report(GroupEvent::JournalLong));
            }
            let (outbox, sets) = (&group.outbox, &group.view.sets);
            let excess = outbox.unstored_slots.saturating_sub(UNSTORED_SLOTS_MAX.min(budget / 8));
            // A replay waits with the clients, and no checkpoint commits before it has ended.
            if excess > 0 || (outbox.uncommitted.len() > UNCOMMITTED_MAX && group.view.plan.is_none()) {
                congested.extend(sets.iter().map(|&set| (SetId(set), (excess / sets.len()) as u64)));
            }
            unstored += outbox.unstored_slots;
        }
        // A cut needs the egress, and that of a closed group may be the way out of a lost store.
        let is_leaving = groups.iter().any(|group| group.cut.is_some() && group.view.open.is_empty());
        self.groups = groups;
        // C9: backpressure holds clients and timers back, but not actors that keep each other busy.
        self.publishing.is_full = unstored > budget / 4 * 3 && !is_leaving;
        let before = std::mem::replace(&mut self.publishing.congested, congested);
        !before.keys().eq(self.publishing.congested.keys())
    }

    /// Slots that wait for the store beyond the limit, by set. The clients of these sets wait.
    #[inline]
    pub fn congested(&self) -> &BTreeMap<SetId, u64> {
        &self.publishing.congested
    }

    /// Whether the devices' egress must wait for the store.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.publishing.is_full
    }
}

/// Adds the texts of the publishers' keys to a segment, because a reader may come long after an actor and its text are gone.
fn add_key_texts(
    publishers: &mut BTreeMap<SetId, Vec<u8>>,
    messages: &Queue,
    residence: &Residence,
    dictionaries: &Dictionaries,
) {
    let mut seen = BTreeSet::new();
    for slot in messages.iter().filter(|slot| seen.insert((slot.from_set, slot.from_key))) {
        let text = residence.sender(&slot).and_then(|shard| dictionaries.of(shard)?.text(slot.from_key));
        if let Some((list, text)) = publishers.get_mut(&SetId(slot.from_set)).zip(text) {
            ringfleet_proto::dictionary::push_text(list, text);
        }
    }
}
