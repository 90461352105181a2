//! Placement under [`Rules::V2`](crate::Rules): which devices may take a set, where its shards belong, and which should move.
//!
//! | module | job |
//! |---|---|
//! | `eligibility` | why a device may not take a set |
//! | `inventory` | memory and shards of every device |
//! | `holds` | a node that keeps failing waits for shards |
//! | `layout` | a worker for each shard, by the set's policy |
//! | `requests` | the commands that change placement |
//! | `status` | drain progress, dry runs, why shards wait |
//! | `balancer` | the leader's queue of moves and its timeouts; not part of the log |
//! | `skew` | the leader's load measurements; not part of the log |
//!
//! The log holds intent (cordons, policies, rebalance requests) and started migrations. The leader derives queued moves from that again
//! at every step, so no stored plan can go stale.

mod balancer;
mod eligibility;
mod holds;
mod inventory;
mod layout;
mod requests;
mod skew;
mod status;

pub use balancer::Balancer;
pub(crate) use eligibility::Obstacle;
pub(crate) use inventory::Inventory;
pub use inventory::gpu_shard_bytes;

use crate::shards::Residence;
use crate::tables::NodeTables;
use ringfleet_abi::ShardId;
use ringfleet_control::{
    Cordon, CordonMode, Destination, MigrationReport, MoveCause, NodeProfile, PlacementPolicy, Released,
};

record! {
    /// A planned migration.
    #[derive(Copy)]
    pub struct Move {
        /// The packed shard id.
        pub shard: u32,
        /// The shard's epoch when the move was planned.
        pub epoch: u64,
        /// Where it goes.
        pub target: Residence,
        /// Why.
        pub cause: MoveCause,
    }
}

impl Move {
    pub(crate) fn shard_id(&self) -> ShardId {
        ShardId::unpack(self.shard)
    }
}

record! {
    /// A member's placement state.
    #[derive(Default)]
    pub(crate) struct NodePlacement {
        pub(crate) profile: NodeProfile,
        pub(crate) cordons: Vec<Cordon>,
        /// This incarnation drains itself before it leaves.
        pub(crate) stopping: bool,
        failures: Vec<TargetFailure>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub(crate) losses: Option<holds::Losses>,
        /// The identities of the stores that it has opened besides its own, to follow a group.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub(crate) opened_stores: Vec<String>,
        /// Whether it has joined under rules 3 as a reader of journal format 2.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub(crate) packed_journal: bool,
        #[serde(default, skip_serializing_if = "NodeTables::is_empty")]
        pub(crate) tables: NodeTables,
    }
}

impl NodePlacement {
    /// What the node's next incarnation starts with. Its sizes serve until it reports new ones.
    pub(crate) fn after_restart(&self) -> Self {
        let profile = NodeProfile { can_migrate: false, ..self.profile.clone() };
        Self { profile, cordons: self.cordons.clone(), ..Self::default() }
    }
}

record! {
    /// Consecutive failures of a device to take shards of a set.
    struct TargetFailure {
        device: u16,
        set: u16,
        count: u32,
        /// The record of the last one.
        index: u64,
        reason: String,
    }
}

record! {
    /// A set's placement state.
    #[derive(Default)]
    pub(crate) struct SetPlacement {
        pub(crate) policy: PlacementPolicy,
        /// A rebalance in progress: why, and the record that asked for it.
        pub(crate) request: Option<(MoveCause, u64)>,
        /// The record that last added capacity, until the leader has considered it for this set.
        pub(crate) new_capacity: Option<u64>,
        /// Whether a drain, a live rescale or a migration has ever applied to it.
        pub(crate) live: bool,
    }
}

record! {
    /// A record of the log that concerns placement.
    #[allow(missing_docs, reason = "the fields are those of the requests")]
    pub enum PlacementCommand {
        /// An operator moves one shard.
        MoveShard { set: String, index: u16, to: Destination },
        /// An operator cordons, drains or (without a mode) uncordons.
        Cordon { node: String, device: Option<u16>, mode: Option<CordonMode> },
        /// An operator rebalances one set or all.
        Rebalance { set: Option<String> },
        /// A node reports its profile.
        Profile { incarnation: u64, profile: NodeProfile },
        /// A node drains itself.
        Stopping { incarnation: u64 },
        /// A node reports on migrations.
        Reported { incarnation: u64, reports: Vec<MigrationReport> },
        /// A node's devices could not take these shards.
        ShardsFailed { incarnation: u64, shards: Vec<Released> },
        /// The leader starts migrations.
        Start { moves: Vec<Move> },
        /// The leader aborts migrations that made no progress.
        TimedOut { ids: Vec<u64> },
        /// The leader found nothing more to move for these sets in the state of record `as_of`.
        Balanced { sets: Vec<u16>, as_of: u64 },
        /// The leader allows another try on devices that last failed in record `as_of` or before.
        Retry { as_of: u64 },
        /// The leader lets a node that kept failing have shards again.
        EndHold { incarnation: u64 },
        /// The leader finds that such a node has run with them for long enough.
        ForgetLosses { incarnation: u64 },
    }
}

impl PlacementCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::MoveShard { .. } => "move_shard",
            Self::Cordon { .. } => "cordon",
            Self::Rebalance { .. } => "rebalance",
            Self::Profile { .. } => "node_profile",
            Self::Stopping { .. } => "node_stopping",
            Self::Reported { .. } => "migrations_reported",
            Self::ShardsFailed { .. } => "shards_failed",
            Self::Start { .. } => "start_migrations",
            Self::TimedOut { .. } => "migrations_timed_out",
            Self::Balanced { .. } => "balanced",
            Self::Retry { .. } => "retry_targets",
            Self::EndHold { .. } => "end_hold",
            Self::ForgetLosses { .. } => "forget_losses",
        }
    }
}
