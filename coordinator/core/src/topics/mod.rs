//! Durable topics (C5), from [`Rules::V3`](crate::Rules) on. See `docs/internals/topics.md`.
//!
//! | module | job |
//! |---|---|
//! | `orphans` | the subscribers of deleted topics |
//! | `requests` | declarations, subscribers and restores |
//! | `retention` | topics without a group, and messages that expire unread |
//! | `status` | what nodes, clients and operators are told |
//!
//! A topic's log changes only when a checkpoint of its group commits. Until then its new segments are the group's.

mod orphans;
mod requests;
mod retention;
mod status;

use self::orphans::Orphans;
use crate::changes::{Changes, Part};
use crate::groups::Groups;
use crate::placement::Members;
use crate::rules::Rules;
use crate::security::Tenants;
use ringfleet_control::topics::{Entry, Folder, Home, StoredTopic, SubscriberInfo, TopicLog, TopicSpec};
use std::collections::{BTreeMap, BTreeSet};

record! {
    #[derive(Copy, Default)]
    struct Subscriber {
        offset: u64,
        /// The record that opened it last.
        epoch: u64,
        /// Of that holder's last commit.
        sequence: u64,
        /// As in [`SubscriberInfo`].
        #[serde(default, skip_serializing_if = "crate::rules::is_zero")]
        expired: u64,
        #[serde(default, skip_serializing_if = "crate::rules::is_zero")]
        expired_ms: u64,
    }
}

record! {
    #[derive(Default)]
    struct Topic {
        spec: TopicSpec,
        id: u64,
        timeline: u64,
        restored_from: Vec<(u64, u64)>,
        era: u32,
        folder: Folder,
        log: TopicLog,
        subscribers: BTreeMap<String, Subscriber>,
    }
}

impl Topic {
    fn subscriber_infos(&self) -> Vec<SubscriberInfo> {
        let info = |(name, subscriber): (&String, &Subscriber)| {
            let mut info = SubscriberInfo::default();
            (info.name, info.offset, info.epoch) = (name.clone(), subscriber.offset, subscriber.epoch);
            (info.expired, info.expired_ms) = (subscriber.expired, subscriber.expired_ms);
            info
        };
        self.subscribers.iter().map(info).collect()
    }

    /// The topic as it is stored in `home`.
    fn stored(&self, home: Home) -> StoredTopic {
        StoredTopic {
            spec: self.spec.clone(),
            id: self.id,
            timeline: self.timeline,
            restored_from: self.restored_from.clone(),
            era: self.era,
            origin: self.log.home.clone().filter(|old| *old != home),
            log: TopicLog { home: Some(home), ..self.log.clone() },
            committed: self.log.entries,
            subscribers: self.subscriber_infos(),
        }
    }
}

record! {
    /// All durable topics.
    #[derive(Default)]
    pub(crate) struct Topics {
        by_name: BTreeMap<String, Topic>,
        /// The last record that changed what nodes know of them.
        version: u64,
        #[serde(default, skip_serializing_if = "Orphans::is_empty")]
        orphans: Orphans,
    }
}

/// What the topics borrow to apply the record at `index`.
pub(crate) struct Context<'a> {
    pub(crate) index: u64,
    pub(crate) rules: Rules,
    /// When it was requested; 0 before rules 4.
    pub(crate) request_ms: u64,
    pub(crate) changes: &'a mut Changes,
    pub(crate) members: &'a Members,
    /// A topic that comes or goes needs a new cut of its group.
    pub(crate) groups: &'a mut Groups,
    pub(crate) tenants: &'a Tenants,
}

impl Topics {
    pub(crate) const fn is_unused(&self) -> bool {
        self.version == 0
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str)
    }

    pub(crate) fn tenants_changed(&mut self, tenants: &Tenants) {
        self.orphans.retain_tenants(|tenant| tenants.check_exists(tenant).is_ok());
    }

    fn of<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a Topic> {
        self.by_name.values().filter(move |topic| topic.spec.group == group)
    }

    /// The names of the groups that have a topic.
    pub(crate) fn groups(&self) -> BTreeSet<&str> {
        self.by_name.values().map(|topic| topic.spec.group.as_str()).collect()
    }

    pub(crate) fn has_folder(&self, group: &str, folder: Folder) -> bool {
        self.of(group).any(|topic| topic.folder == folder)
    }

    /// A group's topics for a cut that goes to this store and folder.
    pub(crate) fn at_cut(&self, group: &str, store: &str, prefix: &str) -> Vec<StoredTopic> {
        let home = |topic: &Topic| Home { store: store.to_owned(), prefix: prefix.to_owned(), folder: topic.folder };
        self.of(group).map(|topic| topic.stored(home(topic))).collect()
    }

    /// Takes the logs of a checkpoint that commits in this record, and counts what expires unread at its `time_ms`. `firsts` has the
    /// folder and the oldest retained entry of those logs that it trims.
    pub(crate) fn commit(
        &mut self,
        (stored, time_ms): (Vec<StoredTopic>, u64),
        firsts: &[(Folder, Option<Entry>)],
        cx: &mut Context<'_>,
    ) {
        for stored in stored {
            // A declaration or a deletion abandons the cut, so this is the topic that it began with.
            let Some(topic) = self.by_name.get_mut(&stored.spec.name) else { continue };
            if topic.log.home != stored.log.home {
                self.version = cx.index;
                cx.changes.note(cx.index, Part::Topics);
            }
            let before = topic.log.start();
            topic.log = stored.log.clone();
            topic.log.tail.drain(..stored.full_pages().len());
            if let Some((_, first)) = firsts.iter().find(|(folder, _)| *folder == topic.folder) {
                topic.log.first = *first;
            }
            if cx.rules >= Rules::V4 {
                topic.count_expired(before, time_ms);
            }
        }
    }
}
