//! `ringfleet bench cluster`: checked rates and open-loop latency through real clients and nodes, on temporary local clusters.

mod actors;
mod clients;
mod open_loop;
mod pagerank;
mod report;
mod rows;
mod run;
pub(crate) mod usage;

use std::time::Duration;

use clap::{Args, value_parser};
use clients::Load;
use pagerank::{Ranking, Shape};
use report::{Measured, Report, Row};
use ringfleet_commands::app::App;
use ringfleet_commands::args::duration;
use ringfleet_commands::cmd::delete::delete;
use ringfleet_commands::devices::devices_of_nodes;
use ringfleet_commands::out;
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_env::Env;
use ringfleet_local::cluster::LocalConfig;
use rows::{Kind, Place};
use run::Run;
pub(crate) use run::ask_all;

use crate::quic;
use crate::testbed::Testbed;

const ATTEMPT: &str = "measuring the cluster";

/// Arguments of `bench cluster`.
#[derive(Clone, Debug, Args)]
pub struct ClusterArgs {
    /// Rows to measure. Their baselines are measured too [default: all].
    #[arg(long, value_name = "LIST", value_enum, value_delimiter = ',')]
    rows: Vec<Kind>,
    /// Leave out the baselines that `--rows` does not name.
    #[arg(long, requires = "rows")]
    no_baselines: bool,
    /// Devices of the node: auto (a GPU if there is one), or a list as for `node --devices`.
    #[arg(long, value_name = "LIST", default_value = "cpu:2")]
    devices: String,
    /// Measure the one-node rows on these devices too, and print the ratio.
    #[arg(long, value_name = "LIST")]
    against: Option<String>,
    /// Devices of each of the two nodes of `link` [default: cpu, with a quarter of the cores].
    #[arg(long, value_name = "LIST")]
    link_devices: Option<String>,
    /// How long each load runs.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "3s")]
    duration: Duration,
    /// Actors in each set.
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = value_parser!(u32).range(1..=1 << 24))]
    actors: u32,
    /// Shards of each set.
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = value_parser!(u16).range(1..=4096))]
    shards: u16,
    /// Clients that tell or ask at the same time.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u16).range(1..=256))]
    clients: u16,
    /// Threads of each client.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = value_parser!(u16).range(1..=64))]
    client_threads: u16,
    /// Messages in one call of `tell_many` or `ask_many`.
    #[arg(long, value_name = "N", default_value_t = 4096, value_parser = value_parser!(u32).range(1..=65_536))]
    batch: u32,
    /// Rows in one call of `tell_columns`.
    #[arg(long, value_name = "N", default_value_t = 32_768, value_parser = value_parser!(u32).range(1..=1 << 20))]
    column_rows: u32,
    /// Outstanding asks of each client in `asks`, and the most in `latency`.
    #[arg(long, value_name = "N", default_value_t = 4096, value_parser = value_parser!(u32).range(1..=65_536))]
    window: u32,
    /// Asks per second that `latency` offers. A list makes a row for each.
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "10000", value_parser = value_parser!(u32).range(1..=10_000_000))]
    rate: Vec<u32>,
    /// Chains of messages in flight between actors.
    #[arg(long, value_name = "N", default_value_t = 16_384, value_parser = value_parser!(u32).range(1..=1 << 24))]
    in_flight: u32,
    /// Edges of the graph of `pagerank`.
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = value_parser!(u32).range(1..=1 << 28))]
    edges: u32,
    /// How that graph is generated.
    #[arg(long, value_name = "SHAPE", value_enum, default_value = "rmat")]
    graph: Shape,
    /// How long a row may wait for a set, a reply or its last messages before it fails.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "60s")]
    timeout: Duration,
}

fn failed(error: impl std::error::Error) -> CtlError {
    CtlError::failed(ATTEMPT, chain(&error))
}

/// Fails unless a count is the expected one.
pub(crate) fn check(what: &str, found: u64, expected: u64) -> CtlResult {
    if found == expected {
        return Ok(());
    }
    Err(CtlError::failed("checking the counts", format!("{found} {what}, expected {expected}")))
}

/// Measures the rows and prints them. A row that fails does not stop the others, but fails the command.
pub async fn run(app: &App, args: &ClusterArgs) -> CtlResult {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let link_devices = args.link_devices.clone().unwrap_or_else(|| format!("cpu:{}", cores.div_ceil(4)));
    let (devices, link_devices) = (choose(&args.devices, 1)?, choose(&link_devices, 2)?);
    let against = args.against.as_deref().map(|against| choose(against, 1)).transpose()?;
    let mut kinds = Kind::with_baselines(&args.rows);
    let ranking = kinds.contains(&Kind::PagerankSerial).then(|| Ranking::new(args.graph, args.edges));
    kinds.retain(|kind| !args.no_baselines || args.rows.contains(kind));
    let bench = Bench { env: &app.env, args, kinds, ranking };

    let (mut rows, mut others) = (bench.without_cluster(cores).await, Vec::new());
    let measuring = async {
        bench.on_cluster(Place::OneNode, &devices, &mut rows).await?;
        bench.on_cluster(Place::TwoNodes, &link_devices, &mut rows).await?;
        match &against {
            Some(against) => bench.on_cluster(Place::OneNode, against, &mut others).await,
            None => Ok(()),
        }
    };
    let ended = measuring.await;
    let report = Report::new(cores, devices.concat(), args.clients, rows, others);
    out::print(app.global.output, &report, Report::tables)?;
    ended?;
    match report.failures() {
        failures if failures.is_empty() => Ok(()),
        failures => Err(CtlError::failed(ATTEMPT, format!("these rows failed: {}", failures.join(", ")))),
    }
}

