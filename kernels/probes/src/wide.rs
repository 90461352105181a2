//! Parallel loops of both widths, and bulk messages.

use ringfleet_actor::prelude::*;

use crate::fold;
use crate::relay::{Mark, Read};

const CELLS: usize = 4096;
const BEADS: usize = 300;
/// Of a [`Parcel`], which is then longer than a ring between two workers of a GPU.
pub const WORDS: usize = 10_000;

/// Runs one parallel loop, and repeats itself.
#[message]
pub struct Stir {
    /// Serial steps in each iteration; at most 8,000.
    pub steps: u32,
    /// Further loops.
    pub left: u32,
}

/// The reductions of the last loop.
#[message]
pub struct Stirred {
    /// Of all cells. Its bits depend on the order of the additions.
    pub sum: f32,
    /// The largest cell.
    pub top: f32,
}

/// Cells on a chaotic map, so that a chunk that is lost or run twice changes them for good.
#[actor(name = "selftest.field", width = block, max_sends = 1)]
pub struct Field {
    sum: f32,
    top: f32,
    cells: [f32; CELLS],
}

#[handlers]
impl Field {
    fn on_stir(&mut self, m: &Stir, ctx: &mut Ctx) {
        let steps = m.steps;
        let shift = (ctx.key() % 1000 + 1) as f32;
        let mut sum = 0.0_f32;
        let mut top = 0.0_f32;
        for i in par(0..CELLS) {
            let mut x = 0.5 * self.cells[i] + (i as f32 + shift) / 16384.0;
            for _step in 0..steps {
                x = 3.8 * x * (1.0 - x);
            }
            self.cells[i] = x;
            sum += x;
            top = top.max(x);
        }
        self.sum = sum;
        self.top = top;
        if m.left > 0 {
            ctx.tell(Field::at(ctx.key()), &Stir { steps, left: m.left - 1 });
        }
    }

    fn on_read(&mut self, _m: &Read, ctx: &mut Ctx) {
        ctx.reply(&Stirred { sum: self.sum, top: self.top });
    }
}

/// A bulk message.
#[message(bulk)]
pub struct Parcel {
    /// Any bits. Trailing zeroes do not travel.
    pub words: [u32; WORDS],
}

/// Sends a [`Parcel`] to another actor.
#[message]
pub struct Ship {
    /// Determines its contents.
    pub seed: u64,
    /// The receiver's key.
    pub to: u64,
    /// Words that are not zero.
    pub words: u64,
}

/// Exchanges parcels, and reverses an array through scratch memory for each [`Mark`].
#[actor(name = "selftest.depot", width = warp, max_sends = 1)]
pub struct Depot {
    ordered: u64,
    beads: [u64; BEADS],
    parcel: Parcel,
}

#[handlers]
impl Depot {
    fn on_mark(&mut self, m: &Mark, ctx: &mut Ctx) {
        let mut reversed: [u64; BEADS] = ctx.scratch();
        for i in par(0..BEADS) {
            reversed[i] = fold(self.beads[BEADS - 1 - i], m.value ^ i as u64);
        }
        for i in par(0..BEADS) {
            self.beads[i] = reversed[i];
        }
    }

    fn on_ship(&mut self, m: &Ship, ctx: &mut Ctx) {
        let (seed, words) = (m.seed, m.words as usize);
        for i in par(0..WORDS) {
            self.parcel.words[i] = if i < words { fold(seed, i as u64) as u32 | 1 } else { 0 };
        }
        ctx.tell(Depot::at(m.to), &self.parcel);
    }

    fn on_parcel(&mut self, m: &Parcel, _ctx: &mut Ctx) {
        let mut sum = 0_u64;
        for i in par(0..WORDS) {
            self.parcel.words[i] = m.words[i];
            sum = sum.wrapping_add(fold(m.words[i] as u64, i as u64));
        }
        self.ordered = fold(self.ordered, sum);
    }

    fn on_read(&mut self, _m: &Read, ctx: &mut Ctx) {
        ctx.reply(&self.parcel);
    }
}
