//! `ringfleet bench features`: 80-byte events from producers, through a `journal` set with windows and a model, to a durable topic.
//!
//! The actor type is uploaded, like one in Python, so the nodes may run another executable.

mod actors;
mod blocking;
mod report;
mod serial;
mod stages;
mod workload;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, value_parser};
use futures_util::future::{try_join, try_join_all};
use ringfleet_actor::AnyActor;
use ringfleet_client::packages::NewType;
use ringfleet_client::tables::NewTable;
use ringfleet_client::topics::{Start, TopicSpec};
use ringfleet_commands::app::{App, Cluster};
use ringfleet_commands::args::duration;
use ringfleet_commands::cmd::apply::apply_with_policy;
use ringfleet_commands::devices::devices_of_nodes;
use ringfleet_commands::out;
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_env::{Env, Instant};
use ringfleet_link::Role;
use ringfleet_local::cluster::LocalConfig;
use ringfleet_node::stages::{VARIABLE, thread_cpu_time};
use ringfleet_proto::control::durability::GROUP_DEFAULT;
use ringfleet_proto::control::{ActorSet, AdminVerb, Durability, PlacementPolicy};
use ringfleet_tables::{ImportedModel, ModelOptions, import_model};

use self::actors::{Card, MODEL, RESULTS, Scored};
use self::blocking::BlockingClock;
use self::report::{Measured, Report};
use self::serial::{Run, busiest};
use self::stages::{Clocks, STAGES};
use self::workload::{Received, Tree, Workload};
use crate::cluster::check;
use crate::testbed::{STEP_TIMEOUT, Testbed};
use crate::threads::on_own_runtime;

const ATTEMPT: &str = "measuring features";
const SET: &str = "cards";
const EVENTS_PER_CLIENT: u64 = 4_000_000;

/// Arguments of `bench features`.
#[derive(Clone, Debug, Args)]
pub struct FeaturesArgs {
    /// Devices of a node: auto (a GPU if there is one), or a list as for `node --devices`.
    #[arg(long, value_name = "LIST", default_value = "auto")]
    devices: String,
    /// Measure on these devices too, and print the ratio. May be repeated.
    #[arg(long, value_name = "LIST")]
    against: Vec<String>,
    /// Nodes, each with those devices.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u16).range(1..=16))]
    nodes: u16,
    /// Events to send [default: 4000000 for each client].
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=1 << 30))]
    events: Option<u64>,
    /// Cards, each with a hashed key and two sliding windows.
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = value_parser!(u64).range(1..=1 << 26))]
    keys: u64,
    /// Shards of the set.
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = value_parser!(u16).range(1..=4096))]
    shards: u16,
    /// Trees of the model. The heavy model is `--trees 1000 --depth 8`.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = value_parser!(u16).range(1..=4096))]
    trees: u16,
    /// Depth of each tree.
    #[arg(long, value_name = "N", default_value_t = 6, value_parser = value_parser!(u8).range(1..=8))]
    depth: u8,
    /// Clients, each with a producer and its share of the cards [default: three for every eight cores].
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=64))]
    clients: Option<u64>,
    /// Events in one call of a producer's `send_columns`.
    #[arg(long, value_name = "N", default_value_t = 32_768, value_parser = value_parser!(u32).range(1..=1 << 20))]
    batch: u32,
    /// Time between checkpoints, each of which makes the results before it readable.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
    interval: Duration,
    /// Run the coordinator and the node from this `ringfleet` executable, to compare builds [default: this one].
    #[arg(long, value_name = "FILE")]
    executable: Option<PathBuf>,
    /// How long a client may wait for room or for a result before the row fails.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "2m")]
    timeout: Duration,
}

fn failed(error: impl std::error::Error) -> CtlError {
    CtlError::failed(ATTEMPT, chain(&error))
}

