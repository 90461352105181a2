//! What sets and tables reserve, and whether more fits into a quota (C9).
//!
//! A set reserves the most that it can hold, when it is applied. So a quota needs no count on the message path, and what a tenant was
//! allowed to create stays usable whatever others do.

use crate::command::{CommandBody, Outcome};
use crate::sets::{SetRecord, list};
use crate::state::ClusterState;
use ringfleet_control::credentials::Holder;
use ringfleet_control::tenants::{Quota, Reserved, tenant_of};
use ringfleet_control::{ActorSet, Keys, PlacementPolicy, Refusal, RefusalCode, SetChange, SetSpec};
use std::collections::BTreeSet;

/// An actor takes its state and a header, in whole units.
const HEADER_BYTES: u64 = 16;
const UNIT_BYTES: u64 = 32;

fn plus(one: Reserved, other: Reserved) -> Reserved {
    Reserved {
        sets: one.sets + other.sets,
        actors: one.actors.saturating_add(other.actors),
        memory_bytes: one.memory_bytes.saturating_add(other.memory_bytes),
    }
}

fn actors_max(spec: &SetSpec, policy: &PlacementPolicy) -> Option<u64> {
    match spec.keys {
        Keys::Dense { count } => Some(count),
        Keys::Hashed => policy.max_actors,
    }
}

const fn counts_actors(quota: Quota) -> bool {
    quota.actors.is_some() || quota.memory_bytes.is_some()
}

/// What is beyond a quota that was lowered may stay, and may shrink.
fn check_growth(whose: &str, quota: Quota, before: Reserved, after: Reserved) -> Result<(), Refusal> {
    for ((resource, wanted, limit), (_, used, _)) in quota.resources(&after).into_iter().zip(quota.resources(&before)) {
        if let Some(limit) = limit.filter(|limit| wanted > *limit && wanted > used) {
            let resource = resource.replace("memory_bytes", "bytes of memory");
            let message = format!("{whose} has a quota of {limit} {resource}; it has {used}, and would have {wanted}");
            return Err(Refusal::new(RefusalCode::LimitExceeded, message));
        }
    }
    Ok(())
}

impl ClusterState {
    fn reserved_by(&self, spec: &SetSpec, policy: &PlacementPolicy) -> Reserved {
        let builds = self.members().filter_map(|member| member.actor_type(&spec.actor_type));
        let state_bytes = builds.map(|report| u64::from(report.state_bytes)).max().unwrap_or(0);
        let (actors, each) =
            (actors_max(spec, policy).unwrap_or(0), (state_bytes + HEADER_BYTES).next_multiple_of(UNIT_BYTES));
        Reserved { sets: 1, actors, memory_bytes: actors.saturating_mul(each) }
    }

