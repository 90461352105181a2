//! `ringfleet get devices`

use std::collections::BTreeMap;

use ringfleet_gpu::cuda::capabilities::Capabilities;
use ringfleet_proto::control::{DeviceKind, DeviceReport, GpuReport, NodeInfo};
use serde::Serialize;

use crate::app::Cluster;
use crate::error::CtlResult;
use crate::metrics::Metrics;
use crate::out::{Table, thousands};
use crate::query::live_nodes_with_metrics;
use crate::safe_mode::SafeGpu;

/// The names of the counters that a node keeps of its devices.
const CHANGES: &str = "ringfleet_device_code_changes_total";
const STANDSTILL: &str = "ringfleet_device_code_standstill_ns_total";
const HURRIED: &str = "ringfleet_device_code_hurried";
const GPU_INFO: &str = "ringfleet_gpu_info";

/// A device of a live node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DeviceRow {
    /// The node's name.
    pub node: String,
    /// Its index in the node.
    pub device: u16,
    /// What it is.
    pub kind: DeviceKind,
    /// Whether it is lost and not back.
    pub lost: bool,
    /// Its workers.
    pub workers: u16,
    /// Memory for actors; 0: none is set aside.
    pub memory_bytes: u64,
    /// The GPUs that form it, with their links to those of the node.
    pub gpus: Vec<GpuReport>,
    /// How often it changed the code that runs its actors; absent if its node does not say, or does not answer in time.
    pub code_changes: Option<u64>,
    /// How long nothing ran on it for that.
    pub code_standstill_ns: Option<u64>,
    /// Whether what runs was compiled in a hurry, and faster code is being made.
    pub code_hurried: Option<bool>,
}

/// A device as the command shows it.
#[derive(Debug, Serialize)]
pub(crate) struct Device {
    #[serde(flatten)]
    row: DeviceRow,
    /// Those of its GPUs, by UUID. A GPU is absent if its node does not say, or does not answer in time.
    capabilities: BTreeMap<String, Capabilities>,
    /// Those of its GPUs that are in safe mode, as far as its node says.
    safe_mode: Vec<SafeGpu>,
}

impl Device {
    fn new(row: DeviceRow, metrics: Option<&Metrics>) -> Self {
        let of_gpu = |gpu: &GpuReport| {
            let sample = metrics?.named(GPU_INFO).find(|sample| sample.label("uuid") == Some(gpu.uuid.as_str()))?;
            let labels = Capabilities::LABELS.map(|name| sample.label(name).unwrap_or_default());
            Some((gpu.uuid.clone(), Capabilities::from_labels(labels)))
        };
        let capabilities = row.gpus.iter().filter_map(of_gpu).collect();
        Self { capabilities, safe_mode: SafeGpu::of_device(metrics, &row.gpus), row: with_metrics(row, metrics) }
    }
}

/// The devices of all live nodes.
pub async fn rows(cluster: &Cluster) -> CtlResult<Vec<DeviceRow>> {
    Ok(devices(cluster).await?.into_iter().map(|device| device.row).collect())
}

/// The same, with the capabilities of their GPUs.
pub(crate) async fn devices(cluster: &Cluster) -> CtlResult<Vec<Device>> {
    let nodes = live_nodes_with_metrics(cluster).await?;
    let devices = nodes.iter().flat_map(|(node, metrics)| rows_of(node).map(|row| Device::new(row, metrics.as_ref())));
    Ok(devices.collect())
}

/// The table of devices and, if there are GPUs, one of their capabilities. A third says why some are in safe mode.
pub(crate) fn tables(devices: &[Device]) -> String {
    let rows: Vec<DeviceRow> = devices.iter().map(|device| device.row.clone()).collect();
    if rows.iter().all(|row| row.gpus.is_empty()) {
        return table(&rows);
    }
    let mut gpus = Table::new(&["NODE", "DEVICE", "GPU", "CAPABILITIES"]);
    let mut reasons = Table::new(&["NODE", "DEVICE", "NAME", "IN SAFE MODE"]);
    for Device { row, capabilities, safe_mode } in devices {
        for gpu in safe_mode {
            reasons.row([row.node.clone(), row.device.to_string(), gpu.name.clone(), gpu.to_string()]);
        }
        for (at, gpu) in row.gpus.iter().enumerate() {
            let words = capabilities.get(&gpu.uuid).map_or_else(|| "-".to_owned(), ToString::to_string);
            gpus.row([row.node.clone(), row.device.to_string(), at.to_string(), words]);
        }
    }
    let is_safe = |at: usize| !devices[at].safe_mode.is_empty();
    let mut tables = vec![table_of(&rows, is_safe), gpus.render()];
    tables.extend((0..devices.len()).any(is_safe).then(|| reasons.render()));
    tables.join("\n")
}

