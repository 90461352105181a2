//! The leader's part of migration: it starts queued moves within the concurrency limits, and keeps the timeouts.
//!
//! Time is an argument, in nanoseconds of one monotonic clock. Nothing here is stored; a new leader starts its timers again.

use super::holds::HoldTimers;
use super::inventory::Inventory;
use super::skew::Measurements;
use super::{Move, PlacementCommand, Planning, SetRecord};
use crate::rules::Rules;
use ringfleet_control::limits::{MIGRATION_BATCH_MAX, MIGRATIONS_MAX};
use ringfleet_control::{MigrationPhase, MoveCause, Usage};
use std::collections::BTreeMap;

pub(super) const SECOND_NS: u64 = 1_000_000_000;
/// Queued moves that run at once in the cluster. The rest of [`MIGRATIONS_MAX`] is left for `move shard`.
const CLUSTER_MOVES_MAX: usize = MIGRATIONS_MAX * 3 / 4;
/// Migrations that one node takes part in at once. It holds an image in memory for each. One batch is copied while the other commits.
const NODE_MOVES_MAX: usize = 2 * MIGRATION_BATCH_MAX;
/// The same for moves that nobody waits for.
const NODE_AUTOMATIC_MOVES_MAX: usize = 2;
/// How long no capacity must have been added before shards move to it, so that nodes that start together cause one rebalance.
const SETTLE_NS: u64 = 3 * SECOND_NS;
/// How long a migration may stay in a phase before the commit.
const PHASE_TIMEOUT_NS: u64 = 60 * SECOND_NS;
/// Added to that for each byte of the image: about 16 MiB/s.
const TIMEOUT_NS_PER_BYTE: u64 = 60;
/// How long a device that failed to take a set is avoided.
const RETRY_NS: u64 = 30 * SECOND_NS;
/// How long a device is avoided after failed moves, while shards of that set have no owner (C10).
const RETRY_PENDING_NS: u64 = SECOND_NS / 2;

/// When each of some conditions was first seen.
#[derive(Debug)]
pub(super) struct Timers<K>(BTreeMap<K, u64>);

impl<K> Default for Timers<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord + Copy> Timers<K> {
    /// Takes the conditions that hold now, and returns each with how long it has held.
    pub(super) fn ages(&mut self, now_ns: u64, keys: impl Iterator<Item = K>) -> impl Iterator<Item = (K, u64)> {
        self.0 = keys.map(|key| (key, self.0.get(&key).copied().unwrap_or(now_ns))).collect();
        self.0.iter().map(move |(&key, &since_ns)| (key, now_ns.saturating_sub(since_ns)))
    }
}

/// Decides what the leader proposes.
#[derive(Debug, Default)]
pub struct Balancer {
    phases: Timers<(u64, MigrationPhase)>,
    image_bytes: BTreeMap<u64, u64>,
    failures: Timers<u64>,
    blocking_failures: Timers<u64>,
    /// Set only in tests, by `as_released`.
    ignores_pending: bool,
    holds: HoldTimers,
    capacity: Timers<u64>,
    measurements: Measurements,
    /// The applied index for which planning found nothing to do, and whether new capacity had settled then.
    idle_at: Option<(u64, bool)>,
}

impl Balancer {
    /// Proposes what 0.2.0 would, so that a seed generates the commands whose effects that release has recorded.
    #[cfg(test)]
    pub(crate) fn as_released() -> Self {
        Self { ignores_pending: true, ..Self::default() }
    }

    /// Extends the timeout of a migration whose source has captured an image of this size.
    pub fn captured(&mut self, id: u64, bytes: u64) {
        self.image_bytes.insert(id, bytes);
    }

    /// Takes a node's load report.
    pub fn measured(&mut self, now_ns: u64, incarnation: u64, usage: Usage) {
        self.measurements.record(now_ns, incarnation, usage);
    }

