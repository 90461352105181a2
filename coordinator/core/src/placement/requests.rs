//! The commands that change placement. A refused one changes nothing.

use super::eligibility::Obstacle;
use super::{Inventory, Move, NodePlacement, PlacementCommand};
use crate::command::Outcome;
use crate::membership::Member;
use crate::sets::{SetRecord, list};
use crate::shards::Residence;
use crate::state::ClusterState;
use crate::validate;
use ringfleet_abi::{SetId, ShardId, ShardIndex};
use ringfleet_control::limits::{MIGRATIONS_MAX, TYPES_MAX};
use ringfleet_control::{
    ActorSet, Cordon, CordonMode, Destination, DeviceKind, MoveCause, NodeProfile, PlacementPolicy, RebalanceMode,
    Refusal, RefusalCode, Released, ShardState, Strategy,
};

fn bad<T>(message: String) -> Result<T, Refusal> {
    Err(Refusal::new(RefusalCode::BadRequest, message))
}

impl SetRecord {
    /// Whether its shards may move without a command.
    pub(super) fn rebalances(&self) -> bool {
        self.placement.policy.rebalance == RebalanceMode::Auto
    }

    /// The cause of the rebalance that an operator asked for.
    pub(super) fn requested(&self) -> Option<MoveCause> {
        self.placement.request.map(|(cause, _)| cause)
    }
}

impl ClusterState {
    pub(crate) fn execute_placement(&mut self, index: u64, command: &PlacementCommand) -> Result<Outcome, Refusal> {
        match command {
            PlacementCommand::MoveShard { set, index: shard, to } => {
                let plan = self.plan_move(set, *shard, to)?;
                // A rebalance that is still due would undo the operator's choice.
                if let Some(set) = self.sets.get_mut(&plan.shard_id().set.0) {
                    set.placement.new_capacity = None;
                }
                return Ok(self.start_migration(index, plan));
            }
            PlacementCommand::Cordon { node, device, mode } => self.cordon(index, node, *device, *mode)?,
            PlacementCommand::Rebalance { set } => {
                let only = set.as_deref().map(|name| self.active_set(name)).transpose()?;
                for set in self.sets.values_mut().filter(|set| only.is_none_or(|only| only == set.set)) {
                    set.placement.request = Some((MoveCause::Rebalance, index));
                }
            }
            PlacementCommand::Profile { incarnation, profile } => {
                if profile.random_types.len() > TYPES_MAX {
                    return bad(format!("a node profile lists more than {TYPES_MAX} actor types"));
                }
                profile.random_types.iter().try_for_each(|name| validate::name("actor type", name))?;
                validate::profile(profile)?;
                if let Some(node) = self.placement_of(*incarnation) {
                    let store = profile.store.clone().or(node.profile.store.take());
                    node.profile = NodeProfile { store, ..profile.clone() };
                    self.capacity_added(index);
                    self.place_pending(index);
                }
            }
            PlacementCommand::Stopping { incarnation } => {
                if let Some(node) = self.placement_of(*incarnation) {
                    node.stopping = true;
                    self.sets.values_mut().for_each(|set| set.placement.live = true);
                }
            }
            PlacementCommand::Reported { incarnation, reports } => {
                reports.iter().for_each(|report| self.migration_reported(index, *incarnation, report));
            }
            PlacementCommand::ShardsFailed { incarnation, shards } => self.shards_failed(index, *incarnation, shards),
            PlacementCommand::Start { moves } => self.start_migrations(index, moves),
            PlacementCommand::TimedOut { ids } => {
                ids.iter().for_each(|&id| self.fail_migration(index, id, "the migration timed out", true));
            }
            PlacementCommand::Balanced { sets, as_of } => {
                for set in self.sets.values_mut().filter(|set| sets.contains(&set.set)) {
                    set.placement.request.take_if(|(_, since)| *since <= *as_of);
                    set.placement.new_capacity.take_if(|since| *since <= *as_of);
                }
            }
            PlacementCommand::EndHold { incarnation } => {
                if let Some(node) = self.placement_of(*incarnation) {
                    node.end_hold();
                    self.capacity_added(index);
                    self.place_pending(index);
                }
            }
            PlacementCommand::ForgetLosses { incarnation } => {
                if let Some(node) = self.placement_of(*incarnation) {
                    node.losses = None;
                }
            }
            PlacementCommand::Retry { as_of } => {
                for member in self.members.values_mut() {
                    member.placement.failures.retain(|failure| failure.index > *as_of);
                }
                self.place_pending(index);
            }
        }
        Ok(Outcome::Done)
    }

    fn placement_of(&mut self, incarnation: u64) -> Option<&mut NodePlacement> {
        let member = self.members.values_mut().find(|member| member.is_alive() && member.incarnation == incarnation)?;
        Some(&mut member.placement)
    }

