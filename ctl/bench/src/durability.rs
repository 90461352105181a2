//! `ringfleet bench durability`: what checkpoints and the journal cost, and how long a recovery takes, on a temporary local cluster.

use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;
use ringfleet_actor::prelude::*;
use ringfleet_actors::counter::{Add, Count, Counter, Read};
use ringfleet_client::{Session, Tell};
use ringfleet_commands::app::{App, Cluster};
use ringfleet_commands::args::duration;
use ringfleet_commands::cmd::{apply, tell};
use ringfleet_commands::devices::devices_of_nodes;
use ringfleet_commands::out::{self, Table, thousands};
use ringfleet_commands::{groups, query};
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_local::cluster::{LocalCluster, LocalConfig};
use ringfleet_proto::control::{ActorSet, AdminVerb, Durability, Keys, PlacementPolicy};
use serde::Serialize;

use crate::bank::Bank;
use crate::testbed::{STEP_TIMEOUT, Testbed};

const ATTEMPT: &str = "measuring durability";
/// Counters, and the tells of one call.
const BATCH: u64 = 1024;
const COUNTER_SHARDS: u16 = 64;
const POLL: Duration = Duration::from_millis(20);
const PAUSE: &str = "ringfleet_node_checkpoint_pause_seconds";

/// Arguments of `bench durability`.
#[derive(Debug, Args)]
pub struct DurabilityArgs {
    /// Actors in the set that is checkpointed.
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(64..=1 << 26))]
    actors: u32,
    /// Shards of that set.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=4096))]
    shards: u16,
    /// Give that set hashed keys instead of dense ones.
    #[arg(long)]
    hashed: bool,
    /// Messages in flight between its actors.
    #[arg(long, value_name = "N", default_value_t = 4096, value_parser = clap::value_parser!(u32).range(1..))]
    in_flight: u32,
    /// Measure only what checkpoints cost the actors: no tells, journal or recovery.
    #[arg(long)]
    checkpoints_only: bool,
    /// How long each load runs. Make it several intervals.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "30s")]
    duration: Duration,
    /// Time between checkpoints.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
    interval: Duration,
    /// Number of nodes.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=16))]
    nodes: u16,
    /// Devices of the nodes: auto (a GPU each while there are some), or a list as for `node --devices`.
    #[arg(long, value_name = "LIST", default_value = "cpu")]
    devices: String,
    /// The store, which keeps the objects afterwards [default: a temporary folder].
    #[arg(long, value_name = "URL", value_parser = ringfleet_commands::node_store::location)]
    store: Option<ringfleet_store::Location>,
}

#[derive(Debug, Serialize)]
struct Run {
    durability: Durability,
    actor_messages_per_second: f64,
    tells_per_second: Option<f64>,
    /// Of the last checkpoint under the load between actors: the longest pause of a node, and the size.
    pause_ms: Option<f64>,
    checkpoint_bytes: Option<u64>,
    #[serde(flatten)]
    cuts: Cuts,
    /// The most resident memory of an agent, before the kill.
    peak_bytes: Option<u64>,
    /// From SIGKILL to a node until actors answer again, the lease included.
    recovery_seconds: Option<f64>,
}

/// The cuts of all nodes under the load between actors.
#[derive(Debug, Default, Serialize)]
struct Cuts {
    cuts_by_shadow: u64,
    cuts_by_drain: u64,
    pause_ms_median: Option<f64>,
    pause_ms_max: Option<f64>,
    /// The longest time that a node took to read its last shadow.
    read_out_ms: Option<f64>,
}

fn failed(error: impl std::error::Error) -> CtlError {
    CtlError::failed(ATTEMPT, chain(&error))
}

/// Runs the benchmark. It fails if a transfer or a tell is missing or doubled.
pub async fn run(app: &App, args: &DurabilityArgs) -> CtlResult {
    let mut runs = Vec::new();
    // A cluster each, so that peak memory is comparable.
    let kinds = [Durability::Volatile, Durability::Snapshot, Durability::Journal];
    for &durability in &kinds[..if args.checkpoints_only { 2 } else { 3 }] {
        let devices = devices_of_nodes(&args.devices, args.nodes)?;
        let configure = |config: &mut LocalConfig| {
            (config.nodes, config.devices) = (args.nodes, devices);
            config.node_args = args.store.iter().flat_map(|store| ["--store".to_owned(), store.to_string()]).collect();
        };
        out::say(format_args!("{}: {} actors", word(durability), thousands(args.actors.into())));
        runs.push(Testbed::run(&app.env, configure, async |bed| measure(app, args, bed, durability).await).await?);
    }
    out::print(app.global.output, &runs, |runs| table(runs))
}

