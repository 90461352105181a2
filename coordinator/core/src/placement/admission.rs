//! What a set's definition needs of the nodes and of the other sets. The order of the checks decides which refusal the log remembers.

use super::rollout::Rollout;
use super::{Members, Placement, SetPlacement, SetRecord, Sets};
use crate::names::list;
use crate::outcome::{bad, refuse};
use crate::rules::Rules;
use crate::validate;
use ringfleet_abi::KeySpace;
use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::limits::{SHARDS_MAX, STATE_BYTES_MAX};
use ringfleet_control::limits::{SETS_AT_ONCE_MAX, SHARDS_TOTAL_MAX};
use ringfleet_control::tenants::local_name;
use ringfleet_control::{Keys, Refusal, RefusalCode, SetDefinition, SetState, Strategy, TypeReport};
use std::collections::{BTreeMap, BTreeSet};

impl Placement {
    /// The checks for a set that is created or changed.
    pub(crate) fn check_definition(&self, definition: &SetDefinition, rules: Rules) -> Result<(), Refusal> {
        validate::definition(rules, definition)?;
        definition.check_key_columns().map_err(|cause| Refusal::new(RefusalCode::BadRequest, cause))?;
        validate::recovery(definition)?;
        validate::expiry(definition.expire_after_ms)?;
        let before = self.sets.named(&definition.name).map(|set| &set.definition);
        if definition.expire_after_ms.is_some() && before.is_none_or(|before| before.expire_after_ms.is_none()) {
            self.members.check_current("spec.expire_after")?;
        }
        validate::provenance(definition.provenance_ms)?;
        if definition.provenance_ms.is_some() && before.is_none_or(|before| before.provenance_ms.is_none()) {
            self.members.check_provenance(definition)?;
            if !definition.lineage.is_default() {
                self.members.check_upgraded(&format!("spec.provenance of set `{}`", definition.name), rules)?;
            }
        }
        self.members.check_listed(definition)?;
        self.sets.check_colocation(definition)?;
        if let Some(max_actors) = definition.max_actors {
            validate::max_actors(definition, max_actors)?;
            self.members.check_enforced()?;
        }
        Ok(())
    }

    /// The further checks for a new set. Returns its record, for [`Self::create_set`].
    pub(crate) fn new_set(&self, index: u64, definition: &SetDefinition, rules: Rules) -> Result<SetRecord, Refusal> {
        let name = &definition.name;
        let tag = fnv1a32(local_name(name).as_bytes());
        if let Some(other) = self.sets.all().find(|record| record.tag == tag && record.tenant() == definition.tenant) {
            let message =
                format!("the name `{name}` has the same tag {tag:#010x} as `{}`; choose another", other.name());
            return refuse(RefusalCode::TagCollision, message);
        }
        self.check_set_ids(1)?;
        if self.sets.by_id.len() >= SETS_AT_ONCE_MAX {
            let message = format!("the cluster has reached its limit of {SETS_AT_ONCE_MAX} sets; delete one first");
            return refuse(RefusalCode::LimitExceeded, message);
        }
        self.check_room_for_shards(definition.shards, rules)?;
        self.members.check_key_type(definition, rules)?;
        self.sets.check_parents(definition)?;
        let report = self.members.sole_variant(definition)?;
        self.members.check_wide_set(definition, report, rules)?;
        self.members.check_skip(definition, report, rules)?;
        Ok(SetRecord {
            set: self.sets.last_id + 1,
            definition: definition.clone(),
            tag,
            code_hash: report.code_hash,
            layout_hash: report.layout_hash,
            layout: report.layout.clone(),
            state: SetState::Active,
            since_index: index,
            rollout: Rollout::default(),
            placement: SetPlacement::default(),
        })
    }

    /// Whether the rules, and every live node, support a new set of this many shards.
    fn check_room_for_shards(&self, shards: u16, rules: Rules) -> Result<(), Refusal> {
        let (have, limit) =
            (self.shards.by_id.len() + self.sets.successor_shards().sum::<usize>(), rules.cluster_shards_max());
        let total = have + usize::from(shards);
        if total > limit {
            let message = format!("the cluster has {have} of at most {limit} shards; {shards} more do not fit");
            return refuse(RefusalCode::LimitExceeded, message);
        }
        let old = self.members.alive().filter(|member| !member.placement.profile.large_clusters);
        let old: BTreeSet<&str> = old.map(|member| member.name.as_str()).collect();
        if old.is_empty() || (shards <= SHARDS_MAX && total <= SHARDS_TOTAL_MAX) {
            return Ok(());
        }
        let message = format!(
            "more than {SHARDS_MAX} shards in a set, or {SHARDS_TOTAL_MAX} in the cluster, need every node upgraded and ready; waiting for {}",
            list(old)
        );
        refuse(RefusalCode::UpgradeRequired, message)
    }

