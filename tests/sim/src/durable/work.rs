//! Clients of durable sets, and what must hold when the faults are over (C5).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringfleet_abi::{KeySpace, SetId, ShardIndex, Verdict};
use ringfleet_actor::Message;
use ringfleet_client::{AskError, Client, RefusedReason, Session, Tell};
use ringfleet_env::Env;
use ringfleet_proto::control::Durability;
use ringfleet_proto::control::durability::RecoveryPolicy;
use ringfleet_store::Store;

use super::actors::{Audit, Deposit, LongDeposit, Totals};
use super::keys::Namer;
use super::packages::Counter;
use super::producers::Feeder;
use super::tables::Prober;
use super::topics::Follower;
use super::wide::Shipper;
use crate::actors::KEYS;
use crate::checks::Violation;
use crate::cluster::{Cluster, SHARDS};
use crate::exec::{HostId, WORLD, lock};
use crate::observe::Checks;
use crate::rng::Rng;
use crate::work::{LONG_SHARES, encoded};
use crate::world::client;

/// Short, so that many faults meet a cut, and many recoveries a delta.
const INTERVAL_MS: u32 = 300;
const KEEP: u16 = 2;
/// Some asks end during a recovery, and some outlast it.
const ASK_TIMEOUT_MS: (u64, u64) = (200, 4_000);
/// How long anything may take once the faults are over.
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How the workload's sets are checkpointed.
#[must_use]
pub fn policy() -> RecoveryPolicy {
    RecoveryPolicy { group: None, interval_ms: Some(INTERVAL_MS), keep: Some(KEEP) }
}

/// A session that tells and asks its own keys.
pub struct Depositor {
    cluster: Arc<Cluster>,
    checks: Arc<Checks>,
    env: Env,
    session: Session,
    relays: SetId,
    keys: Range<u64>,
}

impl Depositor {
    /// For the client on `host`.
    #[must_use]
    pub fn new(
        cluster: Arc<Cluster>,
        checks: Arc<Checks>,
        host: HostId,
        env: Env,
        session: Session,
        relays: SetId,
    ) -> Self {
        // The first client is the operator.
        let first = u64::from(host.0 - client(2).0) * KEYS;
        Self { cluster, checks, env, session, relays, keys: first..first + KEYS }
    }

    /// Works until the work is over, and then audits its keys.
    pub async fn run(self, mut rng: Rng, client: &Client) {
        let feeder = Feeder { cluster: &self.cluster, client, session: &self.session, index: self.keys.start / KEYS };
        let source = self.cluster.scenario.has_producers().then(|| rng.fork());
        let feeding = async {
            let Some(rng) = source else { return };
            feeder.feed_all(rng).await.unwrap_or_else(|violation| self.cluster.violation(violation));
        };
        let namer = Namer { cluster: &self.cluster, env: &self.env, session: &self.session, relays: self.relays };
        let deposits =
            async { tokio::join!(self.tell_all(rng.fork()), self.ask_all(rng), self.crowd(), self.watch_memory()) };
        let prober = Prober { cluster: &self.cluster, env: &self.env, session: &self.session };
        let index = self.keys.start / KEYS;
        let shipper = Shipper { cluster: &self.cluster, env: &self.env, session: &self.session, index };
        let follower = Follower { cluster: &self.cluster, env: &self.env, session: &self.session, index };
        let counter = Counter { cluster: &self.cluster, env: &self.env, session: &self.session, index };
        let extras = async { tokio::join!(namer.name_all(), prober.probe_all(), shipper.ship_all()) };
        let extras = async { tokio::join!(extras, feeding, counter.count_all()) };
        let ((told, asked, (), ()), ((named, probed, shipped), (), counted), followed) =
            tokio::join!(deposits, extras, follower.follow_all());
        let audits = async {
            let followed = followed?;
            self.audit(told?, asked?).await?;
            follower.audit(followed).await?;
            prober.audit(&probed?).await?;
            shipper.audit(shipped?).await?;
            counter.audit(counted?).await?;
            namer.audit(&named?).await
        };
        if let Err(violation) = audits.await {
            return self.cluster.violation(violation);
        }
        self.cluster.drained.fetch_add(1, Ordering::Relaxed);
    }

    async fn pause(&self, rng: &mut Rng) {
        self.env.sleep(Duration::from_millis(rng.between(1, 60) * self.cluster.scenario.pause)).await;
    }

