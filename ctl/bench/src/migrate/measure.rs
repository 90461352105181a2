//! The measurements of `bench migrate`, on `hop` actors (64 bytes of state).

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use ringfleet_actor::prelude::*;
use ringfleet_actors::hop::{Hop, Hops, HopsAsked, Step};
use ringfleet_client::{Session, Tell};
use ringfleet_commands::app::Cluster;
use ringfleet_commands::cmd::apply;
use ringfleet_commands::cmd::migrate::drain::{cordon, drain};
use ringfleet_commands::cmd::migrate::move_shard::move_shard;
use ringfleet_commands::cmd::migrate::show;
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_proto::control::{
    ActorSet, CordonMode, Destination, Keys, MigrationPhase, MigrationStats, PlacementPolicy, RebalanceMode,
};
use serde::Serialize;

use super::ATTEMPT;
use crate::testbed::{STEP_TIMEOUT, Testbed};

const MOVING: &str = "moving";
const OTHERS: &str = "others";
const BULK: &str = "bulk";
/// Fewer than the coordinator remembers migrations, so that all of them can be added up.
const BULK_SHARDS: u16 = 128;
/// Messages told with one call, and actors in [`OTHERS`].
const BATCH: u64 = 1024;
/// Between two asks of the moving shard.
const ASK_EVERY: Duration = Duration::from_millis(1);

/// Medians over the moves of one shard.
#[derive(Debug, Serialize)]
pub(super) struct Moves {
    pub count: u32,
    pub bytes: u64,
    pub capture_ms: f64,
    pub transfer_ms: f64,
    pub restore_ms: f64,
    pub commit_ms: f64,
    pub pause_ms: f64,
    /// The pause as a client sees it.
    pub slowest_ask_ms: f64,
    /// Client tells to another set on one of the two nodes, during moves and for as long between them.
    pub others_during_per_second: f64,
    pub others_between_per_second: f64,
}

#[derive(Debug, Serialize)]
pub(super) struct Drain {
    pub actors: u64,
    pub bytes: u64,
    pub seconds: f64,
    /// Resident memory of the agents.
    pub source_before_bytes: Option<u64>,
    pub source_peak_bytes: Option<u64>,
    pub target_peak_bytes: Option<u64>,
}

pub(super) struct Bench<'a> {
    bed: &'a Testbed,
    cluster: &'a Cluster,
    tells: Session,
    asks: Session,
}

fn failed(error: impl std::error::Error) -> CtlError {
    CtlError::failed(ATTEMPT, chain(&error))
}

fn check(what: &str, found: u64, expected: u64) -> CtlResult {
    if found == expected {
        Ok(())
    } else {
        Err(CtlError::failed(ATTEMPT, format!("{found} {what}, expected {expected}")))
    }
}

fn node(name: &str) -> Destination {
    Destination { node: name.to_owned(), device: None, worker: None }
}

fn median(mut values: Vec<u64>) -> u64 {
    values.sort_unstable();
    values[values.len() / 2]
}

impl<'a> Bench<'a> {
    pub(super) async fn connect(bed: &'a Testbed) -> CtlResult<Self> {
        Ok(Self { bed, cluster: &bed.cluster, tells: bed.session().await?, asks: bed.session().await? })
    }

    /// Creates a set on `n1` whose actors have each handled one message.
    async fn create(&self, name: &str, count: u64, shards: u16) -> CtlResult {
        let (mut set, mut policy) = (ActorSet::new(name, "hop"), PlacementPolicy::default());
        (set.spec.keys, set.spec.shards, policy.rebalance) = (Keys::Dense { count }, shards, RebalanceMode::Manual);
        cordon(self.cluster, &node("n2"), Some(CordonMode::Cordon)).await?;
        apply::apply_with_policy(self.cluster, set, policy, "bench migrate", true).await?;
        cordon(self.cluster, &node("n2"), None).await?;
        for first in (0..count).step_by(BATCH as usize) {
            self.tell(name, first..count.min(first + BATCH)).await?;
        }
        self.tells.flush().await.map_err(failed)
    }

    async fn tell(&self, set: &str, keys: Range<u64>) -> CtlResult {
        let (set, payload) =
            (self.tells.set(set).await.map_err(failed)?, Step { seed: 1, actors: 0, ttl: 0 }.to_payload());
        let tells: Vec<_> =
            keys.map(|key| Tell { set, key, kind: Step::KIND, payload: &payload[..size_of::<Step>()] }).collect();
        self.tells.tell_many(&tells).await.map_err(failed)
    }

