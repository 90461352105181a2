//! What sets and tables reserve, and whether more fits into a quota (C9).
//!
//! A set reserves the most that it can hold, when it is applied. So a quota needs no count on the message path, and what a tenant was
//! allowed to create stays usable whatever others do.

use super::Tenants;
use crate::names::list;
use crate::outcome::{bad, refuse};
use crate::placement::{Members, Placement, SetRecord, Sets};
use ringfleet_control::credentials::Holder;
use ringfleet_control::tenants::{Quota, Reserved, tenant_of};
use ringfleet_control::{Keys, Refusal, RefusalCode, SetDefinition};
use std::collections::{BTreeMap, BTreeSet};

/// An actor takes its state and a header, in whole units.
const HEADER_BYTES: u64 = 16;
const UNIT_BYTES: u64 = 32;

/// The bytes that each table reserves, by its name.
pub(crate) type TableSizes<'a> = BTreeMap<&'a str, u64>;

/// How much a set may add to what its tenant has reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Growth {
    WithinQuota,
    Any,
}

fn plus(one: Reserved, other: Reserved) -> Reserved {
    Reserved {
        sets: one.sets + other.sets,
        actors: one.actors.saturating_add(other.actors),
        memory_bytes: one.memory_bytes.saturating_add(other.memory_bytes),
    }
}

const fn actors_max(definition: &SetDefinition) -> Option<u64> {
    match definition.keys {
        Keys::Dense { count } => Some(count),
        Keys::Hashed => definition.max_actors,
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
            return refuse(RefusalCode::LimitExceeded, message);
        }
    }
    Ok(())
}

fn reserved_by(definition: &SetDefinition, members: &Members) -> Reserved {
    let builds = members.all().filter_map(|member| member.actor_type(&definition.actor_type));
    let state_bytes = builds.map(|report| u64::from(report.state_bytes)).max().unwrap_or(0);
    let (actors, each) =
        (actors_max(definition).unwrap_or(0), (state_bytes + HEADER_BYTES).next_multiple_of(UNIT_BYTES));
    Reserved { sets: 1, actors, memory_bytes: actors.saturating_mul(each) }
}

pub(super) fn reserved<'a>(sets: impl Iterator<Item = &'a SetRecord>, members: &Members) -> Reserved {
    sets.map(|set| reserved_by(&set.definition, members)).fold(Reserved::default(), plus)
}

/// `upload` is a version of a table that is about to be added.
fn reserved_by_tables(tenant: &str, tables: &TableSizes<'_>, upload: Option<(&str, u64)>) -> Reserved {
    let names: BTreeSet<&str> = tables.keys().copied().chain(upload.map(|(name, _)| name)).collect();
    let bytes =
        |name: &str| tables.get(name).copied().unwrap_or(0).max(upload.filter(|it| it.0 == name).map_or(0, |it| it.1));
    Reserved {
        memory_bytes: names.into_iter().filter(|it| tenant_of(it) == tenant).map(bytes).sum(),
        ..Reserved::default()
    }
}

/// What a tenant's sets and tables reserve, with `upload` as in [`reserved_by_tables`].
pub(super) fn reserved_in(
    tenant: &str,
    placement: &Placement,
    tables: &TableSizes<'_>,
    upload: Option<(&str, u64)>,
) -> Reserved {
    let sets = placement.sets().all().filter(|set| set.tenant() == tenant);
    plus(reserved(sets, placement.members()), reserved_by_tables(tenant, tables, upload))
}

/// Refuses a quota that these sets could outgrow.
pub(super) fn check_bounded<'a>(quota: Quota, sets: impl Iterator<Item = &'a SetRecord>) -> Result<(), Refusal> {
    let unbounded = sets.filter(|set| actors_max(&set.definition).is_none());
    let unbounded: BTreeSet<&str> = unbounded.map(SetRecord::name).collect();
    if unbounded.is_empty() || !counts_actors(quota) {
        return Ok(());
    }
    bad(format!("a quota on actors or memory needs spec.max_actors in these sets: {}", list(unbounded)))
}

/// Whether a set fits beside `sets` and `rest`. It takes the place of the set of its name.
fn check_room<'a>(
    (whose, quota): (&str, Quota),
    (sets, rest): (impl Iterator<Item = &'a SetRecord> + Clone, Reserved),
    (definition, growth): (&SetDefinition, Growth),
    members: &Members,
) -> Result<(), Refusal> {
    if counts_actors(quota) && actors_max(definition).is_none() {
        return bad(format!("{whose} has a quota on actors or memory, so hashed keys need spec.max_actors"));
    }
    if growth == Growth::Any {
        return Ok(());
    }
    let others = plus(reserved(sets.clone().filter(|set| set.name() != definition.name), members), rest);
    check_growth(whose, quota, plus(reserved(sets, members), rest), plus(others, reserved_by(definition, members)))
}

