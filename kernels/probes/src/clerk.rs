//! Timers, random numbers, combiners, tables and models.

use ringfleet_actor::prelude::*;
use ringfleet_actor::{Model, Table};

use crate::fold;
use crate::relay::{Add, Hop};

/// Inputs of [`MODEL`].
pub const FEATURES: usize = 6;
/// Read by [`Lookup`].
pub const ROWS: Table<u64> = Table::new("selftest.rows");
/// Scores [`Features`].
pub const MODEL: Model<FEATURES> = Model::new("selftest.model");

/// Draws a random number, and sets a timer for itself while `left` is not 0.
#[message]
pub struct Tick {
    /// Is added to a sum.
    pub value: u64,
    /// Of the next timer.
    pub delay_ms: u32,
    /// Further ticks.
    pub left: u32,
}

/// Sends four [`Add`] messages to one actor.
#[message]
pub struct Scatter {
    /// Determines their contents.
    pub seed: u64,
    /// The receiver's key.
    pub to: u64,
}

/// Asks for a [`Row`].
#[message]
pub struct Lookup {
    /// Modulo the number of rows.
    pub index: u64,
}

/// A row of [`ROWS`].
#[message]
pub struct Row {
    /// Its contents.
    pub value: u64,
    /// The table's version.
    pub version: u64,
}

/// Asks for a [`Score`].
#[message]
pub struct Features {
    /// The model's inputs.
    pub values: [f32; FEATURES],
}

/// The output of [`MODEL`].
#[message]
pub struct Score {
    /// The score.
    pub value: f32,
}

/// Its state begins with the number of hops.
#[actor(name = "selftest.clerk", width = lane, max_sends = 4)]
#[derive(Default)]
pub struct Clerk {
    hops: u64,
    sum: u64,
    total: u64,
    peak: u64,
}

#[handlers]
impl Clerk {
    fn on_hop(&mut self, m: &Hop, ctx: &mut Ctx) {
        self.hops += 1;
        self.sum = self.sum.wrapping_add(m.seed);
        if m.ttl > 0 {
            let seed = fold(m.seed, m.ttl as u64);
            ctx.tell(Clerk::at(((seed >> 32) * m.keys as u64) >> 32), &Hop { seed, keys: m.keys, ttl: m.ttl - 1 });
        }
    }

    fn on_tick(&mut self, m: &Tick, ctx: &mut Ctx) {
        let drawn = ctx.random();
        self.sum = self.sum.wrapping_add(m.value).wrapping_add(drawn);
        if m.left > 0 {
            ctx.after(m.delay_ms, &Tick { value: fold(m.value, 0), delay_ms: m.delay_ms, left: m.left - 1 });
        }
    }

    fn on_scatter(&mut self, m: &Scatter, ctx: &mut Ctx) {
        for at in 0..4_u64 {
            let peak = fold(m.seed, at);
            ctx.tell(Clerk::at(m.to), &Add { amount: peak >> 48, peak });
        }
    }

    fn on_add(&mut self, m: &Add, _ctx: &mut Ctx) {
        self.total += m.amount;
        self.peak = self.peak.max(m.peak);
    }

    fn on_lookup(&mut self, m: &Lookup, ctx: &mut Ctx) {
        let value = ctx.table(ROWS)[m.index as usize % ctx.table(ROWS).len()];
        let version = ctx.table_version(ROWS) as u64;
        ctx.reply(&Row { value, version });
    }

    fn on_features(&mut self, m: &Features, ctx: &mut Ctx) {
        let value = ctx.score(MODEL, &m.values);
        ctx.reply(&Score { value });
    }
}
