//! `ringfleet bench score`: stateful scoring from clients to alerts and inside a device, and the pause for a new table.

mod accounts;
mod actors;
mod laps;
mod models;
mod pause;
mod report;
mod stream;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, value_parser};
use ringfleet_actor::{AnyActor, TypeDescriptor};
use ringfleet_client::tables::NewTable;
use ringfleet_commands::app::App;
use ringfleet_commands::args::duration;
use ringfleet_commands::cmd::delete::delete;
use ringfleet_commands::devices::devices_of_nodes;
use ringfleet_commands::out;
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_env::Env;
use ringfleet_local::cluster::LocalConfig;

use self::accounts::Accounts;
use self::actors::{Account, MODEL, Network, REFERENCE, THRESHOLD, WEIGHTS};
use self::models::Models;
pub(crate) use self::models::forest;
use self::report::{Kind, Report};
use crate::testbed::Testbed;

const ATTEMPT: &str = "measuring scoring";
/// Events per second of `latency` by default.
const RATE_GPU: u32 = 10_000_000;
const RATE_CPU: u32 = 100_000;
const PAUSE_ROWS: [&str; 3] = ["pause-none", "pause-put", "pause-switch"];

/// Arguments of `bench score`.
#[derive(Clone, Debug, Args)]
pub struct ScoreArgs {
    /// Rows to measure [default: all].
    #[arg(long, value_name = "LIST", value_enum, value_delimiter = ',')]
    rows: Vec<Kind>,
    /// Devices of the node: auto (a GPU if there is one), or a list as for `node --devices`.
    #[arg(long, value_name = "LIST", default_value = "auto")]
    devices: String,
    /// Measure `trees` on these devices too, and print the ratio. May be repeated.
    #[arg(long, value_name = "LIST")]
    against: Vec<String>,
    /// How long each load runs.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "2s")]
    duration: Duration,
    /// Accounts, each with 16 features.
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = value_parser!(u32).range(1..=1 << 26))]
    accounts: u32,
    /// Shards of the set [default: one for each worker].
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=4096))]
    shards: Option<u16>,
    /// Trees of depth 6.
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = value_parser!(u16).range(1..=4096))]
    trees: u16,
    /// About one event in so many is an alert.
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = value_parser!(u32).range(10..))]
    alert_one_in: u32,
    /// Clients that send events [default: three for every eight cores].
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=256))]
    clients: Option<u32>,
    /// The most events in one call of `tell_columns`.
    #[arg(long, value_name = "N", default_value_t = 32_768, value_parser = value_parser!(u32).range(1..=1 << 20))]
    batch: u32,
    /// Events per second that `latency` offers [default: 10000000 on a GPU, else 100000].
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// How often each client sends the events that have happened, in `latency`, in microseconds.
    #[arg(long, value_name = "US", default_value_t = 500, value_parser = value_parser!(u64).range(1..=1_000_000))]
    send_interval_us: u64,
    /// Events in flight inside the device [default: 524288 on a GPU, else 4096].
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=1 << 24))]
    in_flight: Option<u32>,
    /// The size of the table that `pause` replaces, in MB.
    #[arg(long, value_name = "MB", default_value_t = 100, value_parser = value_parser!(u16).range(1..=8000))]
    table_mb: u16,
    /// Write the trees, rows of features and their scores to DIR, to compare XGBoost with them.
    #[arg(long, value_name = "DIR")]
    save: Option<PathBuf>,
    /// How long a row may wait for a table, a reply or its last messages before it fails.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "60s")]
    timeout: Duration,
}

impl ScoreArgs {
    fn clients(&self) -> u32 {
        self.clients.unwrap_or(cores() as u32 * 3 / 8).clamp(1, self.accounts)
    }

    fn wants(&self, kind: Kind) -> bool {
        self.rows.is_empty() || self.rows.contains(&kind)
    }
}

/// The actor types that the benchmark needs in the program that runs it.
#[must_use]
pub fn types() -> Vec<&'static TypeDescriptor> {
    ringfleet_actor::types![Account, Network]
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn failed(error: impl std::error::Error) -> CtlError {
    CtlError::failed(ATTEMPT, chain(&error))
}

