//! What the parts above placement demand of it, and what placement tells the recovery groups.
//!
//! For example, a shard of a durable set may only go to a node with its group's store, and the group must roll back when that node is
//! lost. The store comes in as one of the [`Constraints`], and the loss goes out as an [`Event`]. So placement calls no other part.

use super::{Member, SetRecord, TableConstraints};
use ringfleet_abi::ShardId;
use ringfleet_control::durability::StoreReport;
use ringfleet_control::tenants::TenantSpec;
use std::collections::BTreeMap;

/// What limits where shards may go. The constraints stay as they are throughout one call of placement.
pub(crate) struct Constraints<'a> {
    /// By the name of the recovery group.
    pub(crate) groups: BTreeMap<&'a str, GroupConstraints<'a>>,
    pub(crate) tables: TableConstraints<'a>,
    pub(crate) tenants: TenantConstraints<'a>,
}

/// The fields of a recovery group that concern placement.
pub(crate) struct GroupConstraints<'a> {
    pub(crate) sets: &'a [u16],
    pub(crate) deleting: &'a BTreeMap<u16, u64>,
    pub(crate) store: &'a StoreReport,
    pub(crate) packed_journal: bool,
    pub(crate) long_runs: bool,
    pub(crate) is_recovering: bool,
}

/// The fields of the tenants that concern placement.
pub(crate) struct TenantConstraints<'a> {
    pub(crate) by_name: &'a BTreeMap<String, TenantSpec>,
    /// The tenant of each node that is reserved.
    pub(crate) nodes: &'a BTreeMap<String, String>,
    /// Whether there has ever been another tenant than `default`.
    pub(crate) is_shared: bool,
}

/// What has happened to a durable set. The set's group hears of it when placement has returned.
pub(crate) enum Event {
    /// A shard has lost its state with its node or device.
    ShardLost { cause: String },
    /// A device could not take a shard.
    ShardFailed { cause: String },
    /// This incarnation no longer owns the shard.
    Vacated { shard: ShardId, incarnation: u64 },
    /// The set is being deleted.
    Deleted,
}

impl Constraints<'_> {
    /// The group of an active, durable set.
    pub(super) fn group(&self, set: &SetRecord) -> Option<&GroupConstraints<'_>> {
        self.groups.get(set.group()?).filter(|group| group.sets.contains(&set.set))
    }

    pub(super) fn is_recovering(&self, set: &SetRecord) -> bool {
        self.group(set).is_some_and(|group| group.is_recovering)
    }

    /// Whether a node is closed to a set, because either is reserved.
    pub(super) fn is_reserved(&self, set: &SetRecord, member: &Member) -> bool {
        let TenantConstraints { by_name, nodes, .. } = self.tenants;
        match nodes.get(&member.name) {
            Some(tenant) => tenant != set.tenant(),
            None => !nodes.is_empty() && by_name.get(set.tenant()).is_some_and(|tenant| !tenant.nodes.is_empty()),
        }
    }
}
