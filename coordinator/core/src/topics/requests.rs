//! Declarations, subscribers and restores. A refused request changes nothing.

use super::{Context, Subscriber, Topic, Topics};
use crate::changes::Part;
use crate::names::{list, list_beside};
use crate::outcome::{Outcome, bad, refuse};
use crate::rules::Rules;
use crate::validate;
use ringfleet_abi::hash::fnv1a32;
use ringfleet_control::document::TENANT_DEFAULT;
use ringfleet_control::durability::RestoreRequest;
use ringfleet_control::tenants::{local_name, tenant_of};
use ringfleet_control::topics::{Folder, Home, SUBSCRIBERS_MAX, StoredTopic, TOPICS_MAX, TopicSpec, TopicVerb};
use ringfleet_control::{Refusal, RefusalCode, SetChange, SetDefinition};
use std::collections::BTreeMap;

/// As `Topic::new` demands.
const NAME_BYTES_MAX: usize = 63;
const SUBSCRIBER_BYTES_MAX: usize = 128;
/// Earlier timelines that a topic remembers.
const TIMELINES_MAX: usize = 16;
const RETENTION_MS_MIN: u64 = 1_000;
const RETENTION_BYTES_MIN: u64 = 1 << 10;

fn shown(name: &str) -> String {
    name.escape_debug().take(200).collect()
}

fn folder(index: u64, spec: &TopicSpec) -> Folder {
    Folder { since: index, tag: fnv1a32(local_name(&spec.name).as_bytes()) }
}

fn check_spec(spec: &TopicSpec) -> Result<(), Refusal> {
    let tenant = tenant_of(&spec.name);
    let name = if tenant == TENANT_DEFAULT { &spec.name } else { local_name(&spec.name) };
    let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_'));
    if !is_plain || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        let rule = format!("1 to {NAME_BYTES_MAX} lower-case letters, digits, `.`, `-` or `_`");
        return refuse(RefusalCode::BadName, format!("topic name `{}` must be {rule}", shown(&spec.name)));
    }
    if spec.retention_ms < RETENTION_MS_MIN || spec.retention_bytes < RETENTION_BYTES_MIN {
        return bad("spec.retention must be at least 1s and 1KiB");
    }
    validate::name_in(tenant, "spec.group", &spec.group)
}

fn check_subscriber(name: &str) -> Result<(), Refusal> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte));
    if is_plain && (1..=SUBSCRIBER_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    let rule = format!("1 to {SUBSCRIBER_BYTES_MAX} letters, digits, `.`, `-`, `_` or `:`");
    refuse(RefusalCode::BadName, format!("subscriber name `{}` must be {rule}", shown(name)))
}

fn unique(cx: &Context<'_>) -> u64 {
    cx.members.unique(cx.index, cx.request_ms)
}

impl Topic {
    fn check_offset(&self, offset: u64) -> Result<(), Refusal> {
        if offset <= self.log.end {
            return Ok(());
        }
        let (name, end) = (&self.spec.name, self.log.end);
        bad(format!("offset {offset} is beyond the end of topic `{name}`, which is {end}"))
    }

    fn open(&mut self, index: u64, name: &str, offset: u64) -> Result<(), Refusal> {
        check_subscriber(name)?;
        let known = self.subscribers.get(name).map(|known| known.offset);
        if known.is_none() {
            self.check_offset(offset)?;
            if self.subscribers.len() >= SUBSCRIBERS_MAX {
                let message = format!(
                    "topic `{0}` has reached its limit of {SUBSCRIBERS_MAX} subscribers; see `ringfleet topic delete {0} --subscriber NAME`",
                    self.spec.name
                );
                return refuse(RefusalCode::LimitExceeded, message);
            }
        }
        let offset = known.unwrap_or(offset);
        let subscriber = self.subscribers.entry(name.to_owned()).or_default();
        (subscriber.offset, subscriber.epoch, subscriber.sequence) = (offset, index, 0);
        Ok(())
    }
}

