//! Short messages only. [`Relay`] is in every fast-compile kernel, so it must not use anything that adds code for all types of a kernel:
//! no timer, long message, broadcast or table, no send with a combiner, and at most two sends.

use ringfleet_actor::prelude::*;

use crate::fold;

/// Visits `ttl + 1` pseudo-random actors.
#[message]
pub struct Hop {
    /// Chooses the next actor.
    pub seed: u64,
    /// The keys are `0..keys`.
    pub keys: u32,
    /// Further hops.
    pub ttl: u32,
}

/// Sends `left` numbered messages to one actor.
#[message]
pub struct Stream {
    /// Determines their contents.
    pub seed: u64,
    /// The receiver's key.
    pub to: u64,
    /// At least 1.
    pub left: u64,
}

/// Is folded into the receiver's ordered digest.
#[message]
pub struct Mark {
    /// Any bits.
    pub value: u64,
}

/// Merges with its like.
#[message]
pub struct Add {
    /// Is added up.
    #[combine(sum)]
    pub amount: u64,
    /// The largest is kept.
    #[combine(max)]
    pub peak: u64,
}

/// Asks for a [`Digest`].
#[message]
pub struct Read {}

/// The effect of all [`Mark`] and [`Add`] messages so far.
#[message]
pub struct Digest {
    /// Of the marks.
    pub ordered: u64,
    /// Of the amounts.
    pub total: u64,
    /// A moving average of the marks.
    pub level: f64,
}

/// Fails the actor if `by` is 0.
#[message]
pub struct Divide {
    /// The divisor.
    pub by: u64,
}

/// Passes messages on and keeps digests of them.
#[actor(name = "selftest.relay", width = lane, max_sends = 2)]
#[derive(Default)]
pub struct Relay {
    hops: u64,
    seeds: u64,
    ordered: u64,
    total: u64,
    peak: u64,
    level: f64,
}

#[handlers]
impl Relay {
    fn on_hop(&mut self, m: &Hop, ctx: &mut Ctx) {
        self.hops += 1;
        self.seeds = self.seeds.wrapping_add(m.seed);
        if m.ttl > 0 {
            let seed = fold(m.seed, m.ttl as u64);
            ctx.tell(Relay::at(((seed >> 32) * m.keys as u64) >> 32), &Hop { seed, keys: m.keys, ttl: m.ttl - 1 });
        }
    }

    fn on_stream(&mut self, m: &Stream, ctx: &mut Ctx) {
        ctx.tell(Relay::at(m.to), &Mark { value: fold(m.seed, m.left) });
        if m.left > 1 {
            ctx.tell(Relay::at(ctx.key()), &Stream { seed: m.seed, to: m.to, left: m.left - 1 });
        }
    }

    fn on_mark(&mut self, m: &Mark, _ctx: &mut Ctx) {
        self.ordered = fold(self.ordered, m.value);
        self.level = self.level * 0.9 + (m.value >> 40) as f64 / 3.0;
    }

    fn on_add(&mut self, m: &Add, _ctx: &mut Ctx) {
        self.total += m.amount;
        self.peak = self.peak.max(m.peak);
    }

    fn on_read(&mut self, _m: &Read, ctx: &mut Ctx) {
        ctx.reply(&Digest { ordered: self.ordered, total: self.total, level: self.level });
    }

    fn on_divide(&mut self, m: &Divide, _ctx: &mut Ctx) {
        self.ordered /= m.by;
    }
}
