//! Memory and shards of every device that is up. A moving shard takes memory at both ends.

use super::followers::Followers;
use super::planner;
use super::{Member, Move, Obstacle, Planning, Residence, SetRecord};
use crate::work;
use ringfleet_abi::KeySpace;
use ringfleet_abi::control::{GPU_SETS_MAX, GPU_WORKER_SHARDS_MAX};
use ringfleet_control::{DeviceKind, DeviceReport, ShardState};
use std::collections::{BTreeMap, BTreeSet};

/// Bytes of its arena that a GPU reserves for one shard; `extended` records count restarts or random draws.
///
/// This is the layout of `ringfleet_kernels::Record`, repeated because replaying a log must not depend on the kernels of the build that
/// replays it. A test compares the two.
#[must_use]
pub fn gpu_shard_bytes(keys: KeySpace, shards: u16, state_bytes: u32, extended: bool, actors_per_shard: u32) -> u64 {
    const UNIT_BYTES: u64 = 32;
    let record = (u64::from(state_bytes) + if extended { 32 } else { 16 }).div_ceil(UNIT_BYTES);
    let units = match keys {
        KeySpace::Dense { .. } => record.saturating_mul(keys.keys_per_shard(shards).saturating_add(1)),
        KeySpace::Hashed => {
            let places = (2 * u64::from(actors_per_shard.max(2))).next_power_of_two();
            record * (places + 2) + 1 + places / 4
        }
    };
    units.saturating_mul(UNIT_BYTES)
}

/// One device.
pub(super) struct Device<'a> {
    pub(super) member: &'a Member,
    pub(super) report: &'a DeviceReport,
    /// The first device of its NVLink island.
    pub(super) island: u16,
    used_bytes: u64,
    /// Shards that each worker holds now, both ends of migrations included.
    held: Vec<u32>,
    /// The sets that those belong to.
    held_sets: Vec<Vec<u16>>,
    /// Shards that each worker will own when the migrations have committed.
    pub(super) planned: Vec<u32>,
    /// The sum of `planned`.
    pub(super) total: u64,
    /// The workers in the order of `planned`.
    pub(super) emptiest: BTreeSet<(u32, u16)>,
}

impl<'a> Device<'a> {
    fn empty(member: &'a Member, report: &'a DeviceReport, island: u16) -> Self {
        work::examine(report.workers.into());
        let held = vec![0; usize::from(report.workers)];
        let emptiest = (0..report.workers).map(|worker| (0, worker)).collect();
        let held_sets = vec![Vec::new(); held.len()];
        Self { member, report, island, used_bytes: 0, planned: held.clone(), held, held_sets, total: 0, emptiest }
    }

    pub(super) const fn worker(&self, worker: u16) -> Residence {
        Residence { node: self.member.node, device: self.report.index, worker, incarnation: self.member.incarnation }
    }

    pub(super) fn shard_bytes(&self, set: &SetRecord) -> u64 {
        let name = &set.definition.actor_type;
        let state_bytes = self.member.actor_type(name).map_or(0, |report| report.state_bytes);
        self.bytes_with(set, state_bytes, self.member.placement.profile.random_types.contains(name))
    }

    /// The memory of one shard if its type had such a state, and drew random numbers or not.
    pub(super) fn bytes_with(&self, set: &SetRecord, state_bytes: u32, draws: bool) -> u64 {
        let (spec, profile) = (&set.definition, &self.member.placement.profile);
        let keys = KeySpace::from(spec.keys);
        match self.report.kind {
            DeviceKind::Cpu => keys.keys_per_shard(spec.shards).saturating_mul(state_bytes.into()),
            DeviceKind::Gpu => {
                let extended = spec.failures().mode().budget().is_counted() || draws;
                gpu_shard_bytes(keys, spec.shards, state_bytes, extended, profile.actors_per_shard)
            }
        }
    }

    pub(super) const fn free_bytes(&self) -> u64 {
        self.report.memory_bytes.saturating_sub(self.used_bytes)
    }

    /// How many more shards of the set fit in its memory; `u32::MAX`: no limit.
    pub(super) fn room(&self, set: &SetRecord) -> u32 {
        let shards = self.free_bytes().checked_div(self.shard_bytes(set)).filter(|_| self.report.memory_bytes > 0);
        shards.and_then(|shards| u32::try_from(shards).ok()).unwrap_or(u32::MAX)
    }

    /// How many more shards of the set a worker can hold.
    pub(super) fn worker_room(&self, set: &SetRecord, worker: u16) -> u32 {
        let sets = &self.held_sets[usize::from(worker)];
        match self.report.kind {
            DeviceKind::Cpu => u32::MAX,
            DeviceKind::Gpu if sets.len() >= GPU_SETS_MAX as usize && !sets.contains(&set.set) => 0,
            DeviceKind::Gpu => GPU_WORKER_SHARDS_MAX.saturating_sub(self.held[usize::from(worker)]),
        }
    }
}

