//! q5 and q7: the maxima of a window, one actor per window.

use ringfleet_actor::prelude::*;

use super::events::Bid;

/// The rows of q5.
pub const HOT_ITEMS: Topic<HotItem> = Topic::new("nexmark.q5");
/// The rows of q7.
pub const HIGHEST_BIDS: Topic<Bid> = Topic::new("nexmark.q7");

/// The failure code of a window in which more auctions tie for the most bids than it can hold.
pub const TOO_MANY_TIES: u16 = 1;

/// From the client: the number of bids in the window.
#[message]
pub struct Expected {
    /// At least 1.
    pub bids: u32,
}

/// From a lot: its bids in the window.
#[message]
pub struct Counted {
    /// The lot.
    pub auction: u64,
    /// At least 1.
    pub bids: u32,
}

/// An auction with the most bids in a window.
#[message]
pub struct HotItem {
    /// When the window ends.
    pub end_ms: u64,
    /// The auction.
    pub auction: u64,
    /// Its bids in the window.
    pub bids: u32,
}

/// A sliding window, keyed by its end. Every fifth is also a tumbling window. It publishes and stops when all bids are counted.
#[actor(name = "nexmark.window", max_sends = 16)]
#[derive(Default)]
pub struct Window {
    expected: u32,
    counted: u32,
    most_bids: u32,
    hottest: BoundedVec<u64, 8>,
    /// Many auctions may tie before a hotter one reports, so this is only a failure at the end.
    has_more_ties: bool,
    /// A ninth at the same price fails the actor.
    highest: BoundedVec<Bid, 8>,
}

#[handlers]
impl Window {
    fn on_expected(&mut self, m: &Expected, ctx: &mut Ctx) {
        self.expected = m.bids;
        self.close_if_complete(ctx);
    }

    fn on_bid(&mut self, m: &Bid, _ctx: &mut Ctx) {
        self.highest.retain(|bid| bid.price >= m.price);
        if self.highest.iter().all(|bid| bid.price == m.price) {
            self.highest.push(*m);
        }
    }

    fn on_counted(&mut self, m: &Counted, ctx: &mut Ctx) {
        if m.bids > self.most_bids {
            self.most_bids = m.bids;
            self.hottest.clear();
        }
        if m.bids == self.most_bids {
            self.has_more_ties = !self.hottest.try_push(m.auction);
        }
        self.counted += m.bids;
        self.close_if_complete(ctx);
    }

    fn close_if_complete(&self, ctx: &mut Ctx) {
        if self.counted != self.expected {
            return;
        }
        if self.has_more_ties {
            ctx.fail(TOO_MANY_TIES)
        }
        for auction in self.hottest {
            ctx.publish(HOT_ITEMS, &HotItem { end_ms: ctx.key(), auction, bids: self.most_bids });
        }
        for bid in &self.highest {
            ctx.publish(HIGHEST_BIDS, bid);
        }
        ctx.stop();
    }
}