async fn measure(app: &App, args: &DurabilityArgs, bed: &mut Testbed, durability: Durability) -> CtlResult<Run> {
    let (env, is_durable) = (&app.env, durability != Durability::Volatile);
    bed.cluster.deadline += 2 * args.duration;
    let cluster = &bed.cluster;
    let accounts = if args.hashed { Keys::Hashed } else { Keys::Dense { count: args.actors.into() } };
    let sets = [("bank", accounts, args.shards), ("counter", Keys::Dense { count: BATCH }, COUNTER_SHARDS)];
    for (name, keys, shards) in sets {
        let mut set = ActorSet::new(name, name);
        (set.spec.keys, set.spec.shards, set.spec.durability) = (keys, shards, durability);
        let mut policy = PlacementPolicy::default();
        policy.recovery.interval_ms = u32::try_from(args.interval.as_millis()).ok().filter(|_| is_durable);
        apply::apply_with_policy(cluster, set, policy, "bench durability", true).await?;
    }
    bed.wait_for_final_code().await?;
    let session = tell::open_session(cluster).await?;
    let bank = Bank::new(env, session.clone(), args.actors, STEP_TIMEOUT);
    let started_ms = bank.start(args.in_flight, false, args.duration).await?;
    let cuts = watch_cuts(bed, args).await?;
    let last = groups::list(cluster).await?.pop().and_then(|mut group| group.checkpoints.pop());
    let last = last.filter(|last| last.checkpoint.time_ms > started_ms);
    let pause_ms = gauges_ms(bed, PAUSE).await?.into_iter().reduce(f64::max).filter(|_| last.is_some());
    let totals = bank.finish(args.in_flight).await?;
    bank.check(args.in_flight, &totals).map_err(|cause| CtlError::failed(ATTEMPT, cause))?;
    let seconds = totals.last_ms.saturating_sub(started_ms).max(1) as f64 / 1e3;

    let started = env.now();
    let adds = if args.checkpoints_only { 0 } else { tell_for(cluster, &session, args.duration).await? };
    let tells_per_second = (adds > 0).then(|| (adds * BATCH) as f64 / (env.now() - started).as_secs_f64());
    check_counters(&session, adds).await?;
    let peak_bytes = bed.local.nodes().filter_map(|node| bed.node_memory_bytes(&node.name, "VmHWM:")).max();
    let mut recovery_seconds = None;
    if is_durable && !args.checkpoints_only {
        recovery_seconds = Some(recover(cluster, &mut bed.local).await?.as_secs_f64());
        let session = tell::open_session(cluster).await?;
        check_counters(&session, adds).await?;
        let after = Bank::new(env, session, args.actors, STEP_TIMEOUT).finish(args.in_flight).await?;
        if after != totals {
            return Err(CtlError::failed(ATTEMPT, format!("the bank had {totals:?}, and recovered {after:?}")));
        }
    }
    Ok(Run {
        durability,
        actor_messages_per_second: 3.0 * totals.transfers as f64 / seconds,
        tells_per_second,
        pause_ms,
        checkpoint_bytes: last.map(|last| last.bytes),
        cuts,
        peak_bytes,
        recovery_seconds,
    })
}

/// Tells every counter as often as the time allows, and waits for the acknowledgements. Returns how often.
async fn tell_for(cluster: &Cluster, session: &Session, time: Duration) -> CtlResult<u64> {
    let (set, payload) = (session.set("counter").await.map_err(failed)?, Add { amount: 1 }.to_payload());
    let tells: Vec<_> =
        (0..BATCH).map(|key| Tell { set, key, kind: Add::KIND, payload: &payload[..size_of::<Add>()] }).collect();
    let (end, mut adds) = (cluster.env.now() + time, 0);
    while cluster.env.now() < end {
        cluster.env.timeout(STEP_TIMEOUT, session.tell_many(&tells)).await.map_err(failed)?.map_err(failed)?;
        adds += 1;
    }
    cluster.env.timeout(STEP_TIMEOUT, session.flush()).await.map_err(failed)?.map_err(failed)?;
    Ok(adds)
}

/// Asks one counter of each shard.
async fn check_counters(session: &Session, expected: u64) -> CtlResult {
    for key in (0..BATCH).step_by(BATCH as usize / usize::from(COUNTER_SHARDS)) {
        let Count { adds, .. } = session.ask_of(Counter::at(key), &Read {}, STEP_TIMEOUT).await.map_err(failed)?;
        if adds != expected {
            return Err(CtlError::failed(ATTEMPT, format!("counter {key} handled {adds} of {expected} tells")));
        }
    }
    Ok(())
}

