//! An actor whose state is the last record it was sent, so that an export of it can be loaded again.

use ringfleet_actor::prelude::*;

/// A customer's standing.
#[plain]
#[repr(u8)]
#[derive(Default)]
pub enum Tier {
    /// The default.
    #[default]
    Basic,
    /// The other one.
    Gold,
}

/// Replaces the state. A negative balance fails the actor.
#[message]
pub struct Record {
    name: BoundedString<40>,
    balance: f64,
    is_active: bool,
    tier: Tier,
    scores: BoundedVec<i16, 4>,
}

/// Has the fields of a [`Record`].
#[actor(name = "test.customer")]
#[derive(Default)]
pub struct Customer {
    name: BoundedString<40>,
    balance: f64,
    is_active: bool,
    tier: Tier,
    scores: BoundedVec<i16, 4>,
}

#[handlers]
impl Customer {
    fn on_record(&mut self, m: &Record, ctx: &mut Ctx) {
        if m.balance < 0.0 {
            ctx.fail(1)
        }
        self.name = m.name;
        self.balance = m.balance;
        self.is_active = m.is_active;
        self.tier = m.tier;
        self.scores = m.scores;
    }
}
