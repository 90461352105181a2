//! The state and the one function that changes it.

use crate::audit::Audit;
use crate::changes::{Changes, Part};
use crate::command::{Command, CommandBody, Outcome};
use crate::credentials::{Credentials, SecurityCommand};
use crate::groups::Group;
use crate::limits::{LEASE_MS_DEFAULT, LEASE_MS_MAX, LEASE_MS_MIN};
use crate::membership::{Member, Supports};
use crate::migrations::Migrations;
use crate::operations::Operations;
use crate::rules::Rules;
use crate::sessions::Sessions;
use crate::sets::SetRecord;
use crate::shards::ShardRecord;
use crate::tables::Tables;
use crate::tenants::Tenants;
use crate::topics::Topics;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_control::{CoordinatorView, PlacementPolicy, Refusal, RefusalCode};
use std::collections::BTreeMap;

record! {
    /// Everything that the coordinators agree on.
    pub struct ClusterState {
        /// The cluster's name; empty until the first record.
        pub(crate) cluster: String,
        pub(crate) lease_ms: u32,
        #[serde(default)]
        pub(crate) rules: Rules,
        /// The last record applied.
        pub(crate) applied_index: u64,
        /// The last record that changed members, sets or shards: the placement index.
        pub(crate) view_index: u64,
        pub(crate) changes: Changes,
        /// Ids given so far; none is given twice.
        pub(crate) last_node: u32,
        pub(crate) last_set: u16,
        pub(crate) last_session: u32,
        /// By number in the Raft group, as its own records say.
        pub(crate) coordinators: BTreeMap<u64, CoordinatorView>,
        /// By node id.
        pub(crate) members: BTreeMap<u32, Member>,
        /// The last join, while pending shards wait for more of them.
        pub(crate) gathering: Option<u64>,
        /// By set id.
        pub(crate) sets: BTreeMap<u16, SetRecord>,
        /// By packed shard id.
        pub(crate) shards: BTreeMap<u32, ShardRecord>,
        pub(crate) sessions: Sessions,
        pub(crate) operations: Operations,
        #[serde(default)]
        pub(crate) migrations: Migrations,
        /// Resident shards whose state went with their node or device.
        #[serde(default)]
        pub(crate) shards_lost: u64,
        /// Recovery groups, by name.
        #[serde(default)]
        pub(crate) groups: BTreeMap<String, Group>,
        #[serde(default, skip_serializing_if = "Tables::is_empty")]
        pub(crate) tables: Tables,
        #[serde(default, skip_serializing_if = "Topics::is_unused")]
        pub(crate) topics: Topics,
        #[serde(default, skip_serializing_if = "Credentials::is_unused")]
        pub(crate) credentials: Credentials,
        #[serde(default, skip_serializing_if = "Audit::is_empty")]
        pub(crate) audit: Audit,
        #[serde(default, skip_serializing_if = "Tenants::is_unused")]
        pub(crate) tenants: Tenants,
    }
}

impl Default for ClusterState {
    fn default() -> Self {
        Self {
            cluster: String::new(),
            lease_ms: LEASE_MS_DEFAULT,
            rules: Rules::V1,
            applied_index: 0,
            view_index: 0,
            changes: Changes::default(),
            last_node: 0,
            last_set: 0,
            last_session: 0,
            coordinators: BTreeMap::new(),
            members: BTreeMap::new(),
            gathering: None,
            sets: BTreeMap::new(),
            shards: BTreeMap::new(),
            sessions: Sessions::default(),
            operations: Operations::default(),
            migrations: Migrations::default(),
            shards_lost: 0,
            groups: BTreeMap::new(),
            tables: Tables::default(),
            topics: Topics::default(),
            credentials: Credentials::default(),
            audit: Audit::default(),
            tenants: Tenants::default(),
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
            self.note(self.view_index.max(index), Part::Coordinators);
        }
    }