    pub(super) fn reserved<'a>(&self, sets: impl Iterator<Item = &'a SetRecord>) -> Reserved {
        sets.map(|set| self.reserved_by(&set.document.spec, &set.placement.policy)).fold(Reserved::default(), plus)
    }

    /// `upload` is a version of a table that is about to be added.
    fn reserved_by_tables(&self, tenant: &str, upload: Option<(&str, u64)>) -> Reserved {
        let names: BTreeSet<&str> = self.tables.names().chain(upload.map(|(name, _)| name)).collect();
        let bytes = |name| self.tables.bytes_max(name).max(upload.filter(|it| it.0 == name).map_or(0, |it| it.1));
        Reserved {
            memory_bytes: names.into_iter().filter(|it| tenant_of(it) == tenant).map(bytes).sum(),
            ..Reserved::default()
        }
    }

    pub(super) fn reserved_in(&self, tenant: &str) -> Reserved {
        plus(self.reserved(self.sets().filter(|set| set.tenant() == tenant)), self.reserved_by_tables(tenant, None))
    }

    pub(super) fn sets_of_creator<'a>(&'a self, holder: &'a Holder) -> impl Iterator<Item = &'a SetRecord> + Clone {
        self.sets.values().filter(move |set| self.tenants.creators.get(&set.set) == Some(holder))
    }

    /// Refuses a quota that these sets could outgrow.
    pub(super) fn check_bounded<'a>(
        &self,
        quota: Quota,
        sets: impl Iterator<Item = &'a SetRecord>,
    ) -> Result<(), Refusal> {
        let unbounded = sets.filter(|set| actors_max(&set.document.spec, &set.placement.policy).is_none());
        let unbounded: BTreeSet<&str> = unbounded.map(SetRecord::name).collect();
        if unbounded.is_empty() || !counts_actors(quota) {
            return Ok(());
        }
        let message = format!("a quota on actors or memory needs spec.max_actors in these sets: {}", list(unbounded));
        Err(Refusal::new(RefusalCode::BadRequest, message))
    }

    /// Whether a set fits beside `sets` and `rest`. It takes the place of the set of its name.
    fn check_room<'a>(
        &self,
        (whose, quota): (&str, Quota),
        (sets, rest): (impl Iterator<Item = &'a SetRecord> + Clone, Reserved),
        document: &ActorSet,
        policy: &PlacementPolicy,
    ) -> Result<(), Refusal> {
        if counts_actors(quota) && actors_max(&document.spec, policy).is_none() {
            let message = format!("{whose} has a quota on actors or memory, so hashed keys need spec.max_actors");
            return Err(Refusal::new(RefusalCode::BadRequest, message));
        }
        let others = plus(self.reserved(sets.clone().filter(|set| set.name() != document.metadata.name)), rest);
        check_growth(
            whose,
            quota,
            plus(self.reserved(sets), rest),
            plus(others, self.reserved_by(&document.spec, policy)),
        )
    }

    /// Whether a set's tenant exists, and has room for it.
    pub(crate) fn check_tenant_quota(&self, document: &ActorSet, policy: &PlacementPolicy) -> Result<(), Refusal> {
        let tenant = &document.spec.tenant;
        self.check_tenant(tenant)?;
        let Some(spec) = self.tenants.by_name.get(tenant) else { return Ok(()) };
        let held = (self.sets.values().filter(|set| set.tenant() == tenant), self.reserved_by_tables(tenant, None));
        self.check_room((&format!("tenant `{tenant}`"), spec.quota), held, document, policy)
    }

    /// The same for a new version of a table.
    pub(crate) fn check_table_quota(&self, name: &str, bytes: u64) -> Result<(), Refusal> {
        let tenant = tenant_of(name);
        self.check_tenant(tenant)?;
        let Some(spec) = self.tenants.by_name.get(tenant) else { return Ok(()) };
        let sets = self.reserved(self.sets().filter(|set| set.tenant() == tenant));
        let after = plus(sets, self.reserved_by_tables(tenant, Some((name, bytes))));
        check_growth(&format!("tenant `{tenant}`"), spec.quota, self.reserved_in(tenant), after)
    }

    /// Executes what `by` has asked for. A set counts for the operator who has created it, whoever changes it later.
    pub(crate) fn execute_for(&mut self, index: u64, body: &CommandBody, by: &Holder) -> Outcome {
        let (document, policy) = match body {
            CommandBody::ApplySet { document } => (document, &PlacementPolicy::default()),
            CommandBody::ApplySetWithPolicy { document, policy } => (document, policy),
            _ => return self.execute(index, body),
        };
        let creator =
            self.set_named(&document.metadata.name).map_or(Some(by), |set| self.tenants.creators.get(&set.set));
        let Some((creator, quota)) = creator.and_then(|it| Some((it.clone(), self.tenants.quota_of(it)?))) else {
            return self.execute(index, body);
        };
        let held = (self.sets_of_creator(&creator), Reserved::default());
        if let Err(refusal) = self.check_room((&creator.to_string(), quota), held, document, policy) {
            return Outcome::Refused(refusal);
        }
        let outcome = self.execute(index, body);
        if let Outcome::Set { set, change: SetChange::Created, .. } = outcome {
            self.tenants.creators.insert(set, creator);
        }
        outcome
    }
}
