//! The commands that change placement. A refused one changes nothing.

use super::eligibility::DECLINED;
use super::inventory::Inventory;
use super::{
    Context, Event, Member, Move, NodePlacement, Obstacle, Placement, PlacementCommand, Planning, Residence, SetRecord,
};
use crate::outcome::{Outcome, bad, refuse};
use crate::validate;
use ringfleet_abi::{SetId, ShardId, ShardIndex};
use ringfleet_control::limits::{MIGRATIONS_MAX, TYPES_MAX};
use ringfleet_control::{
    Cordon, CordonMode, Destination, DeviceKind, MoveCause, NodeProfile, Refusal, RefusalCode, Released, ShardState,
};

impl Placement {
    pub(crate) fn execute(&mut self, command: &PlacementCommand, cx: &mut Context<'_>) -> Result<Outcome, Refusal> {
        match command {
            PlacementCommand::MoveShard { set, index: shard, to } => {
                let plan = cx.planning(self).plan_move(set, *shard, to)?;
                // A rebalance that is still due would undo the operator's choice.
                if let Some(set) = self.sets.by_id.get_mut(&plan.shard_id().set.0) {
                    set.placement.new_capacity = None;
                }
                return Ok(self.start_migration(plan, cx));
            }
            PlacementCommand::Cordon { node, device, mode } => self.cordon(node, *device, *mode, cx)?,
            PlacementCommand::Rebalance { set } => {
                let only = set.as_deref().map(|name| self.sets.active(name)).transpose()?;
                for set in self.sets.by_id.values_mut().filter(|set| only.is_none_or(|only| only == set.set)) {
                    set.placement.request = Some((MoveCause::Rebalance, cx.index));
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
                    self.capacity_added(cx.index);
                    self.place_pending(cx);
                }
            }
            PlacementCommand::Stopping { incarnation } => {
                if let Some(node) = self.placement_of(*incarnation) {
                    node.stopping = true;
                    self.sets.make_live();
                }
            }
            PlacementCommand::Reported { incarnation, reports } => {
                reports.iter().for_each(|report| self.migration_reported(*incarnation, report, cx));
            }
            PlacementCommand::ShardsFailed { incarnation, shards } => self.shards_failed(*incarnation, shards, cx),
            PlacementCommand::Start { moves } => self.start_migrations(moves, cx),
            PlacementCommand::TimedOut { ids } => {
                ids.iter().for_each(|&id| self.fail_migration(id, "the migration timed out", true, cx));
            }
            PlacementCommand::Balanced { sets, as_of } => {
                for set in self.sets.by_id.values_mut().filter(|set| sets.contains(&set.set)) {
                    set.placement.request.take_if(|(_, since)| *since <= *as_of);
                    set.placement.new_capacity.take_if(|since| *since <= *as_of);
                }
            }
            PlacementCommand::Upgraded { incarnation, tables } => {
                if let Some(node) = self.placement_of(*incarnation) {
                    node.upgraded = node.packed_journal;
                    node.tables.complete(tables);
                }
            }
            PlacementCommand::Implements { incarnation, rules } => {
                if let Some(node) = self.placement_of(*incarnation).filter(|node| node.upgraded) {
                    node.rules = *rules;
                }
            }
            PlacementCommand::Routed { up_to } => self.show_sets(*up_to, cx),
            PlacementCommand::EndHold { incarnation } => {
                if let Some(node) = self.placement_of(*incarnation) {
                    node.end_hold();
                    self.capacity_added(cx.index);
                    self.place_pending(cx);
                }
            }
            PlacementCommand::ForgetLosses { incarnation } => {
                if let Some(node) = self.placement_of(*incarnation) {
                    node.losses = None;
                }
            }
            PlacementCommand::Retry { as_of } => {
                for member in self.members.by_id.values_mut() {
                    member.placement.failures.retain(|failure| failure.index > *as_of);
                }
                self.place_pending(cx);
            }
        }
        Ok(Outcome::Done)
    }

    fn placement_of(&mut self, incarnation: u64) -> Option<&mut NodePlacement> {
        self.members.live_mut(incarnation).map(|member| &mut member.placement)
    }

