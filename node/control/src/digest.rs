//! The checksum of a view. It covers the fields of control format 4 in their frozen encoding, so every release computes the same value.

use super::{
    DeviceView, Durability, FailureView, Keys, MemberView, NodeView, SetState, SetView, ShardState, ShardView,
};
use ringfleet_abi::hash::fnv1a64;
use ringfleet_compat::control as frozen;

impl NodeView {
    /// A checksum of the coordinators, members, sets and shards, equal on every machine and in every release.
    #[must_use]
    pub fn digest(&self) -> u64 {
        // Every watcher computes this at every change, so it bypasses the conversion by field name.
        let coordinators = self.coordinators.iter().cloned();
        let view = frozen::NodeView {
            index: self.index,
            coordinators: coordinators
                .map(|view| frozen::CoordinatorView { name: view.name, addr: view.addr })
                .collect(),
            members: self.members.iter().cloned().map(member).collect(),
            sets: self.sets.iter().cloned().map(set).collect(),
            shards: self.shards.iter().map(shard).collect(),
        };
        // Archiving plain data into memory cannot fail.
        rkyv::to_bytes::<rkyv::rancor::Error>(&view).map_or(0, |bytes| fnv1a64(&bytes))
    }
}

fn member(view: MemberView) -> frozen::MemberView {
    let MemberView { node, name, incarnation, data_addr, http_addr, devices, .. } = view;
    let device = |DeviceView { workers, generation, up, since_index, .. }| frozen::DeviceView {
        workers,
        generation,
        up,
        since_index,
    };
    let devices = devices.into_iter().map(device).collect();
    frozen::MemberView { node, name, incarnation, data_addr, http_addr, devices }
}

fn set(view: SetView) -> frozen::SetView {
    let SetView { set, name, tag, actor_type, code_hash, layout_hash, shards, tenant, .. } = view;
    let FailureView { restarts, window_ms, parent, .. } = view.failures;
    let failures = frozen::FailureView { restarts, window_ms, parent };
    let keys = match view.keys {
        Keys::Hashed => frozen::Keys::Hashed,
        Keys::Dense { count } => frozen::Keys::Dense { count },
    };
    let durability = match view.durability {
        Durability::Volatile => frozen::Durability::Volatile,
        Durability::Snapshot => frozen::Durability::Snapshot,
        Durability::Journal => frozen::Durability::Journal,
    };
    let state = match view.state {
        SetState::Active => frozen::SetState::Active,
        SetState::Deleting => frozen::SetState::Deleting,
    };
    frozen::SetView {
        set,
        name,
        tag,
        actor_type,
        code_hash,
        layout_hash,
        keys,
        shards,
        failures,
        durability,
        tenant,
        state,
    }
}

fn shard(view: &ShardView) -> frozen::ShardView {
    let ShardView { set, index, device, worker, node, incarnation, epoch, since_index, .. } = *view;
    let state = match view.state {
        ShardState::Pending => frozen::ShardState::Pending,
        ShardState::Resident => frozen::ShardState::Resident,
        ShardState::Releasing => frozen::ShardState::Releasing,
    };
    frozen::ShardView { set, index, state, device, worker, node, incarnation, epoch, since_index }
}
