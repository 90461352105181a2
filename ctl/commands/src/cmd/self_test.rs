//! `ringfleet doctor --self-test`: runs every path of each device, and compares the results with CPU workers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use clap::Args;
use clap::builder::PossibleValuesParser;
use ringfleet_actor::TypeRegistry;
use ringfleet_actor::loaded::ActorType;
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::CpuDeviceConfig;
use ringfleet_gpu::cuda::doctor::Report;
use ringfleet_gpu::process::self_test::{Outcome, SelfTest, Verdict, path_names};
use ringfleet_gpu::process::{GpuConfig, Launch, Wanted};
use ringfleet_node::DeviceConfig;
use serde::Serialize;

use crate::app::App;
use crate::devices::{Defaults, DeviceList, Fabric, OWN_PROGRAM};
use crate::error::{CtlError, CtlResult};
use crate::out::{self, Table};
use crate::settings::cubin_cache;

const ATTEMPT: &str = "running the self-test";
const PATH_DEADLINE: Duration = Duration::from_secs(120);
/// The variables that a report shows. None of them holds a secret.
const SWITCH_PREFIXES: [&str; 4] = ["RINGFLEET_GPU_", "RINGFLEET_NVSHMEM", "RINGFLEET_KERNELS", "NVSHMEM_"];
const CUDA_VARIABLES: [&str; 5] = [
    "CUDA_VISIBLE_DEVICES",
    "CUDA_DEVICE_ORDER",
    "CUDA_LAUNCH_BLOCKING",
    "CUDA_DEVICE_MAX_CONNECTIONS",
    "CUDA_MODULE_LOADING",
];

/// The flags of the self-test.
#[derive(Clone, Debug, Default, Args)]
pub struct SelfTestArgs {
    /// Run a short workload through every path of each device, and compare the results with CPU workers.
    #[arg(long)]
    pub self_test: bool,
    /// Run only these paths of the self-test, separated by commas.
    #[arg(long, value_name = "PATHS", value_delimiter = ',', requires = "self_test")]
    #[arg(value_parser = PossibleValuesParser::new(path_names()))]
    pub only: Vec<String>,
    /// Time for the workload of one path, without builds [default: 2m].
    #[arg(long, value_name = "TIME", value_parser = crate::args::duration, requires = "self_test")]
    pub path_deadline: Option<Duration>,
}

/// `doctor`'s report with one more field.
#[derive(Debug, Serialize)]
struct Tested<'a> {
    #[serde(flatten)]
    machine: &'a Report,
    self_test: Summary,
}

#[derive(Debug, Serialize)]
struct Summary {
    passed: bool,
    version: &'static str,
    device_layout: String,
    system: String,
    switches: BTreeMap<String, String>,
    results: Vec<Row>,
}

#[derive(Debug, Serialize)]
struct Row {
    device: String,
    #[serde(flatten)]
    outcome: Outcome,
}

/// Tests the devices, and prints the results behind the report on the machine. `heading` is that report as text.
pub(super) fn run(
    app: &App,
    args: &SelfTestArgs,
    (list, fabric): (&DeviceList, Fabric),
    machine: &Report,
    heading: &str,
) -> CtlResult {
    let types = TypeRegistry::new(app.types.iter().copied()).map_err(|error| CtlError::usage(ATTEMPT, error))?;
    let (deadline, clock): (_, Arc<dyn Clock>) = (args.path_deadline.unwrap_or(PATH_DEADLINE), Arc::new(SystemClock));
    let mut results = Vec::new();
    for (device, launches, wanted) in devices(list, fabric, &machine.usable) {
        let test = SelfTest { launches, wanted, types: types.iter().collect(), deadline };
        let is_chosen = |path: &&str| args.only.is_empty() || args.only.iter().any(|only| only == path);
        let paths: Vec<&str> = test.paths().filter(is_chosen).collect();
        if let Err(error) = build(&test, &device, &paths, &[]) {
            // The path that needs the kernel builds it again, and has the verdict.
            out::say(format_args!("warning: {error}"));
        }
        for path in paths {
            let outcome = test.run(path, &clock);
            out::say(format_args!("{device} {path}: {}", outcome.verdict));
            results.push(Row { device: device.clone(), outcome });
        }
    }
    let failed: Vec<String> = results
        .iter()
        .filter(|row| row.outcome.verdict.is_failure())
        .map(|row| format!("{} {}", row.device, row.outcome.path))
        .collect();
    let has_run = results.iter().any(|row| row.outcome.verdict != Verdict::Skipped);
    let self_test = Summary {
        passed: has_run && failed.is_empty(),
        version: env!("CARGO_PKG_VERSION"),
        device_layout: format!("{:#018x}", ringfleet_abi::LAYOUT_HASH),
        system: system(),
        switches: switches(),
        results,
    };
    out::print(app.global.output, &Tested { machine, self_test }, |it| format!("{heading}\n{}", table(&it.self_test)))?;
    match (has_run, failed.is_empty()) {
        (true, true) => Ok(()),
        (true, false) => Err(CtlError::failed(ATTEMPT, format!("failed: {}", failed.join(", ")))),
        (false, _) => Err(CtlError::failed(ATTEMPT, "these devices have none of the chosen paths")),
    }
}

