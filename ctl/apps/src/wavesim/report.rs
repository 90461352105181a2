//! The gauges' table, and the files of results.

use std::io::Write;

use ringfleet_commands::out::Table;

use super::scene::Scene;
use crate::driver::output::{Csv, Written};

/// A wave has arrived when it first reaches this share of the gauge's peak.
const ARRIVAL: f32 = 0.1;

/// The time after step `index`, counted from 0.
fn seconds(scene: &Scene, index: usize) -> f64 {
    (index + 1) as f64 * scene.step_seconds
}

pub(super) fn time(seconds: f64) -> String {
    let minutes = (seconds / 60.0).round() as u64;
    match seconds {
        600.0.. => format!("{} h {:02} min", minutes / 60, minutes % 60),
        0.1.. => format!("{seconds:.3} s"),
        _ => format!("{seconds:.3e} s"),
    }
}

/// When the wave arrived at each gauge, and its largest value there.
pub(super) fn gauges(scene: &Scene, readings: &[Vec<f32>]) -> String {
    let mut table = Table::new(&["GAUGE", "ARRIVAL", "PEAK", "PEAK AT"]);
    for (name, values) in scene.gauge_names.iter().zip(readings) {
        let peak = values.iter().fold(0.0, |peak, value| value.abs().max(peak));
        let first = |least: f32| values.iter().position(|value| value.abs() >= least && peak > 0.0);
        let when = |index: Option<usize>| index.map_or_else(|| "-".to_owned(), |index| time(seconds(scene, index)));
        let value = first(peak).map_or(0.0, |index| values[index]);
        let value = if peak >= 0.01 { format!("{value:.3}") } else { format!("{value:.2e}") };
        table.row([name.clone(), when(first(ARRIVAL * peak)), value, when(first(peak))]);
    }
    table.render()
}

/// A row per step: the time, and each gauge's value.
pub(super) fn write_csv(csv: &mut Csv<'_>, scene: &Scene, readings: &[Vec<f32>]) -> Written {
    csv.cells(["seconds"]).cells(&scene.gauge_names).end()?;
    for step in 0..scene.steps as usize {
        csv.cells([seconds(scene, step)]).cells(readings.iter().map(|values| format!("{:e}", values[step]))).end()?;
    }
    Ok(())
}

/// An array in version 1 of NumPy's format.
pub(super) fn write_npy(mut file: impl Write, shape: &[usize], values: &[f32]) -> Written {
    let shape = String::from_iter(shape.iter().map(|length| format!("{length}, ")));
    let header = format!("{{'descr': '<f4', 'fortran_order': False, 'shape': ({shape})}}");
    // With the 10 bytes before it and its newline, the header has 128.
    file.write_all(b"\x93NUMPY\x01\x00\x76\x00")?;
    writeln!(file, "{header:117}")?;
    Ok(values.iter().try_for_each(|value| file.write_all(&value.to_le_bytes()))?)
}
