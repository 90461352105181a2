//! Rates, queues and latency histograms, per set and per device.

use prometheus::proto::{self, Bucket, LabelPair, Metric, MetricFamily, MetricType};
use ringfleet_node_core::RunStats;
use ringfleet_node_core::telemetry::{BUCKET_BOUNDS_US, Histogram};

use super::{Page, Result, gauge};
use crate::shared::Snapshot;

pub(super) fn render(page: &Page, snapshot: &Snapshot) -> Result<()> {
    let received =
        page.counter("ringfleet_set_received_total", "Messages that the agent accepted for a set", &["set", "from"])?;
    let handled = page.counter("ringfleet_set_handled_total", "Messages handled by the actors of a set", &["set"])?;
    let help = "Estimated message rate of a set's hottest actor in the last second; 0 if none stands out";
    let hottest = page.gauge("ringfleet_set_hottest_key_messages_per_second", help, &["set"])?;
    for (id, set) in &snapshot.telemetry.sets {
        let keys = snapshot.telemetry.hot_keys.values().flatten().filter(|key| key.set == *id);
        hottest.with_label_values(&[&set.name]).set(keys.map(|key| key.per_second.into()).max().unwrap_or(0));
        received.with_label_values(&[set.name.as_str(), "client"]).inc_by(set.traffic.from_clients);
        received.with_label_values(&[set.name.as_str(), "node"]).inc_by(set.traffic.from_nodes);
        handled.with_label_values(&[&set.name]).inc_by(set.handled);
    }
    let depth = page.gauge("ringfleet_queue_depth_messages", "Messages waiting in a queue", &["device", "queue"])?;
    let running = page.gauge("ringfleet_device_workers", "Workers running on a device", &["device"])?;
    let skew = page.float_gauge(
        "ringfleet_device_worker_skew_ratio",
        "Message rate of the busiest worker over the mean, in the last second; 0 when idle",
        &["device"],
    )?;
    for (place, device) in &snapshot.telemetry.devices {
        let workers = snapshot.devices.get(*place).map_or(&[][..], Vec::as_slice);
        let label = place.to_string();
        depth.with_label_values(&[label.as_str(), "ingress"]).set(gauge(device.ingress_depth));
        depth.with_label_values(&[label.as_str(), "overflow"]).set(gauge(workers.iter().map(|w| w.spill_now).sum()));
        running.with_label_values(&[&label]).set(gauge(workers.len() as u64));
        skew.with_label_values(&[&label]).set(device.worker_skew);
    }
    let help = "Time in which the agent's loop, which is one thread, has not waited for work";
    let busy = page.float_counter("ringfleet_agent_loop_busy_seconds_total", help, &[])?;
    busy.with_label_values::<&str>(&[]).inc_by(snapshot.telemetry.loop_busy.as_secs_f64());
    render_runs(page, &snapshot.telemetry.runs)
}

fn render_runs(page: &Page, stats: &RunStats) -> Result<()> {
    let runs = page.counter("ringfleet_agent_runs_total", "Packed runs that the agent took by reference", &["from"])?;
    let messages = page.counter("ringfleet_agent_run_messages_total", "Messages in those runs", &["from"])?;
    for (from, counts) in [("link", stats.ingress), ("device", stats.egress)] {
        runs.with_label_values(&[from]).inc_by(counts.0);
        messages.with_label_values(&[from]).inc_by(counts.1);
    }
    let none: &[&str] = &[];
    let bytes =
        page.gauge("ringfleet_agent_run_buffer_bytes", "Memory of the buffers that waiting runs refer to", &[])?;
    bytes.with_label_values(none).set(gauge(stats.buffer_bytes));
    let help = "Times that waiting runs were copied, to free the buffers that they held";
    page.counter("ringfleet_agent_run_compactions_total", help, &[])?.with_label_values(none).inc_by(stats.compactions);
    let (help, trunks) = ("Messages that came in trunks, which mix the shards of a set", stats.trunks);
    page.counter("ringfleet_agent_trunk_messages_total", help, &[])?.with_label_values(none).inc_by(trunks.messages);
    let help = "Channels that are attached to trunks";
    page.gauge("ringfleet_agent_trunk_channels", help, &[])?.with_label_values(none).set(gauge(trunks.channels));
    let help = "Times that a channel was detached from its trunk";
    page.counter("ringfleet_agent_trunk_detached_total", help, &[])?.with_label_values(none).inc_by(trunks.detached);
    Ok(())
}

/// The histograms are bucketed already, which the registry's own histogram type cannot take.
pub(super) fn histograms(snapshot: &Snapshot) -> impl Iterator<Item = MetricFamily> {
    let telemetry = &snapshot.telemetry;
    let asks = telemetry.sets.values().map(|set| series("set", set.name.clone(), &set.traffic.ask_duration));
    let delays = telemetry.devices.iter().map(|(at, device)| series("device", at.to_string(), &device.queue_delay));
    let families: [(_, _, Vec<Metric>); 2] = [
        ("ringfleet_ask_duration_seconds", "Time from accepting a client's ask to sending the reply", asks.collect()),
        ("ringfleet_queue_delay_seconds", "Time from accepting a message until it is handled", delays.collect()),
    ];
    families.into_iter().filter(|(_, _, series)| !series.is_empty()).map(|(name, help, series)| {
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(MetricType::HISTOGRAM);
        family.set_metric(series);
        family
    })
}

fn series(label: &str, value: String, source: &Histogram) -> Metric {
    let mut cumulative = 0;
    let buckets = BUCKET_BOUNDS_US.into_iter().zip(source.buckets).map(|(bound_us, count)| {
        cumulative += count;
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(bound_us as f64 / 1e6);
        bucket.set_cumulative_count(cumulative);
        bucket
    });
    let mut histogram = proto::Histogram::default();
    histogram.set_bucket(buckets.collect());
    histogram.set_sample_count(source.buckets.iter().sum());
    histogram.set_sample_sum(source.sum_ns as f64 / 1e9);
    let mut pair = LabelPair::default();
    pair.set_name(label.to_owned());
    pair.set_value(value);
    let mut metric = Metric::default();
    metric.set_label(vec![pair]);
    metric.set_histogram(histogram);
    metric
}