    /// Returns the last number of each key.
    async fn tell_all(&self, mut rng: Rng) -> Result<Vec<u64>, Violation> {
        let mut told = vec![0; KEYS as usize];
        while self.cluster.is_working() {
            let count = rng.between(1, self.cluster.scenario.burst);
            if self.cluster.scenario.has_long_messages() {
                self.tell_batch(count, &mut rng, &mut told).await?;
            } else {
                for _ in 0..count {
                    self.tell(rng.index(told.len()), &mut told).await?;
                }
            }
            self.pause(&mut rng).await;
        }
        Ok(told)
    }

    /// Tells so many messages in one call, of which all, a few or some are long.
    async fn tell_batch(&self, count: u64, rng: &mut Rng, told: &mut [u64]) -> Result<(), Violation> {
        let (long_share, mut messages) = (*rng.pick(&LONG_SHARES), Vec::new());
        for _ in 0..count {
            let at = rng.index(told.len());
            told[at] += 1;
            let (key, number) = (self.keys.start + at as u64, told[at]);
            self.cluster.counts.op("told");
            messages.push(match rng.chance(long_share) {
                true => (key, encoded(&LongDeposit { number, copies: [number; 9] })),
                false => (key, encoded(&Deposit { number })),
            });
        }
        let set = self.relays;
        let tells: Vec<_> =
            messages.iter().map(|(key, (kind, payload))| Tell { set, key: *key, kind: *kind, payload }).collect();
        self.session.tell_many(&tells).await.map_err(|error| format!("C5: a tell to a durable set failed: {error}"))
    }

    async fn tell(&self, at: usize, told: &mut [u64]) -> Result<(), Violation> {
        told[at] += 1;
        self.cluster.counts.op("told");
        let payload = told[at].to_le_bytes();
        let sent = self.session.tell(self.relays, self.keys.start + at as u64, Deposit::KIND, &payload).await;
        sent.map_err(|error| format!("C5: a tell to a durable set failed: {error}"))
            .inspect_err(|violation| self.cluster.violation(violation.clone()))
    }

    /// Asks while the tells go on, so that they share channels. Returns the last number of each key.
    async fn ask_all(&self, mut rng: Rng) -> Result<Vec<u64>, Violation> {
        let mut asked = vec![0; KEYS as usize];
        while self.cluster.is_working() {
            let timeout = Duration::from_millis(rng.between(ASK_TIMEOUT_MS.0, ASK_TIMEOUT_MS.1));
            let is_new = |at: &usize| !lock(&self.checks.durable).is_active(self.keys.start + *at as u64);
            let new = (0..asked.len()).find(|at| self.cluster.scenario.fills_shards() && is_new(at));
            let at = new.unwrap_or_else(|| rng.index(asked.len()));
            if let Err(error) = self.ask(at, &mut asked, timeout).await
                && self.cluster.scenario.is_lossless()
            {
                return Err(format!("C5: an ask failed without a fault: {error}"));
            }
            self.pause(&mut rng).await;
        }
        Ok(asked)
    }

    /// Asks ever new actors of the first shard, once those of all clients are active. A recovery ignores the limit, so a refused ask
    /// that is in the journal takes effect.
    async fn crowd(&self) {
        let scenario = &self.cluster.scenario;
        let is_crowded = |key: &u64| KeySpace::Hashed.shard_of(SHARDS, *key) == Some(ShardIndex(0));
        let mut keys = (self.keys.end << 20..).filter(is_crowded);
        while scenario.fills_shards() && self.cluster.is_working() {
            self.env.sleep(POLL_INTERVAL).await;
            let is_ready =
                (0..u64::from(scenario.clients - 1) * KEYS).all(|key| lock(&self.checks.durable).is_active(key));
            let Some(key) = keys.next().filter(|_| is_ready) else { continue };
            let timeout = Duration::from_millis(ASK_TIMEOUT_MS.1);
            let answer = self.session.ask(self.relays, key, Audit::KIND, &1_u64.to_le_bytes(), timeout).await;
            if let Err(AskError::Refused(RefusedReason::Verdict(Verdict::ShardFull))) = answer {
                lock(&self.checks.durable).refuse(key, 1);
                self.cluster.counts.op("asks without room");
            }
        }
    }

    /// Says when every actor has started, and counts how often a recovery is seen to wait for memory.
    async fn watch_memory(&self) {
        while self.cluster.scenario.actor_memory_bytes().is_some() && self.cluster.is_working() {
            self.env.sleep(POLL_INTERVAL).await;
            let mut keys = 0..u64::from(self.cluster.scenario.clients - 1) * KEYS;
            if keys.all(|key| lock(&self.checks.durable).is_active(key)) {
                self.cluster.is_populated.store(true, Ordering::Relaxed);
            }
            if self.cluster.lacks_memory() {
                self.cluster.counts.op("waits for memory");
            }
        }
    }

