//! q3 and q8, where many auctions may arrive before their seller.

use ringfleet_actor::prelude::*;

use super::{PERSON, Row};
use crate::nexmark::WINDOW_MS;
use crate::nexmark::seller::{LOCAL_ITEMS, LocalItem, NEW_SELLERS, NewSeller};

/// A person, keyed by their id.
#[actor(name = "nexmark.v2.seller", max_sends = 64)]
#[derive(Default)]
pub struct Seller {
    /// Its time is 0 until it has arrived.
    person: Row,
    was_new_seller: bool,
    /// Auctions of category 10 that wait for it. A 64th fails the actor.
    items: BoundedVec<u64, 63>,
    /// The windows of all auctions that wait for it.
    windows: BoundedVec<u64, 4>,
}

#[handlers]
impl Seller {
    fn on_row(&mut self, m: &Row, ctx: &mut Ctx) {
        if m.kind == PERSON {
            self.person = *m;
        } else {
            let window = m.time_ms / WINDOW_MS;
            if !self.windows.contains(&window) {
                self.windows.push(window);
            }
            if m.category == 10 {
                self.items.push(m.id);
            }
        }
        if self.person.time_ms > 0 {
            self.join(ctx);
        }
    }

    fn join(&mut self, ctx: &mut Ctx) {
        let person = &self.person;
        if person.state == "OR" || person.state == "ID" || person.state == "CA" {
            for auction in self.items {
                let item = LocalItem { name: person.name, city: person.city, state: person.state, auction };
                ctx.publish(LOCAL_ITEMS, &item);
            }
        }
        let window = person.time_ms / WINDOW_MS;
        if !self.was_new_seller && self.windows.contains(&window) {
            self.was_new_seller = true;
            ctx.publish(NEW_SELLERS, &NewSeller { id: person.id, name: person.name, start_ms: window * WINDOW_MS });
        }
        self.items.clear();
        self.windows.clear();
    }
}
