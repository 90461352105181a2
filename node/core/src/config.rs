//! The configuration of a node and of its devices.

use ringfleet_abi::{Incarnation, NodeId};
use ringfleet_proto::limits::{PENDING_WORKER_MAX, SESSION_IDLE_MS};
use ringfleet_proto::outbound::OutboundConfig;

/// One device as the protocol sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeviceConfig {
    /// How many workers.
    pub workers: u16,
    /// Its parts that may be lost and come back by themselves, each with as many workers: the GPUs of a group. At least 1. To coordinators
    /// each is a device, numbered on through all devices of the node.
    pub members: u16,
    /// Slots of each worker's ingress ring: what may be outstanding per worker.
    pub ingress_capacity: u32,
    /// Sets that it can know ([`DeviceKind::sets_max`](ringfleet_control::DeviceKind::sets_max)).
    pub sets_max: usize,
}

/// What a node is made of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// This node.
    pub node: NodeId,
    /// This start of it.
    pub incarnation: Incarnation,
    /// Its devices, by index.
    pub devices: Vec<DeviceConfig>,
    /// Names of the actor types in the devices' type table, by index.
    pub types: Vec<String>,
    /// Actors that one shard may hold.
    pub actors_per_shard: u32,
    /// Bounds of what waits for other nodes.
    pub outbound: OutboundConfig,
    /// Envelopes accepted for one worker and not yet in its ingress ring.
    pub pending_worker_max: usize,
    /// How long a client session may be idle.
    pub session_idle_ms: u64,
}

impl NodeConfig {
    /// A node with these devices and types, and the default bounds.
    #[must_use]
    pub fn new(node: NodeId, incarnation: Incarnation, devices: Vec<DeviceConfig>, types: Vec<String>) -> Self {
        Self {
            node,
            incarnation,
            devices,
            types,
            actors_per_shard: 1 << 16,
            outbound: OutboundConfig::default(),
            pending_worker_max: PENDING_WORKER_MAX,
            session_idle_ms: SESSION_IDLE_MS,
        }
    }
}
