//! What the workers of the cluster own, of all sets together.
//!
//! Placement weighs every worker. A record may place shards of hundreds of sets on thousands of workers, and everybody waits for it (C10): so
//! this is made once for a record, follows what the record settles, and tells each set only of workers that it has or could open next.

use super::planner;
use super::planner::Slot;
use super::{Member, Placement, Residence, SetRecord};
use crate::work;
use ringfleet_abi::control::{GPU_SETS_MAX, GPU_WORKER_SHARDS_MAX};
use ringfleet_abi::{KeySpace, SetId};
use ringfleet_control::{DeviceKind, DeviceReport, ShardState, TypeReport};
use std::collections::{BTreeMap, BTreeSet};

/// What a device that is up owns.
struct Device {
    /// The first device of its island.
    island: u16,
    /// The least bytes that its shards take.
    taken_bytes: u64,
    /// Shards of all its workers.
    shards: u64,
    /// Shards of each worker.
    by_worker: Vec<u32>,
    /// The workers by their shards: who has fewest is opened first.
    order: BTreeSet<(u32, u16)>,
}

/// Shards of one set that a worker owns.
#[derive(Clone, Copy, Default)]
struct Own {
    resident: u32,
    releasing: u32,
}

/// What the workers own, as it is now or as it is when what is being released has left.
pub(super) struct Loads {
    released: bool,
    /// By incarnation and index.
    devices: BTreeMap<(u64, u16), Device>,
    /// The least bytes that a shard of each set takes; 0: not known.
    shard_bytes: BTreeMap<u16, u64>,
}

impl Loads {
    /// The loads as they are now, or `released`: as they are when those shards that are being released have left.
    pub(super) fn of(placement: &Placement, released: bool) -> Self {
        let mut devices = BTreeMap::new();
        for member in placement.members.alive() {
            let islands = planner::islands(&member.devices);
            for (device, island) in member.devices.iter().zip(islands).filter(|(device, _)| member.is_up(device.index))
            {
                work::examine(device.workers.into());
                let by_worker = vec![0; usize::from(device.workers)];
                let order = (0..device.workers).map(|worker| (0, worker)).collect();
                let load = Device { island, taken_bytes: 0, shards: 0, by_worker, order };
                devices.insert((member.incarnation, device.index), load);
            }
        }
        let shard_bytes = placement.sets.all().map(|record| (record.set, shard_bytes(placement, record))).collect();
        let mut loads = Self { released, devices, shard_bytes };
        for (shard, record) in placement.shards.all() {
            if let Some(owner) = record.owner.filter(|_| loads.counts(record.state)) {
                loads.settle(shard.set, owner);
            }
        }
        loads
    }

    fn counts(&self, state: ShardState) -> bool {
        !(self.released && state == ShardState::Releasing)
    }

    /// A worker owns one shard more.
    pub(super) fn settle(&mut self, set: SetId, owner: Residence) {
        let Some(device) = self.devices.get_mut(&(owner.incarnation, owner.device)) else { return };
        device.taken_bytes = device.taken_bytes.saturating_add(self.shard_bytes[&set.0]);
        device.shards += 1;
        let shards = &mut device.by_worker[usize::from(owner.worker)];
        device.order.remove(&(*shards, owner.worker));
        *shards += 1;
        device.order.insert((*shards, owner.worker));
    }

