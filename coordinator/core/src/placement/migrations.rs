//! The migration state machine (C8); its phases are drawn in [`ringfleet_control::migration`].
//!
//! The log holds everything about a migration, so a new leader continues it. Of commit and abort, the first record counts.

use crate::changes::Part;
use crate::command::Outcome;
use crate::placement::{Inventory, Move};
use crate::shards::Residence;
use crate::state::ClusterState;
use ringfleet_abi::{Incarnation, ShardId};
use ringfleet_control::limits::MIGRATIONS_MAX;
use ringfleet_control::{
    Destination, Location, MigrationEvent, MigrationInfo, MigrationPhase, MigrationReport, MigrationStats,
    MigrationView, MoveInfo, Refusal, RefusalCode, ShardState,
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
        pub(crate) active: BTreeMap<u64, Migration>,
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

impl ClusterState {
    /// Starts those of the leader's moves that are still possible.
    pub(crate) fn start_migrations(&mut self, index: u64, moves: &[Move]) {
        let mut inventory = Inventory::of(self);
        let mut shards = BTreeSet::new();
        let admitted = moves.iter().filter(|plan| shards.insert(plan.shard) && inventory.admit(plan));
        let admitted: Vec<_> = admitted.take(MIGRATIONS_MAX.saturating_sub(self.migrations.active.len())).collect();
        for plan in admitted {
            self.start_migration(index, *plan);
        }
    }

    /// Starts a move that has been checked.
    pub(crate) fn start_migration(&mut self, index: u64, plan: Move) -> Outcome {
        self.migrations.last_id += 1;
        let id = self.migrations.last_id;
        let (shard, stats) = (self.move_info(&plan), MigrationStats::default());
        let info = MigrationInfo { id, shard, phase: MigrationPhase::Preparing, finished: false, error: None, stats };
        let source = self.source_of(&plan);
        let migration =
            Migration { plan, source, info, since_index: index, source_done: false, target_done: false, held: false };
        self.migrations.active.insert(id, migration);
        self.sets.entry(plan.shard_id().set.0).and_modify(|set| set.placement.live = true);
        self.note(index, Part::Migrations);
        Outcome::Migration { id }
    }

    /// Applies one report. It counts only from the right end and in the right phase, so repeats are harmless.
    pub(crate) fn migration_reported(&mut self, index: u64, incarnation: u64, report: &MigrationReport) {
        let Some(migration) = self.migrations.active.get(&report.id) else { return };
        let is_durable = self.group_of(migration.plan.shard_id().set.0).is_some();
        let Some(migration) = self.migrations.active.get_mut(&report.id) else { return };
        let plan = migration.plan;
        let from_source = migration.source.incarnation == incarnation && !migration.source_done;
        let from_target = plan.target.incarnation == incarnation && !migration.target_done;
        let MigrationInfo { phase, stats, .. } = &mut migration.info;
        match report.event {
            MigrationEvent::Prepared if from_target && is_durable => migration.held = true,
            MigrationEvent::Prepared if from_target && *phase == MigrationPhase::Preparing => {
                *phase = MigrationPhase::Transferring;
                self.note(index, Part::Migrations);
            }
            MigrationEvent::Loaded { bytes, actors } if from_target && *phase == MigrationPhase::Transferring => {
                (*phase, stats.bytes, stats.actors) = (MigrationPhase::Committed, bytes, actors);
                self.hand_over(index, &plan);
                self.note(index, Part::Migrations);
                self.forget_failures(plan.target, plan.shard_id().set);
            }
            MigrationEvent::Failed { ref reason, no_room } if from_source || from_target => {
                let reason: String = reason.chars().filter(|c| !c.is_control()).take(REASON_CHARS_MAX).collect();
                self.fail_migration(index, report.id, &reason, no_room);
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

    /// Lets the held migrations of these sets transfer their shards.
    pub(crate) fn release_migrations(&mut self, index: u64, sets: &[u16]) {
        let mut released = false;
        for migration in self.migrations.active.values_mut() {
            if migration.is_held() && sets.contains(&migration.plan.shard_id().set.0) {
                migration.info.phase = MigrationPhase::Transferring;
                released = true;
            }
        }
        if released {
            self.note(index, Part::Migrations);
        }
    }

    /// Aborts an undecided migration and counts the failure against its target.
    pub(crate) fn fail_migration(&mut self, index: u64, id: u64, reason: &str, exclude: bool) {
        let Some(migration) = self.migrations.active.get_mut(&id).filter(|found| !found.is_decided()) else { return };
        migration.info.phase = MigrationPhase::Aborted;
        migration.info.error = Some(reason.to_owned());
        let plan = migration.plan;
        self.note(index, Part::Migrations);
        self.note_failure(index, plan.target, plan.shard_id().set, reason, exclude);
    }

    /// Runs after every record: aborts migrations that can no longer commit, and retires those that both ends are done with.
    pub(crate) fn sweep_migrations(&mut self, index: u64) {
        let mut active = std::mem::take(&mut self.migrations.active);
        let before = active.len();
        active.retain(|_, migration| {
            let [source_lost, target_lost] =
                [migration.source, migration.plan.target].map(|end| self.is_lost_since(end, migration.since_index));
            let error = if source_lost && !migration.source_done {
                Some("the source was lost".to_owned())
            } else if target_lost && !migration.target_done {
                Some("the target was lost".to_owned())
            } else {
                self.obstacle_to_commit(migration)
            };
            if error.is_some() && !migration.is_decided() {
                migration.info.phase = MigrationPhase::Aborted;
                self.note(index, Part::Migrations);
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
            self.note(index, Part::Migrations);
            // The spare ends have freed memory.
            self.place_pending(index);
        }
    }

    fn is_lost_since(&self, end: Residence, index: u64) -> bool {
        let member = self.live(Incarnation(end.incarnation));
        let device = member.and_then(|member| member.device_states.get(usize::from(end.device)));
        !device.is_some_and(|device| device.up && device.since_index < index)
    }

    fn obstacle_to_commit(&self, migration: &Migration) -> Option<String> {
        if migration.is_decided() {
            return None;
        }
        if self.is_recovering(migration.plan.shard_id().set.0) {
            return Some("the set's group went back to a checkpoint".to_owned());
        }
        if !self.is_at_source(&migration.plan) {
            return Some("the shard was released".to_owned());
        }
        let target = migration.plan.target;
        let (set, member) = (self.sets.get(&migration.plan.shard_id().set.0)?, self.members.get(&target.node)?);
        let obstacle = self.obstacle(set, member, target.device).filter(|obstacle| obstacle.aborts())?;
        Some(obstacle.explain(member, target.device))
    }

    /// Whether the shard still has the residence for which the move was planned.
    pub(crate) fn is_at_source(&self, plan: &Move) -> bool {
        self.shards
            .get(&plan.shard)
            .is_some_and(|shard| shard.state == ShardState::Resident && shard.epoch == plan.epoch)
    }

    pub(crate) fn source_of(&self, plan: &Move) -> Residence {
        let Some(owner) = self.shards.get(&plan.shard).and_then(|shard| shard.owner) else {
            panic!("C8: a move of {}, which has no owner", plan.shard_id());
        };
        owner
    }

    pub(crate) fn move_info(&self, plan: &Move) -> MoveInfo {
        let named = |end: Residence| Destination {
            node: self.members[&end.node].name.clone(),
            device: Some(end.device),
            worker: Some(end.worker),
        };
        let shard = plan.shard_id();
        let set = self.sets[&shard.set.0].name().to_owned();
        MoveInfo {
            set,
            index: shard.index.0,
            from: named(self.source_of(plan)),
            to: named(plan.target),
            cause: plan.cause,
        }
    }

    pub(crate) fn migration_of(&self, shard: ShardId) -> Option<&Migration> {
        self.migrations.active.values().find(|migration| migration.plan.shard == shard.pack())
    }

    /// Migrations in progress, by id.
    #[must_use]
    pub fn migration_views(&self) -> Vec<MigrationView> {
        self.migrations.active.values().map(Migration::view).collect()
    }

    /// How many migrations have finished in the life of the cluster, and the remembered ones, newest first.
    pub fn finished_migrations(&self) -> (u64, impl Iterator<Item = &MigrationInfo>) {
        (self.migrations.last_id - self.migrations.active.len() as u64, self.migrations.history.iter().rev())
    }

    /// One migration, or all current and recent ones, by id.
    ///
    /// # Errors
    /// `unknown_migration`.
    pub fn migration_infos(&self, id: Option<u64>) -> Result<Vec<MigrationInfo>, Refusal> {
        let all = self.migrations.history.iter().chain(self.migrations.active.values().map(|active| &active.info));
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
    pub(crate) fn check_migrations(&self) -> Result<(), String> {
        let mut shards = BTreeSet::new();
        for migration in self.migrations.active.values() {
            let stays = migration.is_decided() || self.is_at_source(&migration.plan);
            if !shards.insert(migration.plan.shard) || !stays || migration.source == migration.plan.target {
                return Err(format!("C8: an impossible migration, {migration:?}"));
            }
        }
        Ok(())
    }
}
