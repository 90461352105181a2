//! A report as cells of text, for both the screen and plain output.

use ringfleet_proto::control::MigrationInfo;

use crate::cmd::migrate::show;
use crate::hot_keys::HotKey;
use crate::out::Table;
use crate::survey::report::{Report, Row};

/// Of migrations and of hot keys; `get migrations` and `describe set` list the rest.
const PLAIN_ROWS_MAX: usize = 10;

/// A heading, and how to fill the cell below it.
type Column = (&'static str, fn(&Row) -> Option<String>);

const SHARDS: Column = ("SHARDS", |row| Some(row.shards.to_string()));
const ACTORS: Column = ("ACTORS", |row| Some(count(row.actors? as f64)));
const RATE: Column = ("MSG/S", |row| row.messages_per_second.map(count));
const CLIENT_RATE: Column = ("IN/S", |row| row.client_messages_per_second.map(count));
const DEAD: Column = ("DEAD/S", |row| row.dead_letters_per_second.map(count));
const SHED: Column = ("SHED/S", |row| row.shed_per_second.map(count));
const QUEUED: Column = ("QUEUED", |row| Some(count(row.queued_messages? as f64)));
const MEMORY: Column = ("QMEM", |row| row.queue_memory_ratio.map(percent));
const DELAY: Column = ("DELAY", |row| row.queue_delay_p99_seconds.map(time));
const ASK: Column = ("ASK", |row| row.ask_p99_seconds.map(time));
const BUSY: Column = ("BUSY", |row| row.busy_ratio.map(percent));
const SKEW: Column = ("SKEW", |row| Some(format!("{:.1}", row.skew?)));
const MOVING: Column = ("MOVING", |row| Some(row.shards_migrating.to_string()));

/// The order of rows: by name, or by a figure with the largest first.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Order {
    #[default]
    Name,
    Rate,
    Queued,
    Skew,
}

impl Order {
    pub(crate) fn next(self) -> Self {
        match self {
            Self::Name => Self::Rate,
            Self::Rate => Self::Queued,
            Self::Queued => Self::Skew,
            Self::Skew => Self::Name,
        }
    }

    fn figure(self, row: &Row) -> f64 {
        let figure = match self {
            Self::Name => None,
            Self::Rate => row.messages_per_second,
            Self::Queued => row.queued_messages.map(|queued| queued as f64),
            Self::Skew => row.skew,
        };
        figure.unwrap_or(0.0)
    }
}

pub(crate) struct Section {
    pub headings: Vec<&'static str>,
    /// How many leading columns hold text. The rest hold figures.
    pub text_columns: usize,
    pub rows: Vec<Vec<String>>,
}

/// Nodes, devices, sets, migrations and hot keys.
pub(crate) fn sections(report: &Report, order: Order) -> [Section; 5] {
    let section = |title, rows: &[Row], columns: [Column; 9]| {
        let mut rows: Vec<&Row> = rows.iter().collect();
        rows.sort_by(|a, b| order.figure(b).total_cmp(&order.figure(a)).then_with(|| a.name.cmp(&b.name)));
        let cells = |row: &Row| [row.name.clone()].into_iter().chain(columns.map(|column| cell(column, row))).collect();
        let headings = [title].into_iter().chain(columns.map(|(heading, _)| heading)).collect();
        Section { headings, text_columns: 1, rows: rows.into_iter().map(cells).collect() }
    };
    let migration = |info: &MigrationInfo| {
        let (shard, stats) = (&info.shard, info.stats);
        let pause =
            if !info.finished || stats.pause_us == 0 { "-".to_owned() } else { time(stats.pause_us as f64 / 1e6) };
        let (name, phase) = (format!("{}/{}", shard.set, shard.index), show::phase(info).to_string());
        vec![name, shard.from.to_string(), shard.to.to_string(), phase, count(stats.bytes as f64), pause]
    };
    let hot_key = |hot: &HotKey| {
        let (set, node) = (hot.set.escape_debug().to_string(), hot.node.clone());
        vec![hot.key.to_string(), set, node, count(hot.messages_per_second as f64)]
    };
    [
        section("NODE", &report.nodes, [SHARDS, MOVING, ACTORS, RATE, DEAD, QUEUED, SKEW, DELAY, MEMORY]),
        section("DEVICE", &report.devices, [SHARDS, MOVING, ACTORS, RATE, DEAD, QUEUED, SKEW, DELAY, BUSY]),
        section("SET", &report.sets, [SHARDS, MOVING, ACTORS, RATE, SHED, QUEUED, SKEW, ASK, CLIENT_RATE]),
        Section {
            headings: vec!["MIGRATION", "FROM", "TO", "PHASE", "BYTES", "PAUSE"],
            text_columns: 4,
            rows: report.migrations.iter().map(migration).collect(),
        },
        Section {
            headings: vec!["HOT KEY", "SET", "NODE", "MSG/S"],
            text_columns: 3,
            rows: report.hot_keys.iter().map(hot_key).collect(),
        },
    ]
}

fn cell((_, fill): Column, row: &Row) -> String {
    fill(row).unwrap_or_else(|| "-".to_owned())
}

/// The whole cluster in one line.
pub(crate) fn totals(report: &Report) -> String {
    let [rate, actors, queued, ask, busy] =
        [RATE, ACTORS, QUEUED, ASK, BUSY].map(|column| cell(column, &report.cluster));
    format!("{rate} msg/s   {actors} actors   {queued} queued   ask p99 {ask}   busy {busy}")
}

/// The output of `top --once`.
pub(crate) fn plain(report: &Report) -> String {
    let mut lines = vec![format!("{}: {}", report.cluster.name, report.health), totals(report)];
    lines.extend(report.scrape_errors.iter().map(|error| error.replace(char::is_control, " ")));
    let mut text = lines.join("\n") + "\n";
    let [nodes, devices, sets, mut migrations, mut hot_keys] = sections(report, Order::Name);
    migrations.rows.truncate(PLAIN_ROWS_MAX);
    hot_keys.rows.truncate(PLAIN_ROWS_MAX);
    for section in [nodes, devices, sets, migrations, hot_keys].into_iter().filter(|section| !section.rows.is_empty()) {
        let mut table = Table::new(&section.headings);
        section.rows.into_iter().for_each(|row| table.row(row));
        text = text + "\n" + &table.render();
    }
    text
}

/// At most three digits and a unit; each unit is a thousand times the one before.
fn scaled(mut value: f64, units: &[&str]) -> String {
    let mut unit = 0;
    while value >= 999.5 && unit + 1 < units.len() {
        value /= 1000.0;
        unit += 1;
    }
    let decimals = usize::from(if unit == 0 { value > 0.0 && value < 0.95 } else { value < 99.95 });
    format!("{value:.decimals$}{}", units[unit])
}

fn count(value: f64) -> String {
    scaled(value, &["", "k", "M", "G", "T"])
}

fn time(seconds: f64) -> String {
    scaled(seconds * 1e6, &["us", "ms", "s"])
}

fn percent(ratio: f64) -> String {
    format!("{:.0}%", ratio * 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_fit_six_columns_also_where_they_round_up() {
        assert_eq!([0.0, 0.4, 999.0, 999.6, 99_960.0, 4.643e9].map(count), ["0", "0.4", "999", "1.0k", "100k", "4.6G"]);
        assert_eq!([49.5e-5, 0.0123, 0.9996, 10.0].map(time), ["495us", "12.3ms", "1.0s", "10.0s"]);
    }
}
