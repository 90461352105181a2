//! Shared tables under faults: which version a message meets, however its shard moves and recovers.
//!
//! The operator puts one *generation* of a table after another, and every row holds the generation's number. A probe must meet a
//! generation between the last whose put had returned when it was sent, and the last whose put had begun when it was answered. The state
//! shows that at the end, so it also holds for every replay.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ringfleet_actor::Table;
use ringfleet_actor::prelude::*;
use ringfleet_client::tables::NewTable;
use ringfleet_client::{Client, Session};
use ringfleet_env::Env;
use ringfleet_proto::control::{ActorSet, AdminVerb, PlacementPolicy};

use super::work::{SETTLE_TIMEOUT, policy};
use crate::checks::Violation;
use crate::cluster::Cluster;

const GENERATIONS: Table<u64> = Table::new("sim.generations");
const STEP_TIMEOUT: Duration = Duration::from_secs(3);
const PUT_PAUSE: Duration = Duration::from_millis(400);
const PROBE_PAUSE: Duration = Duration::from_millis(60);
/// The actors of a client that are probed again and again.
const REGULARS: u64 = 8;

/// Makes an actor note the generation that it sees.
#[message]
pub struct Probe {}

/// Asks an actor what it has noted.
#[message]
pub struct Recall {}

/// The answer to both.
#[message]
pub struct Seen {
    /// The generation of the last probe.
    pub generation: u64,
    /// How many probes it has handled.
    pub probes: u32,
    /// How many of them saw an older generation than the one before, or rows of two.
    pub faults: u32,
}

/// Reads the table.
#[actor(name = "sim.reader", max_sends = 1)]
#[derive(Default)]
pub struct Reader {
    generation: u64,
    probes: u32,
    faults: u32,
}

#[handlers]
impl Reader {
    fn on_probe(&mut self, _m: &Probe, ctx: &mut Ctx) {
        let rows = ctx.table(GENERATIONS);
        let generation = if rows.is_empty() { 0 } else { rows[0] };
        self.faults += u32::from(generation < self.generation || rows.iter().any(|row| *row != generation));
        self.generation = generation;
        self.probes += 1;
        ctx.reply(&Seen { generation, probes: self.probes, faults: self.faults })
    }

    fn on_recall(&mut self, _m: &Recall, ctx: &mut Ctx) {
        ctx.reply(&Seen { generation: self.generation, probes: self.probes, faults: self.faults })
    }
}

/// The last generation whose put has begun, and the last whose put has returned.
#[derive(Debug, Default)]
pub struct Generations {
    begun: AtomicU64,
    returned: AtomicU64,
}

/// Applies the readers' set to the group of the workload, and puts generations until the work is over.
pub async fn put_generations(cluster: Arc<Cluster>, client: Client) {
    let mut document = ActorSet::new(Reader::NAME, Reader::NAME);
    (document.spec.shards, document.spec.durability) = (6, cluster.scenario.durability);
    let mut wanted = PlacementPolicy::default();
    wanted.recovery = policy();
    while client.call(AdminVerb::apply(document.clone(), wanted.clone()), STEP_TIMEOUT).await.is_err() {}
    while cluster.is_working() {
        let generation = cluster.generations.begun.fetch_add(1, Ordering::Relaxed) + 1;
        if client.put_table(NewTable::rows(GENERATIONS, &[generation; 3]), STEP_TIMEOUT).await.is_ok() {
            cluster.generations.returned.fetch_max(generation, Ordering::Relaxed);
            cluster.counts.op("tables put");
        }
        client.env().sleep(PUT_PAUSE).await;
    }
}

/// One client's probes.
pub(super) struct Prober<'a> {
    pub cluster: &'a Cluster,
    pub env: &'a Env,
    pub session: &'a Session,
}

/// A key that was probed once, with the oldest and the newest generation that it may have met.
type Probed = (u64, u64, u64);

impl Prober<'_> {
    /// `None` if the outcome is not known.
    async fn ask(&self, key: u64, kind: u16, timeout: Duration) -> Result<Option<Seen>, Violation> {
        let Some(set) =
            self.session.directory().sets.iter().find(|set| set.name == Reader::NAME).map(|set| set.set_id())
        else {
            return Ok(None);
        };
        let Ok(reply) = self.session.ask(set, key, kind, &[], timeout).await else { return Ok(None) };
        let seen = Seen::from_payload(reply.payload()).ok_or("a probe has a wrong answer")?;
        if seen.faults > 0 {
            return Err(format!("C5: actor {key} has seen an older version of its table, or two at once"));
        }
        Ok(Some(seen))
    }

    pub(super) async fn probe_all(&self) -> Result<Vec<Probed>, Violation> {
        let (first, generations, mut probed) =
            (u64::from(self.session.id().0) << 32, &self.cluster.generations, Vec::new());
        for round in (0..).take_while(|_| self.cluster.scenario.has_tables() && self.cluster.is_working()) {
            self.env.sleep(PROBE_PAUSE).await;
            self.ask(first + round % REGULARS, Probe::KIND, STEP_TIMEOUT).await?;
            let (key, oldest) = (first + REGULARS + round, generations.returned.load(Ordering::Relaxed));
            if let Some(seen) = self.ask(key, Probe::KIND, STEP_TIMEOUT).await? {
                probed.push((key, oldest, generations.begun.load(Ordering::Relaxed)));
                Self::check(probed[probed.len() - 1], &seen)?;
            }
        }
        Ok(probed)
    }

    fn check((key, oldest, newest): Probed, seen: &Seen) -> Result<(), Violation> {
        if seen.probes == 1 && (oldest..=newest).contains(&seen.generation) {
            return Ok(());
        }
        let Seen { generation, probes, .. } = seen;
        Err(format!(
            "C5: actor {key} has handled {probes} probes and met generation {generation}, not one and {oldest} to {newest}"
        ))
    }

    pub(super) async fn audit(&self, probed: &[Probed]) -> Result<(), Violation> {
        for &probe in probed {
            let seen = self.ask(probe.0, Recall::KIND, SETTLE_TIMEOUT).await?;
            Self::check(probe, &seen.ok_or("C10: a reader of the table does not answer")?)?;
            self.cluster.counts.op("probes recalled");
        }
        Ok(())
    }
}