    /// Makes an automatic rebalance due.
    pub(crate) fn capacity_added(&mut self, index: u64) {
        // No node has a profile before `Rules::V2`.
        if self.alive().any(|member| member.placement.profile.can_migrate) {
            self.sets
                .values_mut()
                .filter(|set| set.rebalances())
                .for_each(|set| set.placement.new_capacity = Some(index));
        }
    }

    /// Places shards again that their devices could not take. They never ran there, so no state is lost.
    fn shards_failed(&mut self, index: u64, incarnation: u64, shards: &[Released]) {
        for failed in shards {
            let shard = ShardId::new(SetId(failed.set), ShardIndex(failed.index));
            let owner = self.shard(shard).filter(|record| record.epoch == failed.epoch).and_then(|record| record.owner);
            if let Some(owner) = owner.filter(|owner| owner.incarnation == incarnation) {
                self.note_failure(index, owner, shard.set, "it is out of memory or cannot run the actor type", true);
                self.durable_shard_failed(index, shard, owner);
                self.vacate(index, shard);
            }
        }
        self.place_pending(index);
    }

    /// The node of this name, if it has the device.
    pub(super) fn find_node(&self, name: &str, device: Option<u16>) -> Result<&Member, Refusal> {
        validate::name("node name", name)?;
        let Some(member) = self.members().find(|member| member.name == name) else {
            let known = list(self.alive().map(|member| member.name.as_str()).collect());
            return Err(Refusal::new(
                RefusalCode::UnknownNode,
                format!("there is no node `{name}`; live nodes: {known}"),
            ));
        };
        match device.filter(|&device| usize::from(device) >= member.devices.len()) {
            Some(device) => bad(format!("node `{name}` has no device {device}; see `ringfleet get devices`")),
            None => Ok(member),
        }
    }

    fn cordon(&mut self, index: u64, name: &str, device: Option<u16>, mode: Option<CordonMode>) -> Result<(), Refusal> {
        let member = self.find_node(name, device)?;
        let (node, mut placement) = (member.node, member.placement.clone());
        placement.cordons.retain(|cordon| cordon.device != device && (mode.is_some() || device.is_some()));
        match mode {
            Some(mode) => placement.cordons.push(Cordon { device, mode }),
            None if placement.cordons.iter().any(|cordon| cordon.device.is_none()) => {
                return bad(format!("the whole node is cordoned; run `ringfleet uncordon {name}`"));
            }
            None => {
                placement.failures.clear();
                placement.end_hold();
            }
        }
        let mut swap = |state: &mut Self| {
            state.members.entry(node).and_modify(|member| std::mem::swap(&mut member.placement, &mut placement));
        };
        swap(self);
        if mode == Some(CordonMode::Drain) {
            let status = self.drain_status(name, device)?;
            if status.stuck > 0 {
                swap(self);
                return Err(Refusal::new(RefusalCode::NoTarget, status.reason));
            }
            self.sets.values_mut().for_each(|set| set.placement.live = true);
        }
        if mode.is_none() {
            self.capacity_added(index);
            self.place_pending(index);
        }
        Ok(())
    }

    fn plan_move(&self, name: &str, index: u16, to: &Destination) -> Result<Move, Refusal> {
        let check = if self.is_shared() { validate::full_name } else { validate::name };
        check("set name", name)?;
        let set = &self.sets[&self.active_set(name)?];
        if index >= set.document.spec.shards {
            return bad(format!("set `{name}` has shards 0 to {}", set.document.spec.shards - 1));
        }
        let shard = ShardId::new(SetId(set.set), ShardIndex(index));
        let record = &self.shards[&shard.pack()];
        let member = self.find_node(&to.node, to.device)?;
        let Some(source) = record.owner.filter(|_| record.state == ShardState::Resident) else {
            return bad(format!("the shard is not running; `ringfleet describe set {name}` says why"));
        };
        if self.is_recovering(set.set) {
            return Err(Refusal::new(RefusalCode::Recovering, "the set's group is recovering; try again afterwards"));
        }
        if let Some(migration) = self.migration_of(shard) {
            let message = format!("the shard is moving already; wait for migration {}", migration.info.id);
            return Err(Refusal::new(RefusalCode::ShardMoving, message));
        }
        if self.migrations.active.len() >= MIGRATIONS_MAX {
            let message = format!(
                "{MIGRATIONS_MAX} migrations are in progress, which is the limit; try again when some have finished"
            );
            return Err(Refusal::new(RefusalCode::LimitExceeded, message));
        }
        if !self.can_migrate(source) {
            return bad(Obstacle::CannotMigrate.explain(&self.members[&source.node], source.device));
        }
        if let Some(other) = self.colocated_with(set).filter(|_| set.rebalances()) {
            return bad(format!(
                "the set follows `{}`; move that set's shard, or set placement.rebalance to manual",
                other.name()
            ));
        }
        if !member.is_alive() {
            return Err(Refusal::new(
                RefusalCode::TargetClosed,
                format!("node `{}` is not running; start it", to.node),
            ));
        }
        let target = self.pick_target(set, source, member, to)?;
        Ok(Move { shard: shard.pack(), epoch: record.epoch, target, cause: MoveCause::Move })
    }