/// The metrics name devices by their place in the node's configuration, those that run and no others; they run in that order.
fn with_metrics(row: DeviceRow, metrics: Option<&Metrics>) -> DeviceRow {
    let count = |name: &str| {
        let labelled = metrics?
            .named(name)
            .filter_map(|sample| Some((sample.label("device")?.parse::<u32>().ok()?, sample.value)));
        let mut by_place: Vec<(u32, f64)> = labelled.collect();
        by_place.sort_by_key(|(place, _)| *place);
        by_place.get(usize::from(row.device)).map(|(_, value)| *value as u64)
    };
    DeviceRow {
        code_changes: count(CHANGES),
        code_standstill_ns: count(STANDSTILL),
        code_hurried: count(HURRIED).map(|hurried| hurried != 0),
        ..row
    }
}

fn rows_of(node: &NodeInfo) -> impl Iterator<Item = DeviceRow> {
    node.devices.iter().map(|device| DeviceRow {
        node: node.name.clone(),
        device: device.index,
        kind: device.kind,
        lost: node.devices_lost.contains(&device.index),
        workers: device.workers,
        memory_bytes: device.memory_bytes,
        gpus: device.gpus.clone(),
        code_changes: None,
        code_standstill_ns: None,
        code_hurried: None,
    })
}

/// Devices as a table.
pub fn table(rows: &[DeviceRow]) -> String {
    table_of(rows, |_| false)
}

/// `is_safe` says whether the row of an index is in safe mode.
fn table_of(rows: &[DeviceRow], is_safe: impl Fn(usize) -> bool) -> String {
    let mut table = Table::new(&[
        "NODE",
        "DEVICE",
        "KIND",
        "STATE",
        "WORKERS",
        "MEMORY",
        "HARDWARE",
        "NVLINKS",
        "CODE CHANGES",
        "STOOD STILL",
    ]);
    for (at, row) in rows.iter().enumerate() {
        let running = if is_safe(at) { "safe mode" } else { "up" };
        table.row([
            row.node.clone(),
            row.device.to_string(),
            kind(row.kind).to_owned(),
            if row.lost { "lost" } else { running }.to_owned(),
            row.workers.to_string(),
            memory(row.memory_bytes),
            hardware(&row.gpus),
            nvlinks(row.device, &row.gpus),
            code_changes(row),
            row.code_standstill_ns
                .map_or_else(|| "-".to_owned(), |ns| format!("{}.{} ms", ns / 1_000_000, ns / 100_000 % 10)),
        ]);
    }
    table.render()
}

/// A device in a few words.
pub fn words(device: &DeviceReport, lost: bool) -> String {
    let mut text = format!("{} {} workers", kind(device.kind), device.workers);
    if !device.gpus.is_empty() {
        text += &format!(" on {}", hardware(&device.gpus));
    }
    match nvlinks(device.index, &device.gpus).as_str() {
        "-" => {}
        links => text += &format!(", {links} NVLinks between them"),
    }
    if lost { text + " (lost)" } else { text }
}

fn code_changes(row: &DeviceRow) -> String {
    let hurried = if row.code_hurried == Some(true) { ", optimising" } else { "" };
    row.code_changes.map_or_else(|| "-".to_owned(), |changes| thousands(changes) + hurried)
}

fn kind(kind: DeviceKind) -> &'static str {
    match kind {
        DeviceKind::Cpu => "cpu",
        DeviceKind::Gpu => "gpu",
    }
}

fn memory(bytes: u64) -> String {
    match bytes {
        0 => "-".to_owned(),
        bytes if bytes < 1 << 30 => format!("{} MiB", bytes >> 20),
        bytes => format!("{} GiB", bytes >> 30),
    }
}