impl Tenants {
    pub(super) fn sets_of_creator<'a>(
        &'a self,
        holder: &'a Holder,
        sets: &'a Sets,
    ) -> impl Iterator<Item = &'a SetRecord> + Clone {
        sets.all().filter(move |set| self.creators.get(&set.set) == Some(holder))
    }

    /// Whether a set's tenant exists, and has room for it.
    pub(crate) fn check_set_quota(
        &self,
        definition: &SetDefinition,
        growth: Growth,
        placement: &Placement,
        tables: &TableSizes<'_>,
    ) -> Result<(), Refusal> {
        let tenant = &definition.tenant;
        self.check_exists(tenant)?;
        let Some(spec) = self.by_name.get(tenant) else { return Ok(()) };
        let held =
            (placement.sets().all().filter(|set| set.tenant() == tenant), reserved_by_tables(tenant, tables, None));
        check_room((&format!("tenant `{tenant}`"), spec.quota), held, (definition, growth), placement.members())
    }

    /// The same for a new version of a table.
    pub(crate) fn check_table_quota(
        &self,
        name: &str,
        bytes: u64,
        placement: &Placement,
        tables: &TableSizes<'_>,
    ) -> Result<(), Refusal> {
        let tenant = tenant_of(name);
        self.check_exists(tenant)?;
        let Some(spec) = self.by_name.get(tenant) else { return Ok(()) };
        let [before, after] = [None, Some((name, bytes))].map(|upload| reserved_in(tenant, placement, tables, upload));
        check_growth(&format!("tenant `{tenant}`"), spec.quota, before, after)
    }

    /// The same for the quota of an operator. A set counts for the one who has created it, whoever changes it later.
    ///
    /// Returns that operator, if it has a quota.
    pub(crate) fn check_creator_quota(
        &self,
        definition: &SetDefinition,
        by: &Holder,
        placement: &Placement,
    ) -> Result<Option<Holder>, Refusal> {
        let creator = placement.sets().named(&definition.name).map_or(Some(by), |set| self.creators.get(&set.set));
        let Some((creator, quota)) = creator.and_then(|it| Some((it, self.quota_of(it)?))) else { return Ok(None) };
        let held = (self.sets_of_creator(creator, placement.sets()), Reserved::default());
        check_room((&creator.to_string(), quota), held, (definition, Growth::WithinQuota), placement.members())?;
        Ok(Some(creator.clone()))
    }

    /// A new set counts for the operator of [`Self::check_creator_quota`].
    pub(crate) fn set_created(&mut self, set: u16, creator: Holder) {
        self.creators.insert(set, creator);
    }

    /// A new set counts for the operator who has asked for it, if that has a quota.
    pub(crate) fn count_for(&mut self, set: u16, by: Holder) {
        if self.quota_of(&by).is_some() {
            self.set_created(set, by);
        }
    }

    /// Whether every tenant and operator has room for what a deployment has added to the `earlier` tenants and their placement.
    pub(crate) fn check_growth_since(
        &self,
        (earlier, before): (&Self, &Placement),
        after: &Placement,
        tables: &TableSizes<'_>,
    ) -> Result<(), Refusal> {
        let advise = |it: Refusal| Refusal::new(it.code, format!("{}; raise the quota first", it.message));
        for (tenant, spec) in self.by_name.iter().filter(|(_, spec)| spec.quota != Quota::default()) {
            let [before, after] = [before, after].map(|placement| reserved_in(tenant, placement, tables, None));
            check_growth(&format!("tenant `{tenant}`"), spec.quota, before, after).map_err(advise)?;
        }
        for (holder, quota) in &self.quotas {
            let sets = self.sets_of_creator(holder, after.sets());
            let is_changed =
                |set: &&SetRecord| before.sets().get(set.set).is_none_or(|it| it.definition != set.definition);
            check_bounded(*quota, sets.clone().filter(is_changed))?;
            let had = reserved(earlier.sets_of_creator(holder, before.sets()), before.members());
            check_growth(&holder.to_string(), *quota, had, reserved(sets, after.members())).map_err(advise)?;
        }
        Ok(())
    }
}
