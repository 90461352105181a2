//! `ringfleet bench start`: the time from starting a cluster to the first answers of three actor types.

use std::net::Ipv4Addr;
use std::path::Path;

use clap::Args;
use ringfleet_actors::counter::{Count, Counter, Read};
use ringfleet_actors::echo::{Echo, Ping, Pong};
use ringfleet_actors::hop::{Hop, Hops, HopsAsked};
use ringfleet_commands::app::App;
use ringfleet_commands::cmd::apply::apply;
use ringfleet_commands::devices::{DeviceList, devices_of_nodes};
use ringfleet_commands::out::{self, Table};
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_env::Env;
use ringfleet_gpu::cuda::look::look;
use ringfleet_gpu::cuda::prebuilt;
use ringfleet_gpu::cuda::start::Source;
use ringfleet_local::cluster::{Host, LocalConfig};
use ringfleet_proto::control::ActorSet;
use serde::Serialize;

use crate::testbed::{STEP_TIMEOUT, Testbed};

const ATTEMPT: &str = "measuring the start";
const TYPES: [&str; 3] = ["echo", "counter", "hop"];

/// Arguments of `bench start`.
#[derive(Clone, Debug, Args)]
pub struct StartArgs {
    /// Devices of the node: auto (a GPU if there is one), or a list as for `node --devices`.
    #[arg(long, value_name = "LIST", default_value = "auto")]
    devices: String,
}

#[derive(Debug, Default, Serialize)]
struct Report {
    rows: Vec<Row>,
}

/// Times count from before the cluster's certificates are made.
#[derive(Debug, Serialize)]
struct Row {
    row: &'static str,
    devices: String,
    ready_seconds: f64,
    first_answer_seconds: f64,
    /// The part of `ready_seconds` in which the slowest GPU got its first kernel.
    kernel_seconds: Option<f64>,
    optimised_seconds: Option<f64>,
}

/// One start of a cluster.
struct Case<'a> {
    row: &'static str,
    devices: &'a str,
    cache: &'a Path,
    kernels: &'a Path,
    /// Where the first kernel of each GPU must come from.
    source: Option<Source>,
}

fn failed(error: impl std::error::Error) -> CtlError {
    CtlError::failed(ATTEMPT, chain(&error))
}

/// Measures the rows and prints them, also those before a failure.
pub async fn run(app: &App, args: &StartArgs) -> CtlResult {
    if let Some(missing) = TYPES.iter().find(|name| app.types.iter().all(|linked| linked.name != **name)) {
        let cause = format!("this build lacks the actor type {missing}; use the stock `ringfleet` program");
        return Err(CtlError::usage(ATTEMPT, cause));
    }
    let devices = devices_of_nodes(&args.devices, 1)?.pop().unwrap_or_else(|| "cpu:2".to_owned());
    let mut report = Report::default();
    let ended = measure(app, &devices, &mut report.rows).await;
    out::print(app.global.output, &report, table)?;
    ended
}

async fn measure(app: &App, devices: &str, rows: &mut Vec<Row>) -> CtlResult {
    let gpus = devices.parse::<DeviceList>().map_err(|cause| CtlError::usage(ATTEMPT, cause))?.gpus();
    let folder = tempfile::Builder::new().prefix("ringfleet-bench-").tempdir().map_err(failed)?;
    let [cache, other_cache, kernels] = ["cache", "other-cache", "kernels"].map(|name| folder.path().join(name));
    let threads = if gpus.is_empty() { devices } else { "cpu:2" };
    let case = |row, source| Case { row, devices, cache: &cache, kernels: &kernels, source };
    rows.push(start(&app.env, Case { devices: threads, ..case("cpu", None) }).await?);
    if gpus.is_empty() {
        out::say("the rows cold, cached and prebuilt need a GPU");
        return Ok(());
    }
    rows.push(start(&app.env, case("cold", Some(Source::Built))).await?);
    rows.push(start(&app.env, case("cached", Some(Source::Cached))).await?);
    std::fs::create_dir(&kernels).map_err(failed)?;
    for gpu in look().gpus.iter().filter(|gpu| gpus.contains(&gpu.ordinal)) {
        prebuilt::build(&kernels, gpu.capability).map_err(failed)?;
    }
    rows.push(start(&app.env, Case { cache: &other_cache, ..case("prebuilt", Some(Source::Prebuilt)) }).await?);
    Ok(())
}

