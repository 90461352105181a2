//! `ringfleet profile`: where workers spend their time, from two readings of each node's metrics.

mod table;
mod times;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use futures_util::{StreamExt as _, stream};
use ringfleet_proto::control::{NodeInfo, NodeState};
use serde::Serialize;

use self::times::{Kind, Reading, Times};
use crate::app::{App, Cluster};
use crate::args::duration;
use crate::error::{CtlError, CtlResult};
use crate::metrics::Metrics;
use crate::{http, out, query};

const ATTEMPT: &str = "profiling";
/// A node's figures can be some tenths of a second old.
const DURATION_MIN: Duration = Duration::from_secs(1);
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
/// Concurrent requests, well below the usual limit on open files.
const REQUESTS_MAX: usize = 256;

/// Arguments of `profile`.
#[derive(Debug, Args)]
pub struct ProfileArgs {
    /// How long to measure.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "5s")]
    duration: Duration,
    /// Only the devices of this node.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
}

#[derive(Debug, Serialize)]
struct Report {
    /// The sum over the devices of each kind.
    totals: Vec<Total>,
    devices: Vec<Device>,
    missing_nodes: Vec<String>,
    /// The versions that each uploaded type ran at the start and at the end.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    versions: BTreeMap<String, [u32; 2]>,
}

impl Report {
    fn text(&self) -> String {
        let versions = self.versions.iter().map(|(name, [first, last])| match first {
            _ if first == last => format!("{name} ran version {last}\n"),
            _ => format!("{name} changed from version {first} to {last}; its rows cover both\n"),
        });
        table::render(&self.totals) + &String::from_iter(versions)
    }
}

#[derive(Debug, Serialize)]
struct Total {
    kind: Kind,
    devices: usize,
    #[serde(flatten)]
    times: Times,
}

#[derive(Debug, Serialize)]
struct Device {
    node: String,
    /// Its position in the node's `--devices`.
    device: u32,
    kind: Kind,
    #[serde(flatten)]
    times: Times,
}

/// Measures and prints. A node without a profile is a warning, or an error if no other has one.
pub async fn run(app: &App, args: &ProfileArgs) -> CtlResult {
    if args.duration < DURATION_MIN {
        return Err(CtlError::usage(
            "reading the command line",
            format!("--duration must be at least {DURATION_MIN:?}"),
        ));
    }
    let cluster = app.cluster()?;
    let mut nodes = query::nodes(&cluster).await?;
    nodes.retain(|node| node.state == NodeState::Alive && args.node.as_ref().is_none_or(|name| *name == node.name));
    if nodes.is_empty() {
        let why = args.node.as_ref().map_or_else(|| "no node is alive".into(), |name| format!("no live node `{name}`"));
        return Err(CtlError::refused(ATTEMPT, why));
    }
    if nodes.iter().any(|node| node.http_addr.is_empty()) {
        return Err(CtlError::refused(
            ATTEMPT,
            "a profile covers all tenants, so it is for the cluster's administrators",
        ));
    }
    let uploaded = super::uploads::all(&cluster).await?;
    let before = read_all(&cluster, &nodes).await;
    if before.iter().any(Result::is_ok) {
        app.env.sleep(args.duration).await;
    }
    let after = read_all(&cluster, &nodes).await;

    let (mut windows, mut missing) = (Vec::new(), Vec::new());
    for ((node, before), after) in nodes.iter().zip(before).zip(after) {
        match before.and_then(|before| window(&before, &after?)) {
            Ok(devices) => windows.extend(devices.into_iter().map(|(device, reading)| (&node.name, device, reading))),
            Err(error) => missing.push((node.name.clone(), error.during(format!("{ATTEMPT} node {}", node.name)))),
        }
    }
    let failure = if windows.is_empty() { missing.pop() } else { None };
    missing.iter().for_each(|(_, error)| out::say(format_args!("warning: {error}")));
    if let Some((_, error)) = failure {
        return Err(error);
    }
    let mut report = report(&windows, missing.into_iter().map(|(name, _)| name).collect());
    if !uploaded.is_empty() {
        for ty in super::uploads::all(&app.cluster()?).await?.into_iter().filter(|ty| !ty.sets.is_empty()) {
            let first = uploaded.iter().find(|it| it.name == ty.name).map_or(ty.version, |it| it.version);
            report.versions.insert(ty.name, [first, ty.version]);
        }
    }
    out::print(app.global.output, &report, Report::text)
}

async fn read_all(cluster: &Cluster, nodes: &[NodeInfo]) -> Vec<CtlResult<Metrics>> {
    let pages: Vec<_> = nodes.iter().map(|node| read(cluster, node)).collect();
    let pages: Vec<_> = stream::iter(pages).buffered(REQUESTS_MAX).collect().await;
    pages.into_iter().map(|page| Ok(Metrics::parse(&page?))).collect()
}