    /// Bulk messages and large states reach links, journals and checkpoints, so no node of an earlier release runs beside a wide set.
    pub(super) fn check_no_wide_set(&self, node: &str) -> Result<(), Refusal> {
        let is_wide = |name| self.members.all().any(|member| member.actor_type(name).is_some_and(TypeReport::is_wide));
        let Some(set) = self.sets.all().find(|set| is_wide(&set.definition.actor_type)) else { return Ok(()) };
        let message =
            format!("set `{}` has wide actors, which need data protocol 5; upgrade node `{node}`", set.name());
        refuse(RefusalCode::UpgradeRequired, message)
    }

    /// An older node would leave the columns of keys out of the checkpoints that it completes.
    pub(super) fn check_no_key_columns(&self, node: &str) -> Result<(), Refusal> {
        let Some(set) = self.sets.all().find(|set| !set.definition.key_columns.is_empty()) else { return Ok(()) };
        let message = format!("set `{}` has a key type that node `{node}` does not know; upgrade it", set.name());
        refuse(RefusalCode::UpgradeRequired, message)
    }

    /// An older node would restart the actors of a set that skips, and so erase their states.
    pub(super) fn check_no_skip(&self, node: &str) -> Result<(), Refusal> {
        let Some(set) = self.sets.all().find(|set| set.definition.failures().skips()) else { return Ok(()) };
        let message =
            format!("set `{}` has the policy `skip`, which node `{node}` does not know; upgrade it", set.name());
        refuse(RefusalCode::UpgradeRequired, message)
    }

    /// An older node would store provenance under the set's name alone, where no other node looks for it.
    pub(super) fn check_no_provenance_by_lineage(&self, node: &str) -> Result<(), Refusal> {
        let keeps = |set: &&SetRecord| set.definition.provenance_ms.is_some() && !set.definition.lineage.is_default();
        let Some(set) = self.sets.all().find(keeps) else { return Ok(()) };
        let message =
            format!("set `{}` keeps provenance in a folder that node `{node}` does not know; upgrade it", set.name());
        refuse(RefusalCode::UpgradeRequired, message)
    }
}

impl Members {
    /// Whether every live node can keep provenance, and those of the set have a store for it.
    fn check_provenance(&self, definition: &SetDefinition) -> Result<(), Refusal> {
        self.check_current("spec.provenance")?;
        let eligible = self.alive().filter(|member| definition.allows(&member.name));
        let bare: BTreeSet<&str> = eligible.filter(|it| it.store().is_none()).map(|it| it.name.as_str()).collect();
        if bare.is_empty() {
            return Ok(());
        }
        bad(format!("spec.provenance needs a store, and these nodes have none: {}", list(bare)))
    }

    fn check_listed(&self, definition: &SetDefinition) -> Result<(), Refusal> {
        let known: BTreeSet<&str> = self.all().map(|member| member.name.as_str()).collect();
        match definition.nodes.iter().find(|node| !known.contains(node.as_str())) {
            None => Ok(()),
            Some(node) => {
                let message = format!("spec.placement.nodes names `{node}`; known nodes: {}", list(known));
                refuse(RefusalCode::UnknownNode, message)
            }
        }
    }

    /// Text keys need nodes that keep the texts.
    fn check_key_type(&self, definition: &SetDefinition, rules: Rules) -> Result<(), Refusal> {
        let key_type = definition.key_type;
        if !key_type.has_texts() {
            return Ok(());
        }
        if definition.keys != Keys::Hashed {
            return bad(format!("spec.key_type `{key_type}` needs hashed keys; leave out spec.keys"));
        }
        let feature = format!("spec.key_type `{key_type}`");
        if !definition.key_columns.is_empty() {
            self.check_implemented(&feature, Rules::V5, rules)?;
        }
        self.check_current(&feature)
    }

    fn check_skip(&self, definition: &SetDefinition, report: &TypeReport, rules: Rules) -> Result<(), Refusal> {
        if !definition.failures().skips() {
            return Ok(());
        }
        if report.is_wide() {
            let name = &report.name;
            return bad(format!(
                "spec.on_failure: `skip` cannot undo a handler of the wide type `{name}`; write `stop` or `restart`"
            ));
        }
        self.check_implemented("spec.on_failure `skip`", Rules::V5, rules)
    }

