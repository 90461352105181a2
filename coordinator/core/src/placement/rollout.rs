//! Rollouts: a set runs on several builds of its actor type while its nodes are replaced (from [`Rules::V2`] on).
//!
//! A build may take shards if it can continue the actors of every build that has some. So builds that differ only in handlers are
//! interchangeable, and once a shard has an added field, shards go only to builds with that field. The set is bound to the new build when
//! the last node with the old one is gone.

use super::{Context, Member, Placement, SetRecord};
use crate::changes::Part;
use crate::rules::Rules;
use ringfleet_abi::SetId;
use ringfleet_control::{BuildInfo, Refusal, RefusalCode, SetState, TypeReport};
use std::collections::{BTreeMap, BTreeSet};

/// A code hash and a layout hash.
type Build = (u64, u64);

const fn build(report: &TypeReport) -> Build {
    (report.code_hash, report.layout_hash)
}

record! {
    /// A set's builds. Empty while only its bound build is in use.
    #[derive(Default)]
    pub(super) struct Rollout {
        /// Builds that have shards.
        running: BTreeSet<Build>,
        /// Builds that may take shards.
        accepted: BTreeSet<Build>,
        /// The layouts that targets of migrations convert from.
        source_layouts: Vec<TypeReport>,
    }
}

impl SetRecord {
    const fn bound_build(&self) -> Build {
        (self.code_hash, self.layout_hash)
    }

    fn type_on<'a>(&self, member: &'a Member) -> Option<&'a TypeReport> {
        member.actor_type(&self.definition.actor_type)
    }

    /// The layouts that targets of migrations convert from.
    pub(crate) fn source_layouts(&self) -> &[TypeReport] {
        &self.rollout.source_layouts
    }

    /// Whether this build may take shards.
    pub(super) fn accepts(&self, report: &TypeReport) -> bool {
        let accepted = &self.rollout.accepted;
        if accepted.is_empty() { build(report) == self.bound_build() } else { accepted.contains(&build(report)) }
    }

    /// Whether this build is the bound one or part of the rollout.
    pub(super) fn runs_on(&self, report: &TypeReport) -> bool {
        build(report) == self.bound_build() || self.rollout.running.contains(&build(report)) || self.accepts(report)
    }
}

/// Why `new` cannot continue the actors of one of the `running` builds.
fn conflict(running: &BTreeMap<Build, &TypeReport>, new: &TypeReport) -> Option<String> {
    running.values().find_map(|old| {
        let change = old.check_successor(new).err()?;
        Some(format!("{change}; the running layout is {}, this build's is {}", old.layout, new.layout))
    })
}

impl Placement {
    /// The nodes that have shards of the set.
    fn owners(&self, set: &SetRecord) -> impl Iterator<Item = &Member> {
        let nodes: BTreeSet<u32> =
            self.shards.of(SetId(set.set)).filter_map(|(_, shard)| Some(shard.owner?.node)).collect();
        nodes.into_iter().map(|node| &self.members[node])
    }

    fn running_builds(&self, set: &SetRecord) -> BTreeMap<Build, &TypeReport> {
        self.owners(set).filter_map(|member| set.type_on(member)).map(|report| (build(report), report)).collect()
    }

    /// Refuses a node whose build could not continue a running set. That stops a rolling update at its first node, while the others still
    /// hold every actor.
    pub(super) fn check_build(&self, node: &str, types: &[TypeReport]) -> Result<(), Refusal> {
        for set in self.sets.all().filter(|set| set.state == SetState::Active) {
            let spec = &set.definition;
            let Some(new) = types.iter().find(|report| report.name == spec.actor_type && !set.runs_on(report)) else {
                continue;
            };
            let is_allowed = spec.allows(node);
            // Nodes that cannot migrate, as all under `Rules::V1`, have no state to hand over.
            if is_allowed
                && self.owners(set).any(|member| member.placement.profile.can_migrate)
                && let Some(why) = conflict(&self.running_builds(set), new)
            {
                let name = set.name();
                let message = format!(
                    "this build of `{}` cannot take over the actors of set `{name}`: {why}; undo that change, or discard the actors with `ringfleet delete {name}`",
                    new.name
                );
                return Err(Refusal::new(RefusalCode::LayoutChanged, message));
            }
        }
        Ok(())
    }

