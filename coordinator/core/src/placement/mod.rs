//! Nodes, sets, and where each shard lives and moves (C1, C2, C8, C10). See `docs/internals/coordinators.md`.
//!
//! | module | job |
//! |---|---|
//! | `membership`, `devices` | nodes and their incarnations; devices that are lost and come back |
//! | `sets`, `lifecycle` | the sets; how one is created, changed, scaled and deleted |
//! | `admission` | what a set's definition needs of the nodes and of the other sets |
//! | `announcements` | how a new set is kept from clients until every node has routes to it |
//! | `replacement` | a set that a deployment recreates |
//! | `rollout` | which builds of its actor type may run a set |
//! | `shards` | residences; the only place where epochs are raised |
//! | `migrations` | the state machine of live migration (C8) |
//! | `gathering` | how long pending shards wait while nodes join |
//! | `constraints`, `node_tables` | what groups, tenants and tables demand of placement, and what groups are told |
//! | `eligibility`, `holds` | why a device may not take a set; a node that keeps failing waits for shards |
//! | `inventory`, `layout` | memory and shards of every device; a worker for each shard, by the set's policy |
//! | [`planner`] | the arithmetic: which worker a shard goes to, and which shards move when a set is scaled |
//! | `loads` | what the workers own, for [`Rules::V1`] and for moves that discard state |
//! | `requests` | the commands that change placement |
//! | `status` | what operators are told: drain progress, dry runs, why shards wait |
//! | `invariants` | what holds after every record |
//! | `stored` | the form in a snapshot |
//! | `balancer`, `skew` | the leader's queue of moves, its timeouts and load measurements; not part of the log |
//!
//! The log holds intent (cordons, policies, rebalance requests) and started migrations. The leader derives queued moves from that again
//! at every step, so no stored plan can go stale.

mod admission;
mod announcements;
mod balancer;
mod constraints;
mod devices;
mod eligibility;
mod followers;
mod gathering;
mod holds;
mod invariants;
mod inventory;
mod layout;
mod lifecycle;
mod loads;
mod membership;
mod migrations;
mod node_tables;
pub mod planner;
mod replacement;
mod requests;
mod rollout;
mod sets;
mod shards;
mod skew;
mod status;
mod stored;
mod uploaded;

pub use announcements::Announced;
pub use balancer::Balancer;
pub(crate) use constraints::{Constraints, Event, GroupConstraints, TenantConstraints};
pub use devices::DeviceState;
use eligibility::Obstacle;
pub use gathering::Gathering;
pub use inventory::gpu_shard_bytes;
pub(crate) use membership::{Join, Members, remember_store};
pub use membership::{Member, MemberState};
pub(crate) use migrations::Migrations;
pub(crate) use node_tables::{NodeTables, TableConstraints, TableLoad};
pub use sets::SetRecord;
pub(crate) use sets::Sets;
pub(crate) use shards::Shards;
pub use shards::{Residence, ShardRecord};
pub(crate) use stored::Stored;

use crate::changes::{Changes, Part};
use crate::rules::Rules;
use ringfleet_abi::ShardId;
use ringfleet_control::{Cordon, CordonMode, Destination, MigrationReport, MoveCause, NodeProfile, Released};

/// The placement. Other parts read it through its accessors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Placement {
    members: Members,
    sets: Sets,
    shards: Shards,
    migrations: Migrations,
    /// The last join, while pending shards wait for more of them.
    gathering: Option<u64>,
}

/// What placement borrows to apply the record at `index`.
pub(crate) struct Context<'a> {
    pub(crate) index: u64,
    pub(crate) rules: Rules,
    pub(crate) changes: &'a mut Changes,
    pub(crate) constraints: &'a Constraints<'a>,
    /// In order, each after the id of its set.
    pub(crate) events: Vec<(u16, Event)>,
}

impl Context<'_> {
    fn note(&mut self, part: Part) {
        self.changes.note(self.index, part);
    }

    /// Tells the set's group, and returns whether there is one.
    fn tell_group(&mut self, set: &SetRecord, event: Event) -> bool {
        self.constraints.group(set).inspect(|_| self.events.push((set.set, event))).is_some()
    }

    fn planning<'a>(&'a self, placement: &'a Placement) -> Planning<'a> {
        Planning::new(placement, self.constraints)
    }
}

