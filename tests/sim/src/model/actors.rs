//! The actors of the model-based test. Their states are words, which the audit reads from an export.

use ringfleet_actor::prelude::*;
use ringfleet_actor::{Behaviour, Table, TypeDescriptor};

/// What accounts publish to.
pub const ENTRIES: Topic<Posted> = Topic::new("entries");
/// Its one row tells which put it was.
pub const RATES: Table<u64> = Table::new("rates");
/// The name of that table.
pub const RATES_NAME: &str = "rates";

/// All types.
pub fn types() -> [&'static TypeDescriptor; 3] {
    [<Account as Behaviour>::DESCRIPTOR, <Counter as Behaviour>::DESCRIPTOR, <Alarm as Behaviour>::DESCRIPTOR]
}

/// No two of a run have the same serial, so a reader can tell where each came from.
#[message]
pub struct Post {
    pub serial: u64,
}

/// What an account publishes for a [`Post`].
#[message]
pub struct Posted {
    pub serial: u64,
    /// The account's posts so far.
    pub count: u64,
    /// What the table said, or 0.
    pub rate: u64,
}

/// Changes nothing.
#[message]
pub struct Touch {}

/// Changes nothing, and is answered with a [`Touch`].
#[message]
pub struct Peek {}

/// Adds up its posts, and the rates that they have met.
#[actor(name = "model.account", max_sends = 1)]
#[derive(Default)]
pub struct Account {
    count: u64,
    serials: u64,
    rates: u64,
}

#[handlers]
impl Account {
    fn on_post(&mut self, m: &Post, ctx: &mut Ctx) {
        let rows = ctx.table(RATES);
        let rate = if rows.is_empty() { 0 } else { rows[0] };
        self.count += 1;
        self.serials += m.serial;
        self.rates += rate;
        ctx.publish(ENTRIES, &Posted { serial: m.serial, count: self.count, rate });
    }

    fn on_touch(&mut self, _m: &Touch, _ctx: &mut Ctx) {}

    fn on_peek(&mut self, _m: &Peek, ctx: &mut Ctx) {
        ctx.reply(&Touch {});
    }
}

/// One more.
#[message]
pub struct Count {}

/// Counts its messages.
#[actor(name = "model.counter")]
#[derive(Default)]
pub struct Counter {
    count: u64,
}

#[handlers]
impl Counter {
    fn on_count(&mut self, _m: &Count, _ctx: &mut Ctx) {
        self.count += 1;
    }
}

/// Sets an alarm's timer.
#[message]
pub struct Arm {
    pub delay_ms: u32,
}

/// Makes that timer do nothing.
#[message]
pub struct Cancel {}

/// The timer.
#[message]
pub struct Ring {}

/// Tells the counter of its key in the set `bells`, because it expires itself.
#[actor(name = "model.alarm", max_sends = 1)]
#[derive(Default)]
pub struct Alarm {
    is_armed: bool,
}

#[handlers]
impl Alarm {
    fn on_arm(&mut self, m: &Arm, ctx: &mut Ctx) {
        self.is_armed = true;
        ctx.after(m.delay_ms, &Ring {});
    }

    fn on_cancel(&mut self, _m: &Cancel, _ctx: &mut Ctx) {
        self.is_armed = false;
    }

    fn on_ring(&mut self, _m: &Ring, ctx: &mut Ctx) {
        if self.is_armed {
            ctx.tell(Counter::in_set("bells", ctx.key()), &Count {});
        }
    }
}
