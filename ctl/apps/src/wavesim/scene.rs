//! A scene in physical units, from YAML, and the model that it becomes.

use std::io::Read;
use std::path::Path;

use flate2::read::MultiGzDecoder;
use ringfleet_app_actors::wavesim::model::{Cell, Model, Source};
use ringfleet_app_actors::wavesim::tiling::Tiling;
use ringfleet_commands::{document, out};
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_config::yaml;
use serde::Deserialize;

use crate::driver::reading::Reading;

const BUILT_IN: &str = include_str!("tsunami.yaml");
/// The `medium` that names the built-in relief.
const NORTH_PACIFIC: &str = "north-pacific";
/// The client holds the grid several times over.
const CELLS_MAX: usize = 1 << 28;
/// Each actor has a whole tile or cube, however few of its cells are in the grid.
const ACTORS_MAX: u64 = 20_000;
const STEPS_MAX: f64 = 1e6;
const READINGS_MAX: f64 = 1e8;
const PICTURES_MAX: u32 = 9999;
/// In metres per second squared.
const GRAVITY: f64 = 9.81;
/// A degree of arc on the Earth.
const DEGREE_M: f64 = 111_195.0;
/// The default time step, as a share of the longest stable one.
const SAFETY: f64 = 0.9;
/// The stencil needs so many cells per wavelength at a source's peak frequency.
const CELLS_PER_WAVE_MIN: f64 = 8.0;

#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
enum Equation {
    #[default]
    Sound,
    ShallowWater,
}