async fn read(cluster: &Cluster, node: &NodeInfo) -> CtlResult<String> {
    http::get(&cluster.env, &node.http_addr, "/metrics?detail=device", NODE_TIMEOUT).await
}

/// What each device of a node has spent between two of its pages.
fn window(before: &Metrics, after: &Metrics) -> CtlResult<Vec<(u32, Reading)>> {
    let before = Reading::by_device(before);
    let since = |(device, now): (u32, Reading)| Some((device, now.since(before.get(&device))?));
    let devices: Vec<_> = Reading::by_device(after).into_iter().filter_map(since).collect();
    if devices.is_empty() {
        let why = "none of its devices keeps one: they are down or in safe mode, have RINGFLEET_GPU_TIMING=off, or are of an earlier release";
        return Err(CtlError::failed("reading its profile", why));
    }
    Ok(devices)
}

fn report(windows: &[(&String, u32, Reading)], missing_nodes: Vec<String>) -> Report {
    let total = |kind| {
        let readings = windows.iter().map(|(_, _, reading)| reading).filter(|reading| reading.kind() == kind);
        let devices = readings.clone().count();
        (devices > 0).then(|| Total { kind, devices, times: Reading::sum(readings).times() })
    };
    let device = |(node, device, reading): &(&String, u32, Reading)| Device {
        node: (*node).clone(),
        device: *device,
        kind: reading.kind(),
        times: reading.times(),
    };
    Report {
        totals: [Kind::Gpu, Kind::Cpu].into_iter().filter_map(total).collect(),
        devices: windows.iter().map(device).collect(),
        missing_nodes,
        versions: BTreeMap::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A GPU and a CPU device after `n` seconds of a steady load.
    fn page(n: f64) -> Metrics {
        let lines = [
            ("worker_seconds_total{device=\"0\"}", 100.0),
            ("phase_seconds_total{device=\"0\",phase=\"handle\"}", 60.0),
            ("phase_seconds_total{device=\"0\",phase=\"send\"}", 15.0),
            ("phase_seconds_total{device=\"0\",phase=\"steal\"}", 0.0),
            ("handler_seconds_total{device=\"0\",message=\"Pay\",type=\"shop\\n\"}", 50.0),
            ("host_seconds_total{device=\"0\",phase=\"upload\"}", 0.25),
            ("copies_total{device=\"0\",direction=\"to_device\"}", 1000.0),
            ("copy_bytes_total{device=\"0\",direction=\"to_device\"}", 1e9),
            ("copy_seconds_total{device=\"0\",direction=\"to_device\"}", 0.125),
            ("worker_seconds_total{device=\"2\"}", 1.0),
            // Estimates may exceed what they are part of.
            ("phase_seconds_total{device=\"2\",phase=\"handle\"}", 1.25),
            ("handler_seconds_total{device=\"2\",message=\"Add\",type=\"counter\"}", 1.5),
            ("handler_seconds_total{device=\"2\",message=\"Get\",type=\"counter\"}", 0.5),
        ];
        Metrics::parse(&lines.map(|(series, rate)| format!("ringfleet_profile_{series} {}", rate * n)).join("\n"))
    }

    fn shown(before: &Metrics, after: &Metrics) -> String {
        let name = "n1".to_owned();
        let windows: Vec<_> =
            window(before, after).expect("devices").into_iter().map(|(at, it)| (&name, at, it)).collect();
        table::render(&report(&windows, Vec::new()).totals)
    }

    #[test]
    fn the_rows_of_each_kind_of_device_add_up_to_its_workers_time() {
        let expected = "\
Workers of 1 GPU
SHARE  SECONDS  PHASE   ACTOR TYPE  HANDLER
50.0%  100.000  handle  shop\\n      Pay
15.0%   30.000  send    -           -
10.0%   20.000  handle  -           -
25.0%   50.000  idle    -           -

HOST PHASE  SECONDS
upload        0.500

COPY       COUNT          BYTES  SECONDS
to_device  2,000  2,000,000,000    0.250

Workers of 1 CPU device
SHARE  SECONDS  PHASE   ACTOR TYPE  HANDLER
75.0%    1.500  handle  counter     Add
25.0%    0.500  handle  counter     Get
 0.0%    0.000  idle    -           -
";
        assert_eq!(shown(&page(7.0), &page(9.0)), expected);
        assert_eq!(shown(&page(7.0), &page(2.0)), expected, "devices that restarted count from zero");
    }

    #[test]
    fn a_node_whose_devices_stand_still_or_keep_no_profile_says_so() {
        for page in [page(7.0), page(f64::NAN), page(f64::INFINITY), Metrics::default()] {
            let error = window(&page, &page).expect_err("no window").to_string();
            assert!(error.contains("none of its devices keeps one"), "{error}");
        }
    }
}