/// The devices of a state. Planning updates it, so that each set sees the plans for those before it.
pub(super) struct Inventory<'a> {
    pub(super) planning: Planning<'a>,
    /// By node and index.
    pub(super) devices: BTreeMap<(u32, u16), Device<'a>>,
    /// Where each resident shard will be, by packed id.
    pub(super) homes: BTreeMap<u32, Residence>,
    /// Whether it was made by [`Self::looking_ahead`]. If not, `followers` is empty.
    pub(super) looks_ahead: bool,
    pub(super) followers: Followers,
}

impl<'a> Inventory<'a> {
    /// Its rebalances know that followers come along with a shard, and that a set's migrations give their room back.
    ///
    /// Never use it to apply a log record: the result must be the one that released coordinators compute.
    pub(super) fn looking_ahead(planning: Planning<'a>) -> Self {
        let inventory = Self::of(planning);
        Self { looks_ahead: true, followers: Followers::of(planning, &inventory.homes), ..inventory }
    }

    pub(super) fn of(planning: Planning<'a>) -> Self {
        let (devices, homes, followers) = Default::default();
        let mut inventory = Self { planning, devices, homes, looks_ahead: false, followers };
        for member in planning.members.alive() {
            let table_bytes = planning.constraints.tables.bytes_on(member, planning.sets);
            let devices = member.devices.iter().zip(planner::islands(&member.devices));
            for (report, island) in devices.filter(|(report, _)| member.is_up(report.index)) {
                let device = Device { used_bytes: table_bytes, ..Device::empty(member, report, island) };
                inventory.devices.insert((member.node, report.index), device);
            }
        }
        for (shard, record) in planning.shards.all() {
            let Some(owner) = record.owner else { continue };
            inventory.reserve(&planning.sets[shard.set.0], owner);
            if record.state == ShardState::Resident {
                inventory.set_home(shard.pack(), owner);
            }
        }
        for migration in planning.migrations.active() {
            let plan = &migration.plan;
            let Some(set) = planning.sets.get(plan.shard_id().set.0) else { continue };
            inventory.reserve(set, migration.spare_end());
            // Within the record that loses an end, the migration is not aborted yet.
            if !migration.is_decided() && planning.shards.is_at_source(plan) && inventory.device(plan.target).is_some()
            {
                inventory.set_home(plan.shard, plan.target);
            }
        }
        inventory
    }

    pub(super) fn device(&self, worker: Residence) -> Option<&Device<'a>> {
        let device = self.devices.get(&(worker.node, worker.device))?;
        (device.member.incarnation == worker.incarnation && worker.worker < device.report.workers).then_some(device)
    }

    fn device_mut(&mut self, worker: Residence) -> Option<&mut Device<'a>> {
        self.device(worker)?;
        self.devices.get_mut(&(worker.node, worker.device))
    }

    /// Takes room for one shard.
    pub(super) fn reserve(&mut self, set: &SetRecord, worker: Residence) {
        if let Some(device) = self.device_mut(worker) {
            device.used_bytes = device.used_bytes.saturating_add(device.shard_bytes(set));
            device.held[usize::from(worker.worker)] += 1;
            let sets = &mut device.held_sets[usize::from(worker.worker)];
            if !sets.contains(&set.set) {
                sets.push(set.set);
            }
        }
    }

    pub(super) fn set_home(&mut self, shard: u32, home: Residence) {
        let before = self.homes.insert(shard, home);
        self.followers.moved(shard, before, home);
        for (worker, change) in before.map(|worker| (worker, -1)).into_iter().chain([(home, 1)]) {
            let Some(device) = self.device_mut(worker) else { continue };
            let count = &mut device.planned[usize::from(worker.worker)];
            device.emptiest.remove(&(*count, worker.worker));
            *count = count.saturating_add_signed(change);
            device.emptiest.insert((*count, worker.worker));
            device.total = device.total.saturating_add_signed(change.into());
        }
    }

    /// What keeps one more shard of the set from a worker; `live`: by migration.
    pub(super) fn obstacle(&self, set: &SetRecord, worker: Residence, live: bool) -> Option<Obstacle<'a>> {
        let Some(device) = self.device(worker) else { return Some(Obstacle::Down) };
        self.planning.obstacle(set, device.member, worker.device).or_else(|| {
            if live && !self.planning.members.can_migrate(worker) {
                Some(Obstacle::CannotMigrate)
            } else if device.room(set) == 0 {
                Some(Obstacle::NoMemory { needed: device.shard_bytes(set), free: device.free_bytes() })
            } else {
                (device.worker_room(set, worker.worker) == 0).then_some(Obstacle::WorkersFull)
            }
        })
    }

    /// Whether the move can start now. If so, its room is reserved.
    pub(super) fn admit(&mut self, plan: &Move) -> bool {
        let planning = self.planning;
        if !planning.shards.is_at_source(plan)
            || planning.standstill(plan.shard_id().set.0).is_some()
            || planning.migrations.of_shard(plan.shard_id()).is_some()
        {
            return false;
        }
        let (set, source) = (&planning.sets[plan.shard_id().set.0], planning.shards.source_of(plan));
        let possible = source != plan.target
            && planning.members.can_migrate(source)
            && self.obstacle(set, plan.target, true).is_none();
        if possible {
            self.reserve(set, plan.target);
        }
        possible
    }
}