/// The GPUs of a device; alike ones are counted.
fn hardware(gpus: &[GpuReport]) -> String {
    let mut kinds: Vec<(String, u32)> = Vec::new();
    for gpu in gpus {
        let text = format!("{} (sm_{}, {})", gpu.name, gpu.architecture, memory(gpu.memory_bytes));
        match kinds.iter_mut().find(|(known, _)| *known == text) {
            Some((_, count)) => *count += 1,
            None => kinds.push((text, 1)),
        }
    }
    let each = |(text, count): (String, u32)| if count > 1 { format!("{count} x {text}") } else { text };
    match kinds.is_empty() {
        true => "-".to_owned(),
        false => kinds.into_iter().map(each).collect::<Vec<_>>().join(", "),
    }
}

/// NVLinks between each two GPUs of a device: a number, or the least and the most; `-` if there are no two, or nobody knows of some.
fn nvlinks(device: u16, gpus: &[GpuReport]) -> String {
    // Without access to each other two GPUs have no link that anybody could use.
    let between = |at: usize, other: usize| {
        let there = gpus[at].links.iter().find(|link| (link.device, usize::from(link.gpu)) == (device, other));
        there.map_or(Some(0), |link| link.nvlinks)
    };
    let pairs = (0..gpus.len()).flat_map(|at| (at + 1..gpus.len()).map(move |other| (at, other)));
    let counts: Option<Vec<u16>> = pairs.map(|(at, other)| between(at, other)).collect();
    let counts = counts.unwrap_or_default();
    match (counts.iter().min(), counts.iter().max()) {
        (Some(least), Some(most)) if least == most => most.to_string(),
        (Some(least), Some(most)) => format!("{least}-{most}"),
        _ => "-".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_proto::control::LinkReport;

    use super::*;

    fn gpu(uuid: &str, links: &[(u16, u16, Option<u16>)]) -> GpuReport {
        GpuReport {
            name: "NVIDIA H200".into(),
            uuid: uuid.into(),
            architecture: 90,
            multiprocessors: 132,
            memory_bytes: 141 << 30,
            links: links.iter().map(|&(device, gpu, nvlinks)| LinkReport { device, gpu, nvlinks }).collect(),
        }
    }

    #[test]
    fn each_device_gets_the_metrics_of_its_own_place() {
        let page = "ringfleet_device_code_changes_total{device=\"0\"} 1\nringfleet_device_code_changes_total{device=\"2\"} 7\n";
        let metrics = Metrics::parse(page);
        let node = |device| {
            let row = DeviceRow {
                node: "n1".into(),
                device,
                kind: DeviceKind::Gpu,
                lost: false,
                workers: 1,
                memory_bytes: 0,
                gpus: vec![],
                code_changes: None,
                code_standstill_ns: None,
                code_hurried: None,
            };
            let row = with_metrics(row, Some(&metrics));
            (row.code_changes, row.code_standstill_ns)
        };
        assert_eq!([node(0), node(1), node(2)], [(Some(1), None), (Some(7), None), (None, None)]);
    }

    #[test]
    fn each_gpu_is_shown_with_the_capabilities_that_its_node_reports() {
        let metrics = Metrics::parse(
            "ringfleet_gpu_info{clusters=\"true\",confidential_computing=\"true\",formats=\"F16 BF16\",\
             launch_control=\"false\",nvlink_generation=\"4.0\",uuid=\"GPU-b\"} 1",
        );
        let device = |gpus| {
            let row = DeviceRow {
                node: "n1".into(),
                device: 0,
                kind: DeviceKind::Gpu,
                lost: false,
                workers: 1,
                memory_bytes: 0,
                gpus,
                code_changes: None,
                code_standstill_ns: None,
                code_hurried: None,
            };
            [Device::new(row, Some(&metrics))]
        };
        let pair = device(vec![gpu("GPU-a", &[]), gpu("GPU-b", &[])]);
        let text = tables(&pair).split_whitespace().collect::<Vec<_>>().join(" ");
        let expected = "NODE DEVICE GPU CAPABILITIES n1 0 0 - \
                        n1 0 1 F16 BF16, clusters, no launch control, NVLink 4.0, confidential computing on";
        assert!(text.ends_with(expected), "{text}");
        let json = serde_json::to_value(&pair[0]).expect("plain data");
        assert!(json["node"] == "n1" && json["capabilities"]["GPU-b"]["nvlink_generation"] == "4.0", "{json}");
        assert!(!tables(&device(vec![])).contains("CAPABILITIES"));
    }

    #[test]
    fn only_the_device_of_a_gpu_in_safe_mode_says_so() {
        let metrics = Metrics::parse(
            r#"ringfleet_gpu_safe_mode_info{cause="hang",device="gpu-3",uuid="GPU-b",why="worker 7"} 1"#,
        );
        let devices = [(0, "GPU-a"), (1, "GPU-b")].map(|(device, uuid)| {
            let row = DeviceRow {
                node: "n1".into(),
                device,
                kind: DeviceKind::Gpu,
                lost: false,
                workers: 1,
                memory_bytes: 0,
                gpus: vec![gpu(uuid, &[])],
                code_changes: None,
                code_standstill_ns: None,
                code_hurried: None,
            };
            Device::new(row, Some(&metrics))
        });
        let text = tables(&devices).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(text.contains("n1 0 gpu up 1") && text.contains("n1 1 gpu safe mode 1"), "{text}");
        assert!(text.ends_with("IN SAFE MODE n1 1 gpu-3 after a hang: worker 7"), "{text}");
        assert!(!tables(&devices[..1]).contains("SAFE MODE"));
        let json = serde_json::to_value(&devices).expect("plain data");
        let safe = serde_json::json!([{ "name": "gpu-3", "uuid": "GPU-b", "cause": "hang", "why": "worker 7" }]);
        assert_eq!([&json[0]["safe_mode"], &json[1]["safe_mode"]], [&serde_json::json!([]), &safe]);
    }

    #[test]
    fn devices_are_shown_with_their_gpus_and_the_nvlinks_between_them() {
        let row = |device, gpus: Vec<GpuReport>| DeviceRow {
            node: "n1".into(),
            device,
            kind: if gpus.is_empty() { DeviceKind::Cpu } else { DeviceKind::Gpu },
            lost: device == 2,
            workers: 8,
            memory_bytes: if gpus.is_empty() { 0 } else { 70 << 30 },
            gpus,
            code_changes: (device == 0).then_some(3),
            code_standstill_ns: (device == 0).then_some(4_560_000),
            code_hurried: Some(device == 0),
        };
        let pair = vec![gpu("GPU-a", &[(0, 1, Some(18)), (1, 0, Some(2))]), gpu("GPU-b", &[(0, 0, Some(18))])];
        let rows = [row(0, pair.clone()), row(1, vec![gpu("GPU-c", &[(0, 0, Some(2))])]), row(2, vec![])];
        let text = table(&rows);
        let cells = |line: usize| -> Vec<&str> {
            text.lines().nth(line).expect("a line").split("  ").map(str::trim).filter(|c| !c.is_empty()).collect()
        };
        assert_eq!(
            cells(1),
            [
                "n1",
                "0",
                "gpu",
                "up",
                "8",
                "70 GiB",
                "2 x NVIDIA H200 (sm_90, 141 GiB)",
                "18",
                "3, optimising",
                "4.5 ms"
            ]
        );
        assert_eq!(cells(2)[6..], ["NVIDIA H200 (sm_90, 141 GiB)", "-", "-", "-"]);
        assert_eq!(cells(3), ["n1", "2", "cpu", "lost", "8", "-", "-", "-", "-", "-"]);
        let mut three = pair;
        three.push(gpu("GPU-d", &[(0, 0, Some(4))]));
        assert_eq!(nvlinks(0, &three), "0-18");
        let unknown = vec![gpu("GPU-a", &[(0, 1, None)]), gpu("GPU-b", &[(0, 0, None)])];
        assert_eq!(nvlinks(0, &unknown), "-", "without NVML nobody knows");
        let report = DeviceReport { index: 0, kind: DeviceKind::Gpu, workers: 8, memory_bytes: 0, gpus: three };
        assert_eq!(
            words(&report, true),
            "gpu 8 workers on 3 x NVIDIA H200 (sm_90, 141 GiB), 0-18 NVLinks between them (lost)"
        );
        assert_eq!(words(&DeviceReport { gpus: vec![], kind: DeviceKind::Cpu, ..report }, false), "cpu 8 workers");
    }
}
