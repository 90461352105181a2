//! What nodes, clients and operators are told about durable topics.

use super::{Topic, Topics};
use crate::groups::Groups;
use crate::names::list;
use crate::placement::{Placement, SetRecord};
use ringfleet_control::SetState;
use ringfleet_control::tenants::{local_name, tenant_of};
use ringfleet_control::topics::{TopicInfo, TopicLog, TopicView, TopicViews};
use std::collections::BTreeSet;

impl Topics {
    /// What nodes need to know, unless they have this version of it.
    pub(crate) fn views(&self, have: u64) -> Option<TopicViews> {
        let view = |topic: &Topic| TopicView {
            group: topic.spec.group.clone(),
            folder: topic.folder,
            era: topic.era,
            home: topic.log.home.clone(),
        };
        let version = self.version;
        (version > have).then(|| TopicViews { version, topics: self.by_name.values().map(view).collect() })
    }

    /// The durable topics, by name.
    pub(crate) fn infos(&self, placement: &Placement, groups: &Groups) -> Vec<TopicInfo> {
        self.by_name.values().map(|topic| topic.info(placement, groups)).collect()
    }

    /// One topic with its log.
    pub(crate) fn log(&self, name: &str, placement: &Placement, groups: &Groups) -> Option<(TopicInfo, TopicLog)> {
        self.by_name.get(name).map(|topic| (topic.info(placement, groups), topic.log.clone()))
    }

    /// The offset of a topic's next message.
    pub(crate) fn end(&self, name: &str) -> Option<u64> {
        self.by_name.get(name).map(|topic| topic.log.end)
    }
}

impl Topic {
    fn info(&self, placement: &Placement, groups: &Groups) -> TopicInfo {
        let mut info = TopicInfo::default();
        (info.spec, info.id, info.subscribers) = (self.spec.clone(), self.id, self.subscriber_infos());
        (info.timeline, info.restored_from) = (self.timeline, self.restored_from.clone());
        (info.start, info.end, info.bytes) = (self.log.start(), self.log.end, self.log.bytes());
        // A group that is created later serves nobody before its first checkpoint.
        info.in_effect = groups.get(&self.spec.group).is_none_or(|group| group.committed() >= self.folder.since);
        info.folder = self.log.home.as_ref().map(|home| home.prefix.clone()).unwrap_or_default();
        info.warnings = self.warnings(placement);
        info
    }

    fn warnings(&self, placement: &Placement) -> Vec<String> {
        let (name, group) = (&self.spec.name, self.spec.group.as_str());
        let types = placement.members().alive().flat_map(|member| &member.types);
        let types = types.filter(|ty| ty.topics.iter().any(|published| published.name == local_name(name)));
        let types: BTreeSet<&str> = types.map(|ty| ty.name.as_str()).collect();
        let publishes =
            |set: &&SetRecord| set.state == SetState::Active && types.contains(set.definition.actor_type.as_str());
        let outside = placement
            .sets()
            .all()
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
        let overtaken = self.subscribers.iter().filter(|(_, subscriber)| subscriber.offset < self.log.start());
        let overtaken: BTreeSet<&str> = overtaken.map(|(name, _)| name.as_str()).collect();
        if !overtaken.is_empty() {
            warnings.push(format!("messages of topic `{name}` have expired unread by: {}", list(overtaken)));
        }
        warnings
    }
}
