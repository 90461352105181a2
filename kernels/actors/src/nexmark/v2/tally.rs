//! Counts all bids, so that each window knows when it is complete.

use ringfleet_actor::event_time::{Alarm, Watermark};
use ringfleet_actor::prelude::*;

use super::{BID, Bids, Row};
use crate::nexmark::window::{Expected, Window};
use crate::nexmark::{SLIDE_MS, WINDOW_MS};

/// One kind of event, keyed by its number.
#[actor(name = "nexmark.v2.tally")]
#[derive(Default)]
pub struct Tally {
    bids: Bids,
    /// The end of the next window with a bid.
    next: Alarm,
}

#[handlers]
impl Tally {
    fn on_row(&mut self, m: &Row, _ctx: &mut Ctx) {
        if m.kind == BID {
            self.bids.add(m.time_ms, 1.0);
            self.next.set_earliest((m.time_ms / SLIDE_MS + 1) * SLIDE_MS);
        }
    }

    fn on_watermark(&mut self, m: &Watermark, ctx: &mut Ctx) {
        let mut end_ms = self.next.time_ms();
        while self.next.fires(m.time_ms) {
            ctx.tell(Window::at(end_ms), &Expected { bids: self.bids.count(end_ms - 1) as u32 });
            end_ms += SLIDE_MS;
            if end_ms < self.bids.end_ms() + WINDOW_MS {
                self.next.set(end_ms);
            }
        }
    }
}
