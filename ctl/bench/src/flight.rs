//! `ringfleet bench flight`: Arrow Flight through a gateway process against the Rust client, on a temporary local cluster.
//!
//! Both send the same columns to the same actors, in turns. Both exports read every actor back, and are checked against what was sent.

use std::process::Stdio;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{ArrayRef, Int64Array, RecordBatch, UInt64Array};
use arrow_flight::encode::FlightDataEncoderBuilder;
use arrow_flight::{FlightClient, FlightDescriptor, Ticket};
use clap::{Args, value_parser};
use futures_util::{TryStreamExt, stream};
use ringfleet_actor::prelude::*;
use ringfleet_actors::counter::{Add, Counter};
use ringfleet_client::Session;
use ringfleet_commands::app::App;
use ringfleet_commands::cmd::apply;
use ringfleet_commands::out::{self, Table, thousands};
use ringfleet_config::config::ConfigFile;
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_env::Env;
use ringfleet_link::Role;
use ringfleet_proto::control::ActorSet;
use serde::Serialize;
use serde_json::Value;
use tokio::io::AsyncReadExt;
use tokio::process::Child;
use tonic::transport::Endpoint;

use crate::testbed::{STEP_TIMEOUT, Testbed, memory_bytes};

const ATTEMPT: &str = "measuring Arrow Flight";
const SET: &str = "flight";
const AMOUNT: i64 = 3;
const BATCH_ROWS: u64 = 64 << 10;

/// Arguments of `bench flight`.
#[derive(Debug, Args)]
pub struct FlightArgs {
    /// Actors. A pass sends one 8-byte message to each.
    #[arg(long, value_name = "N", default_value_t = 1 << 20, value_parser = value_parser!(u64).range(1..=1 << 26))]
    actors: u64,
    /// Passes of each upload. The gateway's memory is also measured after a tenth of them.
    #[arg(long, value_name = "N", default_value_t = 40, value_parser = value_parser!(u16).range(1..))]
    passes: u16,
    /// Turns of each side. The median is reported.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u16).range(1..))]
    rounds: u16,
    /// The node's devices, as in `node --devices`.
    #[arg(long, value_name = "LIST", default_value = "cpu:2")]
    devices: String,
}

#[derive(Debug, Serialize)]
struct Report {
    rows: Vec<Row>,
    gateway_peak_bytes: Option<u64>,
    gateway_peak_bytes_at_a_tenth: Option<u64>,
}

#[derive(Debug, Serialize)]
struct Row {
    operation: &'static str,
    rows_per_second: f64,
    times_baseline: f64,
}

fn failed(error: impl std::error::Error) -> CtlError {
    CtlError::failed(ATTEMPT, chain(&error))
}

/// Runs the benchmark. It fails if a row is missing or repeated.
pub async fn run(app: &App, args: &FlightArgs) -> CtlResult {
    let measure = async |bed: &mut Testbed| {
        let mut set = ActorSet::new(SET, Counter::NAME);
        set.spec.shards = 64;
        apply::apply(&bed.cluster, set, "bench flight", true).await?;
        bed.wait_for_final_code().await?;
        let (gateway, url) = app.env.timeout(STEP_TIMEOUT, start_gateway(bed)).await.map_err(failed)??;
        let channel = Endpoint::from_shared(url).map_err(failed)?.connect().await.map_err(failed)?;
        let (session, flight) = (bed.session().await?, FlightClient::new(channel));
        let mut bench = Bench { env: &app.env, session, flight, keys: (0..args.actors).collect(), passes: 0 };
        let peak = || ["VmHWM:", "VmRSS:"].into_iter().find_map(|field| memory_bytes(gateway.id()?, field));

        // This also activates the actors.
        bench.put(args.passes.div_ceil(10)).await?;
        let gateway_peak_bytes_at_a_tenth = peak();
        let mut rates: [Vec<f64>; 4] = Default::default();
        for _ in 0..args.rounds {
            rates[0].push(bench.tell(args.passes).await?);
            rates[1].push(bench.put(args.passes).await?);
        }
        let gateway_peak_bytes = peak();
        for _ in 0..args.rounds {
            rates[2].push(bench.export().await?);
            rates[3].push(bench.get().await?);
        }
        let [tell, put, export, get] = rates.map(|mut rates| {
            rates.sort_by(f64::total_cmp);
            rates[rates.len() / 2]
        });
        let rows = [
            ("Rust client, tell_columns", tell, tell),
            ("Flight DoPut", put, tell),
            ("Rust client, export", export, export),
            ("Flight DoGet", get, export),
        ];
        let row =
            |(operation, rate, baseline)| Row { operation, rows_per_second: rate, times_baseline: rate / baseline };
        Ok(Report { rows: rows.map(row).into(), gateway_peak_bytes, gateway_peak_bytes_at_a_tenth })
    };
    let report = Testbed::run(&app.env, |config| config.devices = vec![args.devices.clone()], measure).await?;
    out::print(app.global.output, &report, table)
}