    /// [`Self::next`] for the state of the record `applied_index`.
    pub(crate) fn propose(
        &mut self,
        planning: Planning<'_>,
        rules: Rules,
        applied_index: u64,
        now_ns: u64,
    ) -> Option<PlacementCommand> {
        let active = &planning.migrations.active;
        self.image_bytes.retain(|id, _| active.contains_key(id));
        let phases = active
            .values()
            .filter(|active| !active.is_decided() && !active.is_held())
            .map(|active| (active.info.id, active.info.phase));
        let extra_ns = |id| self.image_bytes.get(&id).map_or(0, |bytes| bytes.saturating_mul(TIMEOUT_NS_PER_BYTE));
        let late = self
            .phases
            .ages(now_ns, phases)
            .filter(|&((id, _), age)| age.saturating_sub(extra_ns(id)) >= PHASE_TIMEOUT_NS);
        let ids: Vec<u64> = late.map(|((id, _), _)| id).collect();
        if !ids.is_empty() {
            return Some(PlacementCommand::TimedOut { ids });
        }
        let failures =
            planning.members.alive().flat_map(|member| &member.placement.failures).map(|failure| failure.index);
        let old = self.failures.ages(now_ns, failures).filter(|&(_, age)| age >= RETRY_NS);
        let blocking = planning.failures_that_block_pending_shards().filter(|_| !self.ignores_pending);
        let blocking = self.blocking_failures.ages(now_ns, blocking);
        if let Some((as_of, _)) = old.chain(blocking.filter(|&(_, age)| age >= RETRY_PENDING_NS)).max() {
            return Some(PlacementCommand::Retry { as_of });
        }
        if let Some(command) = self.holds.next(planning.members, now_ns) {
            return Some(command);
        }
        self.measurements.expire(now_ns);
        let added = planning.sets.all().filter_map(|set| set.placement.new_capacity);
        let settled = self.capacity.ages(now_ns, added).all(|(_, age)| age >= SETTLE_NS);
        let at = Some((applied_index, settled));
        if self.idle_at != at {
            if let Some(command) = self.plan(planning, rules, applied_index, settled) {
                return Some(command);
            }
            self.idle_at = at;
        }
        self.measurements.relieve(planning, now_ns).map(|plan| PlacementCommand::Start { moves: vec![plan] })
    }

    fn plan(
        &self,
        planning: Planning<'_>,
        rules: Rules,
        applied_index: u64,
        settled: bool,
    ) -> Option<PlacementCommand> {
        let is_due = |set: &SetRecord| settled && set.placement.new_capacity.is_some();
        let mut inventory = None;
        let (mut queue, mut balanced) = (Vec::new(), Vec::new());
        for set in planning.sets.in_planning_order().into_iter().filter(|set| is_due(set) || planning.is_unsettled(set))
        {
            let chatty = self.measurements.exceeds_links(set.set);
            let automatic = (is_due(set) && set.rebalances()).then_some(MoveCause::Capacity);
            let inventory = inventory.get_or_insert_with(|| Inventory::looking_ahead(planning));
            let moves = inventory.plan(set, set.requested().or(automatic), chatty).moves;
            let is_quiet = planning.migrations.count_of_set(set.set) == 0 && planning.standstill(set.set).is_none();
            if moves.is_empty() && is_quiet && (is_due(set) || set.requested().is_some()) {
                balanced.push(set.set);
            }
            queue.extend(moves);
        }
        let moves = if queue.is_empty() { queue } else { within_limits(planning, rules, queue) };
        if !moves.is_empty() {
            return Some(PlacementCommand::Start { moves });
        }
        (!balanced.is_empty()).then_some(PlacementCommand::Balanced { sets: balanced, as_of: applied_index })
    }
}

/// The moves of `queue` that may start now. Shards that must leave go first.
///
/// Under [`Rules::V4`] a node starts none until it has room for a whole batch. Moves that start together share their later log records too.
fn within_limits(planning: Planning<'_>, rules: Rules, mut queue: Vec<Move>) -> Vec<Move> {
    for plan in queue.iter_mut().filter(|plan| plan.cause == MoveCause::Capacity) {
        if planning.evicts(&planning.sets[plan.shard_id().set.0], planning.shards.source_of(plan)) {
            plan.cause = MoveCause::Drain;
        }
    }
    queue.sort_by_key(|plan| plan.cause != MoveCause::Drain);
    let mut running: Vec<[u32; 2]> =
        planning.migrations.active().map(|active| [active.source.node, active.plan.target.node]).collect();
    let count = |moves: &[[u32; 2]], node: &u32| moves.iter().filter(|ends| ends.contains(node)).count();
    // One that is preparing may wait long, for a checkpoint or for its code, and must not keep the free slots empty.
    let ending = planning.migrations.active().filter(|active| active.info.phase != MigrationPhase::Preparing);
    let ending = Vec::from_iter(ending.map(|active| [active.source.node, active.plan.target.node]));
    let mut inventory = Inventory::of(planning);
    let batch = if rules >= Rules::V4 { MIGRATION_BATCH_MAX } else { 1 };
    queue.retain(|plan| {
        let limit = if plan.cause == MoveCause::Capacity { NODE_AUTOMATIC_MOVES_MAX } else { NODE_MOVES_MAX };
        let ends = [planning.shards.source_of(plan).node, plan.target.node];
        let starts = running.len() < CLUSTER_MOVES_MAX
            && ends.iter().all(|node| count(&ending, node) + batch <= NODE_MOVES_MAX)
            && ends.iter().all(|node| count(&running, node) < limit)
            && inventory.admit(plan);
        running.extend(starts.then_some(ends));
        starts
    });
    queue
}