/// The devices of each node.
fn choose(devices: &str, nodes: u16) -> CtlResult<Vec<String>> {
    let mut chosen = devices_of_nodes(devices, nodes)?;
    chosen.resize(nodes.into(), "cpu:2".to_owned());
    if nodes > 1 && devices.contains("gpu") {
        return Err(CtlError::usage(ATTEMPT, "two nodes cannot share a GPU; `--link-devices auto` gives each its own"));
    }
    Ok(chosen)
}

struct Bench<'a> {
    env: &'a Env,
    args: &'a ClusterArgs,
    kinds: Vec<Kind>,
    ranking: Option<Ranking>,
}

impl Bench<'_> {
    /// The baselines. They run first, while no cluster takes processor time.
    async fn without_cluster(&self, cores: usize) -> Vec<Row> {
        let (env, duration, mut rows) = (self.env, self.args.duration, Vec::new());
        if self.kinds.contains(&Kind::Quic) {
            out::say("measuring quic");
            let sent = quic::streams(env, cores.div_ceil(2), move |_, time| time >= duration).await;
            let size = quic::RECORD_BYTES;
            let measured = sent.map(|(bytes, time)| Measured::new(bytes / size as u64, time).of_bytes(size));
            rows.push(Row::new(Kind::Quic, None, None, measured));
        }
        if self.kinds.contains(&Kind::QuicLatency) {
            out::say("measuring quic-latency");
            let timed = quic::round_trips(env, duration).await;
            rows.push(Row::new(Kind::QuicLatency, None, None, timed.map(|(times, time)| Measured::timed(times, time))));
        }
        for &rate in self.args.rate.iter().filter(|_| self.kinds.contains(&Kind::QuicPaced)) {
            out::say("measuring quic-paced");
            rows.push(Row::new(Kind::QuicPaced, None, Some(rate), open_loop::quic_latency(env, self.args, rate).await));
        }
        if let Some(ranking) = &self.ranking {
            out::say("measuring pagerank-serial");
            rows.push(Row::new(Kind::PagerankSerial, None, None, ranking.serial(env)));
        }
        rows
    }

    /// Measures the rows of one place on one cluster, each on new sets.
    async fn on_cluster(&self, place: Place, devices: &[String], rows: &mut Vec<Row>) -> CtlResult {
        let mut plan = Vec::new();
        for &kind in self.kinds.iter().filter(|kind| kind.place() == place) {
            match kind {
                Kind::Latency => plan.extend(self.args.rate.iter().map(|&rate| (kind, Some(rate)))),
                _ => plan.push((kind, None)),
            }
        }
        if plan.is_empty() {
            return Ok(());
        }
        let label = devices.join(" / ");
        let measure = async |bed: &mut Testbed| {
            for (kind, rate) in plan {
                out::say(format_args!("measuring {kind} on {label}"));
                bed.cluster.deadline = self.env.now() + self.args.timeout;
                let measured = self.measure(Run { env: self.env, bed, args: self.args }, kind, rate).await;
                rows.push(Row::new(kind, Some(label.clone()), rate, measured));
                bed.cluster.deadline = self.env.now() + self.args.timeout;
                for set in bed.cluster.client.directory(self.args.timeout).await.map_err(failed)?.sets {
                    delete(&bed.cluster, &set.name, true).await?;
                }
            }
            Ok(())
        };
        let configure = |config: &mut LocalConfig| {
            (config.nodes, config.devices) = (devices.len() as u16, devices.to_vec());
            // The limit bounds the tables of hashed shards, which otherwise grow while the device has memory.
            let ClusterArgs { actors, shards, .. } = *self.args;
            let hashed = self.ranking.as_ref().map_or(0, |ranking| ranking.actors_per_shard(shards));
            let per_shard = hashed.max(actors.div_ceil(shards.into()));
            config.node_args = vec!["--actors-per-shard".to_owned(), per_shard.to_string()];
        };
        Testbed::run(self.env, configure, measure).await
    }

    async fn measure(&self, run: Run<'_>, kind: Kind, rate: Option<u32>) -> CtlResult<Measured> {
        match (kind, rate, &self.ranking) {
            (Kind::Tells, ..) => clients::tells(&run, Load::Tells).await,
            (Kind::Columns, ..) => clients::tells(&run, Load::Columns).await,
            (Kind::Journal, ..) => clients::tells(&run, Load::Journal).await,
            (Kind::Producer, ..) => clients::tells(&run, Load::Records).await,
            (Kind::Asks, ..) => clients::asks(&run, Load::Asks).await,
            (Kind::BatchedAsks, ..) => clients::asks(&run, Load::BatchedAsks).await,
            (Kind::Latency, Some(rate), _) => open_loop::latency(&run, rate).await,
            (Kind::Link, ..) => actors::link(&run).await,
            (Kind::Bank | Kind::BankZipf, ..) => actors::bank(&run, kind == Kind::BankZipf).await,
            (Kind::Sums | Kind::SumsZipf | Kind::SumsCombined, ..) => {
                actors::sums(&run, kind != Kind::Sums, kind == Kind::SumsCombined).await
            }
            (Kind::Short, ..) => actors::short(&run).await,
            (Kind::Long, ..) => actors::long(&run).await,
            (Kind::Pagerank | Kind::PagerankCombined, _, Some(ranking)) => {
                ranking.on_actors(&run, kind == Kind::PagerankCombined).await
            }
            _ => unreachable!("{kind} is not planned on a cluster without its input"),
        }
    }
}
