//! A seeded stream of events in NEXMark's proportions: of 50 events, 1 is a person, 3 are auctions and 46 are bids.
//!
//! It uses only integers, so every machine generates the same events.

use ringfleet_actor::prelude::BoundedString;

use super::events::{Auction, Bid, Event, Person};

/// Midnight on 1 January 2026, UTC.
const START_MS: u64 = 1_767_225_600_000;
const INTERVAL_MS: u64 = 2;
const FIRST_ID: u64 = 1000;
/// The highest price. Rare bids offer it, so that windows have ties.
const BUY_NOW: u64 = 100_000_000;

const FIRST_NAMES: [&str; 8] = ["Ada", "Björn", "Chen", "Dara", "Élodie", "Femi", "Goran", "Hana"];
const LAST_NAMES: [&str; 8] = ["Abara", "Bauer", "Costa", "Dvořák", "Eze", "Fujii", "O'Neill", "Núñez"];
const CITIES: [(&str, &str); 8] = [
    ("Bend", "OR"),
    ("Boise", "ID"),
    ("Fresno", "CA"),
    ("San Francisco", "CA"),
    ("Seattle", "WA"),
    ("Spokane", "WA"),
    ("Tucson", "AZ"),
    ("Laramie", "WY"),
];
const CONDITIONS: [&str; 4] = ["new", "restored", "well-used", "antique"];
const ITEMS: [&str; 6] = ["bicycle", "camera", "desk lamp", "guitar", "teapot", "wall clock"];
const CHANNELS: [&str; 4] = ["app", "newsletter", "search", "web"];

/// An endless stream of events, in the order of their times.
#[derive(Clone, Debug)]
pub struct Generator {
    random: u64,
    events: u64,
    people: u64,
    auctions: u64,
}

impl Generator {
    /// The seed of the demo.
    pub const DEMO_SEED: u64 = 2026;
    /// The events of the demo: 100 s of event time.
    pub const DEMO_EVENTS: usize = 50_000;

    /// The stream of this seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { random: seed, events: 0, people: 0, auctions: 0 }
    }

    /// SplitMix64.
    fn below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.random ^ self.random >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ mixed >> 31) % bound
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize]
    }

    /// Half of the time a hot id, which changes with every twentieth, and otherwise one of the latest 300.
    fn recent(&mut self, issued: u64) -> u64 {
        let latest = issued - 1;
        FIRST_ID + if self.below(2) == 0 { latest / 20 * 20 } else { latest - self.below(issued.min(300)) }
    }

    /// Spread over six orders of magnitude.
    fn price(&mut self) -> u64 {
        let magnitude = 100 * 10_u64.pow(self.below(6) as u32);
        magnitude + self.below(9 * magnitude)
    }

    fn person(&mut self, time_ms: u64) -> Person {
        let id = FIRST_ID + self.people;
        self.people += 1;
        let (city, state) = self.pick(&CITIES);
        let card = [(); 4].map(|()| format!("{:04}", self.below(10_000))).join(" ");
        Person {
            id,
            name: BoundedString::truncating(&format!("{} {}", self.pick(&FIRST_NAMES), self.pick(&LAST_NAMES))),
            email: BoundedString::truncating(&format!("member{id}@example.com")),
            credit_card: BoundedString::truncating(&card),
            city: BoundedString::truncating(city),
            state: BoundedString::truncating(state),
            time_ms,
        }
    }

    fn auction(&mut self, time_ms: u64) -> Auction {
        let id = FIRST_ID + self.auctions;
        self.auctions += 1;
        let (condition, item, initial_bid) = (self.pick(&CONDITIONS), self.pick(&ITEMS), self.price());
        let description = format!("One {item}, {condition}. Ships within {} days of payment.", 2 + self.below(12));
        Auction {
            id,
            item_name: BoundedString::truncating(&format!("{condition} {item}")),
            description: BoundedString::truncating(&description),
            initial_bid,
            reserve: initial_bid + self.price(),
            time_ms,
            expires_ms: time_ms + 500 + self.below(15_000),
            // Sometimes the next person to register, so that the join meets both orders.
            seller: if self.below(20) == 0 { FIRST_ID + self.people } else { self.recent(self.people) },
            category: 10 + self.below(5) as u32,
        }
    }

    fn bid(&mut self, time_ms: u64) -> Bid {
        let auction = self.recent(self.auctions);
        Bid {
            auction,
            bidder: self.recent(self.people),
            price: if self.below(4000) == 0 { BUY_NOW } else { self.price() },
            channel: BoundedString::truncating(self.pick(&CHANNELS)),
            url: BoundedString::truncating(&format!("https://example.com/lots/{auction}?ref={}", self.below(1000))),
            time_ms,
        }
    }
}

impl Iterator for Generator {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        let (time_ms, turn) = (START_MS + self.events * INTERVAL_MS, self.events % 50);
        self.events += 1;
        Some(match turn {
            0 => Event::Person(self.person(time_ms)),
            1..=3 => Event::Auction(self.auction(time_ms)),
            _ => Event::Bid(self.bid(time_ms)),
        })
    }
}