#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "expected a number, or the name of a NumPy file")]
enum Medium {
    Uniform(f64),
    File(String),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Text {
    #[serde(default)]
    equation: Equation,
    medium: Medium,
    size: Option<Vec<usize>>,
    spacing: f64,
    origin: Option<Vec<f64>>,
    #[serde(default)]
    degrees: bool,
    duration: f64,
    time_step: Option<f64>,
    absorb: Option<usize>,
    pictures: Option<u32>,
    #[serde(default)]
    sources: Vec<Ricker>,
    #[serde(default)]
    bumps: Vec<Bump>,
    #[serde(default)]
    gauges: Vec<Gauge>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Ricker {
    at: Vec<f64>,
    frequency: f64,
    amplitude: Option<f64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Bump {
    at: Vec<f64>,
    radius: f64,
    height: f64,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Gauge {
    name: String,
    at: Vec<f64>,
}

/// What is simulated, and what is shown of it.
#[derive(Debug)]
pub(super) struct Scene {
    pub model: Model,
    pub step_seconds: f64,
    pub steps: u32,
    /// The steps at which a picture is taken, rising.
    pub pictures: Vec<u32>,
    /// The plane that pictures show: that of the first source or bump.
    pub plane: usize,
    /// Whether rows go north, so that pictures have the last one on top.
    pub is_map: bool,
    pub gauge_names: Vec<String>,
    pub warnings: Vec<String>,
    /// What its numbers were taken for.
    units: String,
}

impl Scene {
    /// Reads a file, or the built-in tsunami.
    pub(super) fn open(path: Option<&Path>) -> CtlResult<Self> {
        let Some(path) = path else { return Self::parse("the built-in scene", BUILT_IN, Path::new("")) };
        let name = path.to_string_lossy();
        if [".npy", ".npy.gz", ".npz"].iter().any(|end| name.ends_with(end)) {
            let cause = "--input takes a scene in YAML, which names this array as its `medium`";
            return Err(CtlError::usage(format!("reading {name}"), cause));
        }
        let (name, text) = document::read_text(&name)?;
        let scene = Self::parse(&name, &text, path.parent().unwrap_or(Path::new("")))?;
        let mut reading = Reading::new(&name);
        reading.note("units", &scene.units);
        reading.note("period", format_args!("{} steps of {:.3e} s", scene.steps, scene.step_seconds));
        reading.print(format_args!("a scene of {} cells", super::shape_text(&scene.model)));
        Ok(scene)
    }

    /// The medium's file is looked for in `folder`.
    pub(super) fn parse(name: &str, text: &str, folder: &Path) -> CtlResult<Self> {
        let refuse = |cause: String| CtlError::usage(format!("reading {name}"), out::escape_controls(&cause));
        let text: Text = yaml::single(name, text)?.ok_or_else(|| refuse("it is empty".to_owned()))?;
        text.scene(folder).map_err(refuse)
    }
}

fn within(field: &str, value: f64, lowest: f64, highest: f64) -> Result<f64, String> {
    if (lowest..=highest).contains(&value) {
        return Ok(value);
    }
    Err(format!("{field}: {value} is not between {lowest:e} and {highest:e}"))
}

/// An amplitude or a height, far from both ends of single precision.
fn magnitude(field: &str, value: f64) -> Result<f64, String> {
    within(&format!("the magnitude of {field}"), value.abs(), 1e-9, 1e12).map(|_| value)
}

fn read_array(name: &str, folder: &Path) -> Result<(Vec<usize>, Vec<f32>), String> {
    let path = folder.join(name);
    let read = || -> Result<_, Box<dyn std::error::Error>> {
        let mut bytes =
            if name == NORTH_PACIFIC { ringfleet_demo_data::NORTH_PACIFIC.to_vec() } else { std::fs::read(&path)? };
        if bytes.starts_with(&[0x1f, 0x8b]) {
            let packed = std::mem::take(&mut bytes);
            MultiGzDecoder::new(packed.as_slice()).take(9 * CELLS_MAX as u64).read_to_end(&mut bytes)?;
        }
        Ok(ringfleet_tables::import_grid(&bytes, CELLS_MAX)?)
    };
    read().map_err(|error| format!("medium: {}: {error}", path.display()))
}

impl Text {
    fn scene(&self, folder: &Path) -> Result<Scene, String> {
        within("spacing", self.spacing, 1e-9, 1e9)?;
        let mut model = self.grid(folder)?;
        let (slowest, fastest) = self.check_medium(&mut model)?;
        let mut warnings = Vec::new();
        let step_seconds = self.discretise(&mut model, fastest)?;
        let steps = (within("duration", self.duration, 1e-12, 1e12)? / step_seconds - 1e-6).ceil().max(1.0);
        if steps > STEPS_MAX || steps * self.gauges.len() as f64 > READINGS_MAX {
            let limits = format!("{STEPS_MAX} steps and {READINGS_MAX} readings of gauges");
            return Err(format!(
                "duration: it takes {steps} steps of {step_seconds:.3e} s, and the limits are {limits}"
            ));
        }
        let shortest = model.size.into_iter().filter(|length| *length > 1).min().unwrap_or(1);
        let absorb = self.absorb.unwrap_or(32.min(shortest / 4));
        if absorb > (shortest - 1) / 2 {
            return Err(format!("absorb: two edges of {absorb} cells leave nothing of an axis of {shortest}"));
        }
        model.absorb(absorb, fastest * step_seconds / self.spacing_m());

        for (at, source) in self.sources.iter().enumerate() {
            let cell = self.cell(&model, &format!("sources[{at}]"), &source.at)?;
            let frequency = within(&format!("sources[{at}].frequency"), source.frequency, 1e-12, 1e12)?;
            let cells_per_wave = slowest / frequency / self.spacing_m();
            if cells_per_wave < CELLS_PER_WAVE_MIN {
                let advice = format!("below {CELLS_PER_WAVE_MIN} it disperses, so lower the frequency or the spacing");
                warnings.push(format!("sources[{at}] has {cells_per_wave:.1} cells per wavelength; {advice}"));
            }
            // The cell stands for a delta function, whose size is that of the cell.
            let delta = if model.is_volume() { 1.0 / self.spacing } else { 1.0 };
            let amplitude = magnitude(&format!("sources[{at}].amplitude"), source.amplitude.unwrap_or(1.0))?;
            let strength = amplitude * delta * 12.0 * f64::from(model.medium[model.index(cell)]);
            model.sources.push(Source { cell, frequency: frequency * step_seconds, strength });
        }
        let mut planes = Vec::from_iter(model.sources.iter().map(|source| source.cell[0]));
        for (at, bump) in self.bumps.iter().enumerate() {
            planes.push(self.raise(&mut model, &format!("bumps[{at}]"), bump)?[0]);
        }
        let plane = *planes.first().ok_or("nothing makes a wave; add `sources` or `bumps`")?;
        for (at, gauge) in self.gauges.iter().enumerate() {
            let cell = self.cell(&model, &format!("gauges[{at}]"), &gauge.at)?;
            if self.gauges[..at].iter().any(|earlier| earlier.name == gauge.name) {
                return Err(format!("gauges[{at}]: an earlier gauge is named `{}` too", gauge.name));
            }
            if (0..3).any(|axis| model.damping[axis][cell[axis]] < 1.0) {
                warnings.push(format!("gauges[{at}] is in the absorbing edge, which is {absorb} cells wide"));
            }
            model.gauges.push(cell);
        }
        Tiling::of(&model).crowding().map_or(Ok(()), Err)?;

        let (steps, count) = (steps as u32, self.pictures.unwrap_or(12));
        if count > PICTURES_MAX {
            return Err(format!("pictures: {count} are more than {PICTURES_MAX}"));
        }
        let count = u64::from(count.min(steps));
        let pictures = (1..=count).map(|at| (at * u64::from(steps) / count) as u32).collect();
        let gauge_names = self.gauges.iter().map(|gauge| gauge.name.clone()).collect();
        let units =
            format!("cells are {} m apart, and waves move at {slowest:.1} to {fastest:.1} m/s", self.spacing_m());
        Ok(Scene { model, step_seconds, steps, pictures, plane, is_map: self.degrees, gauge_names, warnings, units })
    }

    fn spacing_m(&self) -> f64 {
        if self.degrees { self.spacing * DEGREE_M } else { self.spacing }
    }

    /// The first cell's coordinate along an axis of the model.
    fn origin(&self, axis: usize) -> f64 {
        self.origin.as_ref().and_then(|origin| origin.iter().rev().nth(2 - axis)).copied().unwrap_or(0.0)
    }

    fn latitude(&self, row: f64) -> f64 {
        self.origin(1) + row * self.spacing
    }

    /// A model with its size, and the file's values as its medium.
    fn grid(&self, folder: &Path) -> Result<Model, String> {
        let (shape, values) = match (&self.medium, &self.size) {
            (Medium::File(name), _) => read_array(name, folder)?,
            (Medium::Uniform(_), Some(size)) => (size.clone(), Vec::new()),
            (Medium::Uniform(_), None) => return Err("a uniform medium needs a `size`".to_owned()),
        };
        if let Some(size) = self.size.as_ref().filter(|size| **size != shape) {
            return Err(format!("size: the medium's shape is {shape:?}, not {size:?}"));
        }
        let size = match shape[..] {
            [rows @ 2..=CELLS_MAX, columns @ 2..=CELLS_MAX] => [1, rows, columns],
            [planes @ 2..=CELLS_MAX, rows @ 2..=CELLS_MAX, columns @ 2..=CELLS_MAX] => [planes, rows, columns],
            _ => {
                return Err(format!(
                    "the grid has the shape {shape:?}; it needs two or three axes of at least 2 cells"
                ));
            }
        };
        let mut model = Model { size, medium: values, ..Model::default() };
        if size.into_iter().fold(1, usize::saturating_mul) > CELLS_MAX || Tiling::of(&model).actors() > ACTORS_MAX {
            return Err(format!("a grid of {shape:?} has more than {CELLS_MAX} cells or {ACTORS_MAX} actors"));
        }
        if let Medium::Uniform(value) = self.medium {
            model.medium = vec![value as f32; model.cells()];
        }
        if self.origin.as_ref().is_some_and(|it| it.len() != shape.len() || it.iter().any(|it| !it.is_finite())) {
            return Err(format!("origin: it needs {} finite numbers, one for each axis", shape.len()));
        }
        let is_water = self.equation == Equation::ShallowWater;
        if is_water && (model.is_volume() || !self.sources.is_empty()) {
            return Err("shallow water has two axes, and takes `bumps` instead of `sources`".to_owned());
        }
        if self.degrees && !is_water {
            return Err("degrees: only `equation: shallow-water` runs on a sphere".to_owned());
        }
        let (south, north) = (self.latitude(0.0), self.latitude((size[1] - 1) as f64));
        if self.degrees && south.abs().max(north.abs()) + self.spacing / 2.0 >= 90.0 {
            return Err(format!("the rows go from latitude {south} to {north:.2}, and must not reach a pole"));
        }
        Ok(model)
    }

    /// Turns heights into depths. Returns the lowest and the highest speed.
    fn check_medium(&self, model: &mut Model) -> Result<(f64, f64), String> {
        let is_water = self.equation == Equation::ShallowWater;
        let is_valid = |value: f32| if is_water { value.abs() <= 1e5 } else { (1e-9..=1e9).contains(&value) };
        if let Some(at) = model.medium.iter().position(|value| !is_valid(*value)) {
            let wanted =
                if is_water { "a height within 100,000 m of sea level" } else { "a speed from 1e-9 to 1e9 m/s" };
            let (cell, value) = (model.cell(at), model.medium[at]);
            return Err(format!(
                "medium: cell {:?} has {value}, not {wanted}",
                &cell[usize::from(!model.is_volume())..]
            ));
        }
        if is_water {
            model.medium.iter_mut().for_each(|height| *height = if *height < 0.0 { -*height } else { 0.0 });
        }
        let (lowest, highest) = model.medium.iter().fold((f32::MAX, 0.0_f32), |(a, b), it| (a.min(*it), b.max(*it)));
        if highest == 0.0 {
            return Err("medium: it has no water; heights are negative below sea level".to_owned());
        }
        let speed = |value: f32| if is_water { (GRAVITY * f64::from(value)).sqrt() } else { value.into() };
        Ok((speed(lowest), speed(highest)))
    }

    /// Chooses the time step, and scales the medium or the metric by it.
    fn discretise(&self, model: &mut Model, fastest: f64) -> Result<f64, String> {
        let choose = |stable: f64| match self.time_step {
            Some(step) if step > 0.0 && step <= stable => Ok(step),
            Some(step) => Err(format!("time_step: {step} s is not stable; the longest that is has {stable:.4e} s")),
            None => Ok(SAFETY * stable),
        };
        if self.equation == Equation::Sound {
            let axes = if model.is_volume() { 3.0 } else { 2.0_f64 };
            let step = choose((0.75 / axes).sqrt() * self.spacing / fastest)?;
            for speed in &mut model.medium {
                *speed = ((f64::from(*speed) * step / self.spacing).powi(2) / 12.0) as f32;
            }
            return Ok(step);
        }
        // On a sphere, a cell's width shrinks with the cosine of its latitude.
        let width = |row: f64| if self.degrees { self.latitude(row).to_radians().cos() } else { 1.0 };
        let weights = |row: usize| {
            let (row, scale) = (row as f64, GRAVITY / self.spacing_m().powi(2));
            [1.0 / width(row), width(row - 0.5), width(row + 0.5)].map(|weight| scale * weight / width(row))
        };
        let stiffness = |(row, depths): (usize, &[f32])| {
            let [along, before, after] = weights(row);
            f64::from(depths.iter().copied().fold(0.0, f32::max)) * (2.0 * along + before + after)
        };
        let step =
            choose((2.0 / model.medium.chunks(model.size[2]).enumerate().map(stiffness).fold(0.0, f64::max)).sqrt())?;
        model.metric = (0..model.size[1]).map(|row| weights(row).map(|weight| (weight * step * step) as f32)).collect();
        Ok(step)
    }

    /// The cell that is nearest to a position.
    fn cell(&self, model: &Model, field: &str, at: &[f64]) -> Result<Cell, String> {
        let (first, mut cell) = (usize::from(!model.is_volume()), [0; 3]);
        if at.len() != 3 - first {
            return Err(format!("{field}.at: it needs {} coordinates, in the order of the grid's axes", 3 - first));
        }
        for (axis, coordinate) in (first..3).zip(at) {
            let offset = coordinate - self.origin(axis) + self.spacing / 2.0;
            let index =
                (if self.degrees && axis == 2 { offset.rem_euclid(360.0) } else { offset } / self.spacing).floor();
            if !(0.0..model.size[axis] as f64).contains(&index) {
                let (from, to) = (self.origin(axis), self.origin(axis) + (model.size[axis] - 1) as f64 * self.spacing);
                let (number, to) = (axis - first + 1, to as f32);
                return Err(format!(
                    "{field}.at: {coordinate} is outside axis {number}, which goes from {from} to {to}"
                ));
            }
            cell[axis] = index as usize;
        }
        if model.is_water() && model.medium[model.index(cell)] == 0.0 {
            return Err(format!("{field}.at: {at:?} is on land"));
        }
        Ok(cell)
    }

    /// Adds a Gaussian to the initial field, and returns its centre.
    fn raise(&self, model: &mut Model, field: &str, bump: &Bump) -> Result<Cell, String> {
        let centre = self.cell(model, field, &bump.at)?;
        let height = magnitude(&format!("{field}.height"), bump.height)?;
        let radius = within(&format!("{field}.radius"), bump.radius, self.spacing, 1e12)? / self.spacing;
        let width = if self.degrees { self.latitude(centre[1] as f64).to_radians().cos() } else { 1.0 };
        // Zero beyond 5 radii, so that distant actors need no message.
        let profile = |axis: usize, scale: f64| {
            let distances = (0..model.size[axis]).map(|at| at.abs_diff(centre[axis]) as f64 * scale / radius);
            Vec::from_iter(distances.map(|it| if it <= 5.0 { (-it * it).exp() } else { 0.0 }))
        };
        let (planes, rows, columns) = (profile(0, 1.0), profile(1, 1.0), profile(2, width));
        model.initial.resize(model.cells(), 0.0);
        for first in (0..model.cells()).step_by(model.size[2]) {
            let [z, y, _] = model.cell(first);
            for (at, column) in (first..).zip(&columns).filter(|_| planes[z] * rows[y] > 0.0) {
                if model.medium[at] > 0.0 {
                    model.initial[at] += (height * planes[z] * rows[y] * column) as f32;
                }
            }
        }
        Ok(centre)
    }
}
