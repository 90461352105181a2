//! The subcommands of `ringfleet bench`, and the flags and report of `bench device`.

use std::sync::Arc;

use clap::{Args, Subcommand};
use ringfleet_actor::TypeRegistry;
use ringfleet_commands::app::App;
use ringfleet_commands::cmd::boxed::Running;
use ringfleet_commands::devices::{Defaults, DeviceList, Fabric, OWN_PROGRAM};
use ringfleet_commands::out::{self, Table, thousands};
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_config::traces;
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::cuda::baseline;
use ringfleet_gpu::process::{GpuConfig, GroupDevice, Kind, ProcessDevice, Wanted, start_group};
use ringfleet_gpu::{CpuDevice, CpuDeviceConfig, Device};
use ringfleet_node::DeviceConfig;
use serde::Serialize;

use crate::device::{self, Plan, Rig, Row};

/// The verbs of `bench`.
#[derive(Debug, Subcommand)]
pub enum BenchVerb {
    /// Run the self-test and the main benchmarks within a time limit, and write one file to attach to an issue.
    Report(crate::report::ReportArgs),
    /// Build the kernels of `bench report` side by side. Started by that command.
    #[command(hide = true)]
    Kernels(crate::report::KernelsArgs),
    /// Run a command that ends when its parent does. Started by `bench report`.
    #[command(hide = true)]
    Tied(crate::report::TiedArgs),
    /// Measure 80-byte events through a journal, windows and a model into a durable topic, with the CPU time of each stage.
    Features(crate::features::FeaturesArgs),
    /// Benchmark one device: throughput, latency, ingress and egress, capture and restore, copies between GPUs.
    Device(DeviceArgs),
    /// Measure checked rates and open-loop latency through real clients and nodes, on temporary local clusters.
    Cluster(crate::cluster::ClusterArgs),
    /// Run transfers on the current cluster and check that no money is lost. Resets the accounts of the set `bank`.
    Bank(crate::bank::BankArgs),
    /// Measure `load` and `export` against the Rust client, on a temporary local cluster.
    Files(crate::files::FilesArgs),
    /// Measure live migration on a temporary local cluster: pause, effect on other shards, drain rate.
    Migrate(crate::migrate::MigrateArgs),
    /// Measure checkpoints, the journal and a recovery on temporary local clusters, against volatile sets.
    Durability(crate::durability::DurabilityArgs),
    /// Measure five NEXMark queries on a temporary local cluster, in events per second and per CPU second.
    #[cfg(feature = "demo")]
    Nexmark(crate::nexmark::NexmarkArgs),
    /// Measure scoring with trees and a network, from clients to alerts and inside a device, and the pause for a new table.
    Score(crate::score::ScoreArgs),
    /// Measure the time from starting a cluster to the first answers of three actor types, with and without a prebuilt kernel.
    Start(crate::start::StartArgs),
    /// Measure what a durable topic costs at a checkpoint every second, and the memory of its backlog.
    Topics(crate::topics::TopicsArgs),
    /// Measure what tenant checks cost, and how a tenant fares beside one that sends ten times its rate limit.
    Tenants(crate::tenants::TenantsArgs),
    /// Measure a sample application on a temporary local cluster, against its plain serial reference.
    #[cfg(feature = "demo")]
    App(crate::app::AppArgs),
    /// Measure Flight's DoPut and DoGet against the Rust client, on a temporary local cluster.
    #[cfg(feature = "grpc")]
    Flight(crate::flight::FlightArgs),
}

/// Arguments of `bench device`.
#[derive(Debug, Args)]
pub struct DeviceArgs {
    /// Device to measure, as in `node --devices`; gpu:0,1 counts as one. `auto` picks a GPU, or else CPU threads in a device process.
    #[arg(long, value_name = "LIST", default_value = "auto")]
    pub devices: DeviceList,
    /// How the GPUs of a group share memory, as in `node --fabric`.
    #[arg(long, value_enum, default_value_t)]
    pub fabric: Fabric,
    /// Worker threads of a CPU device, unless --devices gives a number.
    #[arg(long, value_name = "N", default_value_t = 2)]
    pub workers: u16,
    /// Actor counts to measure [default: 1024 to 16777216 on a GPU, to 1048576 on a CPU].
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub actors: Vec<u64>,
    /// Percentages of messages to send to another GPU, or on one device to another worker [default: 0,10,50,100 on several GPUs].
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = clap::value_parser!(u8).range(..=100))]
    pub remote: Vec<u8>,
    /// Approximate duration of each throughput measurement, in milliseconds.
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..=60_000))]
    pub millis: Option<u64>,
    /// GPU memory for actors, in MiB [default: half of the free memory, at most 128 GiB].
    #[arg(long, value_name = "MIB")]
    pub arena_mib: Option<u64>,
    /// Run tiny workloads, to try the command. Their rates mean nothing.
    #[arg(long)]
    pub quick: bool,
}

