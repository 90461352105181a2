//! Commands of log record format 4, and snapshot format 5. Frozen: the order of fields and variants is the byte layout.

use crate::control::{
    ActorSet, CoordinatorView, DeviceReport, Refusal, Released, Role, SetChange, SetState, ShardState, TypeReport,
};
use std::collections::{BTreeMap, BTreeSet};

frozen! {
    pub struct Command {
        pub operation: Option<u128>,
        pub body: CommandBody,
    }

    pub enum CommandBody {
        InitCluster { cluster: String, lease_ms: u32 },
        Join {
            name: String,
            boot: u128,
            data_addr: String,
            http_addr: String,
            devices: Vec<DeviceReport>,
            types: Vec<TypeReport>,
        },
        MembersLost { incarnations: Vec<u64> },
        PlacePending,
        Quarantine { incarnation: u64, offset_ms: Option<i64> },
        Leave { incarnation: u64 },
        ApplySet { document: ActorSet },
        ScaleSet { set: String, workers: u32, discard_state: bool },
        DeleteSet { set: String },
        ShardsReleased { incarnation: u64, shards: Vec<Released> },
        DeviceChanged { incarnation: u64, device: u16, generation: u32, up: bool },
        OpenSession { role: Role, name: String },
        KeepSession { session: u32 },
        CloseSession { session: u32 },
    }

    pub enum Outcome {
        Done,
        Joined { node: u32, incarnation: u64 },
        Set { set: u16, change: SetChange, index: u64 },
        Session { session: u32 },
        Refused(Refusal),
    }

    pub struct ClusterState {
        pub cluster: String,
        pub lease_ms: u32,
        pub applied_index: u64,
        pub view_index: u64,
        pub changes: Changes,
        pub last_node: u32,
        pub last_set: u16,
        pub last_session: u32,
        pub coordinators: BTreeMap<u64, CoordinatorView>,
        pub members: BTreeMap<u32, Member>,
        pub gathering: Option<u64>,
        pub sets: BTreeMap<u16, SetRecord>,
        pub shards: BTreeMap<u32, ShardRecord>,
        pub sessions: Sessions,
        pub operations: Operations,
    }

    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    #[rkyv(derive(PartialEq, Eq, PartialOrd, Ord))]
    pub enum Part {
        Coordinators,
        Member(u32),
        Set(u16),
        Shard(u32),
    }

    pub struct Changes {
        from_index: u64,
        parts: BTreeSet<(u64, Part)>,
    }

    pub enum MemberState {
        Alive,
        Lost,
        Left,
    }

    pub struct Member {
        pub node: u32,
        pub name: String,
        pub incarnation: u64,
        pub boot: u128,
        pub state: MemberState,
        pub since_index: u64,
        pub data_addr: String,
        pub http_addr: String,
        pub quarantine_ms: Option<i64>,
        pub devices: Vec<DeviceReport>,
        pub device_states: Vec<DeviceState>,
        pub types: Vec<TypeReport>,
    }

    pub struct DeviceState {
        pub generation: u32,
        pub up: bool,
        pub since_index: u64,
    }

    pub struct SetRecord {
        pub set: u16,
        pub document: ActorSet,
        pub tag: u32,
        pub code_hash: u64,
        pub layout_hash: u64,
        pub layout: String,
        pub state: SetState,
        pub since_index: u64,
    }

    pub struct Residence {
        pub node: u32,
        pub device: u16,
        pub worker: u16,
        pub incarnation: u64,
    }

    pub struct ShardRecord {
        pub state: ShardState,
        pub owner: Option<Residence>,
        pub epoch: u64,
        pub since_index: u64,
    }

    pub struct Session {
        pub role: Role,
        pub name: String,
        kept_at: u32,
    }

    pub struct Sessions {
        by_number: BTreeMap<u32, Session>,
        by_age: BTreeSet<(u32, u32)>,
    }

    pub struct Operations {
        by_id: BTreeMap<u128, Remembered>,
        by_index: BTreeMap<u64, u128>,
    }

    struct Remembered {
        fingerprint: u64,
        outcome: Outcome,
    }
}
