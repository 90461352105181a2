//! The figures of each row, their ratios, and the tables.

use std::time::Duration;

use ringfleet_commands::out::{Table, thousands};
use ringfleet_config::error::CtlResult;
use serde::Serialize;

use super::rows::Kind;
use super::usage::Usage;
use crate::latency::Latencies;

const OK: &str = "ok";

/// A measurement whose counts were checked.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Measured {
    count: Option<u64>,
    seconds: Option<f64>,
    per_second: Option<f64>,
    bytes_per_second: Option<f64>,
    client_cpu_seconds_per_million: Option<f64>,
    node_cpu_seconds_per_million: Option<f64>,
    /// The agents' loops' share of the nodes' time.
    loop_percent: Option<f64>,
    wire_bytes_per_message: Option<f64>,
    p50_us: Option<f64>,
    p99_us: Option<f64>,
    p999_us: Option<f64>,
    max_us: Option<f64>,
    /// The median delay from the due time of an ask until it was handed to the client. The percentiles include it.
    pub(super) send_lag_us: Option<f64>,
    /// The median time from then to the reply.
    pub(super) sent_p50_us: Option<f64>,
}

impl Measured {
    pub(super) fn new(count: u64, time: Duration) -> Self {
        let seconds = time.as_secs_f64().max(1e-9);
        Self { count: Some(count), seconds: Some(seconds), per_second: Some(count as f64 / seconds), ..Self::default() }
    }

    /// With so many bytes in each message.
    pub(super) fn of_bytes(self, bytes: usize) -> Self {
        Self { bytes_per_second: self.per_second.map(|rate| rate * bytes as f64), ..self }
    }

    /// With what all its messages have used.
    pub(super) fn costing(self, used: Usage) -> Self {
        let each = |total: Option<f64>| Some(total? / self.count.filter(|count| *count > 0)? as f64);
        let node_seconds = used.node_seconds.filter(|seconds| *seconds > 0.0);
        Self {
            client_cpu_seconds_per_million: each(used.client_seconds).map(|seconds| seconds * 1e6),
            node_cpu_seconds_per_million: each(used.node_seconds).map(|seconds| seconds * 1e6),
            loop_percent: used.loop_seconds.zip(node_seconds).map(|(part, all)| 100.0 * part / all),
            wire_bytes_per_message: each(used.wire_bytes),
            ..self
        }
    }

    pub(super) fn timed(latencies: Latencies, time: Duration) -> Self {
        let [p50_us, p99_us, p999_us, max_us] = [0.5, 0.99, 0.999, 1.0].map(|at| latencies.quantile_us(at));
        Self { p50_us, p99_us, p999_us, max_us, ..Self::new(latencies.count(), time) }
    }
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Row {
    row: Kind,
    devices: Option<String>,
    offered_per_second: Option<u32>,
    /// Empty if the row failed: an unchecked figure is never shown.
    #[serde(flatten)]
    measured: Measured,
    baseline: Option<Kind>,
    ratio: Option<f64>,
    /// To the same row on the devices of `--against`.
    against_ratio: Option<f64>,
    /// `ok`, or what went wrong.
    check: String,
}

impl Row {
    pub(super) fn new(row: Kind, devices: Option<String>, offered: Option<u32>, outcome: CtlResult<Measured>) -> Self {
        let (measured, check) = match outcome {
            Ok(measured) => (measured, OK.to_owned()),
            Err(error) => (Measured::default(), error.text),
        };
        let baseline = row.baseline();
        Self { row, devices, offered_per_second: offered, measured, baseline, ratio: None, against_ratio: None, check }
    }

    fn is_latency(&self) -> bool {
        matches!(self.row, Kind::Latency | Kind::QuicLatency | Kind::QuicPaced)
    }