    /// The workers that may own shards of the set: those that have some, and of the others of each device as many as could be opened if
    /// `opened` are in all, in the order in which they would be. So it takes no longer where there are more workers.
    pub(super) fn slots(&self, placement: &Placement, record: &SetRecord, opened: usize) -> Vec<Slot> {
        let mut own: BTreeMap<(u64, u16), BTreeMap<u16, Own>> = BTreeMap::new();
        for (_, shard) in placement.shards.of(SetId(record.set)).filter(|(_, shard)| self.counts(shard.state)) {
            let Some(owner) = shard.owner else { continue };
            let of_device = own.entry((owner.incarnation, owner.device)).or_default();
            let own = of_device.entry(owner.worker).or_default();
            *(if shard.state == ShardState::Releasing { &mut own.releasing } else { &mut own.resident }) += 1;
        }
        // C9: ids grow, so a set that a device can know stays one, and its place is free only when an older one is gone.
        let older = placement.sets.by_id.range(..record.set).count();
        let is_known = |device: &&DeviceReport| device.kind == DeviceKind::Cpu || older < GPU_SETS_MAX as usize;
        let mut slots = Vec::new();
        for member in placement.members.alive().filter(|member| may_have(record, member)) {
            for device in member.devices.iter().filter(is_known) {
                let place = (member.incarnation, device.index);
                let Some(load) = self.devices.get(&place) else { continue };
                let own = own.remove(&place).unwrap_or_default();
                slots.extend(self.slots_of((member, device, load), record.set, &own, opened));
            }
        }
        slots
    }

    /// Those of one device.
    fn slots_of(
        &self,
        (member, device, load): (&Member, &DeviceReport, &Device),
        set: u16,
        own: &BTreeMap<u16, Own>,
        opened: usize,
    ) -> Vec<Slot> {
        let left_bytes = device.memory_bytes.saturating_sub(load.taken_bytes);
        let room = match left_bytes.checked_div(self.shard_bytes[&set]) {
            Some(shards) if device.memory_bytes > 0 => u32::try_from(shards).unwrap_or(u32::MAX),
            _ => u32::MAX,
        };
        let of_set: u64 = own.values().map(|own| u64::from(own.resident + own.releasing)).sum();
        let crowd = ((load.shards - of_set) << 16) / u64::from(device.workers.max(1));
        let closed = member.quarantine_ms.is_some();
        let slot = |worker: u16, own: Own| {
            let shards = load.by_worker[usize::from(worker)];
            let most = match device.kind {
                DeviceKind::Cpu => u32::MAX,
                DeviceKind::Gpu => GPU_WORKER_SHARDS_MAX.saturating_sub(shards - own.resident),
            };
            let (node, incarnation, island) = (member.node, member.incarnation, load.island);
            let worker = Residence { node, device: device.index, worker, incarnation };
            Slot { worker, others: shards - own.resident - own.releasing, crowd, island, room, most, closed }
        };
        let opened = match (closed, self.released) {
            (true, _) => 0,
            // Shards of the set that leave their workers make room that is not there yet.
            (false, true) => opened,
            (false, false) => opened.min(room as usize),
        };
        let others = load.order.iter().map(|&(_, worker)| worker).filter(|worker| !own.contains_key(worker));
        let others = others.map(|worker| slot(worker, Own::default())).take_while(|slot| slot.most > 0).take(opened);
        others.chain(own.iter().map(|(&worker, &own)| slot(worker, own))).collect()
    }
}

/// Whether a set may live on the node, and the node carries what it is bound to.
fn may_have(record: &SetRecord, member: &Member) -> bool {
    let spec = &record.definition;
    let bound = |report: &TypeReport| report.code_hash == record.code_hash && report.layout_hash == record.layout_hash;
    record.allows(member) && member.actor_type(&spec.actor_type).is_some_and(bound)
}

/// The least bytes that a shard of the set takes; 0: not known. What a record takes beside the state is not counted.
fn shard_bytes(placement: &Placement, record: &SetRecord) -> u64 {
    let spec = &record.definition;
    let mut types = placement.members.alive().filter_map(|member| member.actor_type(&spec.actor_type));
    let bound = types.find(|report| report.layout_hash == record.layout_hash);
    let state_bytes = bound.map_or(0, |report| u64::from(report.state_bytes));
    KeySpace::from(spec.keys).keys_per_shard(spec.shards).saturating_mul(state_bytes)
}
