//! `wavesim.tile`: 128 x 128 cells of sound or shallow water.

use ringfleet_actor::prelude::*;

use super::model::HALO;
use super::protocol::{
    Advance, CELLS, Cells, CellsAsked, HISTORY, Load, Pace, Reached, Readings, ReadingsAsked, Setup, StepAsked, TILE,
    count_answered, count_neighbours, emit, is_ready, leapfrog,
};

/// Where a tile's own cells end.
const END: usize = HALO + TILE;
const SIDE: usize = END + HALO;
/// Twelve times the Laplacian, to the fourth order.
const LAPLACIAN: [f32; 3] = [-60.0, 16.0, -1.0];

type Grid = [[f32; SIDE]; SIDE];

/// A tile's outer layers, for a neighbour's halo.
#[message(bulk)]
pub struct Edge {
    /// The steps that the sender has taken.
    pub step: u32,
    /// The receiver's side.
    pub side: u32,
    /// The layers.
    pub values: [[f32; TILE]; HALO],
}

/// A square of the grid.
#[actor(name = "wavesim.tile", width = block, max_sends = 9)]
pub struct Tile {
    /// The field at the latest even and odd steps.
    even: Grid,
    odd: Grid,
    medium: Grid,
    setup: Setup,
    readings: Readings,
    pace: Pace,
}

#[handlers]
impl Tile {
    fn on_setup(&mut self, m: &Setup, _ctx: &mut Ctx) {
        self.setup = *m;
        self.pace.neighbours = count_neighbours(m);
        for (y, x) in par(HALO..END, HALO..END) {
            self.medium[y][x] = m.medium;
        }
        for side in 0..4_usize {
            stencil::halo2!(&mut self.medium, &m.rim[side], side);
        }
    }

    fn on_load(&mut self, m: &Load, _ctx: &mut Ctx) {
        if m.is_medium {
            Self::fill(&mut self.medium, m);
        } else {
            Self::fill(&mut self.even, m);
            Self::fill(&mut self.odd, m);
        }
    }

    fn on_advance(&mut self, m: &Advance, ctx: &mut Ctx) {
        self.pace.until = self.pace.until.max(m.until);
        if !self.pace.is_started {
            self.pace.is_started = true;
            self.send_edges(ctx);
        }
        self.try_step(ctx);
    }

    fn on_edge(&mut self, m: &Edge, ctx: &mut Ctx) {
        if m.step & 1 == 0 {
            stencil::halo2!(&mut self.even, &m.values, m.side as usize);
        } else {
            stencil::halo2!(&mut self.odd, &m.values, m.side as usize);
        }
        self.pace.arrived[m.step as usize % 2] += 1;
        self.try_step(ctx);
    }

    fn on_step_asked(&mut self, _m: &StepAsked, ctx: &mut Ctx) {
        ctx.reply(&Reached { step: self.pace.step })
    }

    fn on_cells_asked(&mut self, m: &CellsAsked, ctx: &mut Ctx) {
        let mut cells: Cells = ctx.scratch();
        cells.step = self.pace.step;
        let is_even = self.pace.step & 1 == 0;
        for i in par(0..count_answered(m, TILE * TILE)) {
            let at = m.first as usize + i;
            let (y, x) = (HALO + at / TILE, HALO + at % TILE);
            cells.values[i] = if is_even { self.even[y][x] } else { self.odd[y][x] };
        }
        ctx.reply(&cells)
    }

    fn on_readings_asked(&mut self, _m: &ReadingsAsked, ctx: &mut Ctx) {
        ctx.reply(&self.readings)
    }

    /// Takes at most one step, so that other actors have their turn.
    fn try_step(&mut self, ctx: &mut Ctx) {
        if !is_ready(&self.pace) {
            return;
        }
        if self.pace.step & 1 == 0 {
            Self::step(&mut self.odd, &self.even, &self.medium, &self.setup, &mut self.readings);
        } else {
            Self::step(&mut self.even, &self.odd, &self.medium, &self.setup, &mut self.readings);
        }
        self.pace.arrived[self.pace.step as usize % 2] = 0;
        self.pace.step += 1;
        self.send_edges(ctx);
        if is_ready(&self.pace) {
            ctx.tell(Tile::at(ctx.key()), &Advance { until: self.pace.until });
        }
    }

    fn send_edges(&self, ctx: &mut Ctx) {
        let mut edge: Edge = ctx.scratch();
        edge.step = self.pace.step;
        for side in 0..4_usize {
            let neighbour = self.setup.neighbours[side];
            if neighbour == 0 {
                continue;
            }
            if self.pace.step & 1 == 0 {
                stencil::face2!(&mut edge.values, &self.even, side);
            } else {
                stencil::face2!(&mut edge.values, &self.odd, side);
            }
            edge.side = side as u32 ^ 1;
            ctx.tell(Tile::at(neighbour as u64 - 1), &edge);
        }
    }

    fn fill(grid: &mut Grid, m: &Load) {
        let first = HALO + m.layer as usize;
        for (y, x) in par(0..CELLS / TILE, 0..TILE) {
            grid[y + first][x + HALO] = m.values[y * TILE + x];
        }
    }

    /// Overwrites the field of the step before with that of the next.
    fn step(next: &mut Grid, now: &Grid, medium: &Grid, setup: &Setup, readings: &mut Readings) {
        if setup.is_water {
            Self::water(next, now, medium, setup);
        } else {
            Self::sound(next, now, medium, setup);
        }
        for at in 0..setup.sources.len() {
            let source = &setup.sources[at];
            emit(&mut next[source.cell[1] as usize][source.cell[2] as usize], source, readings.step);
        }
        for at in 0..setup.gauges.len() {
            let cell = setup.gauges[at];
            readings.values[at][readings.step as usize % HISTORY] = next[cell[1] as usize][cell[2] as usize];
        }
        readings.step += 1;
    }

    fn sound(next: &mut Grid, now: &Grid, medium: &Grid, setup: &Setup) {
        for (y, x) in par(HALO..END, HALO..END) {
            let force = medium[y][x] * stencil::star!(now, [y, x], &LAPLACIAN);
            let damping = setup.damping[1][y - HALO] * setup.damping[2][x - HALO];
            next[y][x] = leapfrog(now[y][x], next[y][x], force, damping);
        }
    }

    /// Unlike `min`, this is one vector instruction.
    fn shallower(own: f32, other: f32) -> f32 {
        if other < own { other } else { own }
    }

    /// The flux between two cells is that of the shallower one, so none crosses a coast.
    fn water(next: &mut Grid, now: &Grid, depths: &Grid, setup: &Setup) {
        for (y, x) in par(HALO..END, HALO..END) {
            let (here, depth) = (now[y][x], depths[y][x]);
            let left = Self::shallower(depth, depths[y][x - 1]) * (now[y][x - 1] - here);
            let right = Self::shallower(depth, depths[y][x + 1]) * (now[y][x + 1] - here);
            let up = Self::shallower(depth, depths[y - 1][x]) * (now[y - 1][x] - here);
            let down = Self::shallower(depth, depths[y + 1][x]) * (now[y + 1][x] - here);
            let weights = &setup.metric[y - HALO];
            let force = weights[0] * (left + right) + (weights[1] * up + weights[2] * down);
            let damping = setup.damping[1][y - HALO] * setup.damping[2][x - HALO];
            next[y][x] = leapfrog(here, next[y][x], force, damping);
        }
    }
}
