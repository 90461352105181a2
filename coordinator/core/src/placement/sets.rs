//! Actor sets: apply, scale, delete (C1).
//!
//! A set is bound to one code and one state layout of its type when it is created. Its shards go only to nodes that
//! report both. When the last node with the bound code is gone, and so nothing of the set is resident, it is bound to the code that live
//! nodes report, if they agree; to another layout only when it is applied again. Only nodes that the set's placement allows have a say
//! in that: during a rolling upgrade the others may run another build for long. From `Rules::V2` on, `rollout` admits further builds.

use crate::changes::Part;
use crate::command::Outcome;
use crate::loads::Loads;
use crate::membership::Member;
use crate::placement::SetPlacement;
use crate::planner;
use crate::rollout::Rollout;
use crate::rules::Rules;
use crate::shards::{Residence, ShardRecord};
use crate::state::ClusterState;
use crate::tenants::list_beside;
use crate::validate;
use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::limits::{SETS_MAX, SHARDS_MAX};
use ringfleet_abi::{SetId, ShardId, ShardIndex};
use ringfleet_control::limits::{SETS_AT_ONCE_MAX, SHARDS_TOTAL_MAX};
use ringfleet_control::tenants::local_name;
use ringfleet_control::{
    ActorSet, Placement, PlacementPolicy, Refusal, RefusalCode, SetChange, SetSpec, SetState, ShardState, TypeReport,
};
use std::collections::{BTreeMap, BTreeSet};

record! {
    /// A set.
    pub struct SetRecord {
        /// Its id.
        pub set: u16,
        /// Its document, `workers` as scaled last.
        pub document: ActorSet,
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
        #[serde(default)]
        pub(crate) placement: SetPlacement,
        #[serde(default)]
        pub(crate) rollout: Rollout,
    }
}

impl SetRecord {
    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.document.metadata.name
    }

    /// The most workers that it may occupy.
    #[must_use]
    pub fn bound(&self) -> u32 {
        self.document.spec.workers.unwrap_or(u32::MAX)
    }
}

impl ClusterState {
    pub(crate) fn apply_set(
        &mut self,
        index: u64,
        document: &ActorSet,
        policy: &PlacementPolicy,
    ) -> Result<Outcome, Refusal> {
        validate::document_under(self.rules, document)?;
        validate::recovery(&document.spec, &policy.recovery)?;
        self.check_expiry(document, policy)?;
        self.check_provenance(document, policy)?;
        self.check_placement(document)?;
        self.check_policy(document, policy)?;
        if let Some(max_actors) = policy.max_actors {
            validate::max_actors(&document.spec, max_actors)?;
            self.check_enforced()?;
        }
        self.check_tenant_quota(document, policy)?;
        let known = self.set_named(&document.metadata.name).map(|it| (it.set, it.placement.policy.max_actors));
        let outcome = match known {
            Some((set, _)) => self.change_set(index, set, document, policy),
            None => self.create_set(index, document, policy),
        }?;
        if policy.max_actors != known.and_then(|(_, max_actors)| max_actors) {
            self.borders_changed(index);
        }
        Ok(outcome)
    }

    /// Whether `spec.expire_after` is valid and, if the set does not have it yet, every live node applies it.
    fn check_expiry(&self, document: &ActorSet, policy: &PlacementPolicy) -> Result<(), Refusal> {
        validate::expiry(policy.expire_after_ms)?;
        let before = self.set_named(&document.metadata.name).and_then(|set| set.placement.policy.expire_after_ms);
        // Expiry came with data protocol 5, which is what this flag of the join announces.
        let old = self.alive().filter(|member| !member.placement.packed_journal);
        let old: BTreeSet<&str> = old.map(|member| member.name.as_str()).collect();
        if policy.expire_after_ms.is_none() || before.is_some() || old.is_empty() {
            return Ok(());
        }
        let message = format!(
            "spec.expire_after needs every node at data protocol 5, and started after the coordinators were upgraded; waiting for {}",
            list(old)
        );
        Err(Refusal::new(RefusalCode::UpgradeRequired, message))
    }

