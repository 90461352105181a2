//! The rows of `bench score`, their figures, and the table.

use std::time::Duration;

use clap::ValueEnum;
use ringfleet_commands::out::{Table, thousands};
use ringfleet_config::error::CtlResult;
use serde::Serialize;

use crate::latency::Latencies;

const OK: &str = "ok";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Kind {
    /// The trees alone, on one thread.
    Scorer,
    /// From clients to alerts, at full speed.
    Trees,
    /// The same at a fixed rate.
    Latency,
    /// The trees inside the device.
    TreesInside,
    /// An imported network inside the device.
    DenseInside,
    /// Asks while a large table is replaced.
    Pause,
    /// That network as a handler's own code over a table.
    WeightsInside,
}

impl Kind {
    pub(super) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// A measurement whose counts were checked.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Measured {
    pub(super) count: Option<u64>,
    pub(super) seconds: Option<f64>,
    pub(super) per_second: Option<f64>,
    pub(super) alerts: Option<u64>,
    pub(super) offered_per_second: Option<u32>,
    pub(super) is_rate_reached: Option<bool>,
    pub(super) p50_us: Option<f64>,
    pub(super) p99_us: Option<f64>,
    pub(super) max_us: Option<f64>,
}

impl Measured {
    pub(super) fn new(count: u64, time: Duration) -> Self {
        let seconds = time.as_secs_f64().max(1e-9);
        Self { count: Some(count), seconds: Some(seconds), per_second: Some(count as f64 / seconds), ..Self::default() }
    }

    pub(super) fn timed(self, latencies: &Latencies) -> Self {
        let [p50_us, p99_us, max_us] = [0.5, 0.99, 1.0].map(|at| latencies.quantile_us(at));
        Self { p50_us, p99_us, max_us, ..self }
    }
}

#[derive(Debug, Serialize)]
struct Row {
    row: String,
    devices: Option<String>,
    /// Empty if the row failed: an unchecked figure is never shown.
    #[serde(flatten)]
    measured: Measured,
    /// For a row on the devices of `--against`: the rate on `--devices` divided by its own.
    against_ratio: Option<f64>,
    /// `ok`, or what went wrong.
    check: String,
}

#[derive(Debug, Serialize)]
pub(super) struct Report {
    version: &'static str,
    cores: usize,
    accounts: u32,
    clients: u32,
    model: String,
    rows: Vec<Row>,
}

impl Report {
    pub(super) fn new(cores: usize, accounts: u32, clients: u32, model: &str) -> Self {
        Self { version: env!("CARGO_PKG_VERSION"), cores, accounts, clients, model: model.to_owned(), rows: Vec::new() }
    }

    /// A second row of a name is compared with the first.
    pub(super) fn add(&mut self, row: &str, devices: Option<&str>, outcome: CtlResult<Measured>) {
        let (measured, check) = match outcome {
            Ok(measured) => (measured, OK.to_owned()),
            Err(error) => (Measured::default(), error.text),
        };
        let first = self.rows.iter().find(|first| first.row == row).and_then(|first| first.measured.per_second);
        let against_ratio = first.zip(measured.per_second).map(|(first, own)| first / own);
        self.rows.push(Row {
            row: row.to_owned(),
            devices: devices.map(str::to_owned),
            measured,
            against_ratio,
            check,
        });
    }

    /// The names of the rows that failed.
    pub(super) fn failures(&self) -> Vec<&str> {
        self.rows.iter().filter(|row| row.check != OK).map(|row| row.row.as_str()).collect()
    }

    pub(super) fn table(&self) -> String {
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let whole = |figure: Option<f64>| or_dash(figure.map(|figure| thousands(figure.round() as u64)));
        let headings =
            ["ROW", "DEVICES", "COUNT", "PER SECOND", "ALERTS", "P50 US", "P99 US", "MAX US", "AGAINST", "CHECK"];
        let (mut table, mut notes) = (Table::new(&headings), String::new());
        for Row { row, devices, measured, against_ratio, check } in &self.rows {
            table.row([
                row.clone(),
                or_dash(devices.clone()),
                or_dash(measured.count.map(thousands)),
                whole(measured.per_second),
                or_dash(measured.alerts.map(thousands)),
                whole(measured.p50_us),
                whole(measured.p99_us),
                whole(measured.max_us),
                or_dash(against_ratio.map(|ratio| format!("{ratio:.2}"))),
                check.clone(),
            ]);
            if let (Some(rate), Some(is_reached)) = (measured.offered_per_second, measured.is_rate_reached) {
                let verdict = if is_reached { "reached" } else { "NOT reached, so the latencies grow with --duration" };
                notes += &format!("{row}: {} events per second were offered, and {verdict}\n", thousands(rate.into()));
            }
        }
        let Self { cores, clients, model, .. } = self;
        let accounts = thousands(self.accounts.into());
        format!("cores: {cores}, clients: {clients}, accounts: {accounts}, model: {model}\n{}{notes}", table.render())
    }
}
