//! Durable relays and sinks. They have the names of the [volatile ones](crate::actors) and replace them.
//!
//! A client's message goes to a relay, on to the sink of the same key, and back. Every message has a number, and its receiver keeps the last
//! number of each kind. So the state that a handler finds shows whether a recovery has lost or repeated anything, in whichever history it runs.

use std::sync::OnceLock;

use ringfleet_abi::Envelope;
use ringfleet_actor::prelude::*;
use ringfleet_actor::{Behaviour, Fault, TypeDescriptor};

use crate::actors::{Hop, fail_if_broken, handling, record, word};
use crate::checks::c5_durability::{Step, Stream};

/// A client's tell.
#[message]
pub struct Deposit {
    /// From 1, for each key.
    pub number: u64,
}

/// The same in three slots.
#[message]
pub struct LongDeposit {
    /// From 1, for each key.
    pub number: u64,
    /// The same again. The relay keeps the last, so a torn message is out of order.
    pub copies: [u64; 9],
}

/// A client's ask, which changes the state too.
#[message]
pub struct Audit {
    /// From 1, for each key.
    pub number: u64,
}

/// The answer to [`Audit`].
#[message]
#[derive(Debug)]
pub struct Totals {
    /// The last [`Deposit`].
    pub told: u64,
    /// Messages to the sink that have not come back, and timers that have not fired.
    pub open: u64,
}

/// From a relay to its sink.
#[message]
pub struct Forward {
    /// From 1.
    pub number: u64,
}

/// From a sink back to its relay.
#[message]
pub struct Echo {
    /// That of the [`Forward`].
    pub number: u64,
}

/// A relay's timer.
#[message]
pub struct Alarm {
    /// From 1.
    pub number: u64,
}

/// The first hop. The observer reads the first four fields by position.
#[actor(name = "sim.relay", width = lane)]
#[derive(Default)]
pub struct Relay {
    told: u64,
    asked: u64,
    echoed: u64,
    fired: u64,
    forwarded: u64,
    armed: u64,
}

#[handlers]
impl Relay {
    fn on_deposit(&mut self, m: &Deposit, ctx: &mut Ctx) {
        self.told = m.number;
        self.forwarded += 1;
        ctx.tell(Sink::at(ctx.key()), &Forward { number: self.forwarded });
        // Few enough for all relays to fit on one worker.
        if self.armed < self.fired + 2 {
            self.armed += 1;
            ctx.after(200, &Alarm { number: self.armed });
        }
    }

    fn on_long_deposit(&mut self, m: &LongDeposit, ctx: &mut Ctx) {
        self.told = m.copies[8];
        self.forwarded += 1;
        ctx.tell(Sink::at(ctx.key()), &Forward { number: self.forwarded });
    }

    fn on_audit(&mut self, m: &Audit, ctx: &mut Ctx) {
        self.asked = m.number;
        ctx.reply(&Totals { told: self.told, open: (self.forwarded - self.echoed) + (self.armed - self.fired) });
    }

    fn on_echo(&mut self, m: &Echo, _ctx: &mut Ctx) {
        self.echoed = m.number;
    }

    fn on_alarm(&mut self, m: &Alarm, _ctx: &mut Ctx) {
        self.fired = m.number;
    }
}

/// The second hop.
#[actor(name = "sim.sink", width = lane)]
#[derive(Default)]
pub struct Sink {
    forwarded: u64,
}

#[handlers]
impl Sink {
    fn on_forward(&mut self, m: &Forward, ctx: &mut Ctx) {
        self.forwarded = m.number;
        ctx.tell(Relay::at(ctx.key()), &Echo { number: m.number });
    }
}

fn observed(state: &mut [u8], incoming: &Envelope, ctx: &mut Ctx<'_>) -> Result<(), Fault> {
    fail_if_broken();
    let (hop, stream, field) = match incoming.kind {
        Deposit::KIND | LongDeposit::KIND => (Hop::Relay, Stream::Tells, 0),
        Audit::KIND => (Hop::Relay, Stream::Asks, 1),
        Echo::KIND => (Hop::Relay, Stream::Echoes, 2),
        Alarm::KIND => (Hop::Relay, Stream::Timers, 3),
        _ => (Hop::Sink, Stream::Forwards, 0),
    };
    let (previous, number) = (word(state, field).unwrap_or(0), word(incoming.payload(), 0).unwrap_or(0));
    let descriptor = if hop == Hop::Relay { Relay::DESCRIPTOR } else { Sink::DESCRIPTOR };
    (descriptor.handle)(state, incoming, ctx)?;
    let step = Some(Step { stream, previous, number });
    record(crate::actors::Handling { step, ..handling(hop, incoming, ctx) });
    Ok(())
}

/// The types that nodes carry in scenarios with durable sets.
#[must_use]
pub fn types() -> [&'static TypeDescriptor; 2] {
    static TYPES: OnceLock<[TypeDescriptor; 2]> = OnceLock::new();
    let observe = |descriptor: &TypeDescriptor| TypeDescriptor { handle: observed, ..*descriptor };
    TYPES.get_or_init(|| [Relay::DESCRIPTOR, Sink::DESCRIPTOR].map(observe)).each_ref()
}