/// The process, and the URL of its port for gRPC.
async fn start_gateway(bed: &Testbed) -> CtlResult<(Child, String)> {
    let (context, config) = (bed.local.context(Role::Client), bed.local.folder().join("config.yaml"));
    let mut contexts = ConfigFile::default();
    contexts.put(context.clone());
    contexts.save(&config)?;
    let mut command = tokio::process::Command::new(std::env::current_exe().map_err(failed)?);
    command.args(["gateway", "--listen=127.0.0.1:0", "--grpc=127.0.0.1:0", "--deadline=10m", "--log=warn", "-o=json"]);
    command.arg("--config").arg(config).args(["--context", &context.name]);
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn().map_err(failed)?;
    let mut printed = Vec::new();
    while let Some(stdout) = &mut child.stdout
        && stdout.read_buf(&mut printed).await.map_err(failed)? > 0
    {
        if let Some(url) = serde_json::from_slice::<Value>(&printed).unwrap_or_default()["grpc_url"].as_str() {
            return Ok((child, url.replacen("grpc", "http", 1)));
        }
    }
    Err(CtlError::failed(ATTEMPT, "the gateway did not start"))
}

struct Bench<'a> {
    env: &'a Env,
    session: Session,
    flight: FlightClient,
    keys: Vec<u64>,
    /// All that were sent.
    passes: i64,
}

impl Bench<'_> {
    fn rate(&self, passes: u16, started: ringfleet_env::Instant) -> f64 {
        f64::from(passes) * self.keys.len() as f64 / (self.env.now() - started).as_secs_f64()
    }

    async fn tell(&mut self, passes: u16) -> CtlResult<f64> {
        let adds = vec![Add { amount: AMOUNT }; self.keys.len()];
        let started = self.env.now();
        for _ in 0..passes {
            self.session.tell_columns::<Counter, _>(SET, &self.keys, &adds).await.map_err(failed)?;
        }
        self.session.flush().await.map_err(failed)?;
        self.passes += i64::from(passes);
        Ok(self.rate(passes, started))
    }

    async fn put(&mut self, passes: u16) -> CtlResult<f64> {
        let batch = |keys: &[u64]| {
            let amounts: ArrayRef = Arc::new(Int64Array::from(vec![AMOUNT; keys.len()]));
            RecordBatch::try_from_iter([("key", Arc::new(UInt64Array::from(keys.to_vec())) as _), ("amount", amounts)])
        };
        let batches: Vec<_> =
            self.keys.chunks(BATCH_ROWS as usize).map(batch).collect::<Result<_, _>>().map_err(failed)?;
        let batches = stream::iter(std::iter::repeat_n(batches, passes.into()).flatten().map(Ok));
        let descriptor = FlightDescriptor::new_path(vec![SET.to_owned(), "Add".to_owned()]);
        let started = self.env.now();
        let messages = FlightDataEncoderBuilder::new().with_flight_descriptor(Some(descriptor)).build(batches);
        let results = self.flight.do_put(messages).await.map_err(failed)?;
        let results: Vec<_> = results.try_collect().await.map_err(failed)?;
        let (rate, sent) = (self.rate(passes, started), u64::from(passes) * self.keys.len() as u64);
        self.passes += i64::from(passes);
        match results.first().map(|result| serde_json::from_slice::<Value>(&result.app_metadata)) {
            Some(Ok(summary)) if summary["handled"] == sent => Ok(rate),
            _ => Err(CtlError::failed(ATTEMPT, format!("DoPut did not report {sent} rows"))),
        }
    }

    async fn export(&self) -> CtlResult<f64> {
        let (set, started) = (self.session.set(SET).await.map_err(failed)?, self.env.now());
        let mut export = self.session.export(set, STEP_TIMEOUT).map_err(failed)?;
        let (mut right, total) = (0, (AMOUNT * self.passes).to_le_bytes());
        while let Some(states) = export.next().await.map_err(failed)? {
            right += states.iter().filter(|row| row.state.starts_with(&total)).count();
        }
        self.check("the export", right).map(|()| self.rate(1, started))
    }

    async fn get(&mut self) -> CtlResult<f64> {
        let (mut right, started) = (0, self.env.now());
        let mut batches = self.flight.do_get(Ticket::new(SET)).await.map_err(failed)?;
        while let Some(batch) = batches.try_next().await.map_err(failed)? {
            let totals = batch.column_by_name("total").and_then(|totals| totals.as_primitive_opt::<Int64Type>());
            right +=
                totals.map_or(0, |totals| totals.values().iter().filter(|it| **it == AMOUNT * self.passes).count());
        }
        self.check("DoGet", right).map(|()| self.rate(1, started))
    }

    fn check(&self, what: &str, right: usize) -> CtlResult {
        let wrong = || format!("{what} has {right} actors with the right total, not {}", self.keys.len());
        if right == self.keys.len() { Ok(()) } else { Err(CtlError::failed(ATTEMPT, wrong())) }
    }
}

fn table(report: &Report) -> String {
    let mut table = Table::new(&["OPERATION", "ROWS/S", "X BASELINE"]);
    for row in &report.rows {
        let (rate, ratio) = (thousands(row.rows_per_second as u64), format!("{:.2}", row.times_baseline));
        table.row([row.operation.to_owned(), rate, ratio]);
    }
    let mib = |bytes: Option<u64>| bytes.map_or_else(|| "-".to_owned(), |bytes| (bytes >> 20).to_string());
    let (whole, tenth) = (mib(report.gateway_peak_bytes), mib(report.gateway_peak_bytes_at_a_tenth));
    format!("{}The gateway's peak memory: {whole} MiB, and {tenth} MiB for a tenth of the rows\n", table.render())
}
