//! A worker for each shard, by the set's policy.
//!
//! Devices are sorted into tiers: GPUs before CPUs, and under `pack` one node after the other. A tier gets only the shards that the tiers
//! before it have no room for. Within a tier [`planner`] balances shards over workers.

use super::inventory::{Device, Inventory};
use super::planner;
use super::planner::Slot;
use super::{Context, Move, Placement, Residence, SetRecord};
use ringfleet_abi::{SetId, ShardId, ShardIndex};
use ringfleet_control::{DeviceKind, MoveCause, ShardState, Strategy};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Shards of one set by worker.
pub(super) type Counts = BTreeMap<Residence, u32>;

pub(super) fn count(workers: impl IntoIterator<Item = Residence>) -> Counts {
    let mut counts = Counts::new();
    workers.into_iter().for_each(|worker| *counts.entry(worker).or_default() += 1);
    counts
}

/// How shards come to their workers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Pending shards start empty; the others stay.
    Start,
    /// Some shards migrate; the others stay.
    Evacuate,
    /// Any shard may migrate.
    Rebalance,
    /// As `Rebalance`, but no shard changes its worker within a full device, which has no room for the second copy.
    Unblock,
}

impl Mode {
    const fn moves_any(self) -> bool {
        matches!(self, Self::Rebalance | Self::Unblock)
    }
}

/// What should happen to a set.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) moves: Vec<Move>,
    /// The worker of each shard that must leave and cannot.
    pub(super) stuck: Vec<Residence>,
}

