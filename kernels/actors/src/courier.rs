//! `courier`: a benchmark actor that passes messages of 32 or 256 bytes back and forth between two sets, until a deadline.
//!
//! With the sets on two nodes, every hop crosses the link. Send the first message of each chain to [`SET_A`]. When all chains have
//! finished, the sums over all actors satisfy `handled = hops + finished`.

use ringfleet_actor::prelude::*;

use crate::hop::mixed;

/// The set in which chains start.
pub const SET_A: &str = "courier.a";
/// The other set. It has the same dense keys.
pub const SET_B: &str = "courier.b";
/// Words of cargo in a [`Parcel`].
pub const PARCEL_WORDS: usize = 29;

/// Where a chain goes, and for how long.
#[plain]
#[derive(Debug)]
pub struct Route {
    /// The chain ends at this time of the cluster's clock.
    pub until_ms: u64,
    /// Hops made so far.
    pub hops: u64,
    /// Chooses the actors. Word `i` of the cargo is `seed + i`.
    pub seed: u32,
    /// The keys are `0..actors`.
    pub actors: u32,
}

/// A message of 32 bytes: one slot.
#[message]
#[derive(Debug)]
pub struct Letter {
    /// Its chain.
    pub route: Route,
    /// Checked at the end of the chain.
    pub cargo: u64,
}

impl Letter {
    /// The first message of a chain.
    #[must_use]
    pub fn new(route: Route) -> Self {
        Self { route, cargo: route.seed.into() }
    }
}

/// A message of 256 bytes: eight slots.
#[message]
#[derive(Debug)]
pub struct Parcel {
    /// Its chain.
    pub route: Route,
    /// Checked at the end of the chain.
    pub cargo: [u64; PARCEL_WORDS],
}

impl Parcel {
    /// The first message of a chain.
    #[must_use]
    pub fn new(route: Route) -> Self {
        Self { route, cargo: std::array::from_fn(|at| u64::from(route.seed) + at as u64) }
    }
}

/// Asks for [`Deliveries`].
#[message]
#[derive(Debug)]
pub struct DeliveriesAsked {}

/// What an actor has seen.
#[message]
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Deliveries {
    /// Letters and parcels.
    pub handled: u64,
    /// Hops of the chains that ended here.
    pub hops: u64,
    /// When the last of them ended, by the cluster's clock.
    pub last_ms: u64,
    /// Chains that ended here.
    pub finished: u32,
    /// Words of their cargo that were wrong.
    pub corrupt: u32,
}

/// Forwards each message to a random actor of the other set.
#[actor(name = "courier", width = lane, max_sends = 1)]
#[derive(Debug, Default)]
pub struct Courier {
    seen: Deliveries,
}

#[handlers]
impl Courier {
    fn on_letter(&mut self, m: &Letter, ctx: &mut Ctx) {
        if self.ends_here(m.route.until_ms, m.route.hops, ctx) {
            if m.cargo != m.route.seed as u64 {
                self.seen.corrupt += 1;
            }
            return;
        }
        let mut route = m.route;
        route.hops += 1;
        let key = next_key(route.seed, route.hops, route.actors);
        let letter = Letter { route, cargo: m.cargo };
        if route.hops & 1 == 0 {
            ctx.tell(Courier::in_set("courier.a", key), &letter)
        } else {
            ctx.tell(Courier::in_set("courier.b", key), &letter)
        }
    }

    fn on_parcel(&mut self, m: &Parcel, ctx: &mut Ctx) {
        if self.ends_here(m.route.until_ms, m.route.hops, ctx) {
            for at in 0..PARCEL_WORDS {
                if m.cargo[at] != m.route.seed as u64 + at as u64 {
                    self.seen.corrupt += 1;
                }
            }
            return;
        }
        let mut route = m.route;
        route.hops += 1;
        let key = next_key(route.seed, route.hops, route.actors);
        let parcel = Parcel { route, cargo: m.cargo };
        if route.hops & 1 == 0 {
            ctx.tell(Courier::in_set("courier.a", key), &parcel)
        } else {
            ctx.tell(Courier::in_set("courier.b", key), &parcel)
        }
    }

    fn on_deliveries_asked(&mut self, _m: &DeliveriesAsked, ctx: &mut Ctx) {
        let seen = self.seen;
        ctx.reply(&seen)
    }

    /// Counts a message, and its chain if the time is up.
    fn ends_here(&mut self, until_ms: u64, hops: u64, ctx: &mut Ctx) -> bool {
        self.seen.handled += 1;
        let now_ms = ctx.now().wall_ms();
        if now_ms < until_ms {
            return false;
        }
        self.seen.hops += hops;
        self.seen.finished += 1;
        self.seen.last_ms = now_ms;
        true
    }
}

/// The actor that a chain visits after so many hops.
#[device_fn]
pub fn next_key(seed: u32, hops: u64, actors: u32) -> u64 {
    ((mixed(seed as u64, hops as u32) >> 32) * actors as u64) >> 32
}

#[cfg(test)]
mod tests {
    use ringfleet_actor::testing::TestRuntime;

    use super::*;

    #[test]
    fn the_end_of_a_chain_counts_its_hops_and_its_wrong_words() {
        assert_eq!((size_of::<Letter>(), size_of::<Parcel>()), (32, 256));
        let mut town = TestRuntime::new(TypeRegistry::new(types![Courier]).expect("one type"));
        let route = Route { until_ms: 0, hops: 5, seed: 9, actors: 1 };
        let mut damaged = Parcel::new(route);
        damaged.cargo[PARCEL_WORDS - 1] ^= 1;
        town.tell(Courier::at(0), &Letter::new(route));
        town.tell(Courier::at(0), &Letter { route, cargo: 0 });
        town.tell(Courier::at(0), &Parcel::new(route));
        town.tell(Courier::at(0), &damaged);
        let Deliveries { handled, hops, finished, corrupt, .. } = town.state::<Courier>(0).expect("active").seen;
        assert_eq!((handled, hops, finished, corrupt), (4, 20, 4, 2));
    }
}
