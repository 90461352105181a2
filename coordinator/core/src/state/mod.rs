//! The state and the one function that changes it.
//!
//! | module | job |
//! |---|---|
//! | `dispatch` | hands each command to the parts that it concerns |
//! | `queries`, `lists` | what the services ask; the lists of nodes, sets and shards among that |
//! | `packages` | the records and queries about uploaded types |
//! | `deployments` | what a change of an uploaded type does to sets |
//! | `upkeep` | the records and queries about stores |
//! | `invariants` | what holds after every record |
//! | [`snapshot`] | the state as bytes |

mod announcements;
mod deployments;
mod dispatch;
mod invariants;
mod lists;
mod packages;
mod queries;
pub mod snapshot;
mod upkeep;

pub use upkeep::BackupTarget;

use crate::changes::{Changes, Part};
use crate::command::Command;
use crate::groups::Groups;
use crate::limits::{LEASE_MS_DEFAULT, LEASE_MS_MAX, LEASE_MS_MIN};
use crate::operations::Operations;
use crate::outcome::{Outcome, refuse};
use crate::packages::Packages;
use crate::placement::Placement;
use crate::rules::Rules;
use crate::security::Security;
use crate::tables::Tables;
use crate::topics::Topics;
use crate::upkeep::Upkeep;
use crate::validate;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_control::{CoordinatorView, Refusal, RefusalCode};
use std::collections::BTreeMap;

/// Everything that the coordinators agree on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClusterState {
    /// The cluster's name; empty until the first record.
    cluster: String,
    lease_ms: u32,
    rules: Rules,
    /// The last record applied.
    applied_index: u64,
    /// While an audited record is applied under [`Rules::V4`], when it was requested. Otherwise 0, so no snapshot has it.
    request_ms: u64,
    /// By number in the Raft group, as its own records say.
    coordinators: BTreeMap<u64, CoordinatorView>,
    changes: Changes,
    operations: Operations,
    placement: Placement,
    groups: Groups,
    tables: Tables,
    packages: Packages,
    topics: Topics,
    security: Security,
    upkeep: Upkeep,
}

impl Default for ClusterState {
    fn default() -> Self {
        Self {
            cluster: String::new(),
            lease_ms: LEASE_MS_DEFAULT,
            rules: Rules::V1,
            applied_index: 0,
            request_ms: 0,
            coordinators: BTreeMap::new(),
            changes: Changes::default(),
            operations: Operations::default(),
            placement: Placement::default(),
            groups: Groups::default(),
            tables: Tables::default(),
            packages: Packages::default(),
            topics: Topics::default(),
            security: Security::default(),
            upkeep: Upkeep::default(),
        }
    }
}

impl ClusterState {
    /// Applies the record at `index`. Indexes only grow; the Raft group's own records in between are skipped.
    ///
    /// # Panics
    /// When `index` is not beyond the last one: a bug of the caller that would fork the replicas.
    pub fn apply(&mut self, index: u64, command: &Command) -> Outcome {
        assert!(index > self.applied_index, "C1: record {index} after record {}", self.applied_index);
        self.applied_index = index;
        let Some(operation) = command.operation.filter(|_| !is_on(Mutant::OperationForgotten)) else {
            return self.execute_audited(index, command);
        };
        if let Some(outcome) = self.operations.recall(operation, &command.body) {
            return outcome;
        }
        let outcome = self.execute_audited(index, command);
        self.operations.remember_under(self.rules, index, operation, &command.body, outcome.clone());
        outcome
    }

    /// The record at `index` is the Raft group's own, and says who the coordinators are from now on.
    pub fn set_coordinators(&mut self, index: u64, coordinators: BTreeMap<u64, CoordinatorView>) {
        self.applied_index = self.applied_index.max(index);
        if self.coordinators != coordinators {
            self.coordinators = coordinators;
            self.changes.note(self.view_index().max(index), Part::Coordinators);
        }
    }

    fn init_cluster(&mut self, cluster: &str, lease_ms: u32) -> Result<Outcome, Refusal> {
        if self.cluster.is_empty() {
            validate::name("cluster name", cluster)?;
            self.cluster = cluster.to_owned();
            self.lease_ms = lease_ms.clamp(LEASE_MS_MIN, LEASE_MS_MAX);
            return Ok(Outcome::Done);
        }
        if self.cluster == cluster {
            return Ok(Outcome::Done);
        }
        refuse(RefusalCode::WrongCluster, format!("the data belongs to cluster `{}`, not to `{cluster}`", self.cluster))
    }

    /// The cluster's name; empty before the first record.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// How long a lease lasts.
    #[must_use]
    pub const fn lease_ms(&self) -> u32 {
        self.lease_ms
    }

    /// The rules in effect.
    #[must_use]
    pub const fn rules(&self) -> Rules {
        self.rules
    }

    /// The last record applied.
    #[must_use]
    pub const fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// The placement index: the last record that changed members, sets or shards.
    #[must_use]
    pub const fn view_index(&self) -> u64 {
        self.changes.view_index()
    }
}

/// For tests that look into a state, or damage it.
#[cfg(test)]
impl ClusterState {
    pub(crate) const fn placement(&self) -> &Placement {
        &self.placement
    }

    pub(crate) const fn placement_mut(&mut self) -> &mut Placement {
        &mut self.placement
    }

    pub(crate) const fn operations(&self) -> &Operations {
        &self.operations
    }

    /// Raises the placement index, and notes no change.
    pub(crate) fn skip_view(&mut self) {
        self.changes = self.changes.clone().at(self.view_index() + 1);
    }
}
