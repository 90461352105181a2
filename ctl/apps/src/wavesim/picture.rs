//! A plane of the field as a PNG file, or as text.

use std::io::Write;

use super::scene::Scene;
use crate::driver::output::Written;

/// Smaller grids are enlarged, and larger ones are sampled.
const PIXELS_MIN: usize = 512;
const PIXELS_MAX: usize = 4096;
const TEXT_COLUMNS: usize = 96;

type Colour = [f32; 3];
const LAND: Colour = [74.0, 84.0, 66.0];
/// Calm cells where waves are slowest, and where they are fastest.
const SLOW: Colour = [214.0, 222.0, 222.0];
const FAST: Colour = [250.0, 250.0, 250.0];
const CREST: Colour = [190.0, 20.0, 30.0];
const TROUGH: Colour = [20.0, 70.0, 170.0];
const GAUGE: Colour = [0.0, 0.0, 0.0];

fn mix(from: Colour, to: Colour, share: f32) -> Colour {
    [0, 1, 2].map(|at| from[at] + (to[at] - from[at]) * share)
}

/// The scene's plane at one step.
pub(super) struct Picture<'a> {
    scene: &'a Scene,
    values: &'a [f32],
    medium: &'a [f32],
    /// The magnitude that gets the full colour. Coasts and sources have a few far larger ones.
    scale: f32,
}

impl<'a> Picture<'a> {
    pub(super) fn new(scene: &'a Scene, values: &'a [f32]) -> Self {
        let peak = values.iter().fold(0.0, |peak, value| value.abs().max(peak));
        let mut moving = Vec::from_iter(values.iter().map(|value| value.abs()).filter(|value| *value > peak / 1000.0));
        let at = moving.len() * 199 / 200;
        let scale = if moving.is_empty() { 1.0 } else { *moving.select_nth_unstable_by(at, f32::total_cmp).1 };
        Self { scene, values, medium: &scene.model.medium[scene.plane * values.len()..][..values.len()], scale }
    }

    /// The row and column under a point of a raster.
    fn under(&self, (y, height): (usize, usize), (x, width): (usize, usize)) -> (usize, usize) {
        let [_, rows, columns] = self.scene.model.size;
        let row = (2 * y + 1) * rows / (2 * height);
        (if self.scene.is_map { rows - 1 - row } else { row }, (2 * x + 1) * columns / (2 * width))
    }

    fn is_land(&self, at: usize) -> bool {
        self.scene.model.is_water() && self.medium[at] == 0.0
    }

    /// Crests are red and troughs blue. The file's title has the time and the scale.
    pub(super) fn write_png(&self, file: impl Write, step: u32) -> Written {
        let [_, rows, columns] = self.scene.model.size;
        let longest = rows.max(columns);
        let (zoom, shrink) = (PIXELS_MIN.div_ceil(longest), longest.div_ceil(PIXELS_MAX));
        let (height, width) = ((rows * zoom).div_ceil(shrink), (columns * zoom).div_ceil(shrink));
        let fastest = self.medium.iter().copied().fold(f32::MIN_POSITIVE, f32::max);
        let gauges = Vec::from_iter(self.scene.model.gauges.iter().filter(|cell| cell[0] == self.scene.plane));
        let (reach, mut pixels) = ((longest / 400).max(usize::from(zoom < 3)), Vec::with_capacity(3 * height * width));
        for y in 0..height {
            let row = self.under((y, height), (0, width)).0;
            let near = Vec::from_iter(gauges.iter().filter(|cell| cell[1].abs_diff(row) <= reach));
            for x in 0..width {
                let column = self.under((y, height), (x, width)).1;
                let at = row * columns + column;
                let colour = if near.iter().any(|cell| cell[2].abs_diff(column) <= reach) {
                    GAUGE
                } else if self.is_land(at) {
                    LAND
                } else {
                    let (calm, share) = (mix(SLOW, FAST, self.medium[at] / fastest), self.values[at] / self.scale);
                    mix(calm, if share > 0.0 { CREST } else { TROUGH }, share.abs().min(1.0).sqrt())
                };
                pixels.extend(colour.map(|part| part.round() as u8));
            }
        }
        let mut encoder = png::Encoder::new(file, width as u32, height as u32);
        encoder.set_color(png::ColorType::Rgb);
        encoder.set_compression(png::Compression::Fast);
        let seconds = (f64::from(step) * self.scene.step_seconds) as f32;
        encoder.add_text_chunk("Title".to_owned(), format!("{seconds} s, full colour at {:.3e}", self.scale))?;
        let mut writer = encoder.write_header()?;
        writer.write_image_data(&pixels)?;
        Ok(writer.finish()?)
    }

    /// `+` and `-` for waves, `.` for ripples and `#` for land. A character is twice as high as it is wide.
    pub(super) fn text(&self) -> String {
        let [_, rows, columns] = self.scene.model.size;
        let cells_per_column = (rows.max(columns) as f64 / TEXT_COLUMNS as f64).max(rows as f64 / 56.0).max(1.0);
        let [height, width] = [rows / 2, columns].map(|cells| (cells as f64 / cells_per_column).ceil() as usize);
        let line = |y: usize| {
            let cells = (0..width).map(|x| self.under((y, height), (x, width))).map(|(y, x)| y * columns + x);
            let signs = cells.map(|at| match self.values[at] / self.scale {
                _ if self.is_land(at) => '#',
                0.2.. => '+',
                ..-0.2 => '-',
                -0.04..0.04 => ' ',
                _ => '.',
            });
            format!("|{}|\n", String::from_iter(signs))
        };
        (0..height).map(line).collect()
    }
}