impl Topics {
    /// Of a restore this is the topics' part. The caller restores the group afterwards, and undoes both on a refusal.
    pub(crate) fn execute(&mut self, verb: &TopicVerb, cx: &mut Context<'_>) -> Result<Outcome, Refusal> {
        let index = cx.index;
        match verb {
            TopicVerb::List | TopicVerb::Log { .. } => {}
            TopicVerb::Apply(spec) => {
                return self.apply(spec, cx).map(|change| Outcome::Set { set: 0, change, index });
            }
            TopicVerb::Delete { name } => {
                let group = self.topic_mut(name)?.spec.group.clone();
                if let Some(topic) = self.by_name.remove(name).filter(|_| cx.rules >= Rules::V4) {
                    cx.groups.topic_deleted(&group, topic.folder);
                    self.orphans.add(name, topic.subscribers.into_keys().collect());
                }
                self.changed(&group, cx);
            }
            TopicVerb::Open { name, id, subscriber, offset } => {
                let is_orphan = self.orphans.contains(name, subscriber);
                let topic = self.topic_mut(name)?;
                if topic.id != *id {
                    return bad(format!("topic `{name}` has been replaced meanwhile"));
                }
                let first_new = topic.restored_from.last().map_or(0, |(_, end)| *end);
                topic.open(index, subscriber, if is_orphan { first_new.min(*offset) } else { *offset })?;
                self.orphans.remove(name, subscriber);
            }
            TopicVerb::Commit { name, subscriber, epoch, sequence, offset } => {
                self.commit_offset(
                    name,
                    subscriber,
                    Subscriber { offset: *offset, epoch: *epoch, sequence: *sequence, ..Subscriber::default() },
                )?;
            }
            TopicVerb::Forget { name, subscriber } => {
                let is_orphan = self.orphans.contains(name, subscriber);
                let subscribers = &mut self.topic_mut(name)?.subscribers;
                if subscribers.remove(subscriber).is_none() && !is_orphan {
                    let known = list(subscribers.keys().map(String::as_str).collect());
                    return bad(format!("topic `{name}` has no subscriber `{}`; it has: {known}", shown(subscriber)));
                }
                self.orphans.remove(name, subscriber);
            }
            TopicVerb::Restore { request, topics } => {
                let first = request.sets.first().map(SetDefinition::of_stored);
                let group = first.as_ref().map_or("", |set| set.recovery.group());
                topics.iter().try_for_each(|stored| self.restore(group, request, stored, cx))?;
            }
        }
        Ok(Outcome::Requested { index })
    }

    fn topic_mut(&mut self, name: &str) -> Result<&mut Topic, Refusal> {
        let known = list_beside(name, self.names());
        self.by_name.get_mut(name).ok_or_else(|| {
            let message = format!("there is no durable topic `{}`; known ones: {known}", shown(name));
            Refusal::new(RefusalCode::BadRequest, message)
        })
    }

    /// Nodes hear of the change before they see the cut that it asks for.
    fn changed(&mut self, group: &str, cx: &mut Context<'_>) {
        self.version = cx.index;
        cx.changes.note(cx.index, Part::Topics);
        cx.groups.topics_changed(cx.index, group);
    }

    fn apply(&mut self, spec: &TopicSpec, cx: &mut Context<'_>) -> Result<SetChange, Refusal> {
        check_spec(spec)?;
        let Some(topic) = self.by_name.get_mut(&spec.name) else {
            let (id, folder) = (unique(cx), folder(cx.index, spec));
            self.add(Topic { spec: spec.clone(), id, folder, ..Topic::default() }, cx)?;
            return Ok(SetChange::Created);
        };
        if topic.spec.group != spec.group {
            let (name, group) = (&spec.name, &topic.spec.group);
            return bad(format!("topic `{name}` belongs to group `{group}`, and spec.group cannot change"));
        }
        let before = std::mem::replace(&mut topic.spec, spec.clone());
        Ok(if before == *spec { SetChange::Unchanged } else { SetChange::Changed })
    }