    async fn check_handled(&self, set: &str, key: u64, expected: u64) -> CtlResult {
        let Hops { hops, .. } =
            self.asks.ask_of(Hop::in_set(set, key), &HopsAsked {}, STEP_TIMEOUT).await.map_err(failed)?;
        check(&format!("messages handled by {set}/{key}"), hops, expected)
    }

    /// Moves one shard back and forth while a client asks it, and tells another set.
    pub(super) async fn moves(&self, actors: u64, count: u32) -> CtlResult<Moves> {
        let env = &self.cluster.env;
        self.create(MOVING, actors, 1).await?;
        self.create(OTHERS, BATCH, 2).await?;
        let (done, batches, slowest) = (Cell::new(false), Cell::new(0), Cell::new(Duration::ZERO));
        let telling = async {
            while !done.get() {
                self.tell(OTHERS, 0..BATCH).await?;
                self.tells.flush().await.map_err(failed)?;
                batches.update(|batches| batches + 1);
            }
            self.check_handled(OTHERS, BATCH - 1, batches.get() + 1).await
        };
        let asking = async {
            for key in (0..actors).cycle().take_while(|_| !done.get()) {
                let asked = env.now();
                self.check_handled(MOVING, key, 1).await?;
                slowest.update(|slowest| slowest.max(env.now() - asked));
                env.sleep(ASK_EVERY).await;
            }
            Ok(())
        };
        let (mut all, mut asks_us, mut during, started) = (Vec::new(), Vec::new(), (0, Duration::ZERO), env.now());
        let moving = async {
            for to in ["n2", "n1"].into_iter().cycle().take(count as usize) {
                let before = (batches.get(), env.now());
                let stats = move_shard(self.cluster, MOVING, 0, node(to), Some(STEP_TIMEOUT)).await?.stats;
                check("actors moved", stats.actors, actors)?;
                let took = env.now() - before.1;
                during = (during.0 + batches.get() - before.0, during.1 + took);
                env.sleep(took).await;
                all.push(stats);
                asks_us.push(slowest.take().as_micros() as u64);
            }
            done.set(true);
            Ok((batches.get() - during.0, env.now() - started - during.1))
        };
        let (between, (), ()) = tokio::try_join!(moving, telling, asking)?;
        let ms = |step: fn(&MigrationStats) -> u64| median(all.iter().map(step).collect()) as f64 / 1e3;
        let rate = |(batches, time): (u64, Duration)| (batches * BATCH) as f64 / time.as_secs_f64();
        Ok(Moves {
            count,
            bytes: all[0].bytes,
            capture_ms: ms(|stats| stats.capture_us),
            transfer_ms: ms(|stats| stats.transfer_us),
            restore_ms: ms(|stats| stats.restore_us),
            commit_ms: ms(|stats| stats.commit_us),
            pause_ms: ms(|stats| stats.pause_us),
            slowest_ask_ms: median(asks_us) as f64 / 1e3,
            others_during_per_second: rate(during),
            others_between_per_second: rate(between),
        })
    }

    /// Fills `n1` with actors and drains it.
    pub(super) async fn drain(&self, actors: u64) -> CtlResult<Drain> {
        self.create(BULK, actors, BULK_SHARDS).await?;
        let (source_before_bytes, started) = (self.bed.node_memory_bytes("n1", "VmRSS:"), self.cluster.env.now());
        drain(self.cluster, &node("n1"), STEP_TIMEOUT).await?;
        let seconds = (self.cluster.env.now() - started).as_secs_f64();
        let mut moved = show::list(self.cluster).await?;
        moved.retain(|info| info.shard.set == BULK && info.phase == MigrationPhase::Committed);
        check("actors drained", moved.iter().map(|info| info.stats.actors).sum(), actors)?;
        for key in (0..actors).step_by(actors.div_ceil(2 * u64::from(BULK_SHARDS)) as usize) {
            self.check_handled(BULK, key, 1).await?;
        }
        let (source_peak_bytes, target_peak_bytes) =
            (self.bed.node_memory_bytes("n1", "VmHWM:"), self.bed.node_memory_bytes("n2", "VmHWM:"));
        let bytes = moved.iter().map(|info| info.stats.bytes).sum();
        Ok(Drain { actors, bytes, seconds, source_before_bytes, source_peak_bytes, target_peak_bytes })
    }
}
