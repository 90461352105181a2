//! The records of the stream. Times are Unix milliseconds, and prices cents.

use ringfleet_actor::prelude::*;

/// Somebody registers.
#[message]
#[derive(Debug, Default)]
pub struct Person {
    /// Unique.
    pub id: u64,
    /// First and last name.
    pub name: BoundedString<24>,
    /// The email address.
    pub email: BoundedString<40>,
    /// Four groups of four digits.
    pub credit_card: BoundedString<19>,
    /// Where they live.
    pub city: BoundedString<16>,
    /// The postal code of the state.
    pub state: BoundedString<2>,
    /// When they register.
    pub time_ms: u64,
}

/// Somebody offers an item.
#[message]
#[derive(Debug)]
pub struct Auction {
    /// Unique.
    pub id: u64,
    /// What is offered.
    pub item_name: BoundedString<24>,
    /// The seller's text.
    pub description: BoundedString<96>,
    /// The asking price.
    pub initial_bid: u64,
    /// The price that the seller hopes for.
    pub reserve: u64,
    /// When it opens.
    pub time_ms: u64,
    /// The last time at which a bid counts.
    pub expires_ms: u64,
    /// A [`Person::id`]. The person may register a moment later.
    pub seller: u64,
    /// 10 to 14.
    pub category: u32,
}

/// Somebody bids.
#[message]
#[derive(Debug)]
pub struct Bid {
    /// An [`Auction::id`]. The auction may have expired.
    pub auction: u64,
    /// A [`Person::id`].
    pub bidder: u64,
    /// The offer.
    pub price: u64,
    /// Where the bidder came from.
    pub channel: BoundedString<12>,
    /// The page of the bid.
    pub url: BoundedString<48>,
    /// When it is made.
    pub time_ms: u64,
}

/// One record of the stream.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// Somebody registers.
    Person(Person),
    /// Somebody offers an item.
    Auction(Auction),
    /// Somebody bids.
    Bid(Bid),
}

impl Event {
    /// When it happens.
    #[must_use]
    pub fn time_ms(&self) -> u64 {
        match self {
            Self::Person(person) => person.time_ms,
            Self::Auction(auction) => auction.time_ms,
            Self::Bid(bid) => bid.time_ms,
        }
    }
}
