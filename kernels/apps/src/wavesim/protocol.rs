//! What tiles and cubes have in common: their clients' messages, and the rule for taking a step.
//!
//! A client tells each actor [`Setup`], any [`Load`]s, and [`Advance`]. Nothing depends on the order in which different senders'
//! messages arrive, so a journal's replay gives the same bits. Every answer names its step, because a recovery can take an actor back.

use std::f64::consts::PI;

use ringfleet_actor::prelude::*;

use super::model::{HALO, SMALLEST};

/// The cells along a side of a tile.
pub const TILE: usize = 128;
/// The cells along an edge of a cube.
pub const CUBE: usize = 32;
/// The cells in one message: half a tile, or a quarter of a cube.
pub const CELLS: usize = 8192;
/// The most sources in one actor.
pub const SOURCES: usize = 16;
/// The most gauges in one actor.
pub const GAUGES: usize = 32;
/// The steps for which an actor remembers its gauges' values.
pub const HISTORY: usize = 64;
/// A wavelet is zero where the square of its phase exceeds this.
const WAVELET_END: f64 = 30.0;

/// A [source](super::model::Source) in an actor.
#[plain]
pub struct Emitter {
    /// In cycles per step.
    pub frequency: f64,
    /// What the peak adds.
    pub strength: f64,
    /// Its indices in the actor's grid, halo included.
    pub cell: [u32; 3],
}

/// An actor's part of the [model](super::model::Model).
#[message(bulk)]
pub struct Setup {
    /// By side: the neighbour's key plus one, or 0.
    pub neighbours: [u32; 6],
    /// The medium of all cells that no [`Load`] sets.
    pub medium: f32,
    /// Shallow water instead of sound. Only tiles have it.
    pub is_water: bool,
    /// By axis and cell. It is 0 beyond the end of the grid.
    pub damping: [[f32; TILE]; 3],
    /// The sources.
    pub sources: BoundedVec<Emitter, SOURCES>,
    /// The gauges' indices in the actor's grid, halo included.
    pub gauges: BoundedVec<[u32; 3], GAUGES>,
    /// Shallow water: the weights of each row.
    pub metric: [[f32; 3]; TILE],
    /// Shallow water: the depths in the halo of each side.
    pub rim: [[[f32; TILE]; HALO]; 4],
}

/// Sets the medium or the initial field of some rows of a tile, or of some planes of a cube.
#[message(bulk)]
pub struct Load {
    /// Which of the two.
    pub is_medium: bool,
    /// The first row or plane.
    pub layer: u32,
    /// In C order.
    pub values: [f32; CELLS],
}

/// Lets an actor go on to this step.
#[message]
pub struct Advance {
    /// The step.
    pub until: u32,
}

/// Asks for [`Reached`].
#[message]
pub struct StepAsked {}

/// How far an actor is.
#[message]
pub struct Reached {
    /// The steps that it has taken.
    pub step: u32,
}

/// Asks for [`Cells`].
#[message]
pub struct CellsAsked {
    /// The first of the actor's cells, in C order.
    pub first: u32,
    /// How many. The answer ends after [`CELLS`], or with the actor's last cell.
    pub count: u32,
}

/// A part of the field.
#[message(bulk)]
pub struct Cells {
    /// The steps that the actor has taken.
    pub step: u32,
    /// In C order.
    pub values: [f32; CELLS],
}

/// Asks for [`Readings`].
#[message]
pub struct ReadingsAsked {}

/// The recent values of an actor's gauges.
#[message(bulk)]
pub struct Readings {
    /// The steps that the actor has taken.
    pub step: u32,
    /// By gauge. The value after step `n`, counted from 0, is at `n % HISTORY`.
    pub values: [[f32; HISTORY]; GAUGES],
}

/// When an actor may take its next step.
///
/// A neighbour is at most one step ahead. Its early halo goes into the other of the two fields, whose old halo is no longer needed.
#[plain]
pub struct Pace {
    /// The steps taken.
    pub step: u32,
    /// The step to stop at.
    pub until: u32,
    /// How many neighbours there are.
    pub neighbours: u32,
    /// The halos that have arrived for even and for odd steps.
    pub arrived: [u32; 2],
    /// Whether the halos of step 0 have been sent.
    pub is_started: bool,
}

/// Whether the next step is wanted, and has all its halos.
#[device_fn]
pub fn is_ready(pace: &Pace) -> bool {
    pace.step < pace.until && pace.arrived[pace.step as usize % 2] == pace.neighbours
}

/// How many sides have a neighbour.
#[device_fn]
pub fn count_neighbours(setup: &Setup) -> u32 {
    let mut count = 0_u32;
    for neighbour in setup.neighbours {
        count += neighbour.min(1);
    }
    count
}

/// How many cells the answer has, of an actor with so many. No question fails the actor.
#[device_fn]
pub fn count_answered(asked: &CellsAsked, cells: usize) -> usize {
    (asked.count as usize).min(CELLS).min(cells.saturating_sub(asked.first as usize))
}

/// A cell's next value.
#[device_fn]
pub fn leapfrog(now: f32, before: f32, force: f32, damping: f32) -> f32 {
    let next = damping * (2.0 * now + force - damping * before);
    if next.abs() < SMALLEST { 0.0 } else { next }
}

/// Adds a source's Ricker wavelet at this step to its cell.
#[device_fn]
pub fn emit(cell: &mut f32, source: &Emitter, step: u32) {
    let phase = PI * (source.frequency * step as f64 - 1.5);
    let square = phase * phase;
    if square < WAVELET_END {
        *cell += (source.strength * (1.0 - 2.0 * square) * math::exp(-square)) as f32;
    }
}
