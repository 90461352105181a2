//! Topics whose group is deleted, and the messages that expire before a subscriber has them. From [`Rules::V4`](crate::Rules) on.

use super::{Topic, Topics};
use crate::changes::{Changes, Part};
use crate::groups::Groups;
use ringfleet_control::topics::{Entry, Home, StoredTopic, TopicLog};

/// A topic that has been stored, and has no group whose checkpoints would apply its retention.
#[derive(Clone, Copy)]
pub(crate) struct Orphan<'a> {
    topic: &'a Topic,
    pub(crate) home: &'a Home,
}

impl Orphan<'_> {
    pub(crate) const fn log(&self) -> &TopicLog {
        &self.topic.log
    }

    pub(crate) fn has_expired(&self, now_ms: u64) -> bool {
        let Topic { spec, log, .. } = self.topic;
        let is_old = |first: Entry| now_ms.saturating_sub(first.time_ms) > spec.retention_ms;
        log.first.is_some_and(is_old) || log.bytes() > spec.retention_bytes
    }

    /// False while a restored topic is still in the folder of its checkpoint, which may be another cluster's.
    pub(crate) fn owns_objects(&self) -> bool {
        self.home.folder == self.topic.folder
    }

    pub(crate) fn stored(&self) -> StoredTopic {
        self.topic.stored(self.home.clone())
    }
}

impl Topic {
    /// Counts, for each subscriber, what has expired ahead of its offset since the log began at `before`.
    pub(super) fn count_expired(&mut self, before: u64, time_ms: u64) {
        let start = self.log.start();
        for subscriber in self.subscribers.values_mut() {
            let missed = start.saturating_sub(subscriber.offset.max(before));
            if missed > 0 {
                (subscriber.expired, subscriber.expired_ms) = (subscriber.expired.saturating_add(missed), time_ms);
            }
        }
    }
}

impl Topics {
    /// The topics that have been stored, and where.
    pub(crate) fn homes(&self) -> impl Iterator<Item = (&str, &Home)> {
        self.by_name.iter().filter_map(|(name, topic)| Some((name.as_str(), topic.log.home.as_ref()?)))
    }

    pub(crate) fn orphans<'a>(&'a self, groups: &'a Groups) -> impl Iterator<Item = Orphan<'a>> {
        let alone = self.by_name.values().filter(|topic| groups.get(&topic.spec.group).is_none());
        alone.filter_map(|topic| Some(Orphan { topic, home: topic.log.home.as_ref()? }))
    }

    pub(crate) fn orphan_homes<'a>(&'a self, groups: &'a Groups) -> impl Iterator<Item = &'a Home> {
        self.orphans(groups).map(|orphan| orphan.home)
    }

    fn orphan_mut(&mut self, home: &Home, groups: &Groups) -> Option<&mut Topic> {
        let mut topics = self.by_name.values_mut();
        topics.find(|topic| topic.log.home.as_ref() == Some(home) && groups.get(&topic.spec.group).is_none())
    }

    /// A log's start only rises. A group that was created meanwhile may be copying the log, so it keeps its start then.
    pub(crate) fn trim_orphan(&mut self, home: &Home, first: Option<Entry>, time_ms: u64, groups: &Groups) {
        let Some(topic) = self.orphan_mut(home, groups) else { return };
        let before = topic.log.start();
        if first.is_none_or(|first| (before..topic.log.end).contains(&first.offset)) {
            topic.log.first = first;
            topic.count_expired(before, time_ms);
        }
    }

    /// The topic in `home` is now in the same folder of another store.
    pub(crate) fn relocate_orphan(
        &mut self,
        home: &Home,
        store: &str,
        groups: &Groups,
        (index, changes): (u64, &mut Changes),
    ) {
        let Some(topic) = self.orphan_mut(home, groups) else { return };
        topic.log.home = Some(Home { store: store.to_owned(), ..home.clone() });
        self.version = index;
        changes.note(index, Part::Topics);
    }
}
