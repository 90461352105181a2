//! Pure cluster state: what the coordinators agree on, as a function of the Raft log alone (C1, C2, C10).
//! Internal to Ringfleet: its API may change in any release.
//!
//! ```text
//!   log record (index, Command) --> ClusterState::apply --> Outcome        same log, same state, on every replica
//!                                        |
//!              members, sets, shards, sessions, operations                 BTreeMaps only: iteration order is fixed
//! ```
//!
//! | module | what it holds |
//! |---|---|
//! | [`command`] | what can be in the log, and what comes of it |
//! | [`state`] | the state and `apply` |
//! | [`membership`] | nodes and their incarnations |
//! | [`gathering`] | how long pending shards wait while nodes join |
//! | [`devices`] | devices that are lost and come back while their node lives |
//! | [`sets`] | actor sets: apply, scale, delete |
//! | [`shards`] | residences; the only place where epochs are raised |
//! | [`changes`] | which parts of the view changed last |
//! | `loads` | what the workers own, of all sets |
//! | [`planner`] | which worker a shard goes to, which shards move when a set is scaled |
//! | `placement` | policies, cordons, drains and rebalancing |
//! | `migrations` | the state machine of live migration (C8) |
//! | `groups` | recovery groups: checkpoints, journal streams and recovery (C5) |
//! | `tables` | shared tables: versions, switches, and what nodes hold |
//! | `topics` | durable topics: logs and subscribers (C5) |
//! | [`operations`] | outcomes by operation id, so that a retry gets the same answer (C4) |
//! | [`sessions`] | client sessions and whose they are (C11) |
//! | `credentials` | revocations and rate limits (C11) |
//! | `audit` | the audit logs |
//! | [`validate`] | what a document and a report must be like |
//! | [`query`] | views, directories and lists |
//! | `backpressure` | why a set's clients wait |
//! | [`leases`] | the leader's memory of leases; no part of the log |
//! | [`clocks`] | the leader's memory of clocks; no part of the log (C6) |
//! | `rollout` | which builds of its actor type may run a set |
//! | `wide` | what sets of wide actor types need of the cluster |
//! | [`rules`] | versions of what a record means |
//! | [`snapshot`] | the state as bytes |
//! | [`invariants`] | what holds after every record |
//!
//! Deliberately absent: clocks, randomness, I/O, and anything that the log does not determine. `leases` and `clocks` are
//! pure too, but take the time as an argument and live outside [`ClusterState`].

/// Derives what every record of the state needs. `docs/internals/formats.md` says how these types may change.
macro_rules! record {
    ($($item:tt)*) => {
        #[derive(Clone, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
        $($item)*
    };
}

#[path = "security/audit.rs"]
mod audit;
mod backpressure;
pub mod changes;
pub mod clocks;
pub mod command;
#[path = "security/credentials.rs"]
mod credentials;
#[path = "placement/devices.rs"]
pub mod devices;
#[path = "placement/gathering.rs"]
pub mod gathering;
#[doc(hidden)]
pub mod groups;
#[path = "state/invariants.rs"]
pub mod invariants;
mod key_types;
pub mod leases;
pub mod limits;
#[path = "placement/loads.rs"]
mod loads;
#[path = "placement/membership.rs"]
pub mod membership;
#[path = "placement/migrations.rs"]
mod migrations;
pub mod operations;
#[doc(hidden)]
pub mod placement;
pub mod planner;
mod provenance;
pub mod query;
#[path = "placement/rollout.rs"]
mod rollout;
pub mod rules;
#[path = "security/sessions.rs"]
pub mod sessions;
#[path = "placement/sets.rs"]
pub mod sets;
#[path = "placement/shards.rs"]
pub mod shards;
#[path = "state/snapshot.rs"]
pub mod snapshot;
pub mod state;
#[doc(hidden)]
pub mod tables;
#[path = "security/tenants/mod.rs"]
mod tenants;
mod topics;
pub mod validate;
mod wide;
mod work;

pub use clocks::{ClockTable, Judgement};
pub use command::{Command, CommandBody, CommandError, Outcome};
pub use credentials::SecurityCommand;
pub use devices::DeviceState;
pub use gathering::Gathering;
pub use leases::{LeaseTable, NodeLiveness};
pub use membership::{Member, MemberState};
pub use rules::Rules;
pub use sessions::{Session, Sessions};
pub use sets::SetRecord;
pub use shards::{Residence, ShardRecord};
pub use state::ClusterState;

#[cfg(test)]
mod tests;