impl Inventory<'_> {
    /// The resident shards of a set, and where they will be.
    pub(super) fn homes_of(&self, set: &SetRecord) -> impl Iterator<Item = (u32, Residence)> {
        let shard = |index| ShardId::new(SetId(set.set), ShardIndex(index)).pack();
        self.homes.range(shard(0)..=shard(u16::MAX)).map(|(&shard, &home)| (shard, home))
    }

    /// Counts the shards that need not leave their workers.
    pub(super) fn staying(&self, set: &SetRecord) -> Counts {
        let mut counts = count(self.homes_of(set).map(|(_, home)| home));
        counts.retain(|&worker, _| !self.planning.evicts(set, worker));
        counts
    }

    /// How many copies of the set's shards a device will drop when their migrations end.
    ///
    /// If a rebalance did not count on that room, its goal would change with each move, and it might never end.
    fn vacating(&self, set: &SetRecord, device: &Device<'_>) -> u32 {
        let active =
            self.planning.migrations.active().filter(|it| self.looks_ahead && it.plan.shard_id().set.0 == set.set);
        let dropped = active
            .map(|it| if self.homes.get(&it.plan.shard) == Some(&it.plan.target) { it.source } else { it.plan.target });
        dropped.filter(|&end| end == device.worker(end.worker)).count() as u32
    }

    /// The workers of a device that have shards of the set, and up to `wanted` of its emptiest others.
    fn slots(&self, set: &SetRecord, device: &Device<'_>, staying: &Counts, wanted: usize, mode: Mode) -> Vec<Slot> {
        let own = staying.range(device.worker(0)..=device.worker(u16::MAX));
        let own_total: u32 = own.clone().map(|(_, count)| count).sum();
        let closed = self.planning.obstacle(set, device.member, device.report.index).is_some()
            || (mode == Mode::Unblock && device.room(set) == 0)
            || (mode != Mode::Start && !device.member.placement.profile.can_migrate);
        let room =
            device.room(set).saturating_add(if mode.moves_any() { own_total + self.vacating(set, device) } else { 0 });
        let crowd = ((device.total - u64::from(own_total)) << 16) / u64::from(device.report.workers);
        // A set whose worker limit fits in one GPU stays together on it. Any other uses all GPUs of the node.
        let island = if set.bound() <= device.report.workers.into() { device.island } else { device.report.index };
        let unused = device.emptiest.iter().map(|&(_, worker)| (device.worker(worker), 0));
        let unused = unused.filter(|(at, _)| !staying.contains_key(at) && device.worker_room(set, at.worker) > 0);
        let unused = unused.take(if closed { 0 } else { wanted.min(room as usize) });
        let slot = |(worker, own): (Residence, u32)| {
            let others = device.planned[usize::from(worker.worker)] - own;
            let most = device.worker_room(set, worker.worker).saturating_add(own);
            Slot { worker, others, crowd, island, room, most, closed }
        };
        own.map(|(&worker, &count)| (worker, count)).chain(unused).map(slot).collect()
    }

    /// Workers for `wanted` shards; fewer if there is no room for all.
    fn choose(&self, set: &SetRecord, wanted: usize, mode: Mode, pack: bool) -> Vec<Residence> {
        if wanted == 0 {
            return Vec::new();
        }
        let pack = pack || set.definition.strategy == Strategy::Pack;
        let staying = self.staying(set);
        let mut tiers: BTreeMap<(bool, u32), Vec<Slot>> = BTreeMap::new();
        for device in self.devices.values() {
            let tier = (device.report.kind == DeviceKind::Cpu, if pack { device.member.node } else { 0 });
            tiers.entry(tier).or_default().extend(self.slots(
                set,
                device,
                &staying,
                wanted.min(set.bound() as usize),
                mode,
            ));
        }
        let none = Counts::new();
        let (fixed, movable) = if mode.moves_any() { (&none, &staying) } else { (&staying, &none) };
        let coming =
            self.planning.shards.of(SetId(set.set)).filter(|(_, shard)| shard.state == ShardState::Releasing).count();
        let fill = |slots: &[Slot], fixed: &Counts, wanted| {
            planner::arrange(slots, fixed, movable, set.bound(), wanted, coming)
        };
        let mut tiers: Vec<_> = tiers.into_iter().collect();
        if pack {
            tiers.sort_by_cached_key(|((is_cpu, _), slots)| {
                let own: u32 = slots.iter().filter_map(|slot| staying.get(&slot.worker)).sum();
                (
                    *is_cpu,
                    Reverse(fill(slots, fixed, wanted).len()),
                    Reverse(own),
                    slots.iter().map(|slot| slot.crowd).min(),
                )
            });
        }
        let (mut chosen, mut taken) = (Vec::new(), fixed.clone());
        for (_, slots) in &tiers {
            for worker in fill(slots, &taken, wanted - chosen.len()) {
                *taken.entry(worker).or_default() += 1;
                chosen.push(worker);
            }
            if chosen.len() == wanted {
                return chosen;
            }
        }
        // The first tiers may have used up the worker limit. A home for every shard matters more than the preference.
        let all: Vec<Slot> = tiers.into_iter().flat_map(|(_, slots)| slots).collect();
        std::cmp::max_by_key(fill(&all, fixed, wanted), chosen, Vec::len)
    }

    /// Sends those of `shards` that can go there to the worker with the same keys of the set that this one is co-located with.
    fn follow(&mut self, set: &SetRecord, shards: &[u32], live: bool) -> BTreeMap<u32, Residence> {
        let mut followed = BTreeMap::new();
        for &shard in shards {
            let Some(&home) = self.planning.sets.partner(set, shard).and_then(|partner| self.homes.get(&partner))
            else {
                continue;
            };
            if self.homes.get(&shard) != Some(&home) && self.obstacle(set, home, live).is_none() {
                self.assign(set, shard, home);
                followed.insert(shard, home);
            }
        }
        followed
    }

    fn assign(&mut self, set: &SetRecord, shard: u32, worker: Residence) {
        self.reserve(set, worker);
        self.set_home(shard, worker);
    }

    /// Assigns as many of `shards` as there is room for.
    fn place(&mut self, set: &SetRecord, mut shards: Vec<u32>, mode: Mode, pack: bool) -> BTreeMap<u32, Residence> {
        let mut placed = self.follow(set, &shards, mode != Mode::Start);
        shards.retain(|shard| !placed.contains_key(shard));
        for (worker, shard) in self.choose(set, shards.len(), mode, pack).into_iter().zip(shards) {
            self.assign(set, shard, worker);
            placed.insert(shard, worker);
        }
        placed
    }

    /// Whether all resident shards of the set have room within its policy and worker limit.
    pub(super) fn fits(&self, set: &SetRecord) -> bool {
        let total = self.homes_of(set).count();
        self.choose(set, total, Mode::Rebalance, false).len() == total
    }

    /// The fewest moves that balance the set. With `to_gpus`, only those from CPUs to GPUs, on as few nodes as possible.
    fn rebalance(&mut self, set: &SetRecord, mode: Mode, to_gpus: bool) -> BTreeMap<u32, Residence> {
        let mut homes: Vec<_> = self.homes_of(set).collect();
        let chosen = self.choose(set, homes.len(), mode, to_gpus);
        if chosen.len() < homes.len() {
            return BTreeMap::new();
        }
        let mut quota = count(chosen);
        if !to_gpus {
            self.use_emptier_workers(set, &mut quota);
        }
        // Shards on their way to a worker have the first claim on it.
        homes.sort_by_cached_key(|&(shard, _)| self.planning.migrations.of_shard(ShardId::unpack(shard)).is_none());
        homes.retain(|(_, home)| match quota.get_mut(home) {
            Some(left @ 1..) => {
                *left -= 1;
                false
            }
            _ => true,
        });
        if to_gpus {
            let is_gpu = |at| self.device(at).is_some_and(|device| device.report.kind == DeviceKind::Gpu);
            homes.retain(|&(_, home)| !is_gpu(home));
            quota.retain(|&worker, _| is_gpu(worker));
        }
        // Moves within a device go first: they need no link, and they give back the room that they take.
        let mut pairs = Vec::new();
        homes.retain(|&(shard, home)| {
            let mut near = quota.range_mut(Residence { worker: 0, ..home }..=Residence { worker: u16::MAX, ..home });
            let Some((&target, left)) = near.find(|(_, left)| **left > 0) else { return true };
            *left -= 1;
            pairs.push(((shard, home), target));
            false
        });
        let targets = quota.into_iter().flat_map(|(worker, left)| std::iter::repeat_n(worker, left as usize));
        let mut moved = BTreeMap::new();
        for ((shard, home), target) in pairs.into_iter().chain(homes.into_iter().zip(targets)) {
            if self.planning.members.can_migrate(home) && self.obstacle(set, target, true).is_none() {
                self.assign(set, shard, target);
                moved.insert(shard, target);
            }
        }
        moved
    }

    /// Balances across sets: a shard that is its set's only one on a worker goes to an unused worker with fewer shards of other sets.
    fn use_emptier_workers(&self, set: &SetRecord, quota: &mut Counts) {
        if set.definition.strategy == Strategy::Pack {
            return;
        }
        let staying = self.staying(set);
        let correction = self.followers.corrections(self.homes_of(set));
        for kind in [DeviceKind::Gpu, DeviceKind::Cpu] {
            let devices = self.devices.values().filter(|device| device.report.kind == kind);
            let mut slots: Vec<_> =
                devices.flat_map(|device| self.slots(set, device, &staying, quota.len(), Mode::Evacuate)).collect();
            slots.iter_mut().for_each(|slot| slot.others = slot.others.saturating_add_signed(correction(slot.worker)));
            slots.sort_by_key(|slot| (slot.others, slot.worker.worker));
            let is_single =
                |slot: &&Slot| [&*quota, &staying].iter().all(|counts| counts.get(&slot.worker) == Some(&1));
            let is_unused = |slot: &&Slot| !quota.contains_key(&slot.worker) && !staying.contains_key(&slot.worker);
            let pairs = slots.iter().rev().filter(is_single).zip(slots.iter().filter(is_unused));
            let pairs: Vec<_> = pairs.take_while(|(from, to)| to.others < from.others).collect();
            for (from, to) in pairs {
                quota.remove(&from.worker);
                quota.insert(to.worker, 1);
            }
        }
    }

    /// Plans the moves that the set needs, and a rebalance if there is a cause for one. `pack` keeps drains and automatic moves from spreading it.
    pub(super) fn plan(&mut self, set: &SetRecord, rebalance: Option<MoveCause>, pack: bool) -> Plan {
        let planning = self.planning;
        let mut plan = Plan::default();
        if planning.standstill(set.set).is_some() {
            plan.stuck = self.homes_of(set).map(|(_, home)| home).filter(|&home| planning.evicts(set, home)).collect();
            return plan;
        }
        let mut add = |moved: BTreeMap<u32, Residence>, cause| {
            let planned = |(shard, target)| Move { shard, epoch: planning.shards.by_id[&shard].epoch, target, cause };
            plan.moves.extend(moved.into_iter().map(planned));
        };
        let movable = |inventory: &Self, only_evicted: bool| -> Vec<u32> {
            let may_go = |home| planning.members.can_migrate(home) && (!only_evicted || planning.evicts(set, home));
            inventory.homes_of(set).filter(|&(_, home)| may_go(home)).map(|(shard, _)| shard).collect()
        };
        let over_limit = self.staying(set).len() > set.bound() as usize;
        let rebalance = rebalance.or(over_limit.then_some(MoveCause::Scale));
        if planning.sets.colocated_with(set).is_some() {
            if rebalance.is_some() || set.rebalances() {
                add(self.follow(set, &movable(self, false), true), MoveCause::Colocation);
            }
        } else if let Some(cause) = rebalance {
            add(self.rebalance(set, Mode::Rebalance, pack && cause == MoveCause::Capacity), cause);
        }
        add(self.place(set, movable(self, true), Mode::Evacuate, pack), MoveCause::Drain);
        // Under a worker limit, shards that could stay may have to make way.
        let is_quiet = self.homes_of(set).all(|(shard, home)| planning.shards.by_id[&shard].owner == Some(home))
            && planning.migrations.count_of_set(set.set) == 0;
        if (over_limit && is_quiet) || (set.definition.workers.is_some() && !movable(self, true).is_empty()) {
            add(self.rebalance(set, Mode::Unblock, false), MoveCause::Scale);
        }
        plan.stuck = self.homes_of(set).map(|(_, home)| home).filter(|&home| planning.evicts(set, home)).collect();
        plan
    }
}

