//! What `top` shows, and its JSON form.

use std::collections::BTreeSet;

use ringfleet_proto::control::{Location, MigrationInfo, NodeInfo, SetView};
use serde::Serialize;

use super::rates::{Selection, Window};
use super::sample::Sample;
use super::shard_counts::ShardCounts;
use crate::health::Health;
use crate::hot_keys::HotKey;

const ASK_BUCKETS: &str = "ringfleet_ask_duration_seconds_bucket";
const SET_HANDLED: &str = "ringfleet_set_handled_total";

#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    #[serde(flatten)]
    pub health: Health,
    pub cluster: Row,
    pub nodes: Vec<Row>,
    pub devices: Vec<Row>,
    pub sets: Vec<Row>,
    pub migrations: Vec<MigrationInfo>,
    pub hot_keys: Vec<HotKey>,
    /// Why the metrics of some nodes are missing.
    pub scrape_errors: Vec<String>,
}

/// The figures of the cluster, a node, a device or a set. `None`: not known, or not applicable.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Row {
    pub name: String,
    pub shards: u64,
    pub shards_migrating: u64,
    pub actors: Option<u64>,
    pub messages_per_second: Option<f64>,
    pub client_messages_per_second: Option<f64>,
    pub dead_letters_per_second: Option<f64>,
    pub shed_per_second: Option<f64>,
    pub queued_messages: Option<u64>,
    pub queue_memory_ratio: Option<f64>,
    pub queue_delay_p99_seconds: Option<f64>,
    pub ask_p99_seconds: Option<f64>,
    pub busy_ratio: Option<f64>,
    pub skew: Option<f64>,
}

impl Report {
    pub(crate) fn new(before: Option<&Sample>, now: &Sample) -> Self {
        let window = |incarnation| Some((before.and_then(|old| old.scrape(incarnation)), now.scrape(incarnation)?));
        let all: Vec<Window<'_>> = now.scrapes.keys().copied().filter_map(window).collect();
        let shards = ShardCounts::of(&now.directory);
        let cluster = Row { shards: shards.total(), ..workers(&Selection::new(&all)) };
        let mut report = Self {
            health: now.state.health(),
            cluster: placed(now, now.state.status.cluster.clone(), cluster, |_, _, _| true),
            migrations: now.migrations.clone(),
            hot_keys: now.hot_keys.clone(),
            ..Self::default()
        };
        for node in now.state.live_nodes() {
            report.add_node(now, &shards, node, window(node.incarnation));
        }
        for set in &now.directory.sets {
            let windows: Vec<Window<'_>> = shards.owners(set.set).filter_map(window).collect();
            let row = Row { shards: shards.of_set(set.set), ..set_row(set, &windows) };
            report.sets.push(placed(now, set.name.clone(), row, |id, _, _| id == set.set));
        }
        report
    }

    fn add_node(&mut self, now: &Sample, shards: &ShardCounts, node: &NodeInfo, window: Option<Window<'_>>) {
        if let Some(Err(error)) = now.scrapes.get(&node.incarnation) {
            self.scrape_errors.push(format!("no metrics from {}: {error}", node.name));
        }
        // Metrics number devices by their position in the configuration, which has gaps where a device was left out.
        let running = window.iter().flat_map(|(_, scrape)| scrape.metrics.named("ringfleet_device_code_changes_total"));
        let positions: BTreeSet<u16> = running.filter_map(|sample| sample.label("device")?.parse().ok()).collect();
        let selection = Selection::new(window.as_slice());
        let row = Row { shards: shards.on_node(node.incarnation), ..workers(&selection) };
        self.nodes.push(placed(now, node.name.clone(), row, |_, owner, _| owner == node.incarnation));
        for index in node.devices.iter().map(|device| device.index) {
            let label = positions.iter().nth(index.into()).unwrap_or(&index).to_string();
            let row =
                Row { shards: shards.on_device(node.incarnation, index), ..workers(&selection.with("device", &label)) };
            let here = |_, owner, device| (owner, device) == (node.incarnation, index);
            self.devices.push(placed(now, format!("{}/{index}", node.name), row, here));
        }
    }
}

/// Names a row, and counts the migrations that `selects` picks by set, incarnation and device.
fn placed(now: &Sample, name: String, row: Row, selects: impl Fn(u16, u64, u16) -> bool) -> Row {
    let at = |set, end: Location| selects(set, end.incarnation, end.device);
    let moving = now.directory.migrations.iter().filter(|m| at(m.set, m.source) || at(m.set, m.target));
    Row { name, shards_migrating: moving.count() as u64, ..row }
}

/// The figures of all workers in a selection.
fn workers(all: &Selection<'_>) -> Row {
    let gauge = |name| all.sum(name).map(|value| value as f64);
    Row {
        actors: all.sum("ringfleet_worker_actors"),
        messages_per_second: all.with("by", "actor").rate("ringfleet_messages_handled_total"),
        client_messages_per_second: all.rate("ringfleet_agent_client_in_total"),
        dead_letters_per_second: all.rate("ringfleet_messages_dead_lettered_total"),
        shed_per_second: all.rate("ringfleet_set_shed_total"),
        queued_messages: all
            .sum("ringfleet_queue_depth_messages")
            .map(|depth| depth.saturating_add(all.sum("ringfleet_agent_outbound_messages").unwrap_or(0))),
        queue_memory_ratio: ratio(gauge("ringfleet_queue_memory_bytes"), gauge("ringfleet_queue_memory_budget_bytes")),
        queue_delay_p99_seconds: all.p99("ringfleet_queue_delay_seconds_bucket"),
        ask_p99_seconds: all.p99(ASK_BUCKETS),
        busy_ratio: ratio(all.rate("ringfleet_worker_busy_seconds_total"), gauge("ringfleet_device_workers")),
        skew: all.values("ringfleet_device_worker_skew_ratio").filter(|skew| *skew > 0.0).reduce(f64::max),
        ..Row::default()
    }
}

fn set_row(set: &SetView, owners: &[Window<'_>]) -> Row {
    let series = Selection::new(owners).with("set", &set.name);
    let rate = series.rate(SET_HANDLED);
    let mean = rate.map(|rate| rate / series.rates(SET_HANDLED).count() as f64);
    Row {
        actors: series.sum("ringfleet_set_actors"),
        messages_per_second: rate,
        client_messages_per_second: series.with("from", "client").rate("ringfleet_set_received_total"),
        shed_per_second: series.rate("ringfleet_set_shed_total"),
        queued_messages: series.sum("ringfleet_set_backlog_messages"),
        ask_p99_seconds: series.p99(ASK_BUCKETS),
        skew: ratio(series.rates(SET_HANDLED).reduce(f64::max), mean),
        ..Row::default()
    }
}

fn ratio(part: Option<f64>, whole: Option<f64>) -> Option<f64> {
    Some(part? / whole.filter(|whole| *whole > 0.0)?)
}