/// What was measured on what.
#[derive(Debug, Serialize)]
struct Outcome {
    device: String,
    workers: u16,
    driver_version: u32,
    version: &'static str,
    rows: Vec<Row>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tracing: Option<Tracing>,
    /// Why there are no more rows, if some are missing.
    #[serde(skip)]
    cut_short: Option<String>,
}

/// What `RINGFLEET_TRACE_ONE_IN` has caused.
#[derive(Debug, Serialize)]
struct Tracing {
    one_in: u32,
    span_bytes: u64,
    spans_lost: u64,
}

impl BenchVerb {
    /// The size of the runtime, where a benchmark's published figures fix it.
    #[must_use]
    pub const fn threads(&self) -> Option<usize> {
        match self {
            Self::Features(_) | Self::Score(_) | Self::Start(_) | Self::Topics(_) | Self::Tenants(_) => Some(2),
            #[cfg(feature = "demo")]
            Self::App(_) => Some(2),
            #[cfg(feature = "grpc")]
            Self::Flight(_) => Some(2),
            _ => None,
        }
    }
}

/// Starts a benchmark. Boxed, so that all of them compile in this crate.
pub fn start(app: &App, verb: BenchVerb) -> Running<'_> {
    Box::pin(async move {
        match &verb {
            BenchVerb::Report(args) => crate::report::run(app, args).await,
            BenchVerb::Kernels(args) => crate::report::build_kernels(app, args),
            BenchVerb::Tied(args) => crate::report::run_tied(args),
            BenchVerb::Features(args) => crate::features::run(app, args).await,
            BenchVerb::Device(args) => run_device(app, args),
            BenchVerb::Cluster(args) => crate::cluster::run(app, args).await,
            BenchVerb::Bank(args) => crate::bank::run(app, args).await,
            BenchVerb::Files(args) => crate::files::run(app, args).await,
            BenchVerb::Migrate(args) => crate::migrate::run(app, args).await,
            BenchVerb::Durability(args) => crate::durability::run(app, args).await,
            #[cfg(feature = "demo")]
            BenchVerb::Nexmark(args) => crate::nexmark::run(app, args).await,
            BenchVerb::Score(args) => crate::score::run(app, args).await,
            BenchVerb::Start(args) => crate::start::run(app, args).await,
            BenchVerb::Topics(args) => crate::topics::run(app, args).await,
            BenchVerb::Tenants(args) => crate::tenants::run(app, args).await,
            #[cfg(feature = "demo")]
            BenchVerb::App(args) => crate::app::run(app, args).await,
            #[cfg(feature = "grpc")]
            BenchVerb::Flight(args) => crate::flight::run(app, args).await,
        }
    })
}

/// Runs `bench device`.
pub fn run_device(app: &App, args: &DeviceArgs) -> CtlResult {
    let attempt = "measuring the device";
    let outcome = measure(app, args, traces::sampling()?).map_err(|cause| CtlError::failed(attempt, cause))?;
    out::print(app.global.output, &outcome, table)?;
    if let Some(cause) = outcome.cut_short {
        return Err(CtlError::failed(attempt, cause));
    }
    let wrong: Vec<&str> = outcome.rows.iter().filter(|row| !row.is_ok()).map(|row| row.what.as_str()).collect();
    if wrong.is_empty() {
        return Ok(());
    }
    Err(CtlError::failed(attempt, format!("count checks failed: {}", wrong.join(", "))))
}

