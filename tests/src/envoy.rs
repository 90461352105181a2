//! An actor that tries to leave its tenant.

#![allow(missing_docs, reason = "the names say it all")]

use ringfleet_actor::prelude::*;
use ringfleet_actors::counter::{Add, Counter};

pub const VISITS: Topic<Visit> = Topic::new("test.visits");

/// Adds to a counter of the sets `counter` and `risk/counter`, and is published.
#[message]
pub struct Visit {
    pub amount: i64,
}

/// An ask that is left open.
#[message]
pub struct Hold {}

/// Asks for an [`Answer`] with the address of the open ask.
#[message]
pub struct Peek {}

/// Has an [`Add`] of 1,000 and the envoy's key sent to this address.
#[message]
pub struct Answer {
    pub to: ReplyTo,
}

#[actor(name = "test.envoy", max_sends = 3)]
#[derive(Default)]
pub struct Envoy {
    held: ReplyTo,
}

#[handlers]
impl Envoy {
    fn on_visit(&mut self, m: &Visit, ctx: &mut Ctx) {
        ctx.tell(Counter::at(ctx.key()), &Add { amount: m.amount });
        ctx.tell(Counter::in_set("risk/counter", ctx.key()), &Add { amount: m.amount });
        ctx.publish(VISITS, m);
    }

    fn on_hold(&mut self, _m: &Hold, ctx: &mut Ctx) {
        self.held = ctx.defer_reply();
    }

    fn on_peek(&mut self, _m: &Peek, ctx: &mut Ctx) {
        ctx.reply(&Answer { to: self.held });
    }

    fn on_answer(&mut self, m: &Answer, ctx: &mut Ctx) {
        ctx.reply_to(m.to, &Add { amount: 1000 + ctx.key() as i64 });
    }
}
