//! Topics and their subscribers.

use ringfleet_abi::limits::ENVELOPE_BYTES;
use ringfleet_node_core::TopicStats;

use super::{Page, Result};

pub(super) fn render(page: &Page, topics: &TopicStats) -> Result<()> {
    page.total("ringfleet_topic_published_total", "Messages published by this node's actors", topics.published)?;
    page.total("ringfleet_topic_sent_total", "Published messages sent, once for each subscriber", topics.sent)?;
    page.total("ringfleet_topic_skipped_total", "Published messages that a subscriber missed", topics.skipped)?;
    page.now("ringfleet_topic_subscriptions", "Subscriptions that this node serves", topics.subscriptions)?;
    page.now(
        "ringfleet_topic_stalled",
        "1 while a subscriber that reads nothing holds clients back",
        topics.stall.is_some().into(),
    )?;
    page.now(
        "ringfleet_topic_buffered_bytes",
        "Published messages kept for subscribers",
        topics.slots * ENVELOPE_BYTES as u64,
    )
}
