//! The leader's load measurements: which sets are too chatty to spread, and which shard to take off a hot worker.
//!
//! Devices count load by worker and by set, not by shard. So a hot worker gives away one shard at a time and is measured again. A shard
//! that has moved stays for a while: if it was the hot one, its new neighbours leave instead, until it has a worker to itself.

use super::balancer::{SECOND_NS, Timers};
use super::inventory::Inventory;
use super::{Move, Planning, Residence, SetRecord};
use ringfleet_abi::ShardId;
use ringfleet_control::{MoveCause, Strategy, Usage};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A node whose last report is older than this is idle.
const REPORT_NS: u64 = 3 * SECOND_NS;
/// Messages per second that a node's links are assumed to carry.
const LINK_MESSAGES_PER_S: u64 = 2_000_000;
/// How long a set counts as chatty after it was measured so, and how long a shard stays after a move for load.
const MEMORY_NS: u64 = 600 * SECOND_NS;
/// A worker is hot from this utilisation on.
const HOT_PERCENT: u8 = 75;
/// A worker takes load up to this utilisation. The gap between the two is the hysteresis.
const COLD_PERCENT: u8 = 35;
/// How long a worker must stay hot before it gives away a shard.
const SKEW_NS: u64 = 20 * SECOND_NS;

#[derive(Debug, Default)]
pub(super) struct Measurements {
    /// The last report of each incarnation, and when it came.
    reports: BTreeMap<u64, (u64, Usage)>,
    /// When each set last exceeded what links carry.
    chatty: BTreeMap<u16, u64>,
    /// When each shard last moved for load.
    moved: BTreeMap<u32, u64>,
    hot: Timers<Residence>,
}

impl Measurements {
    pub(super) fn record(&mut self, now_ns: u64, incarnation: u64, usage: Usage) {
        let chatty = usage.sets.iter().filter(|set| set.internal_per_s > LINK_MESSAGES_PER_S);
        self.chatty.extend(chatty.map(|set| (set.set, now_ns)));
        self.reports.insert(incarnation, (now_ns, usage));
    }

    pub(super) fn expire(&mut self, now_ns: u64) {
        self.reports.retain(|_, (at_ns, _)| now_ns < *at_ns + REPORT_NS);
        self.chatty.retain(|_, at_ns| now_ns < *at_ns + MEMORY_NS);
        self.moved.retain(|_, at_ns| now_ns < *at_ns + MEMORY_NS);
    }

    /// Whether actors sent the set more messages on one node than links would carry.
    pub(super) fn exceeds_links(&self, set: u16) -> bool {
        self.chatty.contains_key(&set)
    }

    fn busy_percent(&self, at: Residence) -> u8 {
        let device =
            self.reports.get(&at.incarnation).and_then(|(_, usage)| usage.busy_percent.get(usize::from(at.device)));
        device.and_then(|workers| workers.get(usize::from(at.worker))).copied().unwrap_or(0)
    }

    /// A move off a worker that has been hot for long enough.
    pub(super) fn relieve(&mut self, planning: Planning<'_>, now_ns: u64) -> Option<Move> {
        // Migrations disturb the measurement.
        if self.reports.is_empty() || !planning.migrations.active.is_empty() {
            self.hot = Timers::default();
            return None;
        }
        let mut hot: BTreeMap<Residence, Vec<ShardId>> = BTreeMap::new();
        for (shard, record) in planning.shards.all() {
            if let Some(owner) = record.owner.filter(|&owner| self.busy_percent(owner) >= HOT_PERCENT) {
                hot.entry(owner).or_default().push(shard);
            }
        }
        let mut due: Vec<_> = self.hot.ages(now_ns, hot.keys().copied()).filter(|&(_, age)| age >= SKEW_NS).collect();
        if due.is_empty() {
            return None;
        }
        self.hot = Timers::default();
        due.sort_by_key(|&(worker, _)| Reverse(self.busy_percent(worker)));
        let mut inventory = Inventory::of(planning);
        let workers =
            inventory.devices.values().flat_map(|device| (0..device.report.workers).map(|at| device.worker(at)));
        let mut cold: Vec<_> = workers.filter(|&worker| self.busy_percent(worker) <= COLD_PERCENT).collect();
        cold.sort_by_key(|&worker| self.busy_percent(worker));
        let plan = due.into_iter().find_map(|(source, _)| self.shed(&mut inventory, source, &hot[&source], &cold))?;
        self.moved.insert(plan.shard, now_ns);
        Some(plan)
    }

    /// A move of one of `shards`, from the busiest set first, to the coldest worker that may take it.
    fn shed(
        &self,
        inventory: &mut Inventory<'_>,
        source: Residence,
        shards: &[ShardId],
        cold: &[Residence],
    ) -> Option<Move> {
        let planning = inventory.planning;
        let rates = &self.reports.get(&source.incarnation)?.1.sets;
        let rate = |shard: &ShardId| {
            rates.iter().find(|usage| usage.set == shard.set.0).map_or(0, |usage| usage.handled_per_s)
        };
        let mut shards: Vec<_> = shards.iter().copied().filter(|shard| rate(shard) > 0).collect();
        if shards.len() < 2 || cold.is_empty() {
            return None;
        }
        shards.retain(|shard| !self.moved.contains_key(&shard.pack()));
        shards.dedup_by_key(|shard| shard.set);
        shards.sort_by_key(|shard| Reverse(rate(shard)));
        shards.into_iter().find_map(|shard| {
            let set = planning
                .sets
                .get(shard.set.0)
                .filter(|set| set.rebalances() && planning.sets.colocated_with(set).is_none())?;
            let counts = inventory.staying(set);
            let may_open = counts.len() < set.bound() as usize || counts.get(&source) == Some(&1);
            let epoch = planning.shards.get(shard)?.epoch;
            cold.iter()
                .filter(|&&target| {
                    (may_open || counts.contains_key(&target)) && self.is_near(planning, set, source, target)
                })
                .map(|&target| Move { shard: shard.pack(), epoch, target, cause: MoveCause::Load })
                .find(|plan| inventory.admit(plan))
        })
    }

    /// Whether a move for load keeps the set on its kind of device, and as close together as it needs to be.
    fn is_near(&self, planning: Planning<'_>, set: &SetRecord, source: Residence, target: Residence) -> bool {
        let kind = |at: Residence| planning.members[at.node].devices[usize::from(at.device)].kind;
        if self.exceeds_links(set.set) {
            return (source.node, source.device) == (target.node, target.device);
        }
        kind(source) == kind(target) && (source.node == target.node || set.definition.strategy == Strategy::Spread)
    }
}