/// Measures the rows and prints them. A row that fails does not stop the others, but fails the command.
pub async fn run(app: &App, args: &ScoreArgs) -> CtlResult {
    if let Some(missing) = types().iter().find(|ty| app.types.iter().all(|linked| linked.name != ty.name)) {
        let cause = format!("this build lacks the actor type {}; use the stock `ringfleet` program", missing.name);
        return Err(CtlError::usage(ATTEMPT, cause));
    }
    let choose = |devices: &String| Ok(devices_of_nodes(devices, 1)?.pop().unwrap_or_else(|| "cpu:2".to_owned()));
    let (devices, against) = (choose(&args.devices)?, args.against.iter().map(choose).collect::<CtlResult<Vec<_>>>()?);
    let models = Models::generate(&app.env, args)?;
    let mut report = Report::new(cores(), args.accounts, args.clients(), models.trees.description());
    if args.wants(Kind::Scorer) {
        report.add(&Kind::Scorer.name(), None, Ok(models.scorer));
    }
    let bench = Bench { env: &app.env, args, models };
    let measuring = async {
        let on_cluster = <Kind as clap::ValueEnum>::value_variants().iter().filter(|kind| **kind != Kind::Scorer);
        bench.on_cluster(&devices, on_cluster.copied(), &mut report).await?;
        for devices in &against {
            bench.on_cluster(devices, [Kind::Trees].into_iter(), &mut report).await?;
        }
        Ok(())
    };
    let ended: CtlResult = measuring.await;
    out::print(app.global.output, &report, Report::table)?;
    ended?;
    match report.failures() {
        failures if failures.is_empty() => Ok(()),
        failures => Err(CtlError::failed(ATTEMPT, format!("these rows failed: {}", failures.join(", ")))),
    }
}

struct Bench<'a> {
    env: &'a Env,
    args: &'a ScoreArgs,
    models: Models,
}

impl Bench<'_> {
    /// Measures those of these rows that are wanted. The rows of one type share their set, so that a GPU compiles it once.
    async fn on_cluster(&self, devices: &str, kinds: impl Iterator<Item = Kind>, report: &mut Report) -> CtlResult {
        let (of_network, of_account): (Vec<Kind>, Vec<Kind>) =
            kinds.filter(|kind| self.args.wants(*kind)).partition(|kind| *kind == Kind::WeightsInside);
        let sets = [(Account::TYPE_NAME, of_account), (Network::TYPE_NAME, of_network)];
        if sets.iter().all(|(_, kinds)| kinds.is_empty()) {
            return Ok(());
        }
        let measure = async |bed: &mut Testbed| {
            for (name, kinds) in sets.iter().filter(|(_, kinds)| !kinds.is_empty()) {
                out::say(format_args!("starting {name} on {devices}"));
                let accounts = Accounts::create(bed, self.args, name).await?;
                if *name == Account::TYPE_NAME {
                    accounts.put(NewTable::rows(THRESHOLD, &[self.models.threshold])).await?;
                    accounts.put(NewTable::rows(REFERENCE, &[0])).await?;
                }
                for &kind in kinds {
                    out::say(format_args!("measuring {} on {devices}", kind.name()));
                    self.measure(&accounts, kind, devices, report).await?;
                }
                delete(&bed.cluster, name, true).await?;
            }
            Ok(())
        };
        Testbed::run(self.env, |config: &mut LocalConfig| config.devices = vec![devices.to_owned()], measure).await
    }

    async fn measure(&self, accounts: &Accounts<'_>, kind: Kind, devices: &str, report: &mut Report) -> CtlResult {
        let Models { trees, dense, weights, .. } = &self.models;
        let model = if kind == Kind::DenseInside { dense } else { trees };
        match kind {
            Kind::WeightsInside => accounts.put(NewTable::rows(WEIGHTS, std::slice::from_ref(weights))).await?,
            _ => accounts.put(NewTable::model(MODEL, model.bytes())).await?,
        };
        let rate = self.args.rate.unwrap_or(if accounts.is_on_gpu { RATE_GPU } else { RATE_CPU });
        let outcome = match kind {
            Kind::Scorer => Ok(self.models.scorer),
            Kind::Trees | Kind::Latency => {
                stream::measure(accounts, model, (kind == Kind::Latency).then_some(rate)).await
            }
            Kind::TreesInside | Kind::DenseInside => laps::inside::<Account>(accounts, |row| model.score(row)).await,
            Kind::WeightsInside => laps::inside::<Network>(accounts, |row| models::network(weights, row)).await,
            Kind::Pause => match pause::measure(accounts).await {
                Ok(all) => {
                    PAUSE_ROWS.iter().zip(all).for_each(|(row, it)| report.add(row, Some(devices), Ok(it)));
                    return Ok(());
                }
                Err(error) => Err(error),
            },
        };
        if outcome.is_err() {
            // Leaves the accounts fresh for the next row.
            _ = accounts.take().await;
        }
        report.add(&kind.name(), Some(devices), outcome);
        Ok(())
    }
}