    fn check_placement(&self, document: &ActorSet) -> Result<(), Refusal> {
        let known: BTreeSet<&str> = self.members().map(|member| member.name.as_str()).collect();
        match document.spec.placement.nodes.iter().find(|node| !known.contains(node.as_str())) {
            None => Ok(()),
            Some(node) => {
                let message = format!("spec.placement.nodes names `{node}`; known nodes: {}", list(known));
                Err(Refusal::new(RefusalCode::UnknownNode, message))
            }
        }
    }

    fn create_set(&mut self, index: u64, document: &ActorSet, policy: &PlacementPolicy) -> Result<Outcome, Refusal> {
        let (name, spec) = (&document.metadata.name, &document.spec);
        let tag = fnv1a32(local_name(name).as_bytes());
        if let Some(other) = self.sets.values().find(|record| record.tag == tag && record.tenant() == spec.tenant) {
            let message =
                format!("the name `{name}` has the same tag {tag:#010x} as `{}`; choose another", other.name());
            return Err(Refusal::new(RefusalCode::TagCollision, message));
        }
        if self.last_set >= SETS_MAX {
            let message = format!("the cluster has used all {SETS_MAX} set ids; ids are never reused");
            return Err(Refusal::new(RefusalCode::LimitExceeded, message));
        }
        if self.sets.len() >= SETS_AT_ONCE_MAX {
            let message = format!("the cluster has reached its limit of {SETS_AT_ONCE_MAX} sets; delete one first");
            return Err(Refusal::new(RefusalCode::LimitExceeded, message));
        }
        self.check_room_for_shards(spec.shards)?;
        self.check_key_type(document, policy)?;
        self.check_parents(document)?;
        let report = self.sole_variant(spec)?;
        self.check_wide_set(spec, report)?;
        let store = self.store_for(document, policy.recovery.group())?;
        let record = SetRecord {
            set: self.last_set + 1,
            document: document.clone(),
            tag,
            code_hash: report.code_hash,
            layout_hash: report.layout_hash,
            layout: report.layout.clone(),
            state: SetState::Active,
            since_index: index,
            rollout: Rollout::default(),
            placement: SetPlacement { policy: policy.clone(), ..SetPlacement::default() },
        };
        let set = record.set;
        self.last_set = set;
        self.sets.insert(set, record);
        self.note(index, Part::Set(set));
        for shard in 0..spec.shards {
            let shard = ShardId::new(SetId(set), ShardIndex(shard)).pack();
            self.shards.insert(shard, ShardRecord::new(index));
            self.note(index, Part::Shard(shard));
        }
        if let Some(store) = store {
            self.join_group(index, set, store);
        }
        self.place_pending(index);
        Ok(Outcome::Set { set, change: SetChange::Created, index })
    }

    /// Whether the rules, and every live node, support a new set of this many shards.
    fn check_room_for_shards(&self, shards: u16) -> Result<(), Refusal> {
        let (have, limit) = (self.shards.len(), self.rules.cluster_shards_max());
        let total = have + usize::from(shards);
        if total > limit {
            let message = format!("the cluster has {have} of at most {limit} shards; {shards} more do not fit");
            return Err(Refusal::new(RefusalCode::LimitExceeded, message));
        }
        let old = self.alive().filter(|member| !member.placement.profile.large_clusters);
        let old: BTreeSet<&str> = old.map(|member| member.name.as_str()).collect();
        if old.is_empty() || (shards <= SHARDS_MAX && total <= SHARDS_TOTAL_MAX) {
            return Ok(());
        }
        let message = format!(
            "more than {SHARDS_MAX} shards in a set, or {SHARDS_TOTAL_MAX} in the cluster, need every node upgraded and ready; waiting for {}",
            list(old)
        );
        Err(Refusal::new(RefusalCode::UpgradeRequired, message))
    }