    /// Makes an automatic rebalance due.
    pub(crate) fn capacity_added(&mut self, index: u64) {
        // No node has a profile before `Rules::V2`.
        if self.members.alive().any(|member| member.placement.profile.can_migrate) {
            self.sets
                .by_id
                .values_mut()
                .filter(|set| set.rebalances())
                .for_each(|set| set.placement.new_capacity = Some(index));
        }
    }

    /// The nodes of a tenant have changed. As after a drain, the leader moves the shards that must leave.
    pub(crate) fn reservations_changed(&mut self, cx: &mut Context<'_>) {
        self.sets.make_live();
        self.capacity_added(cx.index);
        self.place_pending(cx);
    }

    /// Vacates shards that their devices could not take, and leaves them pending. They never ran there, so no state is lost.
    fn shards_failed(&mut self, incarnation: u64, shards: &[Released], cx: &mut Context<'_>) {
        for failed in shards {
            let shard = ShardId::new(SetId(failed.set), ShardIndex(failed.index));
            let owner =
                self.shards.get(shard).filter(|record| record.epoch == failed.epoch).and_then(|record| record.owner);
            if let Some(owner) = owner.filter(|owner| owner.incarnation == incarnation) {
                self.members.note_failure(cx.index, owner, shard.set, DECLINED, true);
                let cause = format!("device {}/{} could not take a shard", self.members[owner.node].name, owner.device);
                cx.tell_group(&self.sets[shard.set.0], Event::ShardFailed { cause });
                self.vacate(shard, cx);
            }
        }
    }

    fn cordon(
        &mut self,
        name: &str,
        device: Option<u16>,
        mode: Option<CordonMode>,
        cx: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let member = self.members.find(name, device)?;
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
        let mut swap = |this: &mut Self| {
            this.members.by_id.entry(node).and_modify(|member| std::mem::swap(&mut member.placement, &mut placement));
        };
        swap(self);
        if mode == Some(CordonMode::Drain) {
            let status = cx.planning(self).drain_status(name, device)?;
            if status.stuck > 0 {
                swap(self);
                return Err(Refusal::new(RefusalCode::NoTarget, status.reason));
            }
            self.sets.make_live();
        }
        if mode.is_none() {
            self.capacity_added(cx.index);
            self.place_pending(cx);
        }
        Ok(())
    }
}

impl Planning<'_> {
    fn plan_move(&self, name: &str, index: u16, to: &Destination) -> Result<Move, Refusal> {
        let check = if self.constraints.tenants.is_shared { validate::full_name } else { validate::name };
        check("set name", name)?;
        let set = &self.sets[self.sets.active(name)?];
        if index >= set.definition.shards {
            return bad(format!("set `{name}` has shards 0 to {}", set.definition.shards - 1));
        }
        let shard = ShardId::new(SetId(set.set), ShardIndex(index));
        let record = &self.shards.by_id[&shard.pack()];
        let member = self.members.find(&to.node, to.device)?;
        let Some(source) = record.owner.filter(|_| record.state == ShardState::Resident) else {
            return bad(format!("the shard is not running; `ringfleet describe set {name}` says why"));
        };
        if self.is_recovering(set.set) {
            return Err(Refusal::new(RefusalCode::Recovering, "the set's group is recovering; try again afterwards"));
        }
        if let Some(why) = self.standstill(set.set) {
            return bad(format!("the set cannot move while {why}; try again afterwards"));
        }
        if let Some(migration) = self.migrations.of_shard(shard) {
            let message = format!("the shard is moving already; wait for migration {}", migration.info.id);
            return refuse(RefusalCode::ShardMoving, message);
        }
        if self.migrations.active.len() >= MIGRATIONS_MAX {
            let message = format!(
                "{MIGRATIONS_MAX} migrations are in progress, which is the limit; try again when some have finished"
            );
            return refuse(RefusalCode::LimitExceeded, message);
        }
        if !self.members.can_migrate(source) {
            return bad(Obstacle::CannotMigrate.explain(&self.members[source.node], source.device));
        }
        if let Some(other) = self.sets.colocated_with(set).filter(|_| set.rebalances()) {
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
        let inventory = Inventory::of(*self);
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
}
