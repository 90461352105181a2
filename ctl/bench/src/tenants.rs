//! `ringfleet bench tenants`: what the checks at the border cost, and what a tenant beyond its rate does to another.

use std::time::Duration;

use clap::Args;
use futures_util::future::try_join_all;
use ringfleet_actor::prelude::*;
use ringfleet_actors::counter::{Add, Count, Counter, Read};
use ringfleet_actors::hop::{Hop, Hops, HopsAsked, Step};
use ringfleet_client::{Session, Tell};
use ringfleet_commands::app::{App, Cluster};
use ringfleet_commands::args::duration;
use ringfleet_commands::cmd::{apply, tell};
use ringfleet_commands::devices::devices_of_nodes;
use ringfleet_commands::out::{self, Table, thousands};
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_link::Role;
use ringfleet_local::cluster::LocalConfig;
use ringfleet_proto::control::credentials::SecurityVerb;
use ringfleet_proto::control::document::TENANT_DEFAULT;
use ringfleet_proto::control::tenants::{TenantChange, TenantSpec};
use ringfleet_proto::control::{ActorSet, Keys, PlacementPolicy};
use serde::Serialize;

use crate::latency::Latencies;
use crate::testbed::{STEP_TIMEOUT, Testbed};

const ATTEMPT: &str = "measuring tenants";
/// The actors of each set, and the tells of one call.
const BATCH: u64 = 1024;
const SHARDS: u16 = 64;
/// A rate limit that is counted against and never reached.
const UNREACHED: u64 = 1 << 40;
/// The neighbour offers this many times its rate limit.
const EXCESS: u64 = 10;
/// A wave has this many chains, each of this many hops.
const CHAINS: u64 = 8192;
const HOPS: u32 = 256;
const PAUSE: Duration = Duration::from_millis(1);
const POLL: Duration = Duration::from_millis(5);

/// Arguments of `bench tenants`.
#[derive(Clone, Debug, Args)]
pub struct TenantsArgs {
    /// How long each load runs in one round.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "3s")]
    duration: Duration,
    /// Each load alternates this often with its baseline. The report has the medians.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=1000))]
    rounds: u16,
    /// The neighbour's rate limit, in messages per second.
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(10_000..UNREACHED))]
    limit: u64,
    /// Devices of the node: auto (a GPU if there is one), or a list as for `node --devices`.
    #[arg(long, value_name = "LIST", default_value = "cpu")]
    devices: String,
}

/// The figures of each round.
#[derive(Debug, Default)]
struct Rounds {
    baseline: Vec<f64>,
    measured: Vec<f64>,
}

#[derive(Debug, Serialize)]
struct Row {
    name: &'static str,
    baseline: f64,
    measured: f64,
    ratio: f64,
}

impl Rounds {
    fn row(self, name: &'static str) -> Row {
        let [baseline, measured] = [self.baseline, self.measured].map(|mut all| {
            all.sort_by(f64::total_cmp);
            all[all.len() / 2]
        });
        Row { name, baseline, measured, ratio: measured / baseline }
    }
}

fn failed(error: impl std::error::Error) -> CtlError {
    CtlError::failed(ATTEMPT, chain(&error))
}

/// Runs the benchmark. It fails unless every actor has handled exactly what its own tenant has sent.
pub async fn run(app: &App, args: &TenantsArgs) -> CtlResult {
    let devices = devices_of_nodes(&args.devices, 1)?;
    let configure = |config: &mut LocalConfig| config.devices.clone_from(&devices);
    let mut rounds: [Rounds; 2] = Default::default();
    // A node that has met a tenant keeps checking, so each round has a cluster of its own.
    for round in 1..=args.rounds {
        out::say(format_args!("round {round} of {} without and with tenants", args.rounds));
        for tenant in [TENANT_DEFAULT, "calm"] {
            let rates = Testbed::run(&app.env, configure, async |bed| checks(bed, tenant, args).await).await?;
            for (rounds, rate) in rounds.iter_mut().zip(rates) {
                (if tenant == TENANT_DEFAULT { &mut rounds.baseline } else { &mut rounds.measured }).push(rate);
            }
        }
    }
    let [tells, hops] = rounds;
    let mut rows = vec![tells.row("checks: tells/s of a client"), hops.row("checks: tells/s of handlers")];
    out::say(format_args!("alone, and beside a tenant that offers {EXCESS} times its limit"));
    rows.extend(Testbed::run(&app.env, configure, async |bed| neighbours(bed, args).await).await?);
    out::print(app.global.output, &rows, |rows| table(rows))
}