    async fn ask(&self, at: usize, asked: &mut [u64], timeout: Duration) -> Result<Option<Totals>, AskError> {
        asked[at] += 1;
        let (key, number) = (self.keys.start + at as u64, asked[at]);
        let answer = self.session.ask(self.relays, key, Audit::KIND, &number.to_le_bytes(), timeout).await;
        let mut check = lock(&self.checks.durable);
        self.cluster.counts.op(match answer {
            Ok(_) => {
                check.answer(key, number);
                "asks answered"
            }
            Err(AskError::Refused(_)) => {
                check.refuse(key, number);
                "asks refused"
            }
            Err(_) => "asks unknown",
        });
        answer.map(|reply| reply.message())
    }

    /// One more tell makes each relay show any gap. Then everything that it caused must come to an end.
    async fn audit(&self, mut told: Vec<u64>, mut asked: Vec<u64>) -> Result<(), Violation> {
        let deadline = self.env.now() + SETTLE_TIMEOUT;
        let flushed = self.env.timeout(SETTLE_TIMEOUT, self.session.flush()).await;
        let counters = self.session.counters();
        let may_lose = self.cluster.scenario.durability == Durability::Snapshot && !self.cluster.scenario.is_lossless();
        if flushed.is_err() || !may_lose && (counters.lost > 0 || !matches!(flushed, Ok(Ok(())))) {
            return Err(format!("C5: a client did not ride through the faults: {flushed:?}, {counters:?}"));
        }
        for at in 0..told.len() {
            self.tell(at, &mut told).await?;
        }
        for (at, &count) in told.iter().enumerate() {
            loop {
                let totals = self.ask(at, &mut asked, SETTLE_TIMEOUT).await;
                if matches!(totals, Ok(Some(Totals { told: last, open: 0 })) if last == count) {
                    break;
                }
                if self.env.now() >= deadline {
                    let key = self.keys.start + at as u64;
                    return Err(format!("C5: key {key} was told {count} messages and ends with {totals:?}"));
                }
                self.env.sleep(POLL_INTERVAL).await;
            }
        }
        let recovery = lock(&self.checks.durable).group().recovery.clone();
        let expected = recovery.map(|recovery| recovery.checkpoint.map(|checkpoint| checkpoint.id));
        let heard = std::iter::from_fn(|| self.session.poll_recovered()).last().map(|recovered| recovered.checkpoint);
        if heard != expected {
            return Err(format!("C5: the group went back to checkpoint {expected:?}, and its client heard {heard:?}"));
        }
        Ok(())
    }
}

/// Waits until the group serves again and has committed two more checkpoints.
///
/// # Errors
/// If it does not, if a retained checkpoint is incomplete, or if expired ones stay in the store.
pub async fn settle(cluster: &Cluster, checks: &Checks) -> Result<(), Violation> {
    let env = cluster.world.env();
    let deadline = env.now() + SETTLE_TIMEOUT;
    let group = || lock(&checks.durable).group().clone();
    for _ in 0..2 {
        let begun = group().cut;
        while group().committed <= begun || group().open.len() < 2 {
            if env.now() >= deadline {
                let infos = cluster.leader().map(|leader| leader.group.published().state().group_infos());
                return Err(format!(
                    "C5: no checkpoint {SETTLE_TIMEOUT:?} after the last fault: {:?}, {infos:?}",
                    group()
                ));
            }
            env.sleep(POLL_INTERVAL).await;
        }
    }
    let unreadable = |error| format!("C5: the store cannot be read: {error}");
    let store = Store::attach(env, cluster.store.backend(WORLD)).await.map_err(unreadable)?;
    let (last, _) = store.find(&group().prefix, group().committed).await.map_err(unreadable)?;
    let problems = store.verify(&last).await.problems;
    // It may have expired while it was read.
    let mut listed = store.list().await.map_err(unreadable)?;
    if !problems.is_empty() && listed.iter().any(|(_, id)| *id == last.id) {
        return Err(format!("C5: checkpoint {} is damaged: {problems:?}", last.id));
    }
    // One more may be in progress, and one wait for its collection.
    while listed.len() > usize::from(KEEP) + 2 {
        // Each change of an actor type retains a further checkpoint, until the group takes a periodic one.
        if !cluster.scenario.has_packages() || env.now() >= deadline {
            return Err(format!("C5: retention of {KEEP} checkpoints leaves {listed:?}"));
        }
        env.sleep(POLL_INTERVAL).await;
        listed = store.list().await.map_err(unreadable)?;
    }
    Ok(())
}