    fn add(&mut self, topic: Topic, cx: &mut Context<'_>) -> Result<(), Refusal> {
        cx.members.check_current("a durable topic")?;
        if self.by_name.len() >= TOPICS_MAX {
            let message = format!("the cluster has reached its limit of {TOPICS_MAX} durable topics; delete one first");
            return refuse(RefusalCode::LimitExceeded, message);
        }
        let TopicSpec { name, group, .. } = topic.spec.clone();
        cx.tenants.check_exists(tenant_of(&name))?;
        let mut beside = self.by_name.iter().filter(|(other, _)| tenant_of(other) == tenant_of(&name));
        if let Some((twin, _)) = beside.find(|(_, other)| other.folder.tag == topic.folder.tag) {
            return refuse(
                RefusalCode::BadName,
                format!("topics `{name}` and `{twin}` have the same hash; rename one"),
            );
        }
        self.by_name.insert(name, topic);
        self.changed(&group, cx);
        Ok(())
    }

    fn commit_offset(&mut self, name: &str, subscriber: &str, new: Subscriber) -> Result<(), Refusal> {
        let held = |topic: &Topic| topic.subscribers.get(subscriber).copied().filter(|old| old.epoch == new.epoch);
        let Some((old, topic)) = self.by_name.get_mut(name).and_then(|topic| Some((held(topic)?, topic))) else {
            let message = format!("subscriber `{}` was opened again or deleted", shown(subscriber));
            return refuse(RefusalCode::Fenced, message);
        };
        topic.check_offset(new.offset)?;
        if new.sequence > old.sequence {
            topic
                .subscribers
                .insert(subscriber.to_owned(), Subscriber { offset: new.offset, sequence: new.sequence, ..old });
        }
        Ok(())
    }

    /// The topic stays where the checkpoint has it, until the new group's first checkpoint copies it.
    fn restore(
        &mut self,
        group: &str,
        request: &RestoreRequest,
        stored: &StoredTopic,
        cx: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let mut spec = stored.spec.clone();
        group.clone_into(&mut spec.group);
        check_spec(&spec)?;
        let name = &spec.name;
        let is_here = |home: &Home| (&home.store, &home.prefix) == (&request.store, &request.checkpoint.prefix);
        if !stored.log.home.as_ref().is_some_and(is_here) || stored.subscribers.len() > SUBSCRIBERS_MAX {
            return bad(format!("topic `{name}` is not one of this checkpoint"));
        }
        let mut subscribers = BTreeMap::new();
        for info in &stored.subscribers {
            check_subscriber(&info.name)?;
            subscribers.insert(info.name.clone(), Subscriber { offset: info.offset, ..Subscriber::default() });
        }
        match self.by_name.remove(name) {
            // It has outlived its sets, and has nothing that the checkpoint lacks. Its subscribers may have read on since.
            Some(old) if old.log.home == stored.log.home && old.log.end <= stored.log.end => {
                subscribers = old.subscribers;
            }
            Some(old) if old.log.end > 0 || (old.spec.group != group && cx.groups.get(&old.spec.group).is_some()) => {
                let message = format!(
                    "topic `{name}` has other messages than in the checkpoint, or another group; delete it first with `ringfleet topic delete {name}`"
                );
                return refuse(RefusalCode::GroupExists, message);
            }
            _ => {}
        }
        let (id, era, log) = (stored.id, stored.era.saturating_add(1), stored.log.clone());
        let mut restored_from = [&stored.restored_from[..], &[(stored.timeline, log.end)]].concat();
        restored_from.drain(..restored_from.len().saturating_sub(TIMELINES_MAX));
        let (timeline, folder) = (unique(cx), folder(cx.index, &spec));
        self.add(Topic { spec, id, timeline, restored_from, era, folder, log, subscribers }, cx)
    }
}