    /// Failures go from set to set, and must come to an end: every set was created below sets that were there, but a parent may have
    /// been deleted and be created again.
    fn check_parents(&self, document: &ActorSet) -> Result<(), Refusal> {
        let mut chain = vec![document.metadata.name.as_str()];
        let mut of = document;
        while let Some(parent) = of.spec.on_failure.as_ref().and_then(|on_failure| on_failure.parent.as_deref()) {
            if parent == chain[0] {
                chain.push(parent);
                let message = format!("spec.on_failure.parent leads back to the set: {}", chain.join(" -> "));
                return Err(Refusal::new(RefusalCode::BadRequest, message));
            }
            let Some(record) = self.set_named(parent).filter(|record| record.state == SetState::Active) else {
                // Only its own parent has to be there: one further up may have been deleted.
                if chain.len() > 1 {
                    return Ok(());
                }
                let Refusal { message, .. } = self.no_set(parent);
                return Err(Refusal::new(RefusalCode::UnknownSet, format!("spec.on_failure.parent: {message}")));
            };
            chain.push(parent);
            of = &record.document;
        }
        Ok(())
    }

    fn change_set(
        &mut self,
        index: u64,
        set: u16,
        document: &ActorSet,
        policy: &PlacementPolicy,
    ) -> Result<Outcome, Refusal> {
        let Some(old) = self.sets.get(&set).cloned() else { panic!("C1: set {set} was just found") };
        if old.state == SetState::Deleting {
            let message = format!("set `{}` is being deleted; apply it again when it is gone", old.name());
            return Err(Refusal::new(RefusalCode::SetDeleting, message));
        }
        check_fixed(&old, document, policy)?;
        let mut new = old.clone();
        let workers = document.spec.workers.or(old.document.spec.workers);
        new.document = document.clone();
        new.document.spec.workers = workers.filter(|_| policy.colocate_with.is_none());
        new.placement.policy = policy.clone();
        self.rebind(&mut new)?;
        if new == old {
            return Ok(Outcome::Set { set, change: SetChange::Unchanged, index });
        }
        let moves_shards = new.bound() != old.bound() || new.document.spec.placement != old.document.spec.placement;
        let layout = |policy: &PlacementPolicy| (policy.device, policy.strategy, policy.colocate_with.clone());
        let new_policy = layout(policy) != layout(&old.placement.policy);
        self.sets.insert(set, new);
        let checked = if (moves_shards || new_policy) && self.is_movable(SetId(set)) {
            self.request_rescale(index, set).map(drop)
        } else if moves_shards {
            self.plan(set, false, "use `scale` with discard_state").map(drop)
        } else {
            Ok(())
        };
        if let Err(refusal) = checked {
            self.sets.insert(set, old);
            return Err(refusal);
        }
        self.note(index, Part::Set(set));
        self.place_pending(index);
        Ok(Outcome::Set { set, change: SetChange::Changed, index })
    }

    /// Binds a set to what the live nodes of its placement report now, where that is possible without touching resident state.
    fn rebind(&self, record: &mut SetRecord) -> Result<(), Refusal> {
        let spec = &record.document.spec;
        let variants = self.variants(&spec.actor_type, &spec.placement);
        let resident = self.shards_of(SetId(record.set)).any(|(_, shard)| shard.owner.is_some());
        if resident
            && let Some(other) =
                variants.iter().find(|report| report.layout_hash != record.layout_hash && !record.runs_on(report))
        {
            let message = format!(
                "set `{}` is resident with the state layout {:016x} {{ {} }}, and a node reports `{}` with the layout {:016x} {{ {} }}; delete the set first",
                record.name(),
                record.layout_hash,
                record.layout,
                other.name,
                other.layout_hash,
                other.layout
            );
            return Err(Refusal::new(RefusalCode::LayoutChanged, message));
        }
        let bound =
            |report: &&TypeReport| report.code_hash == record.code_hash && report.layout_hash == record.layout_hash;
        // What is resident runs the bound code, if need be on nodes that a new placement leaves out.
        if resident || variants.is_empty() || variants.iter().any(bound) {
            return Ok(());
        }
        let report = self.sole_variant(spec)?;
        record.code_hash = report.code_hash;
        record.layout_hash = report.layout_hash;
        record.layout.clone_from(&report.layout);
        Ok(())
    }

