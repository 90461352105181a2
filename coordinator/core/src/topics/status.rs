//! What nodes, clients and operators are told about durable topics.

use super::Topic;
use crate::sets::{SetRecord, list};
use crate::state::ClusterState;
use ringfleet_control::SetState;
use ringfleet_control::tenants::{local_name, tenant_of};
use ringfleet_control::topics::{TopicInfo, TopicLog, TopicView, TopicViews};
use std::collections::BTreeSet;

impl ClusterState {
    /// What nodes need to know, unless they have this version of it.
    #[must_use]
    pub fn topic_views(&self, have: u64) -> Option<TopicViews> {
        let view = |topic: &Topic| TopicView {
            group: topic.spec.group.clone(),
            folder: topic.folder,
            era: topic.era,
            home: topic.log.home.clone(),
        };
        let version = self.topics.version;
        (version > have).then(|| TopicViews { version, topics: self.topics.by_name.values().map(view).collect() })
    }

    /// The durable topics, by name.
    #[must_use]
    pub fn topic_infos(&self) -> Vec<TopicInfo> {
        self.topics.by_name.values().map(|topic| self.topic_info(topic)).collect()
    }

    /// One topic with its log.
    #[must_use]
    pub fn topic_log(&self, name: &str) -> Option<(TopicInfo, TopicLog)> {
        self.topics.by_name.get(name).map(|topic| (self.topic_info(topic), topic.log.clone()))
    }

    /// The offset of a topic's next message.
    #[must_use]
    pub fn topic_end(&self, name: &str) -> Option<u64> {
        self.topics.by_name.get(name).map(|topic| topic.log.end)
    }

    fn topic_info(&self, topic: &Topic) -> TopicInfo {
        let mut info = TopicInfo::default();
        (info.spec, info.id, info.subscribers) = (topic.spec.clone(), topic.id, topic.subscriber_infos());
        (info.timeline, info.restored_from) = (topic.timeline, topic.restored_from.clone());
        (info.start, info.end, info.bytes) = (topic.log.start(), topic.log.end, topic.log.bytes());
        // A group that is created later serves nobody before its first checkpoint.
        info.in_effect = self.groups.get(&topic.spec.group).is_none_or(|group| group.committed() >= topic.folder.since);
        info.folder = topic.log.home.as_ref().map(|home| home.prefix.clone()).unwrap_or_default();
        info.warnings = self.topic_warnings(topic);
        info
    }

    fn topic_warnings(&self, topic: &Topic) -> Vec<String> {
        let (name, group) = (&topic.spec.name, topic.spec.group.as_str());
        let types = self.alive().flat_map(|member| &member.types);
        let types = types.filter(|ty| ty.topics.iter().any(|published| published.name == local_name(name)));
        let types: BTreeSet<&str> = types.map(|ty| ty.name.as_str()).collect();
        let publishes =
            |set: &&SetRecord| set.state == SetState::Active && types.contains(set.document.spec.actor_type.as_str());
        let outside = self
            .sets()
            .filter(|set| set.tenant() == tenant_of(name))
            .filter(publishes)
            .filter(|set| set.group() != Some(group));
        let outside: BTreeSet<&str> = outside.map(SetRecord::name).collect();
        let mut warnings = Vec::new();
        if types.is_empty() {
            warnings.push(format!("no actor type of a live node publishes to topic `{name}`"));
        }
        if !outside.is_empty() {
            warnings.push(format!(
                "topic `{name}` stores only what durable sets of group `{group}` publish, and not the messages of: {}",
                list(outside)
            ));
        }
        let overtaken = topic.subscribers.iter().filter(|(_, subscriber)| subscriber.offset < topic.log.start());
        let overtaken: BTreeSet<&str> = overtaken.map(|(name, _)| name.as_str()).collect();
        if !overtaken.is_empty() {
            warnings.push(format!("messages of topic `{name}` have expired unread by: {}", list(overtaken)));
        }
        warnings
    }
}
