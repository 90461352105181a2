//! `bench app wavesim`: sound in a layered medium, with a source in every actor.

use clap::{Args, value_parser};
use futures_util::future::LocalBoxFuture;
use ringfleet_app_actors::wavesim::cube::Cube;
use ringfleet_app_actors::wavesim::model::{Model, Source};
use ringfleet_app_actors::wavesim::protocol::{CUBE, TILE};
use ringfleet_app_actors::wavesim::serial::Serial;
use ringfleet_app_actors::wavesim::tile::Tile;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::Env;

use super::client::{self, Part};
use crate::bench::{Benchmark, Row, rate};
use crate::driver::Stage;
use crate::driver::wide::difference;

const ATTEMPT: &str = "measuring wavesim";
/// The cell updates of a run by default, on CPUs and on a GPU. The reference stops after the first of the two.
const UPDATES_CPU: u64 = 1 << 31;
const UPDATES_GPU: u64 = 1 << 38;
const VOLUME_SIDE_MAX: usize = 640;

/// Arguments of `bench app wavesim`.
#[derive(Clone, Debug, Args)]
pub struct BenchArgs {
    /// Cells along each axis [default: 1024, or 128 with --volume].
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(16..=16_384))]
    side: Option<u16>,
    /// Three dimensions instead of two, with at most 640 cells along each.
    #[arg(long)]
    volume: bool,
    /// Time steps [default: enough for a few seconds].
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(2..=1_000_000))]
    steps: Option<u32>,
}

/// A model, and the reference's field at one step.
pub(crate) struct Bench {
    model: Model,
    steps: u32,
    checked_step: u32,
    expected: Vec<f32>,
    serial_per_second: f64,
}

impl BenchArgs {
    pub(crate) fn prepare(&self, env: &Env, is_on_gpu: bool) -> CtlResult<Bench> {
        let side = self.side.map_or(if self.volume { 128 } else { 1024 }, usize::from);
        if self.volume && side > VOLUME_SIDE_MAX {
            return Err(CtlError::usage(ATTEMPT, format!("--side is at most {VOLUME_SIDE_MAX} with --volume")));
        }
        let model = model(side, self.volume);
        let steps_for = |updates: u64| (updates / model.cells() as u64).clamp(16, 20_000) as u32;
        let steps = self.steps.unwrap_or(steps_for(if is_on_gpu { UPDATES_GPU } else { UPDATES_CPU }));
        let checked_step = steps.min(steps_for(UPDATES_CPU));
        let mut serial = Serial::new(&model);
        // The first step touches the memory.
        serial.advance(1);
        let started = env.now();
        serial.advance(checked_step);
        let serial_per_second = rate(u64::from(checked_step - 1) * model.cells() as u64, env.now() - started);
        let expected = serial.field();
        Ok(Bench { model, steps, checked_step, expected, serial_per_second })
    }
}

/// Each actor's medium is uniform, so that a large grid needs little loading. Each source is near a corner, so that halos matter at once.
fn model(side: usize, is_volume: bool) -> Model {
    let (planes, part) = if is_volume { (side, CUBE) } else { (1, TILE) };
    let mut model = Model { size: [planes, side, side], ..Model::default() };
    for row in 0..planes * side {
        model.medium.extend(std::iter::repeat_n([0.016, 0.012, 0.008][row % side / part % 3], side));
    }
    model.absorb(side.min(128) / 4, 0.44);
    let places = |length: usize| (length.min(3) - 1..length).step_by(part);
    for z in places(planes) {
        for y in places(side) {
            model.sources.extend(places(side).map(|x| Source { cell: [z, y, x], frequency: 0.04, strength: 1.0 }));
        }
    }
    model
}

impl Bench {
    async fn run<A: Part>(&self, stage: &Stage<'_>) -> CtlResult<Vec<Row>> {
        let model = &self.model;
        client::set_up::<A>(stage, model).await?;
        client::advance::<A>(stage, model, 1).await?;
        let started = stage.env.now();
        client::advance::<A>(stage, model, self.checked_step).await?;
        let mut took = stage.env.now() - started;
        let field = client::field::<A>(stage, model, None, self.checked_step).await?;
        if let Some(wrong) = difference(&field, &self.expected) {
            return Err(CtlError::failed(ATTEMPT, format!("the field differs from the serial one: {wrong}")));
        }
        if self.steps > self.checked_step {
            let started = stage.env.now();
            client::advance::<A>(stage, model, self.steps).await?;
            took += stage.env.now() - started;
        }
        let updates = u64::from(self.steps - 1) * model.cells() as u64;
        Ok(vec![Row::new(super::shape_text(model), "cell updates", updates, took, self.serial_per_second)])
    }
}

impl Benchmark for Bench {
    fn sets(&self) -> String {
        super::sets(&self.model)
    }

    fn measure<'a>(&'a self, stage: &'a Stage<'a>) -> LocalBoxFuture<'a, CtlResult<Vec<Row>>> {
        if self.model.is_volume() { Box::pin(self.run::<Cube>(stage)) } else { Box::pin(self.run::<Tile>(stage)) }
    }
}
