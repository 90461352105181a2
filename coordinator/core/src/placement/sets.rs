//! The actor sets (C1).

use super::rollout::Rollout;
use super::stored::StoredRecord;
use super::{Member, SetPlacement};
use crate::names::list_beside;
use ringfleet_abi::{SetId, ShardId, ShardIndex};
use ringfleet_control::{MoveCause, RebalanceMode, Refusal, RefusalCode, SetDefinition, SetState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Index;

/// A set.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "StoredRecord", into = "StoredRecord")]
pub struct SetRecord {
    /// Its id.
    pub set: u16,
    /// Its definition, `workers` as scaled last.
    pub definition: SetDefinition,
    /// Hash of its name within its tenant, by which device code finds it.
    pub tag: u32,
    /// The code it is bound to.
    pub code_hash: u64,
    /// The state layout it is bound to.
    pub layout_hash: u64,
    /// That layout in words.
    pub layout: String,
    /// What it is doing.
    pub state: SetState,
    /// The record that created it.
    pub since_index: u64,
    pub(super) placement: SetPlacement,
    pub(super) rollout: Rollout,
}

impl SetRecord {
    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.definition.name
    }

    /// The most workers that it may occupy.
    #[must_use]
    pub fn bound(&self) -> u32 {
        self.definition.workers.unwrap_or(u32::MAX)
    }

    pub(crate) fn tenant(&self) -> &str {
        &self.definition.tenant
    }

    /// The name of its recovery group, if it is durable.
    pub(crate) fn group(&self) -> Option<&str> {
        self.definition.group()
    }

    pub(crate) fn has_key_texts(&self) -> bool {
        self.definition.key_type.has_texts()
    }

    /// Whether `spec.placement.nodes` lets it live on the node.
    pub(crate) fn allows(&self, member: &Member) -> bool {
        self.definition.allows(&member.name)
    }

    /// Whether its shards may move without a command.
    pub(super) fn rebalances(&self) -> bool {
        self.definition.rebalance == RebalanceMode::Auto
    }

    /// The cause of the rebalance that an operator asked for.
    pub(super) fn requested(&self) -> Option<MoveCause> {
        self.placement.request.map(|(cause, _)| cause)
    }
}

/// The sets that are active or being deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Sets {
    pub(super) by_id: BTreeMap<u16, SetRecord>,
    /// No id is given twice.
    pub(super) last_id: u16,
}

impl Index<u16> for Sets {
    type Output = SetRecord;

    fn index(&self, set: u16) -> &SetRecord {
        &self.by_id[&set]
    }
}

impl Sets {
    /// By id.
    pub(crate) fn all(&self) -> impl Iterator<Item = &SetRecord> + Clone {
        self.by_id.values()
    }

    pub(crate) fn get(&self, set: u16) -> Option<&SetRecord> {
        self.by_id.get(&set)
    }

    /// The id of the set that was created last.
    pub(crate) const fn last_id(&self) -> u16 {
        self.last_id
    }

    pub(crate) fn named(&self, name: &str) -> Option<&SetRecord> {
        self.all().find(|record| record.name() == name)
    }

    pub(crate) fn active(&self, name: &str) -> Result<u16, Refusal> {
        match self.named(name) {
            Some(record) if record.state == SetState::Active => Ok(record.set),
            Some(_) => Err(Refusal::new(RefusalCode::SetDeleting, format!("set `{name}` is being deleted"))),
            None => Err(self.unknown(name)),
        }
    }

    /// The refusal for a set that is not there.
    pub(crate) fn unknown(&self, name: &str) -> Refusal {
        let known = list_beside(name, self.all().map(SetRecord::name));
        Refusal::new(RefusalCode::UnknownSet, format!("there is no set `{name}`; known sets: {known}"))
    }

    /// The active sets, each after the one that it is co-located with.
    pub(super) fn in_planning_order(&self) -> Vec<&SetRecord> {
        let mut sets: Vec<_> = self.all().filter(|set| set.state == SetState::Active).collect();
        sets.sort_by_key(|set| set.definition.colocate_with.is_some());
        sets
    }

    pub(super) fn colocated_with(&self, set: &SetRecord) -> Option<&SetRecord> {
        self.named(set.definition.colocate_with.as_ref()?).filter(|other| other.state == SetState::Active)
    }

    /// The shard that `shard` follows. Shards are ranges of keys or of their hashes, so it is the one at the same fraction.
    pub(super) fn partner(&self, set: &SetRecord, shard: u32) -> Option<u32> {
        let other = self.colocated_with(set)?;
        let index = u32::from(ShardId::unpack(shard).index.0) * u32::from(other.definition.shards)
            / u32::from(set.definition.shards);
        Some(ShardId::new(SetId(other.set), ShardIndex(index as u16)).pack())
    }

    /// From now on, placement and worker limits are goals that the leader migrates towards.
    pub(super) fn make_live(&mut self) {
        self.by_id.values_mut().for_each(|set| set.placement.live = true);
    }
}