    pub(crate) fn scale_set(
        &mut self,
        index: u64,
        name: &str,
        workers: u32,
        discard_state: bool,
    ) -> Result<Outcome, Refusal> {
        if workers == 0 {
            return Err(Refusal::new(RefusalCode::BadRequest, "workers is 0; it must be at least 1"));
        }
        let set = self.active_set(name)?;
        let Some(record) = self.sets.get_mut(&set) else { panic!("C1: set {set} was just found") };
        if discard_state && record.group().is_some() {
            let message = format!("set `{name}` is durable and cannot discard its state; scale it without that option");
            return Err(Refusal::new(RefusalCode::BadRequest, message));
        }
        if let Some(other) = &record.placement.policy.colocate_with {
            let message = format!("set `{name}` uses the workers of `{other}`; scale that set");
            return Err(Refusal::new(RefusalCode::BadRequest, message));
        }
        let before = record.document.spec.workers.replace(workers);
        let planned = if !discard_state && self.is_movable(SetId(set)) {
            self.request_rescale(index, set).map(|migrates| (Vec::new(), migrates))
        } else {
            self.plan(set, discard_state, "confirm with --discard-state (discard_state in the API)")
                .map(|releases| (releases, false))
        };
        let (releases, migrates) = match planned {
            Ok(planned) => planned,
            Err(refusal) => {
                if let Some(record) = self.sets.get_mut(&set) {
                    record.document.spec.workers = before;
                }
                return Err(refusal);
            }
        };
        for &shard in &releases {
            self.release(index, shard);
        }
        self.place_pending(index);
        let same = before == Some(workers) && releases.is_empty() && !migrates;
        let change = if same { SetChange::Unchanged } else { SetChange::Changed };
        Ok(Outcome::Set { set, change, index })
    }

    pub(crate) fn delete_set(&mut self, index: u64, name: &str) -> Result<Outcome, Refusal> {
        let set = match self.active_set(name) {
            Ok(set) => set,
            Err(refusal) if refusal.code == RefusalCode::SetDeleting => {
                let set = self.set_named(name).map_or(0, |record| record.set);
                return Ok(Outcome::Set { set, change: SetChange::Deleting, index });
            }
            Err(refusal) => return Err(refusal),
        };
        self.leave_group(index, set);
        if let Some(record) = self.sets.get_mut(&set) {
            record.state = SetState::Deleting;
        }
        self.note(index, Part::Set(set));
        let shards: Vec<(ShardId, ShardState)> =
            self.shards_of(SetId(set)).map(|(shard, record)| (shard, record.state)).collect();
        for (shard, state) in shards {
            match state {
                ShardState::Pending => self.remove_shard(index, shard),
                ShardState::Resident => self.release(index, shard),
                ShardState::Releasing => {}
            }
        }
        if self.shards_of(SetId(set)).next().is_none() {
            self.sets.remove(&set);
            self.place_pending(index);
        }
        Ok(Outcome::Set { set, change: SetChange::Deleting, index })
    }

