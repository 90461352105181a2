//! What holds after every record. Checked by tests after each step of random histories, and by the simulator.

use super::ClusterState;
use crate::changes::Changes;
use crate::operations::Operations;
use crate::placement::Announced;
use std::hash::{Hash, Hasher};

impl ClusterState {
    /// What [`ClusterState::check`] looks at: the state as if it had never had a session or an operation, which grow, and most records change
    /// nothing else, and remembered no changes. States that [differ in their tails only](Self::differs_in_tails_only) are equal without them.
    #[must_use]
    pub fn without_tails(&self) -> Self {
        Self {
            cluster: self.cluster.clone(),
            lease_ms: self.lease_ms,
            rules: self.rules,
            applied_index: 0,
            request_ms: 0,
            coordinators: self.coordinators.clone(),
            changes: Changes::default().at(self.view_index()),
            operations: Operations::default(),
            placement: self.placement.clone(),
            groups: self.groups.clone(),
            tables: self.tables.clone(),
            packages: self.packages.clone(),
            topics: self.topics.clone(),
            security: self.security.without_tails(),
            upkeep: self.upkeep.clone(),
        }
    }

    /// Whether the two differ in nothing but the last record applied, sessions, the audit logs, and remembered operations and changes.
    #[must_use]
    pub fn differs_in_tails_only(&self, other: &Self) -> bool {
        let Self {
            cluster,
            lease_ms,
            rules,
            applied_index: _,
            request_ms: _,
            coordinators,
            changes,
            operations: _,
            placement,
            groups,
            tables,
            packages,
            topics,
            security,
            upkeep,
        } = other;
        self.view_index() == changes.view_index()
            && self.lease_ms == *lease_ms
            && self.rules == *rules
            && self.cluster == *cluster
            && self.placement == *placement
            && self.groups == *groups
            && self.tables == *tables
            && self.packages == *packages
            && self.topics == *topics
            && self.security.differs_in_tails_only(security)
            && self.upkeep == *upkeep
            && self.coordinators == *coordinators
    }

    /// Hashes what [`ClusterState::differs_in_tails_only`] leaves out; of what grows only the youngest `kept`. What is
    /// compared after every record costs the same however old the cluster is; records change the rest in no other way than by forgetting it.
    pub fn hash_tails(&self, kept: usize, hasher: &mut impl Hasher) {
        self.applied_index.hash(hasher);
        self.operations.hash_recent(kept, hasher);
        self.changes.hash_recent(kept, hasher);
        self.security.hash_tails(kept, hasher);
    }

    /// Checks everything that can be seen in one state.
    ///
    /// # Errors
    /// The sentence that does not hold, with its contract label.
    pub fn check(&self) -> Result<(), String> {
        self.placement.check(self.view_index())?;
        self.groups.check(&self.placement)
    }

    /// Checks what must hold between a state and a later one.
    ///
    /// # Errors
    /// The sentence that does not hold, with its contract label.
    pub fn check_since(&self, before: &ClusterState) -> Result<(), String> {
        if self.view_index() < before.view_index() || self.last_session() < before.last_session() {
            return Err("C1: a counter went back".to_owned());
        }
        let changed = |state: &ClusterState| {
            let mut view = state.node_view();
            view.index = 0;
            view
        };
        if self.view_index() == before.view_index() && changed(self) != changed(before) {
            return Err("C1: the view changed and the placement index did not".to_owned());
        }
        self.placement.check_since(&before.placement, &self.constraints())?;
        self.check_change(before)
    }

    /// Who had the view of `before` and is sent what changed has the view of this state. That holds for nodes and for clients.
    fn check_change(&self, before: &ClusterState) -> Result<(), String> {
        let leads_here = |hidden_before: Announced, hidden: Announced| {
            let view = hidden.hide(self.node_view());
            let Some(change) = self.view_change(before.view_index(), view.digest()) else { return true };
            hidden_before.hide(before.node_view()).changed(hidden.hide_in_change(change)) == Some(view)
        };
        let is_same_for_clients = || before.announced().is_empty() && self.announced().is_empty();
        if leads_here(Announced::default(), Announced::default())
            && (is_same_for_clients() || leads_here(before.announced(), self.announced()))
        {
            return Ok(());
        }
        Err(format!("C1: what changed since {} does not lead to view {}", before.view_index(), self.view_index()))
    }
}
