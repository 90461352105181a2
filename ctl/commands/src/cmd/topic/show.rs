//! Durable topics as text.

use std::time::Duration;

use indicatif::HumanBytes;
use ringfleet_client::topics::{TopicInfo, TopicSpec};

use crate::out::{self, Table, thousands};

fn retention(spec: &TopicSpec) -> String {
    let age = humantime::format_duration(Duration::from_millis(spec.retention_ms));
    format!("{age}, {}", HumanBytes(spec.retention_bytes))
}

pub(super) fn list(topics: &[TopicInfo]) -> String {
    let mut table = Table::new(&["NAME", "GROUP", "START", "END", "SIZE", "RETENTION", "SUBSCRIBERS", "LAG"]);
    for topic in topics {
        let lag = topic.subscribers.iter().map(|subscriber| topic.end.saturating_sub(subscriber.offset)).max();
        table.row([
            topic.spec.name.clone(),
            topic.spec.group.clone(),
            topic.start.to_string(),
            topic.end.to_string(),
            HumanBytes(topic.bytes).to_string(),
            retention(&topic.spec),
            topic.subscribers.len().to_string(),
            lag.map_or_else(|| "-".to_owned(), thousands),
        ]);
    }
    table.render()
}

pub(super) fn page(topic: &TopicInfo) -> String {
    let (retained, bytes) = (thousands(topic.end - topic.start), HumanBytes(topic.bytes));
    let state = if topic.in_effect { "in effect" } else { "waits for its group's next checkpoint" };
    let mut text = out::properties(&[
        ("name", topic.spec.name.clone()),
        ("group", topic.spec.group.clone()),
        ("state", state.to_owned()),
        ("start", topic.start.to_string()),
        ("end", topic.end.to_string()),
        ("retained", format!("{retained} messages, {bytes}")),
        ("retention", retention(&topic.spec)),
    ]);
    if !topic.subscribers.is_empty() {
        let mut table = Table::new(&["SUBSCRIBER", "OFFSET", "LAG"]);
        for subscriber in &topic.subscribers {
            let lag = topic.end.saturating_sub(subscriber.offset);
            table.row([subscriber.name.clone(), subscriber.offset.to_string(), thousands(lag)]);
        }
        text += &format!("\n{}", table.render());
        for subscriber in topic.subscribers.iter().filter(|subscriber| subscriber.expired > 0) {
            let (count, last) = (thousands(subscriber.expired), crate::groups::timestamp(subscriber.expired_ms));
            text += &format!("{count} messages expired unread by {}, the last at {last}\n", subscriber.name);
        }
    }
    text
}
