//! Pure cluster state: what the coordinators agree on, as a function of the Raft log alone (C1, C2, C10).
//! Internal to Ringfleet: its API may change in any release.
//!
//! ```text
//!   log record (index, Command) --> ClusterState::apply --> Outcome        same log, same state, on every replica
//! ```
//!
//! **Structure.** The parts import each other without a cycle; each in this table imports only from those above it in the table.
//! A part keeps its state in private fields. What it needs of a later part, [`state`] hands to it as a plain value.
//!
//! | Part | Subject |
//! |---|---|
//! | `outcome`, [`rules`], [`limits`], `names`, [`validate`] | What comes of a record, the versions of its meaning, and the checks of its fields |
//! | [`changes`], `work` | Which parts of the view changed last; a count of placement's work, for tests |
//! | [`clocks`], [`leases`] | The leader's memory of clocks (C6) and of leases; no part of the log |
//! | `placement` | Nodes, sets, shards and migrations (C2, C8) |
//! | `security` | Sessions, credentials, tenants and the audit logs (C11) |
//! | `groups` | Recovery groups: checkpoints, journal streams and recovery (C5) |
//! | `tables`, `topics`, `packages` | What checkpoints pin beside the actors: shared tables, durable topics and uploaded types |
//! | `upkeep` | The stores: security backups, transfers, and retention without a group |
//! | [`command`], [`operations`] | What can be in the log; outcomes by operation id, so that a retry gets the same answer (C4) |
//! | [`query`], `backpressure` | The types of answers; why a set's clients wait |
//! | [`state`] | The state, `apply`, the dispatch to the parts, queries, invariants and snapshots |
//!
//! Deliberately absent: clocks, randomness, I/O, hash maps, and anything else that the log does not determine. `leases` and `clocks`
//! are pure too, but take the time as an argument and live outside [`ClusterState`].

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
mod outcome;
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
pub use command::{Command, CommandBody, CommandError};
pub use leases::{LeaseTable, NodeLiveness};
pub use outcome::Outcome;
pub use placement::{DeviceState, Gathering, Member, MemberState, Residence, SetRecord, ShardRecord};
pub use rules::Rules;
pub use security::{SecurityCommand, Session, Sessions, sessions};
pub use state::{ClusterState, snapshot};

#[cfg(test)]
mod tests;
