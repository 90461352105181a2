//! The names of deleted topics' subscribers, from [`Rules::V4`](crate::Rules) on.
//!
//! A reader that begins at the latest message cannot tell its first start from its return to a topic that was declared again while it was
//! away. It would skip all that the new topic has by then. So its name is kept, without its offset.

use ringfleet_control::tenants::tenant_of;
use ringfleet_control::topics::{SUBSCRIBERS_MAX, TOPICS_MAX};

record! {
    /// By topic, the one that was deleted first at the front. Beyond [`TOPICS_MAX`] that one is dropped.
    #[derive(Default)]
    pub(super) struct Orphans(Vec<(String, Vec<String>)>);
}

impl Orphans {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Those of earlier topics of that name stay, as far as there is room.
    pub(super) fn add(&mut self, topic: &str, mut subscribers: Vec<String>) {
        if let Some(at) = self.0.iter().position(|(name, _)| name == topic) {
            let mut earlier = self.0.remove(at).1;
            earlier.retain(|name| !subscribers.contains(name));
            subscribers.extend(earlier);
            subscribers.truncate(SUBSCRIBERS_MAX);
        }
        if !subscribers.is_empty() {
            self.0.push((topic.to_owned(), subscribers));
            self.0.drain(..self.0.len().saturating_sub(TOPICS_MAX));
        }
    }

    pub(super) fn contains(&self, topic: &str, subscriber: &str) -> bool {
        self.0.iter().any(|(name, subscribers)| name == topic && subscribers.iter().any(|it| it == subscriber))
    }

    pub(super) fn remove(&mut self, topic: &str, subscriber: &str) {
        self.0.retain_mut(|(name, subscribers)| {
            subscribers.retain(|it| name != topic || it != subscriber);
            !subscribers.is_empty()
        });
    }

    /// C11: a later tenant of the same name inherits nothing.
    pub(super) fn retain_tenants(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|(topic, _)| exists(tenant_of(topic)));
    }
}
