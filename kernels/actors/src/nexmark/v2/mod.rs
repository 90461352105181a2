//! The same queries over rows that are out of order, with the watermarks of a source.
//!
//! ```text
//!   source, by `id` -----> v2.lot ---+--> v2.seller ---> q3, q8
//!                                    +--> category ----> q4
//!                                    +--> window ------> q5, q7
//!   source, by `kind` ---> v2.tally --------^ Expected
//! ```
//!
//! Watermarks do not pass from one actor to the next, so a window cannot know from them that every lot has reported. A second source reads
//! the same rows into the tally, which tells each window how many bids to expect. Both need `every: 2s` and the same lateness, of up to 4 s.

pub mod lot;
pub mod seller;
pub mod tally;

use ringfleet_actor::prelude::*;

use super::events::Event;

/// The manifests of its own sets. It needs those of [`super::SETS_YAML`] too.
pub const SETS_YAML: &str = include_str!("../../../sets/nexmark-v2.yaml");

/// The [`Row::kind`] of a person.
pub const PERSON: u8 = 0;
/// That of an auction.
pub const AUCTION: u8 = 1;
/// That of a bid.
pub const BID: u8 = 2;

/// An event of any kind, as `bench nexmark --save` writes it. The fields of other kinds are empty.
#[message]
#[derive(Debug, Default)]
pub struct Row {
    /// When it happens.
    pub time_ms: u64,
    /// The person or the auction.
    pub id: u64,
    /// The seller or the bidder.
    pub person: u64,
    /// The offer.
    pub price: u64,
    /// The last time at which a bid counts.
    pub expires_ms: u64,
    /// The auction's category.
    pub category: u32,
    /// [`PERSON`], [`AUCTION`] or [`BID`].
    pub kind: u8,
    /// The person's name.
    pub name: BoundedString<24>,
    /// Their city.
    pub city: BoundedString<16>,
    /// Their state.
    pub state: BoundedString<2>,
    /// Where the bidder came from.
    pub channel: BoundedString<12>,
    /// The page of the bid.
    pub url: BoundedString<48>,
}

impl From<&Event> for Row {
    fn from(event: &Event) -> Self {
        let row = Self { time_ms: event.time_ms(), ..Self::default() };
        match *event {
            Event::Person(it) => Self { kind: PERSON, id: it.id, name: it.name, city: it.city, state: it.state, ..row },
            Event::Auction(it) => Self {
                kind: AUCTION,
                id: it.id,
                person: it.seller,
                category: it.category,
                expires_ms: it.expires_ms,
                ..row
            },
            Event::Bid(it) => Self {
                kind: BID,
                id: it.auction,
                person: it.bidder,
                price: it.price,
                channel: it.channel,
                url: it.url,
                ..row
            },
        }
    }
}

/// The bids of the last 10 s, in steps of 2 s.
#[summary(sliding = "10s", buckets = 5, lateness = "4s")]
pub struct Bids;