/// Builds side by side the kernels that a GPU needs for these paths of the self-test, and for a set of each of these types alone.
///
/// # Errors
/// The GPU cannot be used, or a kernel was not built.
pub fn build_kernels(app: &App, gpu: u32, paths: &[&str], alone: &[&str]) -> CtlResult {
    let types = TypeRegistry::new(app.types.iter().copied()).map_err(|error| CtlError::usage(ATTEMPT, error))?;
    devices(&DeviceList::auto(), Fabric::default(), &[gpu]).into_iter().try_for_each(|(device, launches, wanted)| {
        let test = SelfTest { launches, wanted, types: types.iter().collect(), deadline: PATH_DEADLINE };
        build(&test, &device, paths, alone)
    })
}

/// Does nothing for CPU workers, and for a group, which has only one kernel.
fn build(test: &SelfTest, device: &str, paths: &[&str], alone: &[&str]) -> CtlResult {
    let Some(gpu) = device.strip_prefix("gpu-").and_then(|ordinal| ordinal.parse().ok()) else { return Ok(()) };
    let alone = alone.iter().filter_map(|name| test.types.iter().find(|ty| ty.name == *name));
    let kernels: Vec<_> = test.kernels(paths).chain(alone.map(|ty| vec![ActorType::Linked(ty)])).collect();
    let (attempt, failed) = (format!("building the kernels of {device}"), Mutex::new(Vec::new()));
    let built = |types: &str, outcome: Result<f64, _>| match outcome {
        Ok(seconds) => out::say(format_args!("{device}: built the kernel of {types} in {seconds:.1} s")),
        Err(error) => failed.lock().unwrap_or_else(PoisonError::into_inner).push(format!("{types}: {error}")),
    };
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    test.build_kernels((gpu, &cubin_cache()), &kernels, &clock, built)
        .map_err(|error| CtlError::failed(&attempt, error))?;
    let failed = failed.into_inner().unwrap_or_else(PoisonError::into_inner);
    if failed.is_empty() { Ok(()) } else { Err(CtlError::failed(attempt, failed.join("; "))) }
}

/// Every device alone, and then every group. CPU workers run in a process, like a GPU.
fn devices(list: &DeviceList, fabric: Fabric, usable: &[u32]) -> Vec<(String, Vec<Launch>, Wanted)> {
    let (cpu, gpu, program) = (CpuDeviceConfig::DEFAULT, GpuConfig::DEFAULT, OWN_PROGRAM.into());
    let (mut alone, mut groups) = (Vec::new(), Vec::new());
    for config in list.in_processes(usable).configs(&Defaults { cpu, gpu, fabric, program, cache: None }, Vec::new) {
        match config {
            DeviceConfig::Process { name, launch, wanted } => alone.push((name, vec![launch], wanted)),
            DeviceConfig::Group { members, wanted } => {
                let single = |(name, launch)| (name, vec![launch], Wanted::Gpu(GpuConfig::DEFAULT));
                alone.extend(members.iter().cloned().map(single));
                let (names, launches): (Vec<_>, Vec<_>) = members.into_iter().unzip();
                groups.push((names.join(","), launches, Wanted::Gpu(wanted)));
            }
            DeviceConfig::Cpu(_) => unreachable!("every device is in a process"),
        }
    }
    alone.extend(groups);
    alone
}

fn system() -> String {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    format!("{} {} {}, {cores} cores", std::env::consts::OS, release.trim(), std::env::consts::ARCH)
}

fn switches() -> BTreeMap<String, String> {
    let all = std::env::vars_os().map(|(name, value)| (name.display().to_string(), value.display().to_string()));
    all.filter(|(name, _)| CUDA_VARIABLES.contains(&&**name) || SWITCH_PREFIXES.iter().any(|it| name.starts_with(it)))
        .collect()
}

fn table(summary: &Summary) -> String {
    let mut table = Table::new(&["DEVICE", "PATH", "VERDICT", "MESSAGES/S", "SECONDS", "SEEN"]);
    for Row { device, outcome } in &summary.results {
        let evidence = outcome.evidence.map(|it| format!("{} {}", out::thousands(it.count), it.counted));
        table.row([
            device.clone(),
            outcome.path.to_owned(),
            outcome.verdict.to_string(),
            outcome.messages_per_second.map_or("-".to_owned(), |rate| out::thousands(rate as u64)),
            format!("{:.1}", outcome.seconds),
            outcome.reason.clone().or(evidence).unwrap_or_default(),
        ]);
    }
    let count = |is_it: fn(Verdict) -> bool| summary.results.iter().filter(|row| is_it(row.outcome.verdict)).count();
    let (passed, skipped) = (count(|it| it == Verdict::Passed), count(|it| it == Verdict::Skipped));
    format!(
        "{}\n{passed} passed, {} failed, {skipped} skipped\n",
        table.render().trim_end(),
        count(Verdict::is_failure)
    )
}
