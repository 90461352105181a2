//! The first stage of q4, q5 and q7: one actor per auction, which reports at each watermark.

use ringfleet_actor::prelude::*;

use super::category::{Category, Sold};
use super::events::{Auction, Bid};
use super::window::{Counted, Window};
use super::{PANES, WINDOW_MS};

/// Every event before this time has been sent, and no later one.
#[message]
pub struct Watermark {
    /// A multiple of [`SLIDE_MS`](super::SLIDE_MS).
    pub time_ms: u64,
}

/// An auction, keyed by its id. It stops once it has closed and its last bid has left the sliding window.
#[actor(name = "nexmark.lot")]
#[derive(Default)]
pub struct Lot {
    is_open: bool,
    category: u32,
    expires_ms: u64,
    /// 0 until there is a bid.
    winning_price: u64,
    /// Bids between watermarks, the latest first.
    panes: [u32; PANES],
    /// The highest bids of the current tumbling window. A fifth at the same price fails the actor.
    highest: BoundedVec<Bid, 4>,
}

#[handlers]
impl Lot {
    fn on_auction(&mut self, m: &Auction, _ctx: &mut Ctx) {
        self.is_open = true;
        self.category = m.category;
        self.expires_ms = m.expires_ms;
    }

    fn on_bid(&mut self, m: &Bid, _ctx: &mut Ctx) {
        if self.is_open && m.time_ms <= self.expires_ms {
            self.winning_price = self.winning_price.max(m.price);
        }
        self.panes[0] += 1;
        self.highest.retain(|bid| bid.price >= m.price);
        if self.highest.iter().all(|bid| bid.price == m.price) {
            self.highest.push(*m);
        }
    }

    fn on_watermark(&mut self, m: &Watermark, ctx: &mut Ctx) {
        if self.is_open && self.expires_ms < m.time_ms {
            self.is_open = false;
            if self.winning_price > 0 {
                ctx.tell(Category::at(u64::from(self.category)), &Sold { price: self.winning_price });
            }
        }
        // Before the count, which may complete the window.
        if m.time_ms % WINDOW_MS == 0 {
            for bid in &self.highest {
                ctx.tell(Window::at(m.time_ms), bid);
            }
            self.highest.clear();
        }
        let (mut bids, mut newer) = (0, 0);
        for at in 0..PANES {
            let pane = self.panes[at];
            self.panes[at] = newer;
            newer = pane;
            bids += pane;
        }
        if bids > 0 {
            ctx.tell(Window::at(m.time_ms), &Counted { auction: ctx.key(), bids });
        } else if !self.is_open {
            ctx.stop();
        }
    }
}