    fn check_wide_set(&self, definition: &SetDefinition, report: &TypeReport, rules: Rules) -> Result<(), Refusal> {
        let TypeReport { name, state_bytes, .. } = report;
        if *state_bytes as usize > STATE_BYTES_MAX && KeySpace::from(definition.keys) == KeySpace::Hashed {
            return bad(format!(
                "an actor of type `{name}` has {state_bytes} bytes of state, and hashed keys allow {STATE_BYTES_MAX}; set spec.keys to dense"
            ));
        }
        // Earlier rules know no wide type, whatever a report says.
        if !report.is_wide() || rules < Rules::V3 {
            return Ok(());
        }
        self.check_current(&format!("the wide type `{name}`"))
    }

    /// The differing reports of a type that the live nodes make. `nodes` names the only ones that count, unless it is empty.
    pub(super) fn variants(&self, actor_type: &str, nodes: &[String]) -> Vec<&TypeReport> {
        let mut variants: BTreeMap<(u64, u64), &TypeReport> = BTreeMap::new();
        let allowed = self.alive().filter(|member| nodes.is_empty() || nodes.contains(&member.name));
        for report in allowed.filter_map(|member| member.actor_type(actor_type)) {
            variants.entry((report.layout_hash, report.code_hash)).or_insert(report);
        }
        variants.into_values().collect()
    }

    /// What a set is bound to. A placement may wait for its nodes: until they are there, the others say what the type is.
    pub(super) fn sole_variant(&self, definition: &SetDefinition) -> Result<&TypeReport, Refusal> {
        let actor_type = &definition.actor_type;
        let mut variants = self.variants(actor_type, &definition.nodes);
        if variants.is_empty() {
            variants = self.variants(actor_type, &[]);
        }
        match variants.as_slice() {
            [report] => Ok(report),
            [] => {
                let offered = self.alive().flat_map(|member| {
                    member.types.iter().filter(|report| member.offers(&report.name, &definition.tenant))
                });
                let known: BTreeSet<&str> = offered.map(|report| report.name.as_str()).collect();
                let message = format!("no live node has the actor type `{actor_type}`; known types: {}", list(known));
                refuse(RefusalCode::UnknownType, message)
            }
            [one, other, ..] => {
                let message = format!(
                    "live nodes report `{actor_type}` with code {:016x} and layout {:016x} {{ {} }}, and with code {:016x} and layout {:016x} {{ {} }}; run one build on all nodes",
                    one.code_hash, one.layout_hash, one.layout, other.code_hash, other.layout_hash, other.layout
                );
                refuse(RefusalCode::TypeConflict, message)
            }
        }
    }
}

impl Sets {
    /// Failures go from set to set, and must come to an end: every set was created below sets that were there, but a parent may have
    /// been deleted and be created again.
    fn check_parents(&self, definition: &SetDefinition) -> Result<(), Refusal> {
        let mut chain = vec![definition.name.as_str()];
        let mut of = definition;
        while let Some(parent) = of.on_failure.as_ref().and_then(|on_failure| on_failure.parent.as_deref()) {
            if parent == chain[0] {
                chain.push(parent);
                return bad(format!("spec.on_failure.parent leads back to the set: {}", chain.join(" -> ")));
            }
            let Some(record) = self.named(parent).filter(|record| record.state == SetState::Active) else {
                // Only its own parent has to be there: one further up may have been deleted.
                if chain.len() > 1 {
                    return Ok(());
                }
                let Refusal { message, .. } = self.unknown(parent);
                return Err(Refusal::new(RefusalCode::UnknownSet, format!("spec.on_failure.parent: {message}")));
            };
            chain.push(parent);
            of = &record.definition;
        }
        Ok(())
    }

    /// Checks `placement.colocate_with`. Chains are refused, which also rules out cycles.
    fn check_colocation(&self, definition: &SetDefinition) -> Result<(), Refusal> {
        const FIELD: &str = "spec.placement.colocate_with";
        let (name, Some(other)) = (&definition.name, &definition.colocate_with) else { return Ok(()) };
        validate::name_in(&definition.tenant, FIELD, other)?;
        if other == name {
            return bad(format!("{FIELD} names the set itself"));
        }
        if definition.workers.is_some() || definition.strategy != Strategy::Spread {
            return bad(format!(
                "{FIELD} uses the workers of `{other}`; leave out spec.workers and spec.placement.strategy"
            ));
        }
        let found = self.active(other).map_err(|why| Refusal::new(why.code, format!("{FIELD}: {}", why.message)))?;
        if let Some(first) = &self[found].definition.colocate_with {
            return bad(format!("{FIELD}: `{other}` itself follows `{first}`; name a set that follows none"));
        }
        match self.all().find(|set| set.definition.colocate_with.as_ref() == Some(name)) {
            Some(follower) => {
                bad(format!("{FIELD}: `{}` follows this set; let it follow `{other}` first", follower.name()))
            }
            None => Ok(()),
        }
    }
}