/// Takes a checkpoint, so that no journal is left to replay, then kills a node and restarts it.
async fn recover(cluster: &Cluster, local: &mut LocalCluster) -> CtlResult<Duration> {
    let (env, asked_ms) = (&cluster.env, cluster.env.wall_ms());
    cluster.call(ATTEMPT, AdminVerb::Checkpoint { group: "default".to_owned() }).await?;
    let group = async || groups::list(cluster).await?.pop().ok_or_else(|| CtlError::failed(ATTEMPT, "no group"));
    while group().await?.checkpoints.last().is_none_or(|last| last.checkpoint.time_ms < asked_ms) {
        env.sleep(POLL).await;
    }
    let before = group().await?.recovery;
    let fullest = query::nodes(cluster).await?.into_iter().max_by_key(|node| node.shards);
    let victim = fullest.ok_or_else(|| CtlError::failed(ATTEMPT, "no node"))?.name;
    let killed_at = env.now();
    local.kill(&victim).await?;
    local.start(&victim)?;
    while group().await.map(|now| !now.serving || now.recovery == before)? {
        env.sleep(POLL).await;
    }
    Ok(env.now() - killed_at)
}

/// A gauge of seconds on each node that has it.
async fn gauges_ms(bed: &Testbed, name: &str) -> CtlResult<Vec<f64>> {
    Ok(bed.metrics().await?.iter().flat_map(|page| page.named(name)).map(|sample| sample.value * 1e3).collect())
}

/// The cuts so far, by shadow and by drain.
async fn count_cuts(bed: &Testbed) -> CtlResult<[u64; 2]> {
    let pages = bed.metrics().await?;
    let cuts = || pages.iter().flat_map(|page| page.named("ringfleet_node_checkpoint_cuts_total"));
    Ok(["shadow", "drain"]
        .map(|method| cuts().filter(|it| it.label("method") == Some(method)).map(|it| it.value as u64).sum()))
}

/// Waits while the load runs. A gauge that has changed shows another pause. The volatile run is polled too, so that the rates compare.
async fn watch_cuts(bed: &Testbed, args: &DurabilityArgs) -> CtlResult<Cuts> {
    let env = &bed.cluster.env;
    let end = env.now() + args.duration;
    let (before, mut shown, mut pauses) = (count_cuts(bed).await?, gauges_ms(bed, PAUSE).await?, Vec::new());
    while env.now() < end {
        env.sleep((args.interval / 2).min(end.saturating_since(env.now()))).await;
        let now = gauges_ms(bed, PAUSE).await?;
        pauses.extend(now.iter().copied().filter(|ms| !shown.contains(ms)));
        shown = now;
    }
    pauses.sort_by(f64::total_cmp);
    let (after, read_outs) =
        (count_cuts(bed).await?, gauges_ms(bed, "ringfleet_node_checkpoint_read_out_seconds").await?);
    let [cuts_by_shadow, cuts_by_drain] = [0, 1].map(|at| after[at].saturating_sub(before[at]));
    Ok(Cuts {
        cuts_by_shadow,
        cuts_by_drain,
        pause_ms_median: pauses.get(pauses.len() / 2).copied(),
        pause_ms_max: pauses.last().copied(),
        read_out_ms: read_outs.into_iter().reduce(f64::max).filter(|_| cuts_by_shadow > 0),
    })
}

fn word(durability: Durability) -> String {
    format!("{durability:?}").to_lowercase()
}

fn table(runs: &[Run]) -> String {
    let rates = ["DURABILITY", "ACTOR MSG/S", "RATIO", "TELLS/S", "RATIO"];
    let checkpoints = ["SHADOWS", "DRAINS", "PAUSE", "LONGEST", "READ-OUT", "SIZE", "MEMORY", "RECOVERY"];
    let mut table = Table::new(&[&rates[..], &checkpoints].concat());
    let shown = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let bytes = |bytes: Option<u64>| shown(bytes.map(|bytes| HumanBytes(bytes).to_string()));
    let millis = |ms: Option<f64>| shown(ms.map(|ms| format!("{ms:.1} ms")));
    for run in runs {
        table.row([
            word(run.durability),
            thousands(run.actor_messages_per_second as u64),
            format!("{:.2}", run.actor_messages_per_second / runs[0].actor_messages_per_second),
            shown(run.tells_per_second.map(|rate| thousands(rate as u64))),
            shown(run.tells_per_second.zip(runs[0].tells_per_second).map(|(rate, base)| format!("{:.2}", rate / base))),
            run.cuts.cuts_by_shadow.to_string(),
            run.cuts.cuts_by_drain.to_string(),
            millis(run.cuts.pause_ms_median),
            millis(run.cuts.pause_ms_max),
            millis(run.cuts.read_out_ms),
            bytes(run.checkpoint_bytes),
            bytes(run.peak_bytes),
            shown(run.recovery_seconds.map(|seconds| format!("{seconds:.1} s"))),
        ]);
    }
    table.render()
}
