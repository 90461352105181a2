//! The client of a simulation, for tiles and cubes alike.

use futures_util::{StreamExt, TryStreamExt, stream};
use ringfleet_actor::Accepts;
use ringfleet_app_actors::wavesim::model::Model;
use ringfleet_app_actors::wavesim::protocol::{
    Advance, Cells, CellsAsked, HISTORY, Load, Reached, Readings, ReadingsAsked, Setup, StepAsked,
};
use ringfleet_app_actors::wavesim::tiling::Tiling;
use ringfleet_config::error::CtlResult;

use crate::driver::Stage;
use crate::driver::wide::{ask_until, tell};

/// Asks under way at a time: for cells, and for steps.
const LARGE_ASKS: usize = 16;
const SMALL_ASKS: usize = 1024;

/// A tile or a cube.
pub(super) trait Part:
    Accepts<Setup> + Accepts<Load> + Accepts<Advance> + Accepts<StepAsked> + Accepts<CellsAsked> + Accepts<ReadingsAsked>
{
}

impl Part for ringfleet_app_actors::wavesim::tile::Tile {}
impl Part for ringfleet_app_actors::wavesim::cube::Cube {}

/// Gives every actor its part of the model.
pub(super) async fn set_up<A: Part>(stage: &Stage<'_>, model: &Model) -> CtlResult {
    let tiling = Tiling::of(model);
    for key in 0..tiling.actors() {
        tell::<A, _>(stage, key, &tiling.setup(key)).await?;
        for load in &tiling.loads(key) {
            tell::<A, _>(stage, key, load).await?;
        }
    }
    Ok(())
}

/// Lets all actors go on to a step, and waits until they are there.
pub(super) async fn advance<A: Part>(stage: &Stage<'_>, model: &Model, until: u32) -> CtlResult {
    let actors = Tiling::of(model).actors();
    for key in 0..actors {
        tell::<A, _>(stage, key, &Advance { until }).await?;
    }
    let wait = |key| ask_until::<A, _, Reached>(stage, key, &StepAsked {}, until.into(), |it| it.step.into());
    // Polling one actor disturbs little, and the others are never far behind it.
    wait(actors / 2).await?;
    let mut waits = stream::iter(0..actors).map(wait).buffer_unordered(SMALL_ASKS);
    while waits.try_next().await?.is_some() {}
    Ok(())
}

/// One plane of the field, or all of it, at the step to which the actors have advanced.
pub(super) async fn field<A: Part>(
    stage: &Stage<'_>,
    model: &Model,
    plane: Option<usize>,
    step: u32,
) -> CtlResult<Vec<f32>> {
    let tiling = Tiling::of(model);
    let mut field = vec![0.0; model.cells() / if plane.is_some() { model.size[0] } else { 1 }];
    let ask = async |(key, asked): (u64, CellsAsked)| {
        let cells = ask_until::<A, _, Cells>(stage, key, &asked, step.into(), |it| it.step.into()).await;
        cells.map(|cells| ((key, asked), cells))
    };
    let mut answers = stream::iter(tiling.questions(plane)).map(|it| Box::pin(ask(it))).buffer_unordered(LARGE_ASKS);
    while let Some((question, cells)) = answers.try_next().await? {
        tiling.paste(question, &cells, &mut field);
    }
    Ok(field)
}

/// Extends each gauge's readings to this step, which is at most [`HISTORY`] steps on.
pub(super) async fn read_gauges<A: Part>(
    stage: &Stage<'_>,
    model: &Model,
    step: u32,
    readings: &mut [Vec<f32>],
) -> CtlResult {
    let tiling = Tiling::of(model);
    for key in std::collections::BTreeSet::from_iter(model.gauges.iter().map(|cell| tiling.key_of(*cell))) {
        let recent =
            ask_until::<A, _, Readings>(stage, key, &ReadingsAsked {}, step.into(), |it| it.step.into()).await?;
        for (values, gauge) in recent.values.iter().zip(tiling.gauges(key)) {
            let new = readings[gauge].len()..step as usize;
            readings[gauge].extend(new.map(|step| values[step % HISTORY]));
        }
    }
    Ok(())
}