    fn ratio_to(&self, other: &Self) -> Option<f64> {
        let figure = |measured: &Measured| match self.row {
            Kind::Long => measured.bytes_per_second,
            _ if self.is_latency() => measured.p50_us,
            _ => measured.per_second,
        };
        Some(figure(&self.measured)? / figure(&other.measured).filter(|figure| *figure > 0.0)?)
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Report {
    version: &'static str,
    cores: usize,
    devices: String,
    clients: u16,
    rows: Vec<Row>,
}

impl Report {
    /// `against` has the rows that were repeated on other devices.
    pub(super) fn new(cores: usize, devices: String, clients: u16, mut rows: Vec<Row>, mut against: Vec<Row>) -> Self {
        let to_baseline = |row: &Row, first: &[Row], second: &[Row]| {
            let is_as_fast =
                |other: &&Row| other.offered_per_second.is_none_or(|it| Some(it) == row.offered_per_second);
            row.ratio_to(first.iter().chain(second).filter(is_as_fast).find(|other| Some(other.row) == row.baseline)?)
        };
        let (plain_rows, plain_against) = (rows.clone(), against.clone());
        for row in &mut rows {
            let same = |other: &&Row| (other.row, other.offered_per_second) == (row.row, row.offered_per_second);
            row.against_ratio = against.iter().find(same).and_then(|other| row.ratio_to(other));
            row.ratio = to_baseline(row, &plain_rows, &[]);
        }
        for row in &mut against {
            row.ratio = to_baseline(row, &plain_against, &plain_rows);
        }
        rows.append(&mut against);
        rows.sort_by_key(|row| row.row);
        Self { version: env!("CARGO_PKG_VERSION"), cores, devices, clients, rows }
    }

    /// The names of the rows that failed.
    pub(super) fn failures(&self) -> Vec<String> {
        self.rows.iter().filter(|row| row.check != OK).map(|row| row.row.to_string()).collect()
    }

    /// One table of rates and one of latencies.
    pub(super) fn tables(&self) -> String {
        let whole = |figure: Option<f64>| or_dash(figure.map(|figure| thousands(figure.round() as u64)));
        let fraction = |figure: Option<f64>, digits| or_dash(figure.map(|figure| format!("{figure:.digits$}")));
        let headings = ["COUNT", "PER SECOND", "MB/S", "CLIENT CPU S/M", "NODE CPU S/M", "LOOP %", "WIRE B"];
        let rates = self.table(false, &headings, |Row { measured, .. }| {
            let megabytes = measured.bytes_per_second.map(|bytes| bytes / 1e6);
            vec![
                or_dash(measured.count.map(thousands)),
                whole(measured.per_second),
                whole(megabytes),
                fraction(measured.client_cpu_seconds_per_million, 3),
                fraction(measured.node_cpu_seconds_per_million, 3),
                fraction(measured.loop_percent, 1),
                fraction(measured.wire_bytes_per_message, 1),
            ]
        });
        let headings = ["OFFERED/S", "PER SECOND", "P50 US", "P99 US", "P99.9 US", "MAX US", "LAG US", "SENT P50 US"];
        let latencies = self.table(true, &headings, |row| {
            let Measured { per_second, p50_us, p99_us, p999_us, max_us, send_lag_us, sent_p50_us, .. } = row.measured;
            let offered = row.offered_per_second.map(f64::from);
            [offered, per_second, p50_us, p99_us, p999_us, max_us, send_lag_us, sent_p50_us].map(whole).to_vec()
        });
        let tables: Vec<String> = rates.into_iter().chain(latencies).collect();
        format!("cores: {}, clients: {}\n{}", self.cores, self.clients, tables.join("\n"))
    }

    fn table(&self, of_latency: bool, headings: &[&str], cells: impl Fn(&Row) -> Vec<String>) -> Option<String> {
        let rows: Vec<&Row> = self.rows.iter().filter(|row| row.is_latency() == of_latency).collect();
        let has_against = rows.iter().any(|row| row.against_ratio.is_some());
        let against: &[&str] = if has_against { &["AGAINST"] } else { &[] };
        let mut table =
            Table::new(&[&["ROW", "DEVICES"], headings, &["RATIO", "BASELINE"], against, &["CHECK"]].concat());
        let ratio = |ratio: Option<f64>| or_dash(ratio.map(|ratio| format!("{ratio:.3}")));
        for row in &rows {
            let mut line = vec![row.row.to_string(), or_dash(row.devices.clone())];
            line.extend(cells(row));
            line.extend([ratio(row.ratio), or_dash(row.baseline.map(|kind| kind.to_string()))]);
            line.extend(has_against.then(|| ratio(row.against_ratio)));
            line.push(row.check.clone());
            table.row(line);
        }
        (!rows.is_empty()).then(|| table.render())
    }
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::check;

    #[test]
    fn ratios_compare_rows_of_the_same_devices_and_a_failed_row_has_no_figures() {
        let used =
            Usage { client_seconds: None, node_seconds: Some(4.0), loop_seconds: Some(0.1), wire_bytes: Some(1e6) };
        let row = |kind, devices: &str, count, bytes| {
            let measured = Measured::new(count, Duration::from_secs(2)).of_bytes(bytes).costing(used);
            Row::new(kind, Some(devices.to_owned()), None, Ok(measured))
        };
        let lost_one = check("tells handled", 9, 10).map(|()| Measured::new(10, Duration::from_secs(1)));
        let rows = vec![
            Row::new(Kind::Tells, Some("gpu:0".to_owned()), None, lost_one),
            row(Kind::Asks, "gpu:0", 10, 8),
            row(Kind::Short, "gpu:0", 800_000, 32),
            row(Kind::Long, "gpu:0", 200_000, 256),
        ];
        let against = vec![row(Kind::Short, "cpu:12", 200_000, 32), row(Kind::Long, "cpu:12", 12_500, 256)];
        let report = Report::new(16, "gpu:0".to_owned(), 1, rows, against);
        assert_eq!(report.failures(), ["tells"]);
        let expected = "cores: 16, clients: 1
            ROW DEVICES COUNT PER SECOND MB/S CLIENT CPU S/M NODE CPU S/M LOOP % WIRE B RATIO BASELINE AGAINST CHECK
            tells gpu:0 - - - - - - - - quic - checking the counts: 9 tells handled, expected 10
            asks gpu:0 10 5 0 - 400000.000 2.5 100000.0 - tells - ok
            short gpu:0 800,000 400,000 13 - 5.000 2.5 1.2 - - 4.000 ok
            short cpu:12 200,000 100,000 3 - 20.000 2.5 5.0 - - - ok
            long gpu:0 200,000 100,000 26 - 20.000 2.5 5.0 2.000 short 16.000 ok
            long cpu:12 12,500 6,250 2 - 320.000 2.5 80.0 0.500 short - ok";
        let tables = report.tables();
        assert!(tables.split_whitespace().eq(expected.split_whitespace()), "{tables}");
    }
}