impl Placement {
    /// Gives every pending shard a worker, where there is one.
    pub(super) fn place_by_policy(&mut self, cx: &mut Context<'_>) {
        let mut pending: BTreeMap<u16, Vec<u32>> = BTreeMap::new();
        for (shard, _) in self.shards.all().filter(|(_, record)| record.state == ShardState::Pending) {
            pending.entry(shard.set.0).or_default().push(shard.pack());
        }
        pending.retain(|set, _| !self.sets[*set].awaits_routes(cx.constraints));
        if pending.is_empty() {
            return;
        }
        for &set in pending.keys() {
            self.take_over(set, cx);
        }
        let mut inventory = Inventory::of(cx.planning(self));
        let (mut placed, mut without_room) = (Vec::new(), Vec::new());
        for set in self.sets.in_planning_order() {
            if let Some(shards) = pending.remove(&set.set) {
                let wanted = placed.len() + shards.len();
                placed.extend(inventory.place(set, shards, Mode::Start, false));
                without_room.extend((placed.len() < wanted).then_some(set.set));
            }
        }
        for (shard, owner) in placed {
            self.shards.settle(cx.index, ShardId::unpack(shard), owner, cx.changes);
        }
        // A hold yields when the other nodes have no room.
        let held = cx.planning(self).held_from(&without_room);
        for &node in &held {
            self.members.by_id.entry(node).and_modify(|member| member.placement.end_hold());
        }
        if !held.is_empty() {
            self.place_by_policy(cx);
        }
    }
}
