//! q4: the average winning price, one actor per category.

use ringfleet_actor::prelude::*;

/// The rows of q4. A category's row replaces its earlier ones.
pub const AVERAGES: Topic<Average> = Topic::new("nexmark.q4");

/// An auction has closed with a winner.
#[message]
pub struct Sold {
    /// The highest bid.
    pub price: u64,
}

/// The average winning price so far.
#[message]
pub struct Average {
    /// The category.
    pub category: u64,
    /// The average, rounded down.
    pub price: u64,
    /// The auctions that it is of.
    pub auctions: u64,
}

/// A category, keyed by its number.
#[actor(name = "nexmark.category", max_sends = 1)]
#[derive(Default)]
pub struct Category {
    total: u64,
    auctions: u64,
}

#[handlers]
impl Category {
    fn on_sold(&mut self, m: &Sold, ctx: &mut Ctx) {
        self.total += m.price;
        self.auctions += 1;
        let average = Average { category: ctx.key(), price: self.total / self.auctions, auctions: self.auctions };
        ctx.publish(AVERAGES, &average);
    }
}
