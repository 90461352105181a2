//! What holds after every record. Checked by tests after each step of random histories, and by the simulator.

use crate::changes::Changes;
use crate::operations::Operations;
use crate::sessions::Sessions;
use crate::shards::Residence;
use crate::state::ClusterState;
use ringfleet_abi::{SetId, ShardId};
use ringfleet_control::{SetState, ShardState};
use std::collections::BTreeSet;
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
            view_index: self.view_index,
            changes: Changes::default(),
            last_node: self.last_node,
            last_set: self.last_set,
            last_session: 0,
            coordinators: self.coordinators.clone(),
            members: self.members.clone(),
            gathering: self.gathering,
            sets: self.sets.clone(),
            shards: self.shards.clone(),
            sessions: Sessions::default(),
            operations: Operations::default(),
            migrations: self.migrations.clone(),
            shards_lost: self.shards_lost,
            groups: self.groups.clone(),
            tables: self.tables.clone(),
            topics: self.topics.clone(),
            credentials: self.credentials.clone(),
            tenants: self.tenants.clone(),
            audit: crate::audit::Audit::default(),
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
            view_index,
            changes: _,
            last_node,
            last_set,
            last_session: _,
            coordinators,
            members,
            gathering,
            sets,
            shards,
            sessions: _,
            operations: _,
            migrations,
            shards_lost,
            groups,
            tables,
            topics,
            credentials,
            tenants,
            audit: _,
        } = other;
        self.view_index == *view_index
            && self.lease_ms == *lease_ms
            && self.rules == *rules
            && self.cluster == *cluster
            && (self.last_node, self.last_set) == (*last_node, *last_set)
            && self.shards == *shards
            && self.migrations == *migrations
            && self.shards_lost == *shards_lost
            && self.groups == *groups
            && self.tables == *tables
            && self.topics == *topics
            && self.credentials == *credentials
            && self.tenants == *tenants
            && self.sets == *sets
            && self.members == *members
            && self.gathering == *gathering
            && self.coordinators == *coordinators
    }

    /// Hashes what [`ClusterState::differs_in_tails_only`] leaves out; of what grows only the youngest `kept`. What is
    /// compared after every record costs the same however old the cluster is; records change the rest in no other way than by forgetting it.
    pub fn hash_tails(&self, kept: usize, hasher: &mut impl Hasher) {
        (self.applied_index, self.last_session).hash(hasher);
        self.sessions.hash_recent(kept, hasher);
        self.operations.hash_recent(kept, hasher);
        self.changes.hash_recent(kept, hasher);
        ringfleet_control::audit::AuditLog::ALL.map(|log| self.audit_range(log)).hash(hasher);
    }

    /// The last session number given.
    #[must_use]
    pub const fn last_session(&self) -> u32 {
        self.last_session
    }

    /// Checks everything that can be seen in one state.
    ///
    /// # Errors
    /// The sentence that does not hold, with its contract label.
    pub fn check(&self) -> Result<(), String> {
        self.check_members()?;
        self.check_migrations()?;
        self.check_groups()?;
        for (shard, record) in self.shards() {
            let context = || format!("shard {shard}: {record:?}");
            let Some(set) = self.sets.get(&shard.set.0) else {
                return Err(format!("C1: a shard without a set, {}", context()));
            };
            if (record.state == ShardState::Pending) != record.owner.is_none() {
                return Err(format!("C2: pending means no owner, {}", context()));
            }
            if record.owner.is_some() && record.epoch == 0 {
                return Err(format!("C2: a residence has an epoch, {}", context()));
            }
            if set.state == SetState::Deleting && record.state != ShardState::Releasing {
                return Err(format!("C1: a deleting set only releases, {}", context()));
            }
            if record.since_index > self.view_index {
                return Err(format!("C1: a change beyond the placement index, {}", context()));
            }
            let Some(owner) = record.owner else { continue };
            let Some(member) = self.alive().find(|member| member.incarnation == owner.incarnation) else {
                return Err(format!("C2: an owner that is not alive, {}", context()));
            };
            let device = member.device_states.get(usize::from(owner.device));
            if !device.is_some_and(|device| device.up && device.since_index <= record.since_index) {
                return Err(format!("C2: an owner on a device that was lost, {}", context()));
            }
            let workers = member.devices.get(usize::from(owner.device)).map_or(0, |device| device.workers);
            let report = member.actor_type(&set.document.spec.actor_type);
            let carries = report.is_some_and(|report| set.runs_on(report));
            let placement = &set.document.spec.placement.nodes;
            let placed = placement.is_empty() || placement.contains(&member.name);
            // With live migration, placement and worker limit are goals that shards move towards.
            if record.state == ShardState::Resident && !placed && !set.placement.live {
                return Err(format!("C1: an owner that the set's placement does not name, {}", context()));
            }
            if member.node != owner.node || owner.worker >= workers || !carries {
                return Err(format!("C1: an owner that cannot run the shard, {}", context()));
            }
        }
        self.check_sets()
    }

    fn check_members(&self) -> Result<(), String> {
        let names: BTreeSet<_> = self.members().map(|member| &member.name).collect();
        let incarnations: BTreeSet<_> = self.members().map(|member| member.incarnation).collect();
        if names.len() != self.members.len() || incarnations.len() != self.members.len() {
            return Err("C2: names and incarnations are unique".to_owned());
        }
        match self.members().find(|member| member.node > self.last_node || member.incarnation > self.view_index) {
            Some(member) => Err(format!("C2: an id that was never given, {member:?}")),
            None => Ok(()),
        }
    }

    fn check_sets(&self) -> Result<(), String> {
        let tags: BTreeSet<_> = self.sets().map(|set| (set.tenant(), set.tag)).collect();
        if tags.len() != self.sets.len() {
            return Err("C1: tags are unique in each tenant".to_owned());
        }
        for set in self.sets() {
            let shards = self.shards_of(SetId(set.set)).count();
            let fits = match set.state {
                SetState::Active => shards == usize::from(set.document.spec.shards),
                SetState::Deleting => (1..=usize::from(set.document.spec.shards)).contains(&shards),
            };
            if !fits {
                return Err(format!("C1: set {} has {shards} shards", set.name()));
            }
            let used: BTreeSet<_> = self
                .shards_of(SetId(set.set))
                .filter(|(_, record)| record.state == ShardState::Resident)
                .filter_map(|(_, record)| record.owner)
                .collect();
            if used.len() > set.bound() as usize && !set.placement.live {
                return Err(format!("C9: set {} occupies {} workers of {}", set.name(), used.len(), set.bound()));
            }
        }
        Ok(())
    }

    /// Checks what must hold between a state and a later one.
    ///
    /// # Errors
    /// The sentence that does not hold, with its contract label.
    pub fn check_since(&self, before: &ClusterState) -> Result<(), String> {
        if self.view_index < before.view_index
            || self.last_set < before.last_set
            || self.last_node < before.last_node
            || self.last_session < before.last_session
        {
            return Err("C1: a counter went back".to_owned());
        }
        let changed = |state: &ClusterState| {
            let mut view = state.node_view();
            view.index = 0;
            view
        };
        if self.view_index == before.view_index && changed(self) != changed(before) {
            return Err("C1: the view changed and the placement index did not".to_owned());
        }
        for (shard, record) in self.shards() {
            let Some(old) = before.shard(shard) else { continue };
            if record.epoch < old.epoch {
                return Err(format!("C2: the epoch of {shard} fell from {} to {}", old.epoch, record.epoch));
            }
            let both_owned = record.owner.is_some() && old.owner.is_some();
            if record.epoch == old.epoch && both_owned && record.owner != old.owner {
                return Err(format!("C2: {shard} has two owners in epoch {}", record.epoch));
            }
            let kept_away = |owner: &Residence| {
                let quarantined = |state: &ClusterState| {
                    state.alive().any(|m| m.incarnation == owner.incarnation && m.quarantine_ms.is_some())
                };
                quarantined(before) && quarantined(self)
            };
            // A recovery raises the epochs of shards that stay where they are.
            let stays = record.owner == old.owner && self.is_recovering(shard.set.0);
            if record.epoch > old.epoch && !stays && record.owner.as_ref().is_some_and(kept_away) {
                return Err(format!("C6: {shard} was placed on a quarantined node"));
            }
            if record.epoch == old.epoch && old.owner.is_none() && record.owner.is_some() {
                return Err(format!("C2: {shard} got an owner without a new epoch"));
            }
        }
        if let Some((shard, _)) =
            self.shards().find(|(shard, _)| shard.set.0 > before.last_set && shard.set.0 > self.last_set)
        {
            return Err(format!("C1: a set id that was never given, {}", ShardId::pack(shard)));
        }
        self.check_change(before)
    }

    /// Who had the view of `before` and is sent what changed has the view of this state.
    fn check_change(&self, before: &ClusterState) -> Result<(), String> {
        let view = self.node_view();
        let Some(change) = self.view_change(before.view_index, view.digest()) else { return Ok(()) };
        if before.node_view().changed(change) == Some(view) {
            return Ok(());
        }
        Err(format!("C1: what changed since {} does not lead to view {}", before.view_index, self.view_index))
    }
}