async fn checks(bed: &Testbed, tenant: &str, args: &TenantsArgs) -> CtlResult<[f64; 2]> {
    if tenant != TENANT_DEFAULT {
        limit(bed, tenant, Some(UNREACHED)).await?;
    }
    let mut user = User::start(bed, tenant).await?;
    user.tell_for(args.duration / 10).await?;
    let rates = [user.tell_for(args.duration).await?, user.hop_for(args.duration).await?];
    user.finish().await?;
    Ok(rates)
}

async fn neighbours(bed: &mut Testbed, args: &TenantsArgs) -> CtlResult<[Row; 3]> {
    bed.cluster.deadline += 4 * args.duration * args.rounds.into();
    limit(bed, "calm", None).await?;
    limit(bed, "noisy", None).await?;
    let (mut calm, mut noisy) = (User::start(bed, "calm").await?, User::start(bed, "noisy").await?);
    let (env, [mut rate, mut p99, mut taken]) = (&bed.cluster.env, <[Rounds; 3]>::default());
    let admitted = async || bed.metric("ringfleet_tenant_messages_total").await;
    calm.tell_for(args.duration / 10).await?;
    for _ in 0..args.rounds {
        rate.baseline.push(calm.tell_for(args.duration).await?);
        p99.baseline.push(calm.ask_for(args.duration).await?);
        limit(bed, "noisy", Some(args.limit)).await?;
        let deadline = env.now() + STEP_TIMEOUT;
        while bed.metric("ringfleet_tenant_rate_limit").await? == 0 && env.now() < deadline {
            env.sleep(10 * POLL).await;
        }
        let (started, before) = (env.now(), admitted().await?);
        let beside = async {
            rate.measured.push(calm.tell_for(args.duration).await?);
            p99.measured.push(calm.ask_for(args.duration).await?);
            taken.baseline.push(args.limit as f64);
            taken.measured.push((admitted().await? - before) as f64 / (env.now() - started).as_secs_f64());
            // Otherwise the backlog would take ten times as long as the round.
            limit(bed, "noisy", None).await
        };
        tokio::try_join!(beside, noisy.offer(EXCESS * args.limit, 2 * args.duration))?;
    }
    calm.finish().await?;
    noisy.finish().await?;
    Ok([
        rate.row("neighbour: tells/s"),
        p99.row("neighbour: p99 of an ask, us"),
        taken.row("neighbour: its own tells/s"),
    ])
}

async fn limit(bed: &Testbed, tenant: &str, messages_per_s: Option<u64>) -> CtlResult {
    let spec = TenantSpec { name: tenant.to_owned(), messages_per_s, ..TenantSpec::default() };
    let verb = SecurityVerb::Tenant(TenantChange::Apply(spec));
    bed.cluster.client.security(verb, STEP_TIMEOUT).await.map(drop).map_err(failed)
}

/// A tenant's client, with sockets of its own, and the count of what it has sent.
struct User {
    cluster: Cluster,
    session: Session,
    adds: u64,
    hops: u64,
}

impl User {
    async fn start(bed: &Testbed, tenant: &str) -> CtlResult<Self> {
        let mut cluster = Cluster::of(&bed.cluster.env, &bed.local.context(Role::Operator), STEP_TIMEOUT)?;
        cluster.client = cluster.client.for_tenant(tenant);
        for name in [Counter::NAME, Hop::NAME] {
            let mut set = ActorSet::new(name, name);
            (set.spec.keys, set.spec.shards) = (Keys::Dense { count: BATCH }, SHARDS);
            apply::apply_with_policy(&cluster, set, PlacementPolicy::default(), "bench tenants", true).await?;
        }
        bed.wait_for_final_code().await?;
        Ok(Self { session: tell::open_session(&cluster).await?, cluster, adds: 0, hops: 0 })
    }

