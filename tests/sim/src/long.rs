//! The relays and sinks of scenarios with long messages. They have the names of [the others](crate::actors) and replace them, because
//! a handler that sends a long message needs more room for every input.

use std::sync::OnceLock;

use ringfleet_abi::Envelope;
use ringfleet_actor::prelude::*;
use ringfleet_actor::{Behaviour, Fault, TypeDescriptor};

use crate::actors::{Hop, Read, Relayed, Seen, Stamped, fail_if_broken, note};

/// A [`Stamped`] of three slots.
#[message]
pub struct LongStamped {
    /// Its number.
    pub seq: u64,
    /// The session.
    pub session: u64,
    /// Its number again. The relay hands on the last, so a torn message is out of order.
    pub copies: [u64; 9],
}

/// A [`Relayed`] of two slots.
#[message]
pub struct LongRelayed {
    /// Its number.
    pub seq: u64,
    /// The session.
    pub session: u64,
    /// The relay's stamp when it handled the message.
    pub relayed_at: u64,
    /// Nothing.
    pub padding: [u64; 5],
}

/// A [`Read`] of two slots.
#[message]
pub struct LongRead {
    /// Its number among the asks of its session.
    pub number: u64,
    /// The session.
    pub session: u64,
    /// Nothing.
    pub padding: [u64; 4],
}

/// A [`Seen`] of two slots.
#[message]
pub struct LongSeen {
    /// The same five times, which shows a torn reply.
    pub handled: [u64; 5],
}

/// The first hop.
#[actor(name = "sim.relay", width = lane)]
#[derive(Default)]
pub struct Relay {
    handled: u64,
}

#[handlers]
impl Relay {
    fn on_stamped(&mut self, m: &Stamped, ctx: &mut Ctx) {
        self.handled += 1;
        ctx.tell(Sink::at(ctx.key()), &Relayed { seq: m.seq, session: m.session, relayed_at: ctx.now().0 });
    }

    fn on_long_stamped(&mut self, m: &LongStamped, ctx: &mut Ctx) {
        self.handled += 1;
        ctx.tell(
            Sink::at(ctx.key()),
            &LongRelayed { seq: m.copies[8], session: m.session, relayed_at: ctx.now().0, padding: [m.seq; 5] },
        );
    }
}

/// The second hop.
#[actor(name = "sim.sink", width = lane)]
#[derive(Default)]
pub struct Sink {
    handled: u64,
}

#[handlers]
impl Sink {
    fn on_relayed(&mut self, _m: &Relayed, _ctx: &mut Ctx) {
        self.handled += 1;
    }

    fn on_long_relayed(&mut self, _m: &LongRelayed, _ctx: &mut Ctx) {
        self.handled += 1;
    }

    fn on_read(&mut self, _m: &Read, ctx: &mut Ctx) {
        ctx.reply(&Seen { handled: self.handled });
    }

    fn on_long_read(&mut self, _m: &LongRead, ctx: &mut Ctx) {
        ctx.reply(&LongSeen { handled: [self.handled; 5] });
    }
}

fn observed(state: &mut [u8], incoming: &Envelope, ctx: &mut Ctx<'_>) -> Result<(), Fault> {
    fail_if_broken();
    let is_relay = [Stamped::KIND, LongStamped::KIND].contains(&incoming.kind);
    let (hop, descriptor) = if is_relay { (Hop::Relay, Relay::DESCRIPTOR) } else { (Hop::Sink, Sink::DESCRIPTOR) };
    (descriptor.handle)(state, incoming, ctx).inspect(|()| note(hop, state, incoming, ctx))
}

/// The types that nodes carry in these scenarios.
#[must_use]
pub fn types() -> [&'static TypeDescriptor; 2] {
    static TYPES: OnceLock<[TypeDescriptor; 2]> = OnceLock::new();
    let observe = |descriptor: &TypeDescriptor| TypeDescriptor { handle: observed, ..*descriptor };
    TYPES.get_or_init(|| [Relay::DESCRIPTOR, Sink::DESCRIPTOR].map(observe)).each_ref()
}