    /// Brings every set's builds up to date, if this record has changed members, shards or migrations.
    pub(crate) fn update_rollouts(&mut self, cx: &mut Context<'_>) {
        if cx.rules < Rules::V2 || cx.changes.view_index() != cx.index {
            return;
        }
        let mut live: BTreeMap<&str, BTreeMap<Build, &TypeReport>> = BTreeMap::new();
        for report in self.members.alive().flat_map(|member| &member.types) {
            live.entry(&report.name).or_default().insert(build(report), report);
        }
        let none = BTreeMap::new();
        let updated =
            |set: &SetRecord| self.updated(set, live.get(set.definition.actor_type.as_str()).unwrap_or(&none));
        let changed: Vec<_> = self.sets.all().filter_map(updated).collect();
        for set in changed {
            cx.note(Part::Set(set.set));
            self.sets.by_id.insert(set.set, set);
        }
    }

    /// The set's next record, given the `live` builds of its type. `None` if nothing changes.
    fn updated(&self, old: &SetRecord, live: &BTreeMap<Build, &TypeReport>) -> Option<SetRecord> {
        let is_uniform = |set: &SetRecord| live.keys().all(|&build| build == set.bound_build());
        if is_uniform(old) && old.rollout == Rollout::default() {
            return None;
        }
        let mut set = old.clone();
        set.rollout = Rollout { source_layouts: self.source_layouts(old), ..Rollout::default() };
        let running = self.running_builds(old);
        let allowed = self.members.alive().filter(|member| old.allows(member));
        let mut carried = allowed.filter_map(|member| old.type_on(member)).chain(running.values().copied());
        if !carried.any(|report| build(report) == old.bound_build())
            && let Some(next) =
                self.owners(old).min_by_key(|member| member.incarnation).and_then(|member| old.type_on(member))
        {
            (set.code_hash, set.layout_hash) = build(next);
            set.layout.clone_from(&next.layout);
        }
        if !is_uniform(&set) && !running.is_empty() {
            let successors = live.iter().filter(|(_, new)| conflict(&running, new).is_none());
            set.rollout.accepted = successors.map(|(&build, _)| build).collect();
            set.rollout.running = running.into_keys().collect();
            // Two builds that added different fields: pending shards still need a home (C10), and targets reject what they cannot convert.
            if set.rollout.accepted.is_empty() {
                set.rollout.accepted.clone_from(&set.rollout.running);
            }
        }
        (set != *old).then_some(set)
    }

    /// A layout stays until the set's migrations have ended: a target may restore again after the commit, when the source is gone.
    fn source_layouts(&self, set: &SetRecord) -> Vec<TypeReport> {
        let migrations: Vec<_> =
            self.migrations.active().filter(|active| active.plan.shard_id().set.0 == set.set).collect();
        let mut layouts = if migrations.is_empty() { Vec::new() } else { set.rollout.source_layouts.clone() };
        for migration in migrations {
            let ends = [migration.source, migration.plan.target].map(|end| set.type_on(self.members.get(end.node)?));
            if let [Some(source), Some(target)] = ends
                && layouts.iter().chain([target]).all(|other| other.layout_hash != source.layout_hash)
            {
                layouts.push(TypeReport {
                    layout: String::new(),
                    handles: Vec::new(),
                    replies: Vec::new(),
                    ..source.clone()
                });
            }
        }
        layouts
    }

    /// The builds that run the set or could: the bound one, then the others in the order in which they joined.
    pub(crate) fn build_infos(&self, set: &SetRecord) -> Vec<BuildInfo> {
        let running = self.running_builds(set);
        let mut members: Vec<_> =
            self.members.alive().filter_map(|member| Some((member, set.type_on(member)?))).collect();
        members.sort_by_key(|(member, report)| (build(report) != set.bound_build(), member.incarnation));
        let mut counts: BTreeMap<u32, u32> = BTreeMap::new();
        self.shards.resident(SetId(set.set)).for_each(|(_, owner)| *counts.entry(owner.node).or_default() += 1);
        let mut infos: Vec<BuildInfo> = Vec::new();
        for (member, report) in members {
            let shards = counts.get(&member.node).copied().unwrap_or(0);
            if shards == 0 && !set.allows(member) {
                continue;
            }
            if let Some(info) = infos.iter_mut().find(|info| (info.code_hash, info.layout_hash) == build(report)) {
                info.nodes.push(member.name.clone());
                info.shards += shards;
                continue;
            }
            let unbound =
                || "the set is bound to another build; apply it again when all its nodes run this one".to_owned();
            let problem = (!set.accepts(report)).then(|| conflict(&running, report).unwrap_or_else(unbound));
            let (code_hash, layout_hash) = build(report);
            infos.push(BuildInfo { code_hash, layout_hash, nodes: vec![member.name.clone()], shards, problem });
        }
        infos.iter_mut().for_each(|info| info.nodes.sort());
        infos
    }
}