/// Measures each choice of devices, and prints the figures. One that fails does not stop the others, but fails the command.
pub async fn run(app: &App, args: &FeaturesArgs) -> CtlResult {
    let choose = |devices: &String| Ok(devices_of_nodes(devices, 1)?.pop().unwrap_or_else(|| "cpu:2".to_owned()));
    let choices = [&args.devices].into_iter().chain(&args.against).map(choose).collect::<CtlResult<Vec<_>>>()?;
    let find = |path: &PathBuf| {
        path.canonicalize().map_err(|error| CtlError::usage(format!("finding {}", path.display()), error))
    };
    let executable = args.executable.as_ref().map(find).transpose()?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let producers = args.clients.unwrap_or(cores as u64 * 3 / 8).clamp(1, args.keys.min(64));
    let events = args.events.unwrap_or(EVENTS_PER_CLIENT * producers);
    let document = crate::score::forest(args.trees.into(), args.depth);
    let bench = Bench {
        args,
        workload: Workload { events, producers, cards_per_producer: args.keys / producers },
        model: import_model(document.to_string().as_bytes(), 16, &ModelOptions::default()).map_err(failed)?,
        trees: Tree::all_of(&document).map_err(failed)?.into(),
    };
    let mut report = Report {
        version: env!("CARGO_PKG_VERSION"),
        cores,
        events,
        keys: bench.workload.cards_per_producer * producers,
        nodes: args.nodes,
        clients: producers,
        shards: args.shards,
        model: bench.model.description().to_owned(),
        rows: Vec::new(),
    };
    let mut ended = Ok(());
    for devices in &choices {
        out::say(format_args!("measuring features on {devices}"));
        let configure = |config: &mut LocalConfig| {
            (config.nodes, config.devices) = (args.nodes, vec![devices.clone(); args.nodes.into()]);
            config.executable.clone_from(&executable);
        };
        let measure = async |bed: &mut Testbed| {
            report.add(devices, bench.measure(bed).await);
            Ok(())
        };
        ended = Testbed::run_with(&app.env, &[(VARIABLE, "1")], configure, measure).await;
        if ended.is_err() {
            break;
        }
    }
    out::print(app.global.output, &report, Report::table)?;
    ended?;
    match report.failures() {
        failures if failures.is_empty() => Ok(()),
        failures => Err(CtlError::failed(ATTEMPT, format!("it failed on {}", failures.join(" and ")))),
    }
}

struct Bench<'a> {
    args: &'a FeaturesArgs,
    workload: Workload,
    model: ImportedModel,
    trees: Arc<[Tree]>,
}

impl Bench<'_> {
    async fn deploy(&self, bed: &Testbed) -> CtlResult {
        let (client, package) =
            (&bed.cluster.client, ringfleet_actor::package::build(ringfleet_actor::types![Card][0]));
        client
            .put_type(NewType::new(Card::TYPE_NAME, &package.map_err(failed)?), STEP_TIMEOUT)
            .await
            .map_err(failed)?;
        let mut topic = TopicSpec::new(RESULTS.name());
        topic.retention_bytes = u64::MAX;
        client.apply_topic(topic, STEP_TIMEOUT).await.map_err(failed)?;
        let (mut set, mut policy) = (ActorSet::new(SET, Card::TYPE_NAME), PlacementPolicy::default());
        (set.spec.shards, set.spec.durability) = (self.args.shards, Durability::Journal);
        policy.recovery.interval_ms = Some(self.args.interval.as_millis().try_into().unwrap_or(u32::MAX));
        apply_with_policy(&bed.cluster, set, policy, "bench features", true).await?;
        client.put_table(NewTable::model(MODEL, self.model.bytes()), STEP_TIMEOUT).await.map_err(failed)?;
        bed.wait_for_final_code().await
    }

    async fn measure(&self, bed: &Testbed) -> CtlResult<Measured> {
        self.deploy(bed).await?;
        let (env, workload, timeout) = (&bed.cluster.env, self.workload, self.args.timeout);
        let (before, started) = (Clocks::read(bed).await?, env.now());
        let sending = async {
            let producers = (0..workload.producers).map(|number| {
                let (context, batch) = (bed.local.context(Role::Client), self.args.batch as usize);
                on_own_runtime(env, 2, async move |env: Env| {
                    send(&Cluster::of(&env, &context, timeout)?, workload, number, batch, timeout).await?;
                    Ok(thread_cpu_time())
                })
            });
            let producer = try_join_all(producers).await?.into_iter().max().unwrap_or_default();
            let ingested = env.now();
            // The last results would else wait for the end of the interval.
            bed.cluster.call(ATTEMPT, AdminVerb::Checkpoint { group: GROUP_DEFAULT.to_owned() }).await?;
            CtlResult::Ok((ingested, producer))
        };
        let (context, wait) = (bed.local.context(Role::Client), timeout + self.args.interval);
        let reading = on_own_runtime(env, 1, async move |env: Env| {
            let (decoding, env) = BlockingClock::start(&env);
            let received = read(&Cluster::of(&env, &context, timeout)?, workload.events, wait).await?;
            Ok((Arc::new(received), env.now(), thread_cpu_time(), decoding.used()))
        });
        let ((ingested, producer), (received, ended, reader, decoding)) = try_join(sending, reading).await?;
        let after = Clocks::read(bed).await?;
        let (total, stages) = after.since(&before, (reader + decoding).as_secs_f64());

        let topic = bed.cluster.client.topic(RESULTS.name(), timeout).await.map_err(failed)?;
        check("results in the topic", topic.end, workload.events)?;
        let checks = (0..workload.producers).map(|number| {
            let (trees, received) = (self.trees.clone(), received.clone());
            env.run_blocking(move || workload.check(number, &trees, &received))
        });
        try_join_all(checks).await.map_err(|cause| CtlError::failed("checking the results", cause))?;

        let events = workload.events as f64;
        let seconds = |until: Instant| (until - started).as_secs_f64();
        let per_event = |seconds: f64| seconds * 1e9 / events;
        let (producer, reader) = (producer.as_secs_f64(), reader.as_secs_f64());
        let pages = [&before.pages[..], &after.pages];
        let serial_stages = Run { events, seconds: seconds(ended), producer, reader, pages }.loads();
        Ok(Measured {
            busiest_stage: busiest(&serial_stages),
            serial_stages,
            seconds: Some(seconds(ended)),
            per_second: Some(events / seconds(ended)),
            ingested_per_second: Some(events / seconds(ingested)),
            per_cpu_second: (total > 0.0).then(|| events / total),
            cpu_ns_per_event: Some(per_event(total)),
            stage_cpu_ns_per_event: STAGES.into_iter().zip(stages.map(|it| it.map(per_event))).collect(),
        })
    }
}

