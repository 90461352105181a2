//! The teaching mode's actor: one cell that waits for its four neighbours, as a tile does for its halos.

use ringfleet_actor::prelude::*;

/// The cells along a side of the lesson's grid.
pub const SIDE: u64 = 8;

/// Starts a cell at rest.
#[message]
pub struct Begin {
    /// Its height.
    pub height: f32,
    /// The step to stop at.
    pub until: u32,
}

/// A neighbour's height.
#[message]
pub struct Height {
    /// The steps that the neighbour has taken.
    pub step: u32,
    /// The receiver's side: up, down, left or right.
    pub side: u32,
    /// The height.
    pub height: f32,
}

/// A cell's next height, from its last two and those of its neighbours.
#[device_fn]
pub fn next_height(now: f32, before: f32, around: [f32; 4]) -> f32 {
    2.0 * now - before + 0.25 * (around[0] + around[1] + around[2] + around[3] - 4.0 * now)
}

/// A cell of a grid that wraps around. Its key is its position in C order.
#[actor(name = "wavesim.cell", max_sends = 8)]
#[derive(Default)]
pub struct Cell {
    /// Its height.
    pub now: f32,
    /// The steps that it has taken.
    pub step: u32,
    before: f32,
    until: u32,
    /// For even and for odd steps.
    around: [[f32; 4]; 2],
    arrived: [u32; 2],
}

#[handlers]
impl Cell {
    fn on_begin(&mut self, m: &Begin, ctx: &mut Ctx) {
        self.now = m.height;
        self.before = m.height;
        self.until = m.until;
        self.announce(ctx);
        self.try_step(ctx);
    }

    fn on_height(&mut self, m: &Height, ctx: &mut Ctx) {
        self.around[m.step as usize % 2][m.side as usize] = m.height;
        self.arrived[m.step as usize % 2] += 1;
        self.try_step(ctx);
    }

    fn try_step(&mut self, ctx: &mut Ctx) {
        let parity = self.step as usize % 2;
        if self.step < self.until && self.arrived[parity] == 4 {
            let next = next_height(self.now, self.before, self.around[parity]);
            self.before = self.now;
            self.now = next;
            self.arrived[parity] = 0;
            self.step += 1;
            self.announce(ctx);
        }
    }

    fn announce(&self, ctx: &mut Ctx) {
        let (y, x) = (ctx.key() / SIDE, ctx.key() % SIDE);
        let (up, down) = ((y + SIDE - 1) % SIDE, (y + 1) % SIDE);
        let (left, right) = ((x + SIDE - 1) % SIDE, (x + 1) % SIDE);
        let neighbours = [up * SIDE + x, down * SIDE + x, y * SIDE + left, y * SIDE + right];
        for side in 0..4_u32 {
            let height = Height { step: self.step, side: side ^ 1, height: self.now };
            ctx.tell(Cell::at(neighbours[side as usize]), &height);
        }
    }
}
