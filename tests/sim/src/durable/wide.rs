//! Wide actors and bulk messages under faults (C3, C5).
//!
//! A client sends numbered crates to its depots, and each depot passes them on to the next. Both add every word to their large state, so a
//! crate that is lost, repeated, reordered or torn shows at the end, in whichever history survives.

use std::sync::Arc;
use std::time::Duration;

use ringfleet_actor::prelude::*;
use ringfleet_client::{Client, Session};
use ringfleet_env::Env;
use ringfleet_proto::control::{ActorSet, AdminVerb, Keys, PlacementPolicy};

use super::work::{SETTLE_TIMEOUT, policy};
use crate::checks::Violation;
use crate::cluster::{Cluster, SHARDS};

/// The name of the set.
pub const SET: &str = Depot::NAME;
const WORDS: usize = 600;
/// Of each client.
const DEPOTS: u64 = 4;
const STEP_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(40);

/// A bulk message of 2 to 77 slots.
#[message(bulk)]
pub struct Crate {
    /// From 1, for each receiver and `lane`.
    pub number: u32,
    /// 0 from a client, 1 from a depot.
    pub lane: u32,
    /// They follow from the number.
    pub words: [u32; WORDS],
}

/// Asks for the [`Stock`].
#[message]
pub struct Count {}

/// A bulk reply.
#[message(bulk)]
pub struct Stock {
    /// The last crate of each lane.
    pub last: [u32; 2],
    /// Crates that were not the next of their lane.
    pub faults: u32,
    /// The sums of each lane's words.
    pub sums: [[u32; WORDS]; 2],
}

/// Has more state than a lane actor may.
#[actor(name = "sim.depot", width = warp, max_sends = 1)]
pub struct Depot {
    stock: Stock,
    out: Crate,
}

#[handlers]
impl Depot {
    fn on_crate(&mut self, m: &Crate, ctx: &mut Ctx) {
        let lane = m.lane as usize;
        self.stock.faults += u32::from(m.number != self.stock.last[lane] + 1);
        self.stock.last[lane] = m.number;
        for i in par(0..WORDS) {
            self.stock.sums[lane][i] += m.words[i];
            self.out.words[i] = m.words[i];
        }
        if lane == 0 {
            self.out.number = m.number;
            self.out.lane = 1;
            ctx.tell(Depot::at(ctx.key() / DEPOTS * DEPOTS + (ctx.key() + 1) % DEPOTS), &self.out);
        }
    }

    fn on_count(&mut self, _m: &Count, ctx: &mut Ctx) {
        ctx.reply(&self.stock);
    }
}

fn word(number: u32, at: usize) -> u32 {
    if at < number as usize * 97 % (WORDS + 1) { number + at as u32 } else { 0 }
}

/// Applies the depots' set to the group of the workload.
pub async fn apply_depots(cluster: Arc<Cluster>, client: Client) {
    let mut document = ActorSet::new(SET, Depot::NAME);
    (document.spec.shards, document.spec.durability) = (SHARDS, cluster.scenario.durability);
    document.spec.keys = Keys::Dense { count: u64::from(cluster.scenario.clients) * DEPOTS };
    let mut wanted = PlacementPolicy::default();
    wanted.recovery = policy();
    while client.call(AdminVerb::apply(document.clone(), wanted.clone()), STEP_TIMEOUT).await.is_err() {
        client.env().sleep(PAUSE).await;
    }
}

/// One client's crates.
pub(super) struct Shipper<'a> {
    pub cluster: &'a Cluster,
    pub env: &'a Env,
    pub session: &'a Session,
    /// Which client, from 0.
    pub index: u64,
}

impl Shipper<'_> {
    fn has_set(&self) -> bool {
        self.session.directory().sets.iter().any(|set| set.name == SET)
    }

    /// Returns how many crates each depot was sent.
    pub(super) async fn ship_all(&self) -> Result<u32, Violation> {
        let mut number = 0;
        while self.cluster.scenario.has_wide_actors() && self.cluster.is_working() {
            self.env.sleep(PAUSE).await;
            if !self.has_set() {
                continue;
            }
            number += 1;
            let message = Crate { number, lane: 0, words: std::array::from_fn(|at| word(number, at)) };
            for depot in (0..DEPOTS).map(|at| Depot::at(self.index * DEPOTS + at)) {
                let told = self.session.tell_to(depot, &message).await;
                told.map_err(|error| format!("C5: a bulk message was not taken: {error}"))?;
            }
            // It may end in any way during a fault.
            self.count(u64::from(number) % DEPOTS, PAUSE).await?;
        }
        Ok(number)
    }

    /// The last crates of a depot whose sums are right.
    async fn count(&self, at: u64, timeout: Duration) -> Result<Option<[u32; 2]>, Violation> {
        let key = self.index * DEPOTS + at;
        let Ok(stock) = self.session.ask_of::<_, _, Stock>(Depot::at(key), &Count {}, timeout).await else {
            return Ok(None);
        };
        let is_right = |lane: usize| {
            let sum = |at| (1..=stock.last[lane]).map(|number| word(number, at)).sum::<u32>();
            (0..WORDS).step_by(7).all(|at| stock.sums[lane][at] == sum(at))
        };
        if stock.faults > 0 || !is_right(0) || !is_right(1) {
            return Err(format!("C5: depot {key} has got crates out of order or torn, up to {:?}", stock.last));
        }
        Ok(Some(stock.last))
    }

    pub(super) async fn audit(&self, shipped: u32) -> Result<(), Violation> {
        let deadline = self.env.now() + SETTLE_TIMEOUT;
        for at in (0..DEPOTS).filter(|_| shipped > 0) {
            loop {
                match self.count(at, SETTLE_TIMEOUT).await? {
                    Some(last) if last == [shipped; 2] => break,
                    last if self.env.now() >= deadline => {
                        return Err(format!("C5: a depot was sent {shipped} crates of each lane, and has {last:?}"));
                    }
                    _ => self.env.sleep(PAUSE).await,
                }
            }
            self.cluster.counts.op("depots counted");
        }
        Ok(())
    }
}
