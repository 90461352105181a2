//! The first stage of every query: one actor per auction, which reports when its alarms fire.

use ringfleet_actor::event_time::{Alarm, Watermark};
use ringfleet_actor::prelude::*;

use super::seller::Seller;
use super::{AUCTION, BID, Bids, Row};
use crate::nexmark::category::{Category, Sold};
use crate::nexmark::events::Bid;
use crate::nexmark::window::{Counted, Window};
use crate::nexmark::{SLIDE_MS, WINDOW_MS};

/// What decides whether a bid wins.
#[plain]
struct Offer {
    time_ms: u64,
    price: u64,
}

/// An auction, keyed by its id. It passes on the person with that id too, and stops when no alarm is set.
#[actor(name = "nexmark.v2.lot", max_sends = 24)]
#[derive(Default)]
pub struct Lot {
    bids: Bids,
    /// The end of the next window with a bid.
    next: Alarm,
    /// Set while the auction is open, to the first time at which no bid counts.
    closes: Alarm,
    category: u32,
    /// The bids that no earlier one beats. Until the auction has arrived, any of them may win.
    offers: BoundedVec<Offer, 32>,
    /// The highest bids of the two tumbling windows that can be open. A fifth at the same price fails the actor.
    highest: [BoundedVec<Bid, 4>; 2],
}

#[handlers]
impl Lot {
    fn on_row(&mut self, m: &Row, ctx: &mut Ctx) {
        if m.kind == BID {
            self.bid(m);
        } else if m.kind == AUCTION {
            self.category = m.category;
            self.closes.set(m.expires_ms + 1);
            ctx.tell(Seller::at(m.person), m);
        } else {
            ctx.tell(Seller::at(m.id), m);
        }
    }

    fn bid(&mut self, m: &Row) {
        self.bids.add(m.time_ms, 1.0);
        self.next.set_earliest((m.time_ms / SLIDE_MS + 1) * SLIDE_MS);
        if !self.offers.iter().any(|it| it.time_ms <= m.time_ms && it.price >= m.price) {
            self.offers.retain(|it| it.time_ms < m.time_ms || it.price > m.price);
            self.offers.push(Offer { time_ms: m.time_ms, price: m.price });
        }
        let highest = &mut self.highest[(m.time_ms / WINDOW_MS % 2) as usize];
        highest.retain(|bid| bid.price >= m.price);
        if highest.iter().all(|bid| bid.price == m.price) {
            let (channel, url) = (m.channel, m.url);
            highest.push(Bid { auction: m.id, bidder: m.person, price: m.price, channel, url, time_ms: m.time_ms });
        }
    }

    fn on_watermark(&mut self, m: &Watermark, ctx: &mut Ctx) {
        let closes_ms = self.closes.time_ms();
        if self.closes.fires(m.time_ms) {
            let mut price = 0;
            for offer in &self.offers {
                if offer.time_ms < closes_ms && offer.price > price {
                    price = offer.price;
                }
            }
            if price > 0 {
                ctx.tell(Category::at(u64::from(self.category)), &Sold { price });
            }
        }
        let mut end_ms = self.next.time_ms();
        while self.next.fires(m.time_ms) {
            self.report(end_ms, ctx);
            end_ms += SLIDE_MS;
            if end_ms < self.bids.end_ms() + WINDOW_MS {
                self.next.set(end_ms);
            }
        }
        if !self.next.is_set() && !self.closes.is_set() {
            ctx.stop();
        }
    }

    fn report(&mut self, end_ms: u64, ctx: &mut Ctx) {
        // Before the count, which may complete the window.
        if end_ms % WINDOW_MS == 0 {
            let at = ((end_ms - 1) / WINDOW_MS % 2) as usize;
            for bid in &self.highest[at] {
                ctx.tell(Window::at(end_ms), bid);
            }
            self.highest[at].clear();
        }
        let bids = self.bids.count(end_ms - 1) as u32;
        if bids > 0 {
            ctx.tell(Window::at(end_ms), &Counted { auction: ctx.key(), bids });
        }
    }
}
