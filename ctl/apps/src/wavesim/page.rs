//! The data of the page: the scene as far as a picture needs it, and the lesson. The page advances the tiles itself.

use ringfleet_app_actors::wavesim::cell::SIDE;
use ringfleet_app_actors::wavesim::protocol::TILE;
use ringfleet_app_actors::wavesim::tile::Tile;
use ringfleet_app_actors::wavesim::tiling::Tiling;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_gateway::console::Page;
use serde_json::{Value, json};

use super::scene::Scene;
use super::teach::{WAYS, lesson};
use super::{Wavesim, client};
use crate::driver::stream::flush;
use crate::driver::{Served, Stage};

/// A browser reads every tile for every frame, so a larger scene is refused.
const TILES_MAX: u64 = 256;

impl Served for Wavesim {
    fn page(&self) -> CtlResult<Page> {
        let model = &self.scene.model;
        if model.is_volume() || Tiling::of(model).actors() > TILES_MAX {
            let cause = format!("--serve shows two dimensions and at most {TILES_MAX} tiles; --out writes pictures");
            return Err(CtlError::usage("reading the scene", cause));
        }
        let scene = describe(&self.scene);
        Ok(Page::new("wavesim", move |path| match path {
            "scene" => Some(scene.clone()),
            "lessons" => Some(lessons()),
            _ => None,
        }))
    }

    async fn prepare(&self, stage: &Stage<'_>) -> CtlResult {
        Box::pin(client::set_up::<Tile>(stage, &self.scene.model)).await?;
        flush(stage.env, stage.session, "setting the tiles up").await
    }

    async fn feed(self, _stage: &Stage<'_>) -> CtlResult {
        Ok(())
    }
}

fn describe(scene: &Scene) -> Value {
    let (model, tiling) = (&scene.model, Tiling::of(&scene.model));
    let fastest = model.medium.iter().copied().fold(f32::MIN_POSITIVE, f32::max);
    // A digit a cell: 0 for land, and up to 9 where waves are fastest.
    let shade = |medium: &f32| match *medium {
        0.0 if model.is_water() => '0',
        _ => char::from(b'1' + (8.0 * medium / fastest).round().clamp(0.0, 8.0) as u8),
    };
    let gauges = model.gauges.iter().zip(&scene.gauge_names).enumerate().map(|(at, (cell, name))| {
        let tile = tiling.key_of(*cell);
        let slot = tiling.gauges(tile).iter().position(|gauge| *gauge == at);
        json!({ "name": name, "row": cell[1], "column": cell[2], "tile": tile, "slot": slot })
    });
    json!({
        "rows": model.size[1], "columns": model.size[2], "tile": TILE, "is_map": scene.is_map, "is_water": model.is_water(),
        "steps": scene.steps, "step_seconds": scene.step_seconds, "gauges": Vec::from_iter(gauges),
        "medium": String::from_iter(model.medium.iter().map(shade)),
    })
}

fn lessons() -> Value {
    let ways = WAYS.map(|way| {
        let lesson = lesson(way);
        let ticks = Vec::from_iter(lesson.ticks.iter().map(|steps| steps.to_vec()));
        json!({ "name": way.name(), "explanation": way.explanation(), "ticks": ticks, "heights": lesson.heights.to_vec() })
    });
    json!({ "side": SIDE, "ways": ways })
}