/// Sends the payments of one producer, and waits until they are durable.
async fn send(cluster: &Cluster, workload: Workload, number: u64, batch: usize, timeout: Duration) -> CtlResult {
    let mut producer = cluster.client.producer(SET, &format!("bench-{number}"), timeout).await.map_err(failed)?;
    let (mut all, mut ids, mut keys, mut payments) = (workload.ids_of(number), Vec::new(), Vec::new(), Vec::new());
    loop {
        ids.clear();
        keys.clear();
        payments.clear();
        ids.extend(all.by_ref().take(batch));
        if ids.is_empty() {
            return cluster.env.timeout(timeout, producer.flush()).await.map_err(failed)?.map_err(failed);
        }
        keys.extend(ids.iter().map(|id| workload.key(number, *id)));
        payments.extend(ids.iter().map(|id| workload.payment(*id)));
        let sending = producer.send_columns::<Card, _>(0, &ids, &keys, &payments);
        cluster.env.timeout(timeout, sending).await.map_err(failed)?.map_err(failed)?;
    }
}

/// Reads one result for each event, and returns them by id.
async fn read(cluster: &Cluster, events: u64, wait: Duration) -> CtlResult<Vec<Received>> {
    let mut reader = cluster.client.read_topic(RESULTS.name(), Start::Earliest, wait).await.map_err(failed)?;
    let mut received = vec![Received::default(); events as usize];
    while reader.offset() < events {
        let batch = reader.read_batch(usize::MAX, wait).await.map_err(failed)?;
        if batch.is_empty() {
            check("results arrived in time", reader.offset(), events)?;
        }
        for columns in batch.columns() {
            for (row, (offset, key)) in columns.offsets().zip(columns.keys()).enumerate() {
                let result = columns.decode::<Scored>(row);
                match result.and_then(|result| Some((result, received.get_mut(result.id as usize)?))) {
                    Some((result, place)) if !place.is_present() => *place = Received::of(*key, &result),
                    _ => {
                        let cause = format!("offset {offset} is not the first result of an event: {result:?}");
                        return Err(CtlError::failed("checking the results", cause));
                    }
                }
            }
        }
    }
    Ok(received)
}
