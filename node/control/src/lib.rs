//! Messages between the coordinator and everybody who talks to it: nodes, clients and the ctl (C1, C2, C11).
//!
//! One request, one reply, on the ALPN `ringfleet-control`. Every request may be answered by [`Failure`], whose variants
//! say whether the request may be sent again and where (C4):
//!
//! ```text
//!   request --> NotLeader{hint}  follow the hint or ask another coordinator; not executed
//!           --> Refused{code}    final; not executed
//!           --> Unavailable      no quorum by the deadline; not executed
//!           --> Unknown          no answer by the deadline; retry with the SAME operation id
//!           --> the answer
//! ```
//!
//! | module | what it holds |
//! |---|---|
//! | [`codec`] | the envelope of every message: magic, version, kind, length, body |
//! | [`node`] | what a node asks: join, renew, watch, report |
//! | [`clock`] | measuring one clock against another (C6) |
//! | [`admin`] | what an operator, a viewer or a client asks |
//! | [`view`] | placement as nodes and clients see it |
//! | [`change`] | what changed between two views |
//! | [`report`] | what a node says of itself: devices, actor types |
//! | [`document`] | the actor-set document |
//! | [`placement`] | placement policies and requests to move shards |
//! | [`migration`] | phases and reports of live migration |
//! | [`durability`] | recovery groups, checkpoints and journal streams |
//! | [`failure`] | the closed list of reasons for a refusal |
//! | [`access`] | the one table of roles x verbs (C11) |
//! | [`limits`] | bounds of names and lists (C9) |
//!
//! Ids are plain integers here, because these structs are the wire; the accessors give the newtypes of `ringfleet-abi`.
//! Deliberately absent: anything on the message path.

/// Derives what every struct and enum of this module needs. `docs/internals/formats.md` says how these types may change.
macro_rules! wire {
    ($($item:tt)*) => {
        #[derive(Clone, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
        // No format uses these; they are part of the released API.
        #[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
        $($item)*
    };
}

pub mod access;
#[allow(missing_docs, reason = "rkyv derives helper structs of enum variants without docs")]
pub mod admin;
pub mod change;
pub mod clock;
pub mod codec;
mod conditions;
mod digest;
#[allow(missing_docs, reason = "rkyv derives helper structs of enum variants without docs")]
pub mod document;
#[allow(missing_docs, reason = "rkyv derives helper structs of enum variants without docs")]
pub mod durability;
#[doc(hidden)]
pub mod encoding;
mod evolution;
#[allow(missing_docs, reason = "rkyv derives helper structs of enum variants without docs")]
pub mod failure;
pub mod limits;
mod manifest;
#[allow(missing_docs, reason = "rkyv derives helper structs of enum variants without docs")]
pub mod migration;
#[allow(missing_docs, reason = "rkyv derives helper structs of enum variants without docs")]
pub mod node;
pub mod placement;
pub mod report;
mod shape;
pub mod view;

pub use access::{Role, Verb, allowed};
pub use admin::{
    AdminAnswer, AdminReply, AdminRequest, AdminVerb, ClusterStatus, CoordinatorInfo, NodeInfo, NodeState, SetChange,
    SetDetail, SetInfo, TypeInfo,
};
pub use change::ViewChange;
pub use clock::{ClockReading, ClockSample};
pub use codec::{CodecError, ControlMessage, MessageKind, decode, encode, peek_kind};
pub use conditions::Conditions;
pub use document::{ActorSet, Durability, Keys, Metadata, Placement, Restart, SetSpec};
pub use evolution::BuildInfo;
pub use failure::{Failure, LeaderHint, Refusal, RefusalCode};
pub use manifest::{Manifest, ManifestSpec, PlacementSpec};
pub use migration::{DrainStatus, Location, MigrationEvent, MigrationPhase, MigrationReport, MigrationView};
pub use node::{Joined, Load, NodeAnswer, NodeReply, NodeRequest, Released, RenewGranted, SessionIdentity};
pub use placement::{
    Cordon, CordonMode, Destination, DeviceChoice, MigrationInfo, MigrationStats, MoveCause, MoveInfo, NodeProfile,
    PlacementPolicy, RebalanceMode, SetUsage, Strategy, Usage,
};
pub use report::{
    DeviceKind, DeviceReport, FieldReport, GpuReport, LinkReport, MessageReport, Scalar, TopicReport, TypeReport,
};
pub use shape::{Shape, TypedField};
pub use view::{
    CoordinatorView, DeviceView, Directory, FailureView, Fence, MemberView, NodeView, SetState, SetView, ShardState,
    ShardView,
};
