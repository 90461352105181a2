//! What operators are told: drain progress, dry runs, and why shards wait.

use super::inventory::Inventory;
use super::layout::count;
use super::{Planning, Residence, SetRecord};
use ringfleet_abi::SetId;
use ringfleet_control::{AdminAnswer, DrainStatus, MoveCause, Refusal, SetInfo, SetState};

/// Reasons in one explanation. The rest are counted.
const REASONS_MAX: usize = 4;
/// Moves that an answer lists. The rest are counted.
const MOVES_LISTED_MAX: usize = 2048;

fn summary(mut reasons: Vec<String>) -> String {
    reasons.dedup();
    if reasons.len() > REASONS_MAX {
        let more = reasons.drain(REASONS_MAX..).count();
        reasons.push(format!("and {more} more"));
    }
    reasons.join("; ")
}

impl Inventory<'_> {
    /// Why no device takes more shards of the set. Devices that `skip` selects are not mentioned.
    pub(super) fn why_no_room(&self, set: &SetRecord, live: bool, skip: impl Fn(Residence) -> bool) -> String {
        let (mut reasons, mut any_open) = (Vec::new(), false);
        for device in self.devices.values().filter(|device| !skip(device.worker(0))) {
            let emptiest = device.worker(device.emptiest.first().map_or(0, |&(_, worker)| worker));
            match self.obstacle(set, emptiest, live) {
                Some(obstacle) => reasons.push(obstacle.explain(device.member, emptiest.device)),
                None => any_open = true,
            }
        }
        if any_open {
            let limited = |limit| {
                format!("there is too little room within the worker limit of {limit} (raise it with `ringfleet scale`)")
            };
            let full = || "the eligible devices have too little room (add a node)".to_owned();
            reasons.insert(0, set.definition.workers.map_or_else(full, limited));
        }
        if reasons.is_empty() {
            reasons.push(format!("no {}device is running (add a node)", if live { "other " } else { "" }));
        }
        summary(reasons)
    }

    fn why_stuck(&self, set: &SetRecord, stuck: &[Residence]) -> String {
        let why = match stuck.iter().find(|&&worker| !self.planning.members.can_migrate(worker)) {
            Some(old) => {
                super::eligibility::Obstacle::CannotMigrate.explain(&self.planning.members[old.node], old.device)
            }
            None if let Some(why) = self.planning.standstill(set.set) => format!("{why} (try again afterwards)"),
            None => self
                .why_no_room(set, true, |at| stuck.iter().any(|from| (from.node, from.device) == (at.node, at.device))),
        };
        let shards = if stuck.len() == 1 { "shard" } else { "shards" };
        format!("no target for {} {shards} of set `{}`: {why}", stuck.len(), set.name())
    }
}

impl Planning<'_> {
    /// Whether the set may have shards to move, automatic rebalancing aside. Cheaper than planning.
    pub(super) fn is_unsettled(&self, set: &SetRecord) -> bool {
        let workers = count(self.shards.resident(SetId(set.set)).map(|(_, owner)| owner));
        let is_apart = |shard: u32, owner| {
            self.sets.partner(set, shard).is_some_and(|partner| self.shards.by_id[&partner].owner != Some(owner))
        };
        set.requested().is_some()
            || workers.len() > set.bound() as usize
            || workers.keys().any(|&worker| self.evicts(set, worker))
            || (set.rebalances()
                && self.shards.resident(SetId(set.set)).any(|(shard, owner)| is_apart(shard.pack(), owner)))
    }

    /// How far the drain of a node or device has come.
    pub(crate) fn drain_status(&self, name: &str, device: Option<u16>) -> Result<DrainStatus, Refusal> {
        let incarnation = self.members.find(name, device)?.incarnation;
        let is_here = |at: &Residence| at.incarnation == incarnation && device.is_none_or(|only| only == at.device);
        let mut status = DrainStatus::default();
        let (mut inventory, mut reasons) = (Inventory::of(*self), Vec::new());
        for set in self.sets.in_planning_order() {
            status.shards += self.shards.resident(SetId(set.set)).filter(|(_, owner)| is_here(owner)).count() as u32;
            let mut stuck = inventory.plan(set, set.requested(), false).stuck;
            stuck.retain(is_here);
            if !stuck.is_empty() {
                status.stuck += stuck.len() as u32;
                reasons.push(inventory.why_stuck(set, &stuck));
            }
        }
        let migrations = self.migrations.active();
        status.migrations =
            migrations.filter(|active| is_here(&active.source) || is_here(&active.plan.target)).count() as u32;
        status.reason = summary(reasons);
        Ok(status)
    }

    /// The moves that a rebalance of one set, or of all, would make now.
    pub(crate) fn rebalance_plan(&self, set: Option<&str>) -> Result<AdminAnswer, Refusal> {
        let only = set.map(|name| self.sets.active(name)).transpose()?;
        let mut inventory = Inventory::looking_ahead(*self);
        let sets = self.sets.in_planning_order().into_iter().filter(|set| only.is_none_or(|only| only == set.set));
        let all: Vec<_> = sets.flat_map(|set| inventory.plan(set, Some(MoveCause::Rebalance), false).moves).collect();
        let moves = all.iter().take(MOVES_LISTED_MAX).map(|plan| self.move_info(plan)).collect();
        Ok(AdminAnswer::Plan { moves, total: all.len() as u32 })
    }

    /// Fills in [`SetInfo::moving`] and [`SetInfo::placement_problem`].
    pub(crate) fn add_status(&self, infos: &mut [SetInfo]) {
        let mut inventory = None;
        for info in infos.iter_mut().filter(|info| info.state == SetState::Active) {
            let set = &self.sets[info.set];
            info.moving = self.migrations.count_of_set(info.set) as u32;
            if set.awaits_routes(self.constraints) || info.pending == 0 && !self.is_unsettled(set) {
                continue;
            }
            let inventory = inventory.get_or_insert_with(|| Inventory::looking_ahead(*self));
            let plan = inventory.plan(set, set.requested(), false);
            info.moving += plan.moves.len() as u32;
            let problem = if info.pending > 0 && self.placement.gathering.is_some() {
                Some("waiting for the other nodes to rejoin".to_owned())
            } else if info.pending > 0 {
                Some(inventory.why_no_room(set, false, |_| false))
            } else if !plan.stuck.is_empty() {
                Some(inventory.why_stuck(set, &plan.stuck))
            } else {
                (info.moving == 0 && info.workers_used > set.bound())
                    .then(|| inventory.why_no_room(set, true, |_| false))
            };
            info.placement_problem = problem.or(info.placement_problem.take());
        }
    }
}
