//! Pure cluster state: what the coordinators agree on, as a function of the Raft log alone (C1, C2, C10).
//! Internal to Ringfleet: its API may change in any release.
//!
//! ```text
//!   log record (index, Command) --> ClusterState::apply --> Outcome        same log, same state, on every replica
//!                                        |
//!              placement, groups, tables, topics, security, upkeep         BTreeMaps only: iteration order is fixed
//! ```
//!
//! Each of the six parts keeps its state in private fields, and borrows what it needs of the others.
//!
//! | module | what it holds |
//! |---|---|
//! | [`command`] | what can be in the log, and what comes of it |
//! | [`state`] | the state, `apply`, the dispatch to the parts, queries, invariants and snapshots |
//! | `placement` | nodes, sets, shards and migrations (C2, C8) |
//! | `groups` | recovery groups: checkpoints, journal streams and recovery (C5) |
//! | `tables` | shared tables: versions, switches, and what nodes hold |
//! | `topics` | durable topics: logs and subscribers (C5) |
//! | `security` | sessions, credentials, tenants and the audit logs (C11) |
//! | `upkeep` | the stores: security backups, transfers, and retention without a group |
//! | [`changes`] | which parts of the view changed last |
//! | [`operations`] | outcomes by operation id, so that a retry gets the same answer (C4) |
//! | [`rules`] | versions of what a record means |
//! | [`validate`] | what a set's definition and a report must be like |
//! | [`query`] | the types of answers |
//! | `backpressure` | why a set's clients wait |
//! | [`leases`] | the leader's memory of leases; no part of the log |
//! | [`clocks`] | the leader's memory of clocks; no part of the log (C6) |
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

mod backpressure;
pub mod changes;
pub mod clocks;
pub mod command;
#[doc(hidden)]
pub mod groups;
pub mod leases;
pub mod limits;
mod names;
pub mod operations;
#[doc(hidden)]
pub mod packages;
#[doc(hidden)]
pub mod placement;
pub mod query;
pub mod rules;
mod security;
pub mod state;
#[doc(hidden)]
pub mod tables;
mod topics;
mod upkeep;
pub mod validate;
mod work;

pub use clocks::{ClockTable, Judgement};
pub use command::{Command, CommandBody, CommandError, Outcome};
pub use leases::{LeaseTable, NodeLiveness};
pub use placement::{DeviceState, Gathering, Member, MemberState, Residence, SetRecord, ShardRecord};
pub use rules::Rules;
pub use security::{SecurityCommand, Session, Sessions, sessions};
pub use state::{ClusterState, snapshot};

#[cfg(test)]
mod tests;