/// The placement, with its constraints. Planning changes nothing.
#[derive(Clone, Copy)]
pub(crate) struct Planning<'a> {
    placement: &'a Placement,
    members: &'a Members,
    sets: &'a Sets,
    shards: &'a Shards,
    migrations: &'a Migrations,
    constraints: &'a Constraints<'a>,
}

impl<'a> Planning<'a> {
    pub(crate) fn new(placement: &'a Placement, constraints: &'a Constraints<'a>) -> Self {
        let Placement { members, sets, shards, migrations, gathering: _ } = placement;
        Self { placement, members, sets, shards, migrations, constraints }
    }

    pub(crate) const fn placement(&self) -> &'a Placement {
        self.placement
    }

    /// Why no shard of the set can move for now.
    fn standstill(&self, set: u16) -> Option<&'static str> {
        let recovers = self.is_recovering(set).then_some("its group is recovering");
        recovers.or(self.sets.get(set)?.placement.is_fixed.then_some("its type is being changed"))
    }

    fn is_recovering(&self, set: u16) -> bool {
        self.sets.get(set).is_some_and(|set| self.constraints.is_recovering(set))
    }
}

impl Placement {
    pub(crate) const fn members(&self) -> &Members {
        &self.members
    }

    pub(crate) const fn sets(&self) -> &Sets {
        &self.sets
    }

    pub(crate) const fn shards(&self) -> &Shards {
        &self.shards
    }

    pub(crate) const fn migrations(&self) -> &Migrations {
        &self.migrations
    }

    /// For tests that damage a state.
    #[cfg(test)]
    pub(crate) fn first_member_mut(&mut self) -> &mut Member {
        self.members.by_id.values_mut().next().unwrap()
    }

    #[cfg(test)]
    pub(crate) fn first_shard_mut(&mut self) -> &mut ShardRecord {
        self.shards.by_id.values_mut().next().unwrap()
    }
}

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
        losses: Option<holds::Losses>,
        /// The identities of the stores that it has opened besides its own, to follow a group.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        opened_stores: Vec<String>,
        /// Whether it has joined under rules 3 as a reader of journal format 2.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub(crate) packed_journal: bool,
        /// Whether it also implements the features of rules 4, and has said so under them.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        upgraded: bool,
        /// The newest rules whose features it implements, if it has said so under rules 5 or later. Otherwise 0.
        #[serde(default, skip_serializing_if = "crate::rules::is_zero")]
        rules: u16,
        #[serde(default, skip_serializing_if = "NodeTables::is_empty")]
        pub(crate) tables: NodeTables,
        /// The uploaded types that it has not loaded, each with the reason if that has failed.
        #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
        lacking_types: std::collections::BTreeMap<String, Option<String>>,
        /// The uploaded types that only one tenant may use, each with that tenant.
        #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
        reserved_types: std::collections::BTreeMap<String, String>,
    }
}

impl NodePlacement {
    /// What the node's next incarnation starts with. Its sizes serve until it reports new ones.
    fn after_restart(&self) -> Self {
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

/// A set's placement state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct SetPlacement {
    /// A rebalance in progress: why, and the record that asked for it.
    request: Option<(MoveCause, u64)>,
    /// The record that last added capacity, until the leader has considered it for this set.
    new_capacity: Option<u64>,
    /// Whether a drain, a live rescale or a migration has ever applied to it.
    live: bool,
    /// Whether its shards stay where they are, for a change of its type.
    is_fixed: bool,
    /// Whether clients do not see it yet.
    is_announced: bool,
    /// If a deployment recreates it, the number of its successor's shards.
    successor_shards: Option<u16>,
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
        /// A node that has joined under rules 3 implements the features of rules 4. `tables` has what those rules dropped from its join.
        Upgraded {
            incarnation: u64,
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            tables: Vec<ringfleet_control::tables::TypeTables>,
        },
        /// An upgraded node that has joined under earlier rules implements the features of these, which are rules 5 or later.
        Implements { incarnation: u64, rules: u16 },
        /// The leader finds that every node has routes to the sets up to this id.
        Routed { up_to: u16 },
    }
}

impl PlacementCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::MoveShard { .. } => "move_shard",
            Self::Cordon { .. } => "cordon",
            Self::Routed { .. } => "sets_routed",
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
            Self::Upgraded { .. } | Self::Implements { .. } => "node_upgraded",
        }
    }
}
