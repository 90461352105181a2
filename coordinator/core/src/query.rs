//! The types of the answers about the state (C1), and the views of single records.

use crate::leases::LeaseTable;
use crate::placement::{DeviceState, Member, SetRecord, ShardRecord};
use ringfleet_abi::ShardId;
use ringfleet_control::{DeviceReport, DeviceView, MemberView, SetView, ShardState, ShardView};

/// Shards by what they are doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ShardCounts {
    /// Without an owner.
    pub pending: u32,
    /// With an owner.
    pub resident: u32,
    /// Being released.
    pub releasing: u32,
    /// Resident, and the node has said that it is in effect.
    pub in_effect: u32,
}

/// What the leader adds to the state when it answers: its leases and the time.
#[derive(Clone, Copy, Debug)]
pub struct Liveness<'a> {
    /// The leader's leases.
    pub leases: &'a LeaseTable,
    /// Now, on the clock of the leases.
    pub now_ns: u64,
}

impl Liveness<'_> {
    pub(crate) fn applied_index(&self, incarnation: u64) -> u64 {
        self.leases.node(incarnation).map_or(0, |node| node.applied_index)
    }

    pub(crate) fn in_effect(&self, record: &ShardRecord) -> bool {
        let owner = record.owner.filter(|_| record.state == ShardState::Resident);
        owner.is_some_and(|owner| self.applied_index(owner.incarnation) >= record.since_index)
    }
}

pub(crate) fn member_view(member: &Member) -> MemberView {
    MemberView {
        node: member.node,
        name: member.name.clone(),
        incarnation: member.incarnation,
        data_addr: member.data_addr.clone(),
        http_addr: member.http_addr.clone(),
        devices: member.devices.iter().zip(&member.device_states).map(device_view).collect(),
    }
}

fn device_view((report, state): (&DeviceReport, &DeviceState)) -> DeviceView {
    let DeviceState { generation, up, since_index } = *state;
    DeviceView { workers: report.workers, generation, up, since_index }
}

pub(crate) fn set_view(record: &SetRecord) -> SetView {
    let spec = &record.definition;
    SetView {
        set: record.set,
        name: record.name().to_owned(),
        tag: record.tag,
        actor_type: spec.actor_type.clone(),
        code_hash: record.code_hash,
        layout_hash: record.layout_hash,
        source_layouts: record.source_layouts().to_vec(),
        keys: spec.keys,
        shards: spec.shards,
        failures: spec.failures(),
        durability: spec.durability,
        tenant: spec.tenant.clone(),
        state: record.state,
    }
}

pub(crate) fn shard_view(shard: ShardId, record: &ShardRecord) -> ShardView {
    let owner = record.owner;
    ShardView {
        set: shard.set.0,
        index: shard.index.0,
        state: record.state,
        device: owner.map_or(0, |owner| owner.device),
        worker: owner.map_or(0, |owner| owner.worker),
        node: owner.map_or(0, |owner| owner.node),
        incarnation: owner.map_or(0, |owner| owner.incarnation),
        epoch: record.epoch,
        since_index: record.since_index,
        moves: record.moves,
    }
}