fn measure(app: &App, args: &DeviceArgs, trace_one_in: u32) -> Result<Outcome, String> {
    if let Some(wrong) = args.actors.iter().find(|count| !(1..=1 << 30).contains(*count)) {
        return Err(format!("{wrong} actors; 1 to {} are possible", 1_u64 << 30));
    }
    let clock = Arc::new(SystemClock);
    let types = TypeRegistry::new(app.types.iter().copied()).map_err(|error| error.to_string())?;
    let table: Vec<_> = types.iter().collect();
    let defaults = Defaults {
        cpu: CpuDeviceConfig { workers: args.workers, ..CpuDeviceConfig::DEFAULT },
        gpu: GpuConfig { arena_bytes: args.arena_mib.map(|mib| mib << 20), ..GpuConfig::DEFAULT },
        fabric: args.fabric,
        program: OWN_PROGRAM.into(),
        cache: None,
    };
    let (chosen, gpu) = args.devices.for_bench(&defaults).ok_or("no device was named")?;
    let gpus = if let DeviceConfig::Group { members, .. } = &chosen { members.len() as u16 } else { 1 };
    // Before a kernel occupies the GPUs.
    let mut rows = match gpu {
        Some(first) => {
            let others = args.devices.gpus().into_iter().filter(|other| *other != first);
            let gpus: Vec<u32> = std::iter::once(first).chain(others).collect();
            device::peer_rows(&gpus, &*clock).map_err(|error| error.to_string())?
        }
        None => Vec::new(),
    };
    let (device, name, driver_version, wanted): (Box<dyn Device>, _, _, _) = match chosen {
        DeviceConfig::Cpu(config) => {
            let device = CpuDevice::start(&config, &table, clock.clone()).map_err(|error| chain(&error))?;
            (Box::new(device), "threads of this process".to_owned(), 0, Wanted::Cpu(config))
        }
        DeviceConfig::Process { launch, wanted, .. } => {
            let device = ProcessDevice::start(launch, &wanted, &table, clock.clone()).map_err(|error| chain(&error))?;
            let facts = device.facts().clone();
            let name = match facts.kind {
                Kind::Cpu => "threads of a device process".to_owned(),
                Kind::Gpu => format!("{} {}", facts.name, facts.uuid),
            };
            (Box::new(device), name, facts.driver_version, wanted)
        }
        DeviceConfig::Group { members, wanted } => {
            let launches = members.into_iter().map(|(_, launch)| launch).collect();
            let timer: Arc<dyn Clock> = clock.clone();
            let members = start_group(launches, &wanted, &table, &timer).map_err(|error| chain(&error))?;
            let facts: Vec<_> = members.iter().map(|member| member.facts().clone()).collect();
            let name = facts.iter().map(|facts| format!("{} {}", facts.name, facts.uuid)).collect::<Vec<_>>();
            (
                Box::new(GroupDevice::new(members.into_iter().map(Box::new))),
                name.join(" + "),
                facts[0].driver_version,
                Wanted::Gpu(wanted),
            )
        }
    };
    let workers = device.workers();
    let per_second = if wanted.kind() == Kind::Gpu { 5_000_000_000 } else { 4_000_000 };
    let mut plan = Plan::for_device(per_second, u64::from(workers) * u64::from(wanted.spill_slots()), gpus);
    if args.quick {
        plan = Plan { actors: vec![256], others: 4096, millis: 20, asks: 20, through: 2048, hops: 50, ..plan };
        plan.in_flight = plan.in_flight.min(256);
    }
    if !args.remote.is_empty() {
        if workers == 1 {
            return Err("--remote needs two workers or more; this device has one".into());
        }
        plan.remote_percents.clone_from(&args.remote);
    }
    if !args.actors.is_empty() {
        plan.actors.clone_from(&args.actors);
    }
    if let Some(millis) = args.millis {
        plan = plan.lasting(millis);
    }
    let mut rig = Rig::new(device, types, clock.clone()).tracing_one_in(trace_one_in);
    let note = |what: &str| tracing::info!(target: "ringfleet::cmd::bench", %what, "measuring");
    let measured = device::run(&mut rig, &plan, &mut rows, note)
        .and_then(|()| device::tiers::run(&mut rig, &plan, wanted.kind() == Kind::Gpu, &mut rows, note));
    let (bytes, lost) = rig.spans;
    let tracing = (trace_one_in != 0).then_some(Tracing { one_in: trace_one_in, span_bytes: bytes, spans_lost: lost });
    let stopped = rig.stop();
    let mut ended = measured.and(stopped).map_err(|error| error.to_string());
    if let (Ok(()), Some(gpu)) = (&ended, gpu) {
        ended = launches(gpu, &*clock, &mut rows);
    }
    let version = env!("CARGO_PKG_VERSION");
    Ok(Outcome { device: name, workers, driver_version, version, rows, tracing, cut_short: ended.err() })
}

/// What users do today instead of a message, on the same GPU, which nobody else uses now.
fn launches(gpu: u32, clock: &dyn Clock, rows: &mut Vec<Row>) -> Result<(), String> {
    let times = baseline::measure(gpu, clock).map_err(|error| error.to_string())?;
    rows.push(Row::times("launch and synchronise", None, times.launch_us, "ok".into()));
    rows.push(Row::times("graph launch and synchronise", None, times.graph_us, "ok".into()));
    Ok(())
}

fn table(outcome: &Outcome) -> String {
    let mut table = Table::new(&["WHAT", "ACTORS", "COUNT", "MSG/S", "P50 US", "P99 US", "CHECK"]);
    let cell = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| format!("{value:.2}"));
    for row in &outcome.rows {
        table.row([
            row.what.clone(),
            row.actors.map_or_else(|| "-".to_owned(), thousands),
            thousands(row.count),
            row.per_second.map_or_else(|| "-".to_owned(), |rate| format!("{:.2} M", rate / 1e6)),
            cell(row.p50_us),
            cell(row.p99_us),
            row.check.clone(),
        ]);
    }
    let tracing = outcome.tracing.as_ref().map_or_else(String::new, |Tracing { one_in, span_bytes, spans_lost }| {
        format!(", one message in {one_in} traced ({span_bytes} bytes of spans, {spans_lost} spans lost)")
    });
    format!("{}, {} workers{tracing}\n{}", outcome.device, outcome.workers, table.render())
}