    fn execute_audited(&mut self, index: u64, command: &Command) -> Outcome {
        let Some(origin) = &command.origin else { return self.execute(index, &command.body) };
        // C11: the revocation may have entered the log after the request was admitted.
        let outcome = if self.credential_view().is_revoked(&origin.by) {
            Outcome::refused(RefusalCode::NotAllowed, origin.by.revoked())
        } else {
            self.execute_for(index, &command.body, &origin.by.holder)
        };
        self.audit.changed(origin, &outcome, matches!(command.body, CommandBody::Security(SecurityCommand::Started)));
        outcome
    }

    pub(crate) fn execute(&mut self, index: u64, body: &CommandBody) -> Outcome {
        let groups_before = self.group_views();
        let outcome = match body {
            CommandBody::InitCluster { cluster, lease_ms } => self.init_cluster(cluster, *lease_ms),
            CommandBody::SetRules { rules } => Ok(self.set_rules(*rules)),
            CommandBody::Join {
                name,
                boot,
                data_addr,
                http_addr,
                devices,
                types,
                store,
                large_clusters,
                packed_journal,
                tables,
                wide_types,
            } => {
                let (large_clusters, packed_journal) = (*large_clusters, *packed_journal);
                let supports = Supports { large_clusters, packed_journal, tables, wide_types };
                self.join(index, name, *boot, data_addr, http_addr, devices, types, store.as_ref(), supports)
            }
            CommandBody::MembersLost { incarnations } => Ok(self.members_lost(index, incarnations)),
            CommandBody::PlacePending => Ok(self.end_gathering(index)),
            CommandBody::Quarantine { incarnation, offset_ms } => Ok(self.quarantine(index, *incarnation, *offset_ms)),
            CommandBody::Leave { incarnation } => Ok(self.leave(index, *incarnation)),
            CommandBody::ApplySet { document } => self.apply_set(index, document, &PlacementPolicy::default()),
            CommandBody::ApplySetWithPolicy { document, policy } => self.apply_set(index, document, policy),
            CommandBody::Placement(command) => self.execute_placement(index, command),
            CommandBody::Group(command) => self.execute_group(index, command),
            CommandBody::Table(command) => self.execute_table(index, command),
            CommandBody::Topic(verb) => self.execute_topic(index, verb),
            CommandBody::Security(command) => self.execute_security(index, command),
            CommandBody::ScaleSet { set, workers, discard_state } => {
                self.scale_set(index, set, *workers, *discard_state)
            }
            CommandBody::DeleteSet { set } => self.delete_set(index, set),
            CommandBody::ShardsReleased { incarnation, shards } => self.shards_released(index, *incarnation, shards),
            CommandBody::DeviceChanged { incarnation, device, generation, up } => {
                self.device_changed(index, *incarnation, *device, *generation, *up)
            }
            CommandBody::OpenSession { role, name } => self.open_session(*role, name),
            CommandBody::KeepSession { session } => self.keep_session(*session),
            CommandBody::CloseSession { session } => Ok(self.close_session(*session)),
        };
        // A commit may close the old build to migrations, and a migration that ends releases its layout.
        self.update_rollouts(index);
        self.fence_groups(index);
        self.sweep_migrations(index);
        self.fence_groups(index);
        self.update_rollouts(index);
        self.sweep_tenants();
        self.advance_tables(index);
        self.advance_groups(index);
        if self.group_views() != groups_before {
            self.note(index, Part::Groups);
        }
        outcome.into()
    }

    fn init_cluster(&mut self, cluster: &str, lease_ms: u32) -> Result<Outcome, Refusal> {
        if self.cluster.is_empty() {
            crate::validate::name("cluster name", cluster)?;
            self.cluster = cluster.to_owned();
            self.lease_ms = lease_ms.clamp(LEASE_MS_MIN, LEASE_MS_MAX);
            return Ok(Outcome::Done);
        }
        if self.cluster == cluster {
            return Ok(Outcome::Done);
        }
        let message = format!("the data belongs to cluster `{}`, not to `{cluster}`", self.cluster);
        Err(Refusal::new(RefusalCode::WrongCluster, message))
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

    /// The last record applied.
    #[must_use]
    pub const fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// The placement index: the last record that changed members, sets or shards.
    #[must_use]
    pub const fn view_index(&self) -> u64 {
        self.view_index
    }
}
