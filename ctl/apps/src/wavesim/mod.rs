//! The `wavesim` application: tiles or cubes run ahead a few steps at a time, and are then asked for gauges and pictures.

pub(crate) mod bench;
mod client;
mod page;
mod picture;
mod report;
mod scene;
mod teach;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use ringfleet_actor::AnyActor;
use ringfleet_app_actors::wavesim::cube::Cube;
use ringfleet_app_actors::wavesim::model::Model;
use ringfleet_app_actors::wavesim::protocol::HISTORY;
use ringfleet_app_actors::wavesim::serial::Serial;
use ringfleet_app_actors::wavesim::tile::Tile;
use ringfleet_app_actors::wavesim::tiling::Tiling;
use ringfleet_commands::out::{self, thousands};
use ringfleet_config::error::{CtlError, CtlResult};

use self::client::Part;
use self::picture::Picture;
use self::scene::Scene;
use crate::driver::checks::Checks;
use crate::driver::output::Folder;
use crate::driver::stream::flush;
use crate::driver::wide::{dense_set, difference};
use crate::driver::{Application, Stage};

/// A short run is cut into so many legs, so that the demo's faults meet it under way.
const LEGS_MIN: u32 = 20;
const SHARDS_MAX: u64 = 256;

/// The flags of `demo --app wavesim`.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct WavesimArgs {
    /// wavesim: the folder for pictures, gauges and the last field.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// wavesim: only step through a small grid in five ways, or in one of them.
    #[arg(long, value_name = "WAY", value_enum, num_args = 0..=1, default_missing_value = "all")]
    teach: Option<teach::Way>,
}

/// The application with its scene.
pub(crate) struct Wavesim {
    scene: Scene,
    out: Option<Folder>,
}

/// A finished simulation.
pub(crate) struct Simulated {
    wavesim: Wavesim,
    readings: Vec<Vec<f32>>,
    field: Vec<f32>,
}

fn sets(model: &Model) -> String {
    let name = if model.is_volume() { Cube::TYPE_NAME } else { Tile::TYPE_NAME };
    dense_set(name, Tiling::of(model).actors(), SHARDS_MAX)
}

/// The lengths of a model's two or three axes.
fn shape(model: &Model) -> &[usize] {
    &model.size[usize::from(!model.is_volume())..]
}

fn shape_text(model: &Model) -> String {
    Vec::from_iter(shape(model).iter().map(|length| thousands(*length as u64))).join(" x ")
}

impl Wavesim {
    /// Reads the scene, or takes the built-in one. `None` if the lesson was given instead.
    pub(crate) fn open(input: Option<&Path>, args: &WavesimArgs) -> CtlResult<Option<Self>> {
        if let Some(way) = args.teach {
            if input.is_some() || args.out.is_some() {
                return Err(CtlError::usage("reading the command line", "--teach excludes --input and --out"));
            }
            return teach::run(way).map(|()| None);
        }
        let scene = Scene::open(input)?;
        scene.warnings.iter().for_each(|warning| out::say(format_args!("warning: {warning}")));
        Ok(Some(Self { scene, out: args.out.as_deref().map(Folder::create).transpose()? }))
    }

    async fn simulate<A: Part>(self, stage: &Stage<'_>) -> CtlResult<Simulated> {
        let Scene { model, steps, pictures, plane, .. } = &self.scene;
        let (leg, started) = ((steps / LEGS_MIN).clamp(1, HISTORY as u32), stage.env.now());
        let (mut step, mut taken, mut readings) = (0, 0, vec![Vec::new(); model.gauges.len()]);
        client::set_up::<A>(stage, model).await?;
        while step < *steps {
            step = (step + leg).min(pictures.get(taken).copied().unwrap_or(*steps));
            if 2 * step > *steps {
                stage.half_way.reach();
            }
            if step == *steps {
                stage.half_way.wait_done().await;
            }
            client::advance::<A>(stage, model, step).await?;
            client::read_gauges::<A>(stage, model, step, &mut readings).await?;
            let is_picture = pictures.get(taken) == Some(&step);
            taken += usize::from(is_picture);
            if let Some(folder) = self.out.as_ref().filter(|_| is_picture) {
                let values = client::field::<A>(stage, model, Some(*plane), step).await?;
                let picture = Picture::new(&self.scene, &values);
                folder.write(&format!("wave-{taken:04}.png"), |file| picture.write_png(file, step))?;
            }
            stage.progress.told(step.into());
            stage.half_way.pace(stage.env).await;
            if let Some(span) = stage.span_min {
                stage.env.sleep_until(started + span * step / *steps).await;
            }
        }
        let field = client::field::<A>(stage, model, None, step).await?;
        flush(stage.env, stage.session, "simulating").await?;
        Ok(Simulated { wavesim: self, readings, field })
    }
}

impl Application for Wavesim {
    type Told = Simulated;

    const SETS: (&'static str, &'static str) = ("wavesim.yaml", "");
    const UNIT: &'static str = "steps";

    fn sets(&self) -> String {
        sets(&self.scene.model)
    }

    fn units(&self) -> u64 {
        self.scene.steps.into()
    }

    async fn run(self, stage: &Stage<'_>) -> CtlResult<Simulated> {
        if self.scene.model.is_volume() {
            Box::pin(self.simulate::<Cube>(stage)).await
        } else {
            Box::pin(self.simulate::<Tile>(stage)).await
        }
    }

    fn summary(told: &Simulated, took: Duration) -> String {
        let Scene { model, steps, .. } = &told.wavesim.scene;
        let (shape, actors, steps) = (shape_text(model), Tiling::of(model).actors(), thousands((*steps).into()));
        format!("{shape} cells in {actors} actors, {steps} steps in {:.1} s", took.as_secs_f64())
    }

    async fn judge(Simulated { wavesim, readings, field }: Simulated, _: &Stage<'_>, checks: &mut Checks) -> CtlResult {
        let Wavesim { scene, out: folder } = &wavesim;
        let plane_cells = field.len() / scene.model.size[0];
        let picture = Picture::new(scene, &field[scene.plane * plane_cells..][..plane_cells]).text();
        let gauges = if readings.is_empty() { String::new() } else { report::gauges(scene, &readings) + "\n" };
        let end = report::time(f64::from(scene.steps) * scene.step_seconds);
        out::write_text(&format!("THE WAVE AFTER {end}\n{picture}\n{gauges}"))?;
        if let Some(folder) = folder {
            folder.write_csv("gauges.csv", |csv| report::write_csv(csv, scene, &readings))?;
            folder.write("field.npy", |file| report::write_npy(file, shape(&scene.model), &field))?;
            let (pictures, path) = (scene.pictures.len(), folder.0.display());
            out::say(format_args!("wrote {pictures} pictures, gauges.csv and field.npy to {path}"));
        } else {
            out::say("--out DIR would write pictures, the gauges' readings and the last field");
        }

        let mut serial = Serial::new(&scene.model);
        serial.advance(scene.steps);
        let wrong = difference(&field, &serial.field());
        checks
            .check("the field matches a serial computation bit for bit", wrong.is_none(), || wrong.unwrap_or_default());
        let wrong = difference(&readings.concat(), &serial.readings.concat());
        checks.check("so does every reading of every gauge", wrong.is_none(), || wrong.unwrap_or_default());
        Ok(())
    }
}
