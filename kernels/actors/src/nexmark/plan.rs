//! What a client sends, in order: the events, and a watermark after each 2 s of them.

use super::events::Event;
use super::{SLIDE_MS, WINDOW_MS};

/// The events between two watermarks.
#[derive(Clone, Copy, Debug)]
pub struct Pane<'a> {
    /// To be sent first.
    pub events: &'a [Event],
    /// The watermark to broadcast behind them, and the key of the window that ends there.
    pub end_ms: u64,
    /// The bids in that window. Unless there are none, it must be told to expect them.
    pub window_bids: u32,
}

/// Cuts events, sorted by time, into panes. Empty ones follow until every auction and window has closed.
pub fn panes(events: &[Event]) -> impl Iterator<Item = Pane<'_>> {
    let closes = |event: &Event| match event {
        Event::Auction(auction) => auction.expires_ms,
        other => other.time_ms() + WINDOW_MS,
    };
    let first = events.first().map_or(1, |event| event.time_ms() / SLIDE_MS + 1);
    let last = events.iter().map(closes).max().map_or(0, |time_ms| time_ms / SLIDE_MS + 1);
    let during = move |length_ms: u64, end_ms: u64| {
        let before = |time_ms| events.partition_point(|event| event.time_ms() < time_ms);
        &events[before(end_ms.saturating_sub(length_ms))..before(end_ms)]
    };
    (first..=last).map(|pane| pane * SLIDE_MS).map(move |end_ms| Pane {
        events: during(SLIDE_MS, end_ms),
        end_ms,
        window_bids: during(WINDOW_MS, end_ms).iter().filter(|event| matches!(event, Event::Bid(_))).count() as u32,
    })
}