async fn start(env: &Env, case: Case<'_>) -> CtlResult<Row> {
    let configure = |config: &mut LocalConfig| {
        config.devices = vec![case.devices.to_owned()];
        config.node_args = vec!["--cubin-cache".to_owned(), case.cache.display().to_string()];
        // NVRTC has a cache of its own, in the driver's folder.
        let kernels = format!("{}={}", prebuilt::FOLDER_VARIABLE, case.kernels.display());
        let (ip, wrap) =
            (Ipv4Addr::LOCALHOST.into(), vec!["env".to_owned(), "CUDA_CACHE_DISABLE=1".to_owned(), kernels]);
        config.hosts = vec![Host { ip, proxy_ip: ip, wrap }; 2];
    };
    let began = env.now();
    let seconds = || (env.now() - began).as_secs_f64();
    let measure = async |bed: &mut Testbed| {
        let ready_seconds = seconds();
        first_answers(bed).await?;
        let first_answer_seconds = seconds();
        bed.wait_for_final_code().await?;
        let optimised_seconds = case.source.map(|_| seconds());
        let kernel_seconds = match case.source {
            Some(source) => Some(kernel_seconds(bed, source).await?),
            None => None,
        };
        let (row, devices) = (case.row, case.devices.to_owned());
        Ok(Row { row, devices, ready_seconds, first_answer_seconds, kernel_seconds, optimised_seconds })
    };
    Testbed::run(env, configure, measure).await
}

/// Applies a set of each type, one after another as `ringfleet apply` does, and asks one actor of each.
async fn first_answers(bed: &Testbed) -> CtlResult {
    for name in TYPES {
        apply(&bed.cluster, ActorSet::new(name, name), "bench start", true).await?;
    }
    let session = bed.session().await?;
    let pong: Pong = session.ask_of(Echo::at(1), &Ping { value: 7 }, STEP_TIMEOUT).await.map_err(failed)?;
    let count: Count = session.ask_of(Counter::at(1), &Read {}, STEP_TIMEOUT).await.map_err(failed)?;
    let hops: Hops = session.ask_of(Hop::at(1), &HopsAsked {}, STEP_TIMEOUT).await.map_err(failed)?;
    if (pong.value, pong.pings, count.adds, hops.hops) != (7, 1, 0, 0) {
        return Err(CtlError::failed(ATTEMPT, format!("new actors answered {pong:?}, {count:?} and {hops:?}")));
    }
    Ok(())
}

/// Of the slowest GPU. Fails if one got its first kernel in another way than the row says.
async fn kernel_seconds(bed: &Testbed, source: Source) -> CtlResult<f64> {
    let pages = bed.metrics().await?;
    let gpus: Vec<_> = pages.iter().flat_map(|page| page.named("ringfleet_gpu_start_kernel_seconds")).collect();
    let sources: Vec<_> = gpus.iter().filter_map(|gpu| gpu.label("source")).collect();
    // GPUs that start together share one build, which may be in the cache before the last one looks.
    let is_shared = |seen: &str| source == Source::Built && seen == Source::Cached.as_str();
    if !sources.contains(&source.as_str()) || sources.iter().any(|seen| *seen != source.as_str() && !is_shared(seen)) {
        return Err(CtlError::failed(ATTEMPT, format!("the first kernel was {sources:?}, not {}", source.as_str())));
    }
    Ok(gpus.iter().map(|gpu| gpu.value).fold(0.0, f64::max))
}

fn table(report: &Report) -> String {
    let mut table = Table::new(&["ROW", "DEVICES", "KERNEL S", "READY S", "FIRST ANSWER S", "OPTIMISED S"]);
    for row in &report.rows {
        let times =
            [row.kernel_seconds, Some(row.ready_seconds), Some(row.first_answer_seconds), row.optimised_seconds];
        let times = times.map(|seconds| seconds.map_or_else(|| "-".to_owned(), |seconds| format!("{seconds:.2}")));
        table.row([row.row.to_owned(), row.devices.clone()].into_iter().chain(times));
    }
    table.render()
}
