//! Pictures with axes, as SVG: panels below each other.

use std::io::{self, Write};

use quick_xml::escape::escape;

use super::output::brief;

/// The area inside a panel's axes.
pub(crate) const WIDTH: f64 = 760.0;
pub(crate) const HEIGHT: f64 = 200.0;
const LEFT: f64 = 90.0;
const TOP: f64 = 64.0;
const PITCH: f64 = HEIGHT + 84.0;

/// A labelled place on an axis, from 0 to 1.
pub(crate) type Tick = (f64, String);

pub(crate) struct Panel {
    pub title: String,
    pub x_label: &'static str,
    pub x_ticks: Vec<Tick>,
    pub y_ticks: Vec<Tick>,
    /// SVG elements, with the origin at the top left.
    pub drawing: String,
}

/// About five round numbers from `low` to `high`.
pub(crate) fn round_ticks(low: f64, high: f64) -> Vec<Tick> {
    let span = high - low;
    if !span.is_normal() {
        return Vec::new();
    }
    let power = 10_f64.powf((span / 6.0).log10().floor());
    let step = [1.0, 2.0, 5.0].map(|it| it * power).into_iter().find(|step| span / step <= 6.0).unwrap_or(10.0 * power);
    let decimals = (-step.log10().floor()).max(0.0) as usize;
    let values = (0..=6).map(|at| ((low / step).ceil() + f64::from(at)) * step).filter(|value| *value <= high);
    values.map(|value| ((value - low) / span, format!("{value:.decimals$}"))).collect()
}

pub(crate) fn write(file: &mut impl Write, caption: &str, panels: &[Panel]) -> io::Result<()> {
    let (width, height) = (LEFT + WIDTH + 40.0, TOP + PITCH * panels.len() as f64 - 30.0);
    let font = r##"font-family="Helvetica, Arial, sans-serif" font-size="12" fill="#222""##;
    writeln!(file, r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" {font}>"#)?;
    writeln!(file, r#"<rect width="100%" height="100%" fill="white"/>"#)?;
    writeln!(file, r##"<text x="{LEFT}" y="22" fill="#555">{}</text>"##, escape(caption))?;
    for (at, Panel { title, x_label, x_ticks, y_ticks, drawing }) in panels.iter().enumerate() {
        writeln!(file, r#"<g transform="translate({LEFT} {})">{drawing}"#, TOP + PITCH * at as f64)?;
        writeln!(file, r#"<text y="-10" font-size="14" font-weight="bold">{}</text>"#, escape(brief(title)))?;
        writeln!(file, r##"<rect width="{WIDTH}" height="{HEIGHT}" fill="none" stroke="#888"/>"##)?;
        for (share, label) in x_ticks {
            let (x, y) = (share * WIDTH, HEIGHT + 18.0);
            writeln!(file, r##"<path d="M{x:.1} {HEIGHT}v5" stroke="#888"/>"##)?;
            writeln!(file, r#"<text x="{x:.1}" y="{y}" text-anchor="middle">{label}</text>"#)?;
        }
        for (share, label) in y_ticks {
            let y = (1.0 - share) * HEIGHT;
            writeln!(file, r##"<path d="M0 {y:.1}h-5" stroke="#888"/>"##)?;
            writeln!(file, r#"<text x="-9" y="{y:.1}" dy="4" text-anchor="end">{label}</text>"#)?;
        }
        writeln!(file, r#"<text x="{}" y="{}" text-anchor="middle">{x_label}</text></g>"#, WIDTH / 2.0, HEIGHT + 36.0)?;
    }
    writeln!(file, "</svg>")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round_and_a_title_stays_text() {
        let labels = |low, high| Vec::from_iter(round_ticks(low, high).into_iter().map(|(_, label)| label)).join(" ");
        assert_eq!([labels(0.0, 8.0), labels(0.93, 1.42), labels(1.0, 1.0)], ["0 2 4 6 8", "1.0 1.1 1.2 1.3 1.4", ""]);
        let (title, mut svg) = ("<script>".to_owned(), Vec::new());
        let panel = Panel { title, x_label: "", x_ticks: Vec::new(), y_ticks: Vec::new(), drawing: String::new() };
        write(&mut svg, "", &[panel]).expect("in memory");
        assert!(String::from_utf8_lossy(&svg).contains(">&lt;script&gt;<"));
    }
}