    /// Adds to every counter while `goes_on` says so of the count so far. Returns tells per second.
    async fn add(&mut self, mut goes_on: impl AsyncFnMut(u64) -> bool) -> CtlResult<f64> {
        let (env, set) = (&self.cluster.env, self.session.set(Counter::NAME).await.map_err(failed)?);
        let payload = &Add { amount: 1 }.to_payload()[..size_of::<Add>()];
        let tells = Vec::from_iter((0..BATCH).map(|key| Tell { set, key, kind: Add::KIND, payload }));
        let (started, mut sent) = (env.now(), 0);
        while goes_on(sent).await {
            env.timeout(STEP_TIMEOUT, self.session.tell_many(&tells)).await.map_err(failed)?.map_err(failed)?;
            sent += BATCH;
        }
        env.timeout(STEP_TIMEOUT, self.session.flush()).await.map_err(failed)?.map_err(failed)?;
        self.adds += sent;
        Ok(sent as f64 / (env.now() - started).as_secs_f64())
    }

    /// As fast as the node takes them.
    async fn tell_for(&mut self, time: Duration) -> CtlResult<f64> {
        let (env, end) = (self.cluster.env.clone(), self.cluster.env.now() + time);
        self.add(async |sent| sent == 0 || env.now() < end).await
    }

    /// On a schedule, as far as the session's window lets it.
    async fn offer(&mut self, per_second: u64, time: Duration) -> CtlResult<f64> {
        let (env, started) = (self.cluster.env.clone(), self.cluster.env.now());
        self.add(async |sent| {
            let due = Duration::from_secs_f64(sent as f64 / per_second as f64);
            env.sleep(due.saturating_sub(env.now() - started)).await;
            env.now() - started < time
        })
        .await
    }

    /// Runs waves of chains. Returns hops per second.
    async fn hop_for(&mut self, time: Duration) -> CtlResult<f64> {
        let (env, before) = (self.cluster.env.clone(), self.hops);
        let started = env.now();
        while self.hops == before || env.now() - started < time {
            for seed in 0..CHAINS {
                let step = Step { seed, actors: BATCH as u32, ttl: HOPS - 1 };
                self.session.tell_to(Hop::at(seed % BATCH), &step).await.map_err(failed)?;
            }
            self.hops += CHAINS * u64::from(HOPS);
            let deadline = env.now() + STEP_TIMEOUT;
            while self.hops_handled().await? < self.hops && env.now() < deadline {
                env.sleep(POLL).await;
            }
        }
        Ok((self.hops - before) as f64 / (env.now() - started).as_secs_f64())
    }

    /// One ask at a time. Returns the 99th percentile in microseconds.
    async fn ask_for(&self, time: Duration) -> CtlResult<f64> {
        let (env, mut latencies) = (&self.cluster.env, Latencies::new());
        let end = env.now() + time;
        while latencies.count() == 0 || env.now() < end {
            let (counter, started) = (Counter::at(latencies.count() % BATCH), env.now());
            let Count { adds, .. } = self.session.ask_of(counter, &Read {}, STEP_TIMEOUT).await.map_err(failed)?;
            latencies.record(env.now() - started);
            check("tells", adds * BATCH, self.adds)?;
            env.sleep(PAUSE).await;
        }
        Ok(latencies.quantile_us(0.99).unwrap_or_default())
    }

    async fn hops_handled(&self) -> CtlResult<u64> {
        let asks = (0..BATCH).map(|key| self.session.ask_of(Hop::at(key), &HopsAsked {}, STEP_TIMEOUT));
        Ok(try_join_all(asks).await.map_err(failed)?.iter().map(|reply: &Hops| reply.hops).sum())
    }

    async fn finish(self) -> CtlResult {
        let asks = (0..BATCH).map(|key| self.session.ask_of(Counter::at(key), &Read {}, STEP_TIMEOUT));
        let counts: Vec<Count> = try_join_all(asks).await.map_err(failed)?;
        check("tells", counts.iter().map(|count| count.adds).sum(), self.adds)?;
        check("hops", self.hops_handled().await?, self.hops)?;
        self.cluster.client.close(Duration::from_secs(1)).await;
        Ok(())
    }
}

fn check(what: &str, handled: u64, sent: u64) -> CtlResult {
    if handled == sent {
        return Ok(());
    }
    Err(CtlError::failed(ATTEMPT, format!("a tenant's actors have handled {handled} {what} of {sent}")))
}

fn table(rows: &[Row]) -> String {
    let mut table = Table::new(&["FIGURE", "BASELINE", "MEASURED", "RATIO"]);
    for Row { name, baseline, measured, ratio } in rows {
        table.row([
            (*name).to_owned(),
            thousands(*baseline as u64),
            thousands(*measured as u64),
            format!("{ratio:.3}"),
        ]);
    }
    table.render()
}
