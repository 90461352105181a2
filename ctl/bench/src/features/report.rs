//! The figures of `bench features`, and their table.

use std::collections::BTreeMap;

use ringfleet_commands::out::{Table, thousands};
use ringfleet_config::error::CtlResult;
use serde::Serialize;

use super::serial::{Loads, SERIAL_STAGES};
use super::stages::STAGES;

const OK: &str = "ok";

/// A measurement whose results were checked.
#[derive(Debug, Default, Serialize)]
pub(super) struct Measured {
    /// Until the last result was read.
    pub(super) seconds: Option<f64>,
    pub(super) per_second: Option<f64>,
    /// Until the last event was durable.
    pub(super) ingested_per_second: Option<f64>,
    /// Of all processes.
    pub(super) per_cpu_second: Option<f64>,
    pub(super) cpu_ns_per_event: Option<f64>,
    pub(super) stage_cpu_ns_per_event: BTreeMap<&'static str, Option<f64>>,
    pub(super) serial_stages: Loads,
    /// The one of those that would saturate first.
    pub(super) busiest_stage: Option<&'static str>,
}

#[derive(Debug, Serialize)]
pub(super) struct Row {
    row: &'static str,
    devices: String,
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
    pub(super) version: &'static str,
    pub(super) cores: usize,
    pub(super) events: u64,
    pub(super) keys: u64,
    pub(super) nodes: u16,
    pub(super) clients: u64,
    pub(super) shards: u16,
    pub(super) model: String,
    pub(super) rows: Vec<Row>,
}

impl Report {
    /// Later rows are compared with the first.
    pub(super) fn add(&mut self, devices: &str, outcome: CtlResult<Measured>) {
        let (measured, check) = match outcome {
            Ok(measured) => (measured, OK.to_owned()),
            Err(error) => (Measured::default(), error.text),
        };
        let first = self.rows.first().and_then(|first| first.measured.per_second);
        let against_ratio = first.zip(measured.per_second).map(|(first, own)| first / own);
        self.rows.push(Row { row: "features", devices: devices.to_owned(), measured, against_ratio, check });
    }

    /// The devices whose rows failed.
    pub(super) fn failures(&self) -> Vec<&str> {
        self.rows.iter().filter(|row| row.check != OK).map(|row| row.devices.as_str()).collect()
    }

    pub(super) fn table(&self) -> String {
        let whole = |figure: Option<f64>| figure.map_or_else(|| "-".to_owned(), |it| thousands(it.round() as u64));
        let mut rates = Table::new(&["DEVICES", "PER SECOND", "INGESTED/S", "PER CPU SECOND", "AGAINST", "CHECK"]);
        let devices = self.rows.iter().map(|row| row.devices.as_str());
        let mut stages = Table::new(&Vec::from_iter(["CPU NS PER EVENT"].into_iter().chain(devices)));
        for Row { devices, measured, against_ratio, check, .. } in &self.rows {
            rates.row([
                devices.clone(),
                whole(measured.per_second),
                whole(measured.ingested_per_second),
                whole(measured.per_cpu_second),
                against_ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.2}")),
                check.clone(),
            ]);
        }
        let mut line = |name: &str, figure: &dyn Fn(&Measured) -> Option<f64>| {
            stages.row([name.to_owned()].into_iter().chain(self.rows.iter().map(|row| whole(figure(&row.measured)))));
        };
        for stage in STAGES {
            line(stage, &|measured| *measured.stage_cpu_ns_per_event.get(stage)?);
        }
        line("total", &|measured| measured.cpu_ns_per_event);
        let Self { cores, nodes, clients, shards, model, .. } = self;
        let (events, keys) = (thousands(self.events), thousands(self.keys));
        let sizes = format!(
            "cores: {cores}, nodes: {nodes}, clients: {clients}, events: {events}, keys: {keys}, shards: {shards}"
        );
        format!("{sizes}, model: {model}\n{}\n{}\n{}", rates.render(), stages.render(), self.serial_table())
    }

    fn serial_table(&self) -> String {
        let mut table = Table::new(&["DEVICES", "SERIAL STAGE", "BUSY", "SATURATES AT/S"]);
        for Row { devices, measured, .. } in self.rows.iter().filter(|row| row.check == OK) {
            for stage in SERIAL_STAGES {
                let load = measured.serial_stages.get(stage).copied().flatten();
                let mark = if measured.busiest_stage == Some(stage) { " (busiest)" } else { "" };
                table.row([
                    devices.clone(),
                    format!("{stage}{mark}"),
                    load.map_or_else(|| "-".to_owned(), |load| format!("{:.0} %", 100.0 * load.busy_share)),
                    load.map_or_else(|| "-".to_owned(), |load| thousands(load.saturates_per_second.round() as u64)),
                ]);
            }
        }
        table.render()
    }
}
