//! The migration state machine (C8); its phases are drawn in [`ringfleet_control::migration`].
//!
//! The log holds everything about a migration, so a new leader continues it. Of commit and abort, the first record counts.

use super::inventory::Inventory;
use super::{Context, Move, Placement, Planning, Residence, Shards};
use crate::changes::{Changes, Part};
use crate::outcome::Outcome;
use ringfleet_abi::ShardId;
use ringfleet_control::limits::MIGRATIONS_MAX;
use ringfleet_control::{
    Destination, Location, MigrationEvent, MigrationInfo, MigrationPhase, MigrationReport, MigrationStats,
    MigrationView, MoveInfo, Refusal, RefusalCode,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Finished migrations that are remembered. The oldest is forgotten first.
const HISTORY_MAX: usize = 256;
/// Characters of a node's failure text that are kept.
const REASON_CHARS_MAX: usize = 200;

record! {
    /// A migration in progress.
    pub(crate) struct Migration {
        pub(crate) plan: Move,
        pub(crate) source: Residence,
        pub(crate) info: MigrationInfo,
        since_index: u64,
        source_done: bool,
        target_done: bool,
        /// The target is prepared, and the transfer waits for a checkpoint of the shard's group.
        #[serde(default)]
        held: bool,
    }
}

record! {
    /// Current and recent migrations.
    #[derive(Default)]
    pub(crate) struct Migrations {
        last_id: u64,
        pub(super) active: BTreeMap<u64, Migration>,
        /// In the order in which they finished.
        history: VecDeque<MigrationInfo>,
    }
}

impl Migration {
    pub(crate) fn is_decided(&self) -> bool {
        self.info.phase.is_decided()
    }

    pub(crate) fn is_held(&self) -> bool {
        self.held && self.info.phase == MigrationPhase::Preparing
    }

    /// The end that does not own the shard, and still holds memory for it.
    pub(crate) fn spare_end(&self) -> Residence {
        if self.info.phase == MigrationPhase::Committed { self.source } else { self.plan.target }
    }

    fn view(&self) -> MigrationView {
        let location = |Residence { node, device, worker, incarnation }| Location { node, incarnation, device, worker };
        let shard = self.plan.shard_id();
        MigrationView {
            id: self.info.id,
            set: shard.set.0,
            index: shard.index.0,
            epoch: self.plan.epoch,
            phase: self.info.phase,
            source: location(self.source),
            target: location(self.plan.target),
        }
    }
}

impl Migrations {
    /// Those in progress, by id.
    pub(crate) fn active(&self) -> impl Iterator<Item = &Migration> {
        self.active.values()
    }

    pub(super) fn of_shard(&self, shard: ShardId) -> Option<&Migration> {
        self.active.values().find(|migration| migration.plan.shard == shard.pack())
    }

    pub(super) fn count_of_set(&self, set: u16) -> usize {
        self.active.values().filter(|migration| migration.plan.shard_id().set.0 == set).count()
    }

    /// Migrations in progress, by id.
    pub(crate) fn views(&self) -> Vec<MigrationView> {
        self.active.values().map(Migration::view).collect()
    }

    /// How many migrations have finished in the life of the cluster, and the remembered ones, newest first.
    pub(crate) fn finished(&self) -> (u64, impl Iterator<Item = &MigrationInfo>) {
        (self.last_id - self.active.len() as u64, self.history.iter().rev())
    }

    /// One migration, or all current and recent ones, by id.
    pub(crate) fn infos(&self, id: Option<u64>) -> Result<Vec<MigrationInfo>, Refusal> {
        let all = self.history.iter().chain(self.active.values().map(|active| &active.info));
        let mut infos: Vec<_> = all.filter(|info| id.is_none_or(|id| id == info.id)).cloned().collect();
        if let Some(id) = id.filter(|_| infos.is_empty()) {
            let message =
                format!("there is no migration {id}; `ringfleet get migrations` lists the last {HISTORY_MAX}");
            return Err(Refusal::new(RefusalCode::UnknownMigration, message));
        }
        infos.sort_by_key(|info| info.id);
        Ok(infos)
    }

    /// C8: a shard has at most one migration, and stays with the source until the commit.
    pub(super) fn check(&self, shards: &Shards) -> Result<(), String> {
        let mut moving = BTreeSet::new();
        for migration in self.active.values() {
            let stays = migration.is_decided() || shards.is_at_source(&migration.plan);
            if !moving.insert(migration.plan.shard) || !stays || migration.source == migration.plan.target {
                return Err(format!("C8: an impossible migration, {migration:?}"));
            }
        }
        Ok(())
    }
}

impl Placement {
    /// Starts those of the leader's moves that are still possible.
    pub(super) fn start_migrations(&mut self, moves: &[Move], cx: &mut Context<'_>) {
        let mut inventory = Inventory::of(cx.planning(self));
        let mut shards = BTreeSet::new();
        let admitted = moves.iter().filter(|plan| shards.insert(plan.shard) && inventory.admit(plan));
        let admitted: Vec<_> = admitted.take(MIGRATIONS_MAX.saturating_sub(self.migrations.active.len())).collect();
        for plan in admitted {
            self.start_migration(*plan, cx);
        }
    }

    /// Starts a move that has been checked.
    pub(super) fn start_migration(&mut self, plan: Move, cx: &mut Context<'_>) -> Outcome {
        self.migrations.last_id += 1;
        let id = self.migrations.last_id;
        let (shard, stats) = (cx.planning(self).move_info(&plan), MigrationStats::default());
        let info = MigrationInfo { id, shard, phase: MigrationPhase::Preparing, finished: false, error: None, stats };
        let source = self.shards.source_of(&plan);
        let migration = Migration {
            plan,
            source,
            info,
            since_index: cx.index,
            source_done: false,
            target_done: false,
            held: false,
        };
        self.migrations.active.insert(id, migration);
        self.sets.by_id.entry(plan.shard_id().set.0).and_modify(|set| set.placement.live = true);
        cx.note(Part::Migrations);
        Outcome::Migration { id }
    }

    /// Applies one report. It counts only from the right end and in the right phase, so repeats are harmless.
    pub(super) fn migration_reported(&mut self, incarnation: u64, report: &MigrationReport, cx: &mut Context<'_>) {
        let Some(migration) = self.migrations.active.get_mut(&report.id) else { return };
        let is_durable =
            self.sets.get(migration.plan.shard_id().set.0).is_some_and(|set| cx.constraints.group(set).is_some());
        let plan = migration.plan;
        let from_source = migration.source.incarnation == incarnation && !migration.source_done;
        let from_target = plan.target.incarnation == incarnation && !migration.target_done;
        let MigrationInfo { phase, stats, .. } = &mut migration.info;
        match report.event {
            MigrationEvent::Prepared if from_target && is_durable => migration.held = true,
            MigrationEvent::Prepared if from_target && *phase == MigrationPhase::Preparing => {
                *phase = MigrationPhase::Transferring;
                cx.note(Part::Migrations);
            }
            MigrationEvent::Loaded { bytes, actors } if from_target && *phase == MigrationPhase::Transferring => {
                (*phase, stats.bytes, stats.actors) = (MigrationPhase::Committed, bytes, actors);
                self.hand_over(&plan, cx);
                cx.note(Part::Migrations);
                self.members.forget_failures(plan.target, plan.shard_id().set);
            }
            MigrationEvent::Failed { ref reason, no_room } if from_source || from_target => {
                let reason: String = reason.chars().filter(|c| !c.is_control()).take(REASON_CHARS_MAX).collect();
                self.fail_migration(report.id, &reason, no_room, cx);
            }
            MigrationEvent::SourceDone { capture_us, transfer_us, pause_us } if from_source && phase.is_decided() => {
                (stats.capture_us, stats.transfer_us) = (capture_us, transfer_us);
                stats.pause_us = stats.pause_us.saturating_add(pause_us);
                migration.source_done = true;
            }
            MigrationEvent::TargetDone { restore_us, commit_us, activate_us } if from_target && phase.is_decided() => {
                (stats.restore_us, stats.commit_us, stats.activate_us) = (restore_us, commit_us, activate_us);
                stats.pause_us = stats.pause_us.saturating_add(activate_us);
                migration.target_done = true;
            }
            _ => {}
        }
    }

    /// Aborts an undecided migration and counts the failure against its target.
    pub(super) fn fail_migration(&mut self, id: u64, reason: &str, exclude: bool, cx: &mut Context<'_>) {
        let Some(migration) = self.migrations.active.get_mut(&id).filter(|found| !found.is_decided()) else { return };
        migration.info.phase = MigrationPhase::Aborted;
        migration.info.error = Some(reason.to_owned());
        let plan = migration.plan;
        cx.note(Part::Migrations);
        self.members.note_failure(cx.index, plan.target, plan.shard_id().set, reason, exclude);
    }

    /// Runs after every record: aborts migrations that can no longer commit, and retires those that both ends are done with.
    pub(crate) fn sweep_migrations(&mut self, cx: &mut Context<'_>) {
        let mut active = std::mem::take(&mut self.migrations.active);
        let before = active.len();
        active.retain(|_, migration| {
            let [source_lost, target_lost] = [migration.source, migration.plan.target]
                .map(|end| self.members.is_lost_since(end, migration.since_index));
            let error = if source_lost && !migration.source_done {
                Some("the source was lost".to_owned())
            } else if target_lost && !migration.target_done {
                Some("the target was lost".to_owned())
            } else {
                cx.planning(self).obstacle_to_commit(migration)
            };
            if error.is_some() && !migration.is_decided() {
                migration.info.phase = MigrationPhase::Aborted;
                cx.note(Part::Migrations);
            }
            migration.info.error = migration.info.error.take().or(error);
            migration.source_done |= source_lost;
            migration.target_done |= target_lost;
            migration.info.finished = migration.source_done && migration.target_done;
            if migration.info.finished {
                self.migrations.history.push_back(migration.info.clone());
            }
            !migration.info.finished
        });
        self.migrations.active = active;
        if self.migrations.active.len() < before {
            self.migrations.history.drain(..self.migrations.history.len().saturating_sub(HISTORY_MAX));
            cx.note(Part::Migrations);
            // The spare ends have freed memory.
            self.place_pending(cx);
        }
    }

    /// Drops the finished migrations of deleted sets, which have only their names, before others get those (C11).
    pub(crate) fn forget_migrations(&mut self, is_of_deleted: impl Fn(&str) -> bool) {
        self.migrations.history.retain(|info| !is_of_deleted(&info.shard.set));
    }

    /// Lets the held migrations of these sets transfer their shards.
    pub(crate) fn release_migrations(&mut self, index: u64, sets: &[u16], changes: &mut Changes) {
        let mut released = false;
        for migration in self.migrations.active.values_mut() {
            if migration.is_held() && sets.contains(&migration.plan.shard_id().set.0) {
                migration.info.phase = MigrationPhase::Transferring;
                released = true;
            }
        }
        if released {
            changes.note(index, Part::Migrations);
        }
    }
}

impl Planning<'_> {
    fn obstacle_to_commit(&self, migration: &Migration) -> Option<String> {
        if migration.is_decided() {
            return None;
        }
        if self.is_recovering(migration.plan.shard_id().set.0) {
            return Some("the set's group went back to a checkpoint".to_owned());
        }
        if !self.shards.is_at_source(&migration.plan) {
            return Some("the shard was released".to_owned());
        }
        let target = migration.plan.target;
        let (set, member) = (self.sets.get(migration.plan.shard_id().set.0)?, self.members.get(target.node)?);
        let obstacle = self.obstacle(set, member, target.device).filter(|obstacle| obstacle.aborts())?;
        Some(obstacle.explain(member, target.device))
    }

    pub(super) fn move_info(&self, plan: &Move) -> MoveInfo {
        let named = |end: Residence| Destination {
            node: self.members[end.node].name.clone(),
            device: Some(end.device),
            worker: Some(end.worker),
        };
        let shard = plan.shard_id();
        let set = self.sets[shard.set.0].name().to_owned();
        MoveInfo {
            set,
            index: shard.index.0,
            from: named(self.shards.source_of(plan)),
            to: named(plan.target),
            cause: plan.cause,
        }
    }
}