    /// The best worker of those that `to` names.
    fn pick_target(
        &self,
        set: &SetRecord,
        source: Residence,
        member: &Member,
        to: &Destination,
    ) -> Result<Residence, Refusal> {
        let (node, incarnation) = (member.node, member.incarnation);
        let workers = member.devices.iter().flat_map(|device| {
            (0..device.workers).map(move |worker| Residence { node, device: device.index, worker, incarnation })
        });
        let is_named = |at: &Residence| {
            to.device.is_none_or(|only| only == at.device) && to.worker.is_none_or(|only| only == at.worker)
        };
        let mut named: Vec<_> = workers.filter(is_named).collect();
        if named.contains(&source) {
            return bad(format!("the shard is on {to} already; name another node, device or worker"));
        }
        let Some(&first) = named.first() else {
            return bad(format!("there is no worker {to}; see `ringfleet get devices`"));
        };
        let inventory = Inventory::of(self);
        named.retain(|&worker| inventory.obstacle(set, worker, true).is_none());
        if let Some(obstacle) = inventory.obstacle(set, first, true).filter(|_| named.is_empty()) {
            return Err(Refusal::new(obstacle.code(), obstacle.explain(member, first.device)));
        }
        let counts = inventory.staying(set);
        let may_open = counts.len() < set.bound() as usize || counts.get(&source) == Some(&1);
        let rank = |worker: &Residence| {
            let device = inventory.device(*worker)?;
            Some((
                device.report.kind == DeviceKind::Cpu,
                counts.get(worker),
                device.planned[usize::from(worker.worker)],
            ))
        };
        named.into_iter().filter(|worker| may_open || counts.contains_key(worker)).min_by_key(rank).ok_or_else(|| {
            let message = format!("the set is at its worker limit of {}; raise it with `ringfleet scale`", set.bound());
            Refusal::new(RefusalCode::LimitExceeded, message)
        })
    }

    /// Asks the leader to migrate a set into its changed worker limit or placement. Returns whether any shard has to move.
    pub(crate) fn request_rescale(&mut self, index: u64, set: u16) -> Result<bool, Refusal> {
        let record = &self.sets[&set];
        let mut inventory = Inventory::of(self);
        if !inventory.fits(record) {
            let why = inventory.why_no_room(record, true, |_| false);
            return Err(Refusal::new(
                RefusalCode::LimitExceeded,
                format!("the shards of set `{}` would not fit: {why}", record.name()),
            ));
        }
        let moves = !inventory.plan(record, Some(MoveCause::Scale), false).moves.is_empty();
        self.sets.entry(set).and_modify(|record| {
            record.placement.request = Some((MoveCause::Scale, index));
            record.placement.live = true;
        });
        Ok(moves)
    }

    /// Checks `placement.colocate_with`. Chains are refused, which also rules out cycles.
    pub(crate) fn check_policy(&self, document: &ActorSet, policy: &PlacementPolicy) -> Result<(), Refusal> {
        const FIELD: &str = "spec.placement.colocate_with";
        let (name, Some(other)) = (&document.metadata.name, &policy.colocate_with) else { return Ok(()) };
        validate::name_in(&document.spec.tenant, FIELD, other)?;
        if other == name {
            return bad(format!("{FIELD} names the set itself"));
        }
        if document.spec.workers.is_some() || policy.strategy != Strategy::Spread {
            return bad(format!(
                "{FIELD} uses the workers of `{other}`; leave out spec.workers and spec.placement.strategy"
            ));
        }
        let found =
            self.active_set(other).map_err(|why| Refusal::new(why.code, format!("{FIELD}: {}", why.message)))?;
        if let Some(first) = &self.sets[&found].placement.policy.colocate_with {
            return bad(format!("{FIELD}: `{other}` itself follows `{first}`; name a set that follows none"));
        }
        match self.sets().find(|set| set.placement.policy.colocate_with.as_ref() == Some(name)) {
            Some(follower) => {
                bad(format!("{FIELD}: `{}` follows this set; let it follow `{other}` first", follower.name()))
            }
            None => Ok(()),
        }
    }
}
