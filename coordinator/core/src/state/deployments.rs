//! What a deployment does to sets: it applies one, or recreates some with their settings, stores and grants.
//!
//! Recovery groups, parents, followers, topics and connectors refer to a set by its name, which stays taken throughout.

use super::ClusterState;
use crate::packages::{Packages, Step, Successor};
use crate::placement::{Placement, Planning, SetRecord};
use crate::security::Growth;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_control::tenants::full_name;
use ringfleet_control::{Refusal, RefusalCode, SetDefinition};

impl ClusterState {
    /// [`Packages::advance`], with the steps that switches wait for.
    pub(super) fn advance_switches(&mut self, index: u64) -> bool {
        let mut has_gained = self.with_packages(index, Packages::advance);
        while let Some((step, name)) = self.packages.due_step(index, &self.placement, &self.groups) {
            match step {
                Step::Rehearse => {
                    let outcome = self.rehearse(index, &name);
                    self.packages.rehearsed(&name, index, outcome);
                }
                // The rehearsal in this record has applied the set to the same state.
                Step::Begin => drop(self.begin_deployment(index, &name)),
                Step::Finish => drop(self.finish_deployment(index, &name, |_, _, _| Ok(()))),
            }
            has_gained |= self.with_packages(index, Packages::advance);
        }
        has_gained
    }

    /// Carries the deployment out on a copy of the state, and checks what comes of it.
    fn rehearse(&self, index: u64, name: &str) -> Result<Vec<Successor>, Refusal> {
        let (successors, mut next) = (self.successors(name)?, self.without_tails());
        next.packages.rehearsed(name, index, Ok(successors.clone()));
        next.packages.commit_at_once(name);
        next.with_packages(index, Packages::advance);
        next.begin_deployment(index, name)?;
        if !successors.is_empty() {
            next.with_placement(index, |placement, cx| placement.release_replaced(name, cx));
            next.finish_deployment(index, name, |state, old, new| state.check_settings(index, old, new))?;
        }
        let before = (self.security.tenants(), &self.placement);
        if !is_on(Mutant::QuotaUnchecked) {
            next.security.tenants().check_growth_since(before, &next.placement, &next.tables.sizes())?;
        }
        let is_new = |set: &SetRecord| set.set > self.placement.sets().last_id();
        next.placement.sets().all().filter(|set| is_new(set)).try_for_each(|set| self.check_tables(name, set))?;
        Planning::new(&next.placement, &next.constraints()).check_room(is_new)?;
        Ok(successors)
    }

    /// Those of the sets that the deployment would recreate now.
    fn successors(&self, name: &str) -> Result<Vec<Successor>, Refusal> {
        let Some(deployment) = self.packages.deployment(name) else { return Ok(Vec::new()) };
        let of_type = self.placement.sets().all().filter(|set| set.definition.actor_type == name);
        let mut successors = Vec::new();
        for old in of_type.filter(|set| deployment.recreates(set, &self.groups)) {
            let mut definition = deployment.definition().unwrap_or_else(|| old.definition.clone());
            if is_on(Mutant::RecreateForgetsSettings) {
                (definition.durability, definition.recovery) = Default::default();
            }
            let store = match self.groups.of(old).filter(|_| definition.group() == old.group()) {
                Some(group) => Some(group.store().clone()),
                None => self.groups.store_for(&definition, self.placement.members())?,
            };
            successors.push(Successor { old: old.set, set: definition.into_parts(), store });
        }
        self.placement.check_set_ids(successors.len())?;
        Ok(successors)
    }

    /// Settings that stay are not checked again, so a set can be recreated after its parent was deleted.
    fn check_settings(&self, index: u64, old: &SetDefinition, new: &SetDefinition) -> Result<(), Refusal> {
        if *new == (SetDefinition { lineage: new.lineage, ..old.clone() }) {
            return Ok(());
        }
        self.placement.check_definition(new, self.rules)?;
        self.security.tenants().check_set_quota(new, Growth::Any, &self.placement, &self.tables.sizes())?;
        self.placement.new_set(index, new, self.rules).map(drop)
    }

    /// Refuses a new set that could not load the tables of the type's next version.
    fn check_tables(&self, name: &str, set: &SetRecord) -> Result<(), Refusal> {
        for schema in self.packages.next_description(name).iter().flat_map(|it| &it.tables) {
            let table = full_name(set.tenant(), &schema.name);
            if self.tables.current(&table).is_some_and(|version| version.layout_hash != schema.layout_hash) {
                let message = format!(
                    "table `{table}` does not hold {}; use another name, or delete it and the sets that read it first",
                    schema.shape
                );
                return Err(Refusal::new(RefusalCode::BadRequest, message));
            }
        }
        Ok(())
    }

    fn begin_deployment(&mut self, index: u64, name: &str) -> Result<(), Refusal> {
        let deployment = self.packages.step_taken(name, Step::Begin);
        for Successor { old, set: (document, _), .. } in &deployment.successors {
            self.groups.spare_for_deletion(&self.placement.sets()[*old]);
            self.with_placement(index, |placement, cx| placement.begin_replacement(*old, document.spec.shards, cx))?;
        }
        if let Some(definition) = deployment.definition().filter(|_| deployment.successors.is_empty()) {
            let definition = SetDefinition { lineage: self.lineage_of(index, &definition), ..definition };
            let known = self.placement.sets().named(&definition.name).map(|set| set.definition.clone());
            if known.as_ref() != Some(&definition) {
                // The rehearsal compares the quotas before and after the whole deployment.
                self.apply_set(index, &definition, Growth::Any)?;
            }
            if let Some(by) = deployment.by.filter(|_| known.is_none()) {
                self.security.tenants_mut().count_for(self.placement.sets().last_id(), by);
            }
        }
        self.settle_placement(index);
        Ok(())
    }

    /// `check` gets the state without a set, and the set's old and new definition.
    fn finish_deployment(
        &mut self,
        index: u64,
        name: &str,
        check: impl Fn(&Self, &SetDefinition, &SetDefinition) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        self.packages.sets_released(name);
        self.with_packages(index, Packages::advance);
        for Successor { old, set: (document, policy), store } in self.packages.step_taken(name, Step::Finish).successors
        {
            let old = self.with_placement(index, |placement, cx| placement.remove_replaced(old, cx));
            let definition = SetDefinition::from_parts(document, policy);
            let definition = SetDefinition { lineage: self.lineage_of(index, &definition), ..definition };
            check(self, &old.definition, &definition)?;
            let record = self.placement.successor_of(&old, definition, index);
            self.security.tenants_mut().inherit(old.set, record.set);
            self.add_set(index, record, store);
        }
        self.security.tenants_mut().borders_changed(index, &mut self.changes);
        self.with_placement(index, Placement::place_pending);
        self.settle_placement(index);
        Ok(())
    }
}