    /// Gives every pending shard a worker, where there is one, unless they wait for [nodes that join](crate::gathering). Called after every
    /// record that may have changed that.
    pub(crate) fn place_pending(&mut self, index: u64) {
        if self.gathering.is_some() {
            return;
        }
        if self.rules() >= Rules::V2 {
            self.update_rollouts(index);
            return self.place_by_policy(index);
        }
        let active: Vec<u16> =
            self.sets.values().filter(|record| record.state == SetState::Active).map(|record| record.set).collect();
        // Made for the first set that needs it, and kept: hundreds may have lost shards at once.
        let mut loads = None;
        for set in active {
            let pending: Vec<ShardId> = self
                .shards_of(SetId(set))
                .filter(|(_, record)| record.state == ShardState::Pending)
                .map(|(shard, _)| shard)
                .collect();
            if pending.is_empty() {
                continue;
            }
            let Some(record) = self.sets.get(&set) else { continue };
            let mut counts: BTreeMap<Residence, u32> = BTreeMap::new();
            for (_, owner) in self.resident(SetId(set)) {
                *counts.entry(owner).or_default() += 1;
            }
            let coming = self.shards_of(SetId(set)).filter(|(_, record)| record.state == ShardState::Releasing).count();
            let loads = loads.get_or_insert_with(|| Loads::of(self, false));
            let bound = record.bound();
            let opened = pending.len().min((bound as usize).saturating_sub(counts.len()));
            let mut slots = loads.slots(self, record, opened);
            if slots.is_empty()
                && let Some(record) = self.take_over(index, set)
            {
                slots = loads.slots(self, &record, opened);
            }
            let placed = planner::place(&slots, &counts, bound, pending.len(), coming);
            for (shard, owner) in pending.into_iter().zip(placed) {
                self.settle(index, shard, owner);
                loads.settle(shard.set, owner);
            }
        }
    }

    /// C10: a set whose code nobody carries any more, as after a rolling upgrade, is bound to that of its nodes, if they agree.
    pub(crate) fn take_over(&mut self, index: u64, set: u16) -> Option<SetRecord> {
        let old = self.sets.get(&set)?;
        let mut new = old.clone();
        self.rebind(&mut new).ok()?;
        if new == *old || new.layout_hash != old.layout_hash {
            return None;
        }
        self.sets.insert(set, new.clone());
        self.note(index, Part::Set(set));
        Some(new)
    }

    /// Which shards a change of the set has to move, where that is agreed; `remedy` says how to agree.
    fn plan(&self, set: u16, discard_state: bool, remedy: &str) -> Result<Vec<ShardId>, Refusal> {
        let Some(record) = self.sets.get(&set) else { panic!("C1: set {set} was just found") };
        let resident: Vec<_> = self.resident(SetId(set)).collect();
        let total = self.shards_of(SetId(set)).count();
        let name = record.name();
        let slots = Loads::of(self, true).slots(self, record, total);
        let Some(releases) = planner::releases(&slots, &resident, record.bound(), total) else {
            let message = format!(
                "no {} workers have room for the {total} shards of set `{name}`; allow more, add nodes, or wait for those in quarantine",
                record.bound()
            );
            return Err(Refusal::new(RefusalCode::LimitExceeded, message));
        };
        if !releases.is_empty() && !discard_state {
            let message = format!(
                "{} of {} resident shards of the volatile set `{name}` would move and start empty; {remedy}",
                releases.len(),
                resident.len()
            );
            return Err(Refusal::new(RefusalCode::StateWouldBeLost, message));
        }
        Ok(releases)
    }

    /// Shards that stay with their owner, as far as is planned.
    pub(crate) fn resident(&self, set: SetId) -> impl Iterator<Item = (ShardId, Residence)> {
        self.shards_of(set)
            .filter(|(_, record)| record.state == ShardState::Resident)
            .filter_map(|(shard, record)| record.owner.map(|owner| (shard, owner)))
    }

    /// The differing reports of a type that the live nodes of a placement make.
    fn variants(&self, actor_type: &str, placement: &Placement) -> Vec<&TypeReport> {
        let mut variants: BTreeMap<(u64, u64), &TypeReport> = BTreeMap::new();
        let allowed = self.alive().filter(|member| allows(placement, member));
        for report in allowed.filter_map(|member| member.actor_type(actor_type)) {
            variants.entry((report.layout_hash, report.code_hash)).or_insert(report);
        }
        variants.into_values().collect()
    }

