//! Control format 4. Frozen: the order of fields and variants is the byte layout.

frozen! {
    #[serde(rename_all = "lowercase")]
    pub enum Role {
        Coordinator,
        Node,
        Client,
        Viewer,
        Operator,
    }

    pub struct AdminRequest {
        pub operation: u128,
        pub deadline_ms: u32,
        pub verb: AdminVerb,
    }

    pub enum AdminVerb {
        Apply { document: ActorSet },
        Scale { set: String, workers: u32, discard_state: bool },
        Delete { set: String },
        Nodes,
        Coordinators,
        AddCoordinator { name: String, addr: String },
        RemoveCoordinator { name: String },
        Sets,
        Shards { set: Option<String> },
        Types,
        DescribeSet { name: String },
        DescribeNode { name: String },
        Directory { have_index: u64, wait_ms: u32 },
        OpenSession,
        Status,
        KeepSession { session: u32 },
        CloseSession { session: u32 },
    }

    #[serde(rename_all = "lowercase")]
    pub enum SetChange {
        Created,
        Changed,
        Unchanged,
        Deleting,
    }

    #[serde(rename_all = "lowercase")]
    pub enum NodeState {
        Alive,
        Lost,
        Left,
    }

    pub struct NodeInfo {
        pub node: u32,
        pub name: String,
        pub incarnation: u64,
        pub state: NodeState,
        pub data_addr: String,
        pub http_addr: String,
        pub devices: Vec<DeviceReport>,
        pub devices_lost: Vec<u16>,
        pub types: Vec<String>,
        pub shards: u32,
        pub applied_index: u64,
        pub lease_left_ms: u32,
        pub clock_offset_ms: i64,
        pub clock_error_ms: u32,
        pub quarantined: bool,
        pub load: Load,
    }

    pub struct CoordinatorInfo {
        pub id: u64,
        pub name: String,
        pub addr: String,
        pub leader: bool,
        pub voter: bool,
        pub matched_index: u64,
    }

    pub struct SetInfo {
        pub set: u16,
        pub document: ActorSet,
        pub state: SetState,
        pub pending: u32,
        pub resident: u32,
        pub releasing: u32,
        pub in_effect: u32,
        pub workers_used: u32,
        pub code_hash: u64,
        pub layout_hash: u64,
    }

    pub struct SetDetail {
        pub info: SetInfo,
        pub layout: String,
        pub shards: Vec<ShardView>,
    }

    pub struct TypeInfo {
        pub report: TypeReport,
        pub nodes: Vec<String>,
    }

    pub struct ClusterStatus {
        pub cluster: String,
        pub leader: String,
        pub term: u64,
        pub last_index: u64,
        pub index: u64,
        pub coordinators: u32,
        pub nodes_alive: u32,
        pub nodes_gone: u32,
        pub sets: u32,
        pub shards_pending: u32,
        pub shards_resident: u32,
        pub shards_releasing: u32,
        pub shards_in_effect: u32,
        pub shards_failed: u32,
        pub lease_ms: u32,
    }

    pub enum AdminAnswer {
        Set { set: u16, change: SetChange, index: u64 },
        Nodes(Vec<NodeInfo>),
        Coordinators(Vec<CoordinatorInfo>),
        CoordinatorsChanged { changed: bool, coordinators: Vec<CoordinatorInfo> },
        Sets(Vec<SetInfo>),
        Shards(Vec<ShardView>),
        Types(Vec<TypeInfo>),
        SetDetail(Box<SetDetail>),
        NodeDetail { info: Box<NodeInfo>, types: Vec<TypeReport>, shards: Vec<ShardView> },
        Directory(NodeView),
        DirectoryChanged(ViewChange),
        Unchanged { index: u64 },
        Session { session: u32 },
        Status(ClusterStatus),
    }

    pub enum AdminReply {
        Answer(AdminAnswer),
        Failed(Failure),
    }

    pub struct ViewChange {
        pub from_index: u64,
        pub index: u64,
        pub digest: u64,
        pub coordinators: Option<Vec<CoordinatorView>>,
        pub members: Vec<MemberView>,
        pub members_gone: Vec<u32>,
        pub sets: Vec<SetView>,
        pub sets_gone: Vec<u16>,
        pub shards: Vec<ShardView>,
        pub shards_gone: Vec<u32>,
    }

    pub struct ClockReading {
        pub coordinator: u64,
        pub wall_ms: u64,
        pub held_us: u64,
        pub base_ms: Option<i64>,
    }

    pub struct ClockSample {
        pub coordinator: u64,
        pub number: u64,
        pub offset_ms: i64,
        pub error_ms: u32,
        pub base_ms: Option<i64>,
    }

    #[serde(rename_all = "camelCase")]
    pub struct ActorSet {
        pub api_version: String,
        pub kind: String,
        pub metadata: Metadata,
        pub spec: SetSpec,
    }

    pub struct Metadata {
        pub name: String,
    }

    pub struct SetSpec {
        #[serde(rename = "type")]
        pub actor_type: String,
        pub keys: Keys,
        pub shards: u16,
        pub workers: Option<u32>,
        pub placement: Placement,
        pub durability: Durability,
        pub restart: Restart,
        pub on_failure: Option<OnFailure>,
        pub tenant: String,
    }

    #[serde(rename_all = "lowercase")]
    pub enum Keys {
        Hashed,
        Dense { count: u64 },
    }

    pub struct Placement {
        pub nodes: Vec<String>,
    }

    #[serde(rename_all = "lowercase")]
    pub enum Durability {
        Volatile,
        Snapshot,
        Journal,
    }

    #[serde(rename_all = "lowercase")]
    pub enum Restart {
        Stop,
        Restart,
    }

    pub struct OnFailure {
        pub policy: FailurePolicy,
        pub max_restarts: Option<u32>,
        pub window_ms: Option<u32>,
        pub parent: Option<String>,
    }

    #[serde(rename_all = "lowercase")]
    pub enum FailurePolicy {
        Stop,
        Restart,
        Escalate,
    }

    pub struct Refusal {
        #[serde(deserialize_with = "known_code")]
        pub code: RefusalCode,
        pub message: String,
    }

    pub struct LeaderHint {
        pub name: String,
        pub addr: String,
    }

    pub enum Failure {
        NotLeader { leader: Option<LeaderHint> },
        Refused(Refusal),
        Unavailable { message: String },
        Unknown { message: String },
    }

    pub enum NodeRequest {
        Join {
            cluster: String,
            name: String,
            boot: u128,
            data_addr: String,
            http_addr: String,
            devices: Vec<DeviceReport>,
            types: Vec<TypeReport>,
            clock: Option<ClockSample>,
            deadline_ms: u32,
        },
        ReadClock,
        Renew { incarnation: u64, applied_index: u64, clock: Option<ClockSample>, load: Load, deadline_ms: u32 },
        WatchView { incarnation: u64, have_index: u64, wait_ms: u32 },
        ReportReleased { incarnation: u64, shards: Vec<Released>, deadline_ms: u32 },
        ReportDevice { incarnation: u64, device: u16, generation: u32, up: bool, deadline_ms: u32 },
        LookupSession { incarnation: u64, session: u32, deadline_ms: u32 },
        Leave { incarnation: u64, deadline_ms: u32 },
    }

    pub struct Load {
        pub actors: u64,
        pub handled: u64,
        pub in_flight: u64,
        pub dead_lettered: u64,
        pub failures: u64,
        pub restarts: u64,
        pub escalations: u64,
        pub memory_used_bytes: u64,
        pub shards_failed: u32,
    }

    pub struct Released {
        pub set: u16,
        pub index: u16,
        pub epoch: u64,
    }

    pub struct Joined {
        pub node: u32,
        pub incarnation: u64,
        pub lease_ms: u32,
        pub index: u64,
    }

    pub struct RenewGranted {
        pub lease_ms: u32,
        pub index: u64,
        pub clock: ClockReading,
    }

    pub struct SessionIdentity {
        pub session: u32,
        pub role: Role,
        pub name: String,
    }

    pub enum NodeAnswer {
        Joined(Joined),
        Granted(RenewGranted),
        Quarantined { offset_ms: i64, clock: ClockReading },
        Clock(ClockReading),
        View(NodeView),
        ViewChanged(ViewChange),
        Unchanged { index: u64 },
        Done { index: u64 },
        Session(SessionIdentity),
    }

    pub enum NodeReply {
        Answer(NodeAnswer),
        Failed(Failure),
    }

    #[serde(rename_all = "lowercase")]
    pub enum DeviceKind {
        Cpu,
        Gpu,
    }

    pub struct LinkReport {
        pub device: u16,
        pub gpu: u16,
        pub nvlinks: Option<u16>,
    }

    pub struct GpuReport {
        pub name: String,
        pub uuid: String,
        pub architecture: u16,
        pub multiprocessors: u16,
        pub memory_bytes: u64,
        pub links: Vec<LinkReport>,
    }

    pub struct DeviceReport {
        pub index: u16,
        pub kind: DeviceKind,
        pub workers: u16,
        pub memory_bytes: u64,
        pub gpus: Vec<GpuReport>,
    }

    #[serde(rename_all = "lowercase")]
    pub enum Scalar {
        U8,
        U16,
        U32,
        U64,
        U128,
        I8,
        I16,
        I32,
        I64,
        I128,
        F32,
        F64,
    }

    pub struct FieldReport {
        pub name: String,
        pub scalar: Scalar,
        pub count: u16,
        pub offset_bytes: u16,
    }

    pub struct MessageReport {
        pub name: String,
        pub kind: u16,
        pub payload_bytes: u16,
        pub fields: Vec<FieldReport>,
    }

    pub struct TypeReport {
        pub name: String,
        pub width: String,
        pub code_hash: u64,
        pub layout_hash: u64,
        pub state_bytes: u32,
        pub max_sends: u16,
        pub layout: String,
        pub state: Vec<FieldReport>,
        pub handles: Vec<MessageReport>,
        pub replies: Vec<MessageReport>,
    }

    pub struct MemberView {
        pub node: u32,
        pub name: String,
        pub incarnation: u64,
        pub data_addr: String,
        pub http_addr: String,
        pub devices: Vec<DeviceView>,
    }

    pub struct DeviceView {
        pub workers: u16,
        pub generation: u32,
        pub up: bool,
        pub since_index: u64,
    }

    #[serde(rename_all = "lowercase")]
    pub enum SetState {
        Active,
        Deleting,
    }

    pub struct FailureView {
        pub restarts: u32,
        pub window_ms: u32,
        pub parent: u32,
    }

    pub struct SetView {
        pub set: u16,
        pub name: String,
        pub tag: u32,
        pub actor_type: String,
        pub code_hash: u64,
        pub layout_hash: u64,
        pub keys: Keys,
        pub shards: u16,
        pub failures: FailureView,
        pub durability: Durability,
        pub tenant: String,
        pub state: SetState,
    }

    #[serde(rename_all = "lowercase")]
    pub enum ShardState {
        Pending,
        Resident,
        Releasing,
    }

    pub struct ShardView {
        pub set: u16,
        pub index: u16,
        pub state: ShardState,
        pub device: u16,
        pub worker: u16,
        pub node: u32,
        pub incarnation: u64,
        pub epoch: u64,
        pub since_index: u64,
    }

    pub struct CoordinatorView {
        pub name: String,
        pub addr: String,
    }

    pub struct NodeView {
        pub index: u64,
        pub coordinators: Vec<CoordinatorView>,
        pub members: Vec<MemberView>,
        pub sets: Vec<SetView>,
        pub shards: Vec<ShardView>,
    }

    #[serde(rename_all = "snake_case")]
    pub enum RefusalCode {
        NotAllowed,
        BadRequest,
        BadName,
        NameInUse,
        Fenced,
        ClockOff,
        UnknownApiVersion,
        UnknownKind,
        UnknownType,
        TypeConflict,
        LayoutChanged,
        FieldFixed,
        UnsupportedDurability,
        UnsupportedTenant,
        TagCollision,
        LimitExceeded,
        UnknownSet,
        UnknownNode,
        UnknownSession,
        SetDeleting,
        StateWouldBeLost,
        OperationReused,
        WrongCluster,
        BadMembership,
    }
}

fn known_code<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<RefusalCode, D::Error> {
    crate::variant_or(deserializer, RefusalCode::BadRequest)
}
