//! q3 and q8: the join of people with their auctions, one actor per person.

use ringfleet_actor::prelude::*;

use super::WINDOW_MS;
use super::events::{Auction, Person};

/// The rows of q3.
pub const LOCAL_ITEMS: Topic<LocalItem> = Topic::new("nexmark.q3");
/// The rows of q8.
pub const NEW_SELLERS: Topic<NewSeller> = Topic::new("nexmark.q8");

/// An auction in category 10 by a seller in Oregon, Idaho or California.
#[message]
pub struct LocalItem {
    /// The seller's name.
    pub name: BoundedString<24>,
    /// The seller's city.
    pub city: BoundedString<16>,
    /// The seller's state.
    pub state: BoundedString<2>,
    /// The auction.
    pub auction: u64,
}

/// A person who opened an auction in the window in which they registered.
#[message]
pub struct NewSeller {
    /// The person.
    pub id: u64,
    /// Their name.
    pub name: BoundedString<24>,
    /// When the window starts.
    pub start_ms: u64,
}

/// What the join needs of an auction.
#[plain]
struct Listing {
    auction: u64,
    category: u32,
    time_ms: u64,
}

/// A person, keyed by their id.
#[actor(name = "nexmark.seller")]
#[derive(Default)]
pub struct Seller {
    person: Person,
    is_registered: bool,
    was_new_seller: bool,
    /// Auctions that came before the registration. A fifth fails the actor.
    early: BoundedVec<Listing, 4>,
}

#[handlers]
impl Seller {
    fn on_person(&mut self, m: &Person, ctx: &mut Ctx) {
        self.person = *m;
        self.is_registered = true;
        for listing in self.early {
            self.join(listing, ctx);
        }
        self.early.clear();
    }

    fn on_auction(&mut self, m: &Auction, ctx: &mut Ctx) {
        let listing = Listing { auction: m.id, category: m.category, time_ms: m.time_ms };
        if self.is_registered {
            self.join(listing, ctx);
        } else {
            self.early.push(listing);
        }
    }

    fn join(&mut self, listing: Listing, ctx: &mut Ctx) {
        let person = self.person;
        if listing.category == 10 && (person.state == "OR" || person.state == "ID" || person.state == "CA") {
            let item =
                LocalItem { name: person.name, city: person.city, state: person.state, auction: listing.auction };
            ctx.publish(LOCAL_ITEMS, &item);
        }
        let window = person.time_ms / WINDOW_MS;
        if !self.was_new_seller && listing.time_ms / WINDOW_MS == window {
            self.was_new_seller = true;
            ctx.publish(NEW_SELLERS, &NewSeller { id: person.id, name: person.name, start_ms: window * WINDOW_MS });
        }
    }
}
