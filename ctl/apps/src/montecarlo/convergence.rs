//! A picture of how the estimates settle as the paths double.

use std::io::Write;

use ringfleet_app_actors::montecarlo::valuation::{Settings, Valuation};
use ringfleet_app_actors::montecarlo::{Estimate, serial};
use ringfleet_commands::out::thousands;

use crate::driver::output::Written;
use crate::driver::plot::{self, HEIGHT, Panel, WIDTH, round_ticks};

const PATHS_MIN: u64 = 1024;
/// The smaller runs, which together cost less than the check of the whole one.
const HALVINGS_MAX: u32 = 8;
/// Standard errors on each side of an interval of 95 %.
const SIGMAS: f64 = 1.96;

/// The same valuation with fewer paths. The serial computation has the bits that the actors would give.
fn smaller(whole: &Valuation, paths: u64) -> Valuation {
    let mut valuation = Valuation::new(whole.book.clone(), Settings { paths, ..whole.settings });
    while let Some(job) = valuation.next_job() {
        valuation.record(&job, &serial::sums(&job));
    }
    valuation
}

fn panel(title: &str, points: &[(u64, Estimate)]) -> Panel {
    let ends = |it: &Estimate| [it.value - SIGMAS * it.error, it.value + SIGMAS * it.error];
    let all = points.iter().flat_map(|(_, it)| ends(it));
    let (low, high) = all.fold((f64::MAX, f64::MIN), |(low, high), end| (low.min(end), high.max(end)));
    let margin = (0.08 * (high - low)).max(1e-9 * high.abs()).max(1e-9);
    let (low, high) = (low - margin, high + margin);
    let share = |at: usize| (at as f64 + 0.5) / points.len() as f64;
    let y = |value: f64| (high - value) / (high - low) * HEIGHT;
    let mut drawing = String::new();
    for (at, (_, estimate)) in points.iter().enumerate() {
        let (x, middle, [bottom, top]) = (share(at) * WIDTH, y(estimate.value), ends(estimate).map(y));
        if at + 1 == points.len() {
            drawing += &format!(r##"<path d="M0 {middle:.1}H{WIDTH}" stroke="#999" stroke-dasharray="4 4"/>"##);
        }
        drawing += &format!(r##"<path d="M{x:.1} {top:.1}V{bottom:.1}" stroke="#1f63c6" stroke-width="2"/>"##);
        drawing += &format!(r##"<circle cx="{x:.1}" cy="{middle:.1}" r="4" fill="#1f63c6"/>"##);
    }
    let x_ticks = points.iter().enumerate().map(|(at, (paths, _))| (share(at), thousands(*paths))).collect();
    Panel { title: title.to_owned(), x_label: "paths", x_ticks, y_ticks: round_ticks(low, high), drawing }
}

pub(super) fn write(file: &mut impl Write, whole: &Valuation) -> Written {
    let paths = (1..=HALVINGS_MAX).rev().map(|halvings| whole.settings.paths >> halvings);
    let mut runs = Vec::from_iter(paths.filter(|paths| *paths >= PATHS_MIN).map(|paths| smaller(whole, paths)));
    runs.push(whole.clone());
    let points = |measure: fn(&Valuation) -> Option<Estimate>| {
        let points = runs.iter().filter_map(|run| Some((run.settings.paths, measure(run)?)));
        Vec::from_iter(points.filter(|(_, it)| it.value.is_finite() && it.error.is_finite()))
    };
    let panels = [
        panel("Value of the book", &points(|run| Some(run.value()))),
        panel("Value at risk", &points(|run| Some(run.risk?.value_at_risk))),
        panel("Expected shortfall", &points(|run| Some(run.risk?.expected_shortfall))),
    ];
    Ok(plot::write(file, "Estimates with intervals of 95 %. The dashed line is the result of the whole run.", &panels)?)
}