    /// What a set is bound to. A placement may wait for its nodes: until they are there, the others say what the type is.
    fn sole_variant(&self, spec: &SetSpec) -> Result<&TypeReport, Refusal> {
        let actor_type = &spec.actor_type;
        let mut variants = self.variants(actor_type, &spec.placement);
        if variants.is_empty() {
            variants = self.variants(actor_type, &Placement::default());
        }
        match variants.as_slice() {
            [report] => Ok(report),
            [] => {
                let known: BTreeSet<&str> =
                    self.alive().flat_map(|member| &member.types).map(|report| report.name.as_str()).collect();
                let message = format!("no live node has the actor type `{actor_type}`; known types: {}", list(known));
                Err(Refusal::new(RefusalCode::UnknownType, message))
            }
            [one, other, ..] => {
                let message = format!(
                    "live nodes report `{actor_type}` with code {:016x} and layout {:016x} {{ {} }}, and with code {:016x} and layout {:016x} {{ {} }}; run one build on all nodes",
                    one.code_hash, one.layout_hash, one.layout, other.code_hash, other.layout_hash, other.layout
                );
                Err(Refusal::new(RefusalCode::TypeConflict, message))
            }
        }
    }

    pub(crate) fn active_set(&self, name: &str) -> Result<u16, Refusal> {
        match self.set_named(name) {
            Some(record) if record.state == SetState::Active => Ok(record.set),
            Some(_) => Err(Refusal::new(RefusalCode::SetDeleting, format!("set `{name}` is being deleted"))),
            None => Err(self.no_set(name)),
        }
    }

    /// The refusal for a set that is not there.
    #[must_use]
    pub fn no_set(&self, name: &str) -> Refusal {
        let known = list_beside(name, self.sets().map(SetRecord::name));
        Refusal::new(RefusalCode::UnknownSet, format!("there is no set `{name}`; known sets: {known}"))
    }

    /// The set of this name.
    #[must_use]
    pub fn set_named(&self, name: &str) -> Option<&SetRecord> {
        self.sets.values().find(|record| record.name() == name)
    }

    /// All sets, by id.
    pub fn sets(&self) -> impl Iterator<Item = &SetRecord> {
        self.sets.values()
    }
}

/// Whether a set of this placement may live on the node.
pub(crate) fn allows(placement: &Placement, member: &Member) -> bool {
    placement.nodes.is_empty() || placement.nodes.contains(&member.name)
}

fn check_fixed(record: &SetRecord, new: &ActorSet, policy: &PlacementPolicy) -> Result<(), Refusal> {
    let name = record.name();
    let differs = |field: &str, old: &dyn std::fmt::Debug, new: &dyn std::fmt::Debug| {
        let message =
            format!("spec.{field} of set `{name}` is {old:?} and cannot become {new:?}; delete the set first");
        Err(Refusal::new(RefusalCode::FieldFixed, message))
    };
    let (old, new) = (&record.document.spec, &new.spec);
    if old.actor_type != new.actor_type {
        return differs("type", &old.actor_type, &new.actor_type);
    }
    if old.keys != new.keys {
        return differs("keys", &old.keys, &new.keys);
    }
    if record.placement.policy.key_type != policy.key_type {
        return differs("key_type", &record.placement.policy.key_type.to_string(), &policy.key_type.to_string());
    }
    if old.shards != new.shards {
        return differs("shards", &old.shards, &new.shards);
    }
    if old.durability != new.durability {
        return differs("durability", &old.durability, &new.durability);
    }
    let group = record.placement.policy.recovery.group();
    if group != policy.recovery.group() {
        return differs("recovery.group", &group, &policy.recovery.group());
    }
    if old.on_failure != new.on_failure {
        return differs("on_failure", &old.on_failure, &new.on_failure);
    }
    Ok(())
}

/// The first of them: a refusal is kept with its operation, and a cluster may have thousands of nodes.
pub(crate) fn list(names: BTreeSet<&str>) -> String {
    const NAMED: usize = 20;
    if names.is_empty() {
        return "none".to_owned();
    }
    let more = names.len().saturating_sub(NAMED);
    let named = names.into_iter().take(NAMED).collect::<Vec<_>>().join(", ");
    if more == 0 { named } else { format!("{named} and {more} more") }
}
