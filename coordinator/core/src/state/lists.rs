//! The lists of nodes, sets, shards and actor types that operators ask for.

use super::ClusterState;
use crate::placement::{Member, MemberState, SetRecord};
use crate::query::{Liveness, ShardCounts, shard_view};
use ringfleet_abi::SetId;
use ringfleet_control::identity::Lineage;
use ringfleet_control::{
    AdminAnswer, Load, NodeInfo, NodeState, Refusal, RefusalCode, SetDefinition, SetInfo, SetState, ShardState,
    ShardView, TypeInfo,
};
use std::collections::{BTreeMap, BTreeSet};

impl ClusterState {
    fn node_info(&self, member: &Member, shards: u32, live: &Liveness<'_>) -> NodeInfo {
        let known = live.leases.node(member.incarnation);
        let clock = live.leases.clocks().of(member.incarnation, live.now_ns);
        let mut load = known.map_or(Load::default(), |node| node.load);
        load.conditions.held_after_losses = member.held_after();
        NodeInfo {
            node: member.node,
            name: member.name.clone(),
            incarnation: member.incarnation,
            state: match member.state {
                MemberState::Alive => NodeState::Alive,
                MemberState::Lost => NodeState::Lost,
                MemberState::Left => NodeState::Left,
            },
            data_addr: member.data_addr.clone(),
            http_addr: member.http_addr.clone(),
            devices: member.devices.clone(),
            devices_lost: member.devices.iter().map(|d| d.index).filter(|&device| !member.is_up(device)).collect(),
            types: member.types.iter().map(|report| report.name.clone()).collect(),
            shards,
            applied_index: live.applied_index(member.incarnation),
            lease_left_ms: if member.is_alive() { live.leases.left_ms(member.incarnation, live.now_ns) } else { 0 },
            clock_offset_ms: clock.offset_ms,
            clock_error_ms: clock.error_ms,
            quarantined: member.is_alive() && member.quarantine_ms.is_some(),
            load,
            cordons: member.placement.cordons.clone(),
            stopping: member.is_alive() && member.placement.stopping,
        }
    }

    /// All nodes that are remembered, by id.
    #[must_use]
    pub fn node_infos(&self, live: &Liveness<'_>) -> Vec<NodeInfo> {
        let mut owned: BTreeMap<u64, u32> = BTreeMap::new();
        for owner in self.placement.shards().all().filter_map(|(_, record)| record.owner) {
            *owned.entry(owner.incarnation).or_default() += 1;
        }
        let shards = |member: &Member| owned.get(&member.incarnation).copied().unwrap_or(0);
        self.members().map(|member| self.node_info(member, shards(member), live)).collect()
    }

    /// One node in full.
    ///
    /// # Errors
    /// `unknown_node`.
    pub fn node_detail(&self, name: &str, live: &Liveness<'_>) -> Result<AdminAnswer, Refusal> {
        let Some(member) = self.placement.members().named(name) else {
            let known: Vec<&str> = self.members().map(|member| member.name.as_str()).collect();
            let message = format!("there is no node `{name}`; known nodes: {}", known.join(", "));
            return Err(Refusal::new(RefusalCode::UnknownNode, message));
        };
        let owned = self
            .placement
            .shards()
            .all()
            .filter(|(_, record)| record.owner.is_some_and(|owner| owner.incarnation == member.incarnation));
        let shards: Vec<_> = owned.map(|(shard, record)| shard_view(shard, record)).collect();
        let info = Box::new(self.node_info(member, shards.len() as u32, live));
        Ok(AdminAnswer::NodeDetail { info, types: member.types.clone(), shards })
    }

    /// The actor types that live nodes report, one entry per code and layout.
    #[must_use]
    pub fn type_infos(&self) -> Vec<TypeInfo> {
        let mut types: BTreeMap<(&str, u64, u64), TypeInfo> = BTreeMap::new();
        for member in self.alive() {
            for report in &member.types {
                let key = (report.name.as_str(), report.layout_hash, report.code_hash);
                let info = types.entry(key).or_insert_with(|| TypeInfo { report: report.clone(), nodes: Vec::new() });
                info.nodes.push(member.name.clone());
            }
        }
        types.into_values().collect()
    }

    /// The shards of one set or of all.
    ///
    /// # Errors
    /// `unknown_set`.
    pub fn shard_views(&self, set: Option<&str>) -> Result<Vec<ShardView>, Refusal> {
        let set = match set {
            Some(name) => Some(self.set_named(name).ok_or_else(|| self.no_set(name))?.set),
            None => None,
        };
        let wanted = self.placement.shards().all().filter(|(shard, _)| set.is_none_or(|set| shard.set == SetId(set)));
        Ok(wanted.map(|(shard, record)| shard_view(shard, record)).collect())
    }

    /// Counts shards, of one set or of all.
    #[must_use]
    pub fn shard_counts(&self, set: Option<SetId>, live: &Liveness<'_>) -> ShardCounts {
        let mut counts = ShardCounts::default();
        let (closed, announced) = (self.groups.closed_sets(), self.placement.announced());
        let sets = self.sets().map(|record| SetId(record.set)).filter(|&id| set.is_none_or(|set| set == id));
        for (shard, record) in sets.flat_map(|set| self.placement.shards().of(set)) {
            match record.state {
                ShardState::Pending => counts.pending += 1,
                ShardState::Resident => counts.resident += 1,
                ShardState::Releasing => counts.releasing += 1,
            }
            let is_open = !closed.contains(&shard.set.0) && !announced.contains(&shard.set.0);
            counts.in_effect += u32::from(is_open && live.in_effect(record));
        }
        counts
    }

    /// `Planning::add_status` completes it.
    pub(super) fn set_info(&self, record: &SetRecord, live: &Liveness<'_>) -> SetInfo {
        let counts = self.shard_counts(Some(SetId(record.set)), live);
        let workers: BTreeSet<_> =
            self.placement.shards().of(SetId(record.set)).filter_map(|(_, shard)| shard.owner).collect();
        let (document, policy) =
            SetDefinition { lineage: Lineage::default(), ..record.definition.clone() }.into_parts();
        SetInfo {
            set: record.set,
            document,
            state: if self.groups.is_deleting(record) { SetState::Deleting } else { record.state },
            pending: counts.pending,
            resident: counts.resident,
            releasing: counts.releasing,
            in_effect: counts.in_effect,
            workers_used: workers.len() as u32,
            policy,
            moving: 0,
            placement_problem: self.groups.why_closed(record, &self.placement),
            code_hash: record.code_hash,
            layout_hash: record.layout_hash,
        }
    }
}
