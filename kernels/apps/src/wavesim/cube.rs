//! `wavesim.cube`: 32 x 32 x 32 cells of sound.

use ringfleet_actor::prelude::*;

use super::model::HALO;
use super::protocol::{
    Advance, CELLS, CUBE, Cells, CellsAsked, HISTORY, Load, Pace, Reached, Readings, ReadingsAsked, Setup, StepAsked,
    count_answered, count_neighbours, emit, is_ready, leapfrog,
};

/// Where a cube's own cells end.
const END: usize = HALO + CUBE;
const SIDE: usize = END + HALO;
/// Twelve times the Laplacian, to the fourth order.
const LAPLACIAN: [f32; 3] = [-90.0, 16.0, -1.0];

type Grid = [[[f32; SIDE]; SIDE]; SIDE];

/// A cube's outer layers, for a neighbour's halo.
#[message(bulk)]
pub struct Face {
    /// The steps that the sender has taken.
    pub step: u32,
    /// The receiver's side.
    pub side: u32,
    /// The layers.
    pub values: [[[f32; CUBE]; CUBE]; HALO],
}

/// A cube of the grid.
#[actor(name = "wavesim.cube", width = block, max_sends = 13)]
pub struct Cube {
    /// The field at the latest even and odd steps.
    even: Grid,
    odd: Grid,
    medium: Grid,
    setup: Setup,
    readings: Readings,
    pace: Pace,
}

#[handlers]
impl Cube {
    fn on_setup(&mut self, m: &Setup, _ctx: &mut Ctx) {
        self.setup = *m;
        self.pace.neighbours = count_neighbours(m);
        for (z, y, x) in par(HALO..END, HALO..END, HALO..END) {
            self.medium[z][y][x] = m.medium;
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
            self.send_faces(ctx);
        }
        self.try_step(ctx);
    }

    fn on_face(&mut self, m: &Face, ctx: &mut Ctx) {
        if m.step & 1 == 0 {
            stencil::halo3!(&mut self.even, &m.values, m.side as usize);
        } else {
            stencil::halo3!(&mut self.odd, &m.values, m.side as usize);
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
        for i in par(0..count_answered(m, CUBE * CUBE * CUBE)) {
            let at = m.first as usize + i;
            let (z, y, x) = (HALO + at / (CUBE * CUBE), HALO + at / CUBE % CUBE, HALO + at % CUBE);
            cells.values[i] = if is_even { self.even[z][y][x] } else { self.odd[z][y][x] };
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
        self.send_faces(ctx);
        if is_ready(&self.pace) {
            ctx.tell(Cube::at(ctx.key()), &Advance { until: self.pace.until });
        }
    }

    fn send_faces(&self, ctx: &mut Ctx) {
        let mut face: Face = ctx.scratch();
        face.step = self.pace.step;
        for side in 0..6_usize {
            let neighbour = self.setup.neighbours[side];
            if neighbour == 0 {
                continue;
            }
            if self.pace.step & 1 == 0 {
                stencil::face3!(&mut face.values, &self.even, side);
            } else {
                stencil::face3!(&mut face.values, &self.odd, side);
            }
            face.side = side as u32 ^ 1;
            ctx.tell(Cube::at(neighbour as u64 - 1), &face);
        }
    }

    fn fill(grid: &mut Grid, m: &Load) {
        let first = HALO + m.layer as usize;
        for (z, y, x) in par(0..CELLS / (CUBE * CUBE), 0..CUBE, 0..CUBE) {
            grid[z + first][y + HALO][x + HALO] = m.values[(z * CUBE + y) * CUBE + x];
        }
    }

    /// Overwrites the field of the step before with that of the next.
    fn step(next: &mut Grid, now: &Grid, medium: &Grid, setup: &Setup, readings: &mut Readings) {
        for (z, y, x) in par(HALO..END, HALO..END, HALO..END) {
            let force = medium[z][y][x] * stencil::star!(now, [z, y, x], &LAPLACIAN);
            let damping = setup.damping[0][z - HALO] * setup.damping[1][y - HALO] * setup.damping[2][x - HALO];
            next[z][y][x] = leapfrog(now[z][y][x], next[z][y][x], force, damping);
        }
        for at in 0..setup.sources.len() {
            let source = &setup.sources[at];
            let cell = source.cell;
            emit(&mut next[cell[0] as usize][cell[1] as usize][cell[2] as usize], source, readings.step);
        }
        for at in 0..setup.gauges.len() {
            let cell = setup.gauges[at];
            let value = next[cell[0] as usize][cell[1] as usize][cell[2] as usize];
            readings.values[at][readings.step as usize % HISTORY] = value;
        }
        readings.step += 1;
    }
}
