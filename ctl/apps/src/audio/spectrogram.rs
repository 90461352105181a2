//! The spectrograms of a track before and after its effect, as one picture.

use std::f32::consts::TAU;
use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::track::Track;
use crate::driver::output::Written;
use crate::driver::plot::{self, HEIGHT, Panel, WIDTH, round_ticks};

const WINDOW: usize = 512;
const BINS: usize = WINDOW / 2;
/// The windows that are drawn, spread evenly over the track.
const COLUMNS_MAX: usize = WIDTH as usize;
const RANGE_DB: f32 = 70.0;
/// From the quietest to the loudest.
const COLOURS: [[f32; 3]; 5] =
    [[0.0, 0.0, 4.0], [81.0, 18.0, 124.0], [183.0, 55.0, 121.0], [252.0, 137.0, 97.0], [252.0, 253.0, 191.0]];

/// The level of each frequency in each window, in decibels, of both channels together.
fn levels(samples: &[[f32; 2]]) -> Vec<[f32; BINS]> {
    let columns = (samples.len() / (WINDOW / 8)).clamp(1, COLUMNS_MAX);
    let hann: [f32; WINDOW] = std::array::from_fn(|at| 0.5 - 0.5 * (TAU * at as f32 / WINDOW as f32).cos());
    let column = |column: usize| {
        let (middle, mut power) = ((2 * column + 1) * samples.len() / (2 * columns), [1e-12_f32; BINS]);
        for channel in [0, 1] {
            let sample = |at: usize| Some(samples.get((middle + at).checked_sub(WINDOW / 2)?)?[channel]);
            let mut window = std::array::from_fn(|at| hann[at] * sample(at).unwrap_or(0.0));
            let spectrum = microfft::real::rfft_512(&mut window);
            // The library keeps the highest frequency there.
            spectrum[0].im = 0.0;
            power.iter_mut().zip(spectrum).for_each(|(power, bin)| *power += bin.norm_sqr());
        }
        power.map(|power| 10.0 * power.log10())
    };
    (0..columns).map(column).collect()
}

fn palette() -> Vec<u8> {
    let colour = |level: u8| {
        let place = f32::from(level) / 256.0 * (COLOURS.len() - 1) as f32;
        let (from, to) = (COLOURS[place as usize], COLOURS[place as usize + 1]);
        [0, 1, 2].map(|part| (from[part] + (to[part] - from[part]) * place.fract()) as u8)
    };
    (0..=u8::MAX).flat_map(colour).collect()
}

fn image(levels: &[[f32; BINS]], peak_db: f32) -> Result<String, png::EncodingError> {
    let row = |bin: usize| levels.iter().map(move |column| (255.0 * (1.0 + (column[bin] - peak_db) / RANGE_DB)) as u8);
    let mut bytes = Vec::new();
    let mut encoder = png::Encoder::new(&mut bytes, levels.len() as u32, BINS as u32);
    encoder.set_color(png::ColorType::Indexed);
    encoder.set_palette(palette());
    let mut writer = encoder.write_header()?;
    writer.write_image_data(&Vec::from_iter((0..BINS).rev().flat_map(row)))?;
    writer.finish()?;
    let source = format!("data:image/png;base64,{}", STANDARD.encode(bytes));
    Ok(format!(r#"<image width="{WIDTH}" height="{HEIGHT}" preserveAspectRatio="none" href="{source}"/>"#))
}

/// Both have the same scale, so that what the effect has removed shows.
pub(super) fn write(file: &mut impl Write, track: &Track, output: &[[f32; 2]], effect: &str) -> Written {
    let both = [("input", levels(&track.samples)), (effect, levels(output))];
    let peak_db = both.iter().flat_map(|(_, levels)| levels.as_flattened()).copied().fold(f32::MIN, f32::max);
    let mut panels = Vec::new();
    for (name, levels) in &both {
        let kilohertz = round_ticks(0.0, f64::from(track.rate_hz) / 2000.0);
        panels.push(Panel {
            title: format!("{name}: {}", track.name),
            x_label: "seconds",
            x_ticks: round_ticks(0.0, track.seconds()),
            y_ticks: kilohertz.into_iter().map(|(share, label)| (share, label + " kHz")).collect(),
            drawing: image(levels, peak_db)?,
        });
    }
    Ok(plot::write(file, &format!("Pale yellow is the loudest, and black is {RANGE_DB} dB below it."), &panels)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tone_is_loudest_in_its_own_bin() {
        let tone = Vec::from_iter((0..2048).map(|at| [0.0, (TAU * 40.0 * at as f32 / WINDOW as f32).sin()]));
        let column = levels(&tone)[16];
        assert_eq!((0..BINS).max_by(|a, b| column[*a].total_cmp(&column[*b])), Some(40));
        assert!(column[40] - column[60] > RANGE_DB);
    }
}
