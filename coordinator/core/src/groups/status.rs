//! What operators are told about the groups, and what holds for them after every record.

use super::{Group, Groups};
use crate::names::list;
use crate::placement::{Placement, SetRecord, ShardRecord};
use ringfleet_abi::{Incarnation, SetId};
use ringfleet_control::durability::GroupInfo;
use ringfleet_control::{MigrationPhase, SetState, ShardState};
use std::collections::{BTreeMap, BTreeSet};

/// Problems and warnings that are listed for one group.
const LISTED_MAX: usize = 16;
/// How Linux and S3 services say that a store is full. Nodes report errors as text.
const FULL_STORE_ERRORS: [&str; 4] = ["No space left", "quota exceeded", "QuotaExceeded", "StorageFull"];

record! {
    /// What has happened in the life of a group.
    #[derive(Copy, Default)]
    pub struct GroupCounts {
        /// Checkpoints that were committed.
        pub checkpoints: u64,
        /// Checkpoints that failed or timed out.
        pub checkpoints_failed: u64,
        /// Recoveries. One that begins again before it ends counts once.
        pub recoveries: u64,
    }
}

/// What a coordinator that was asked to stop needs to know of the nodes with durable shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shutdown {
    /// There is no such node.
    NoDurableShards,
    /// None of them has begun to stop.
    NoneStopping,
    /// This one has.
    Stopping(String),
}

impl Groups {
    /// The recovery groups, by name. `uploaded` has each uploaded type with the tag of each set that its handlers name.
    pub(crate) fn infos<'a>(
        &self,
        placement: &'a Placement,
        uploaded: impl Iterator<Item = (&'a str, u32)>,
    ) -> Vec<GroupInfo> {
        let edges = if self.by_name.is_empty() { Vec::new() } else { message_edges(placement, uploaded) };
        let info = |(name, group): (&String, &Group)| GroupInfo {
            name: name.clone(),
            prefix: group.prefix.clone(),
            store: group.store.clone(),
            sets: group.records(placement).map(|set| set.name().to_owned()).collect(),
            interval_ms: group.interval_ms(placement),
            serving: group.open().len() == group.sets.len(),
            checkpoints: group.checkpoints.clone(),
            recovery: group.recovery.clone(),
            problems: group.list_problems(placement),
            warnings: group.warnings(name, placement, &edges),
        };
        self.by_name.iter().map(info).collect()
    }

    /// Whether a node is stopping that may need a final checkpoint.
    pub(crate) fn shutdown(&self, placement: &Placement) -> Shutdown {
        let mut shutdown = Shutdown::NoDurableShards;
        for group in self.by_name.values() {
            for member in group.live_owners(placement) {
                if member.placement.stopping || group.stopping.contains(&member.incarnation) {
                    return Shutdown::Stopping(member.name.clone());
                }
                shutdown = Shutdown::NoneStopping;
            }
        }
        shutdown
    }

    /// The counts of a group; zero if there is none of this name.
    pub(crate) fn counts(&self, name: &str) -> GroupCounts {
        self.by_name.get(name).map_or_else(GroupCounts::default, |group| group.counts)
    }

    /// The durable sets that accept no client messages now.
    pub(crate) fn closed_sets(&self) -> BTreeSet<u16> {
        let mut closed: BTreeSet<u16> = self.by_name.values().flat_map(|group| &group.sets).copied().collect();
        for set in self.by_name.values().flat_map(Group::open) {
            closed.remove(&set);
        }
        closed
    }

    pub(crate) fn why_closed(&self, set: &SetRecord, placement: &Placement) -> Option<String> {
        let group = self.of(set).filter(|group| !group.open().contains(&set.set))?;
        let why = if group.deleting.contains_key(&set.set) {
            "it is deleted once its group has taken a final checkpoint"
        } else if group.is_recovering() {
            "its group is recovering"
        } else if group.moving_to.is_some() {
            "its group is moving to another store"
        } else if group.stopping.is_empty() {
            "it waits for its first checkpoint"
        } else {
            "a node is stopping, and its group takes a final checkpoint"
        };
        let problems = group.list_problems(placement);
        Some(problems.first().map_or_else(|| why.to_owned(), |problem| format!("{why}: {problem}")))
    }

    /// C5: ownership is fixed within a cut or recovery, and every open stream is part of what a recovery would replay.
    pub(crate) fn check(&self, placement: &Placement) -> Result<(), String> {
        let is_durable = |set: &&SetRecord| set.state == SetState::Active && set.group().is_some();
        if let Some(set) = placement.sets().all().filter(is_durable).find(|set| self.of(set).is_none()) {
            return Err(format!("C5: the durable set {} has no group", set.name()));
        }
        for (name, group) in &self.by_name {
            let broken = |what: &str| Err(format!("C5: {what}, group {name}: {group:?}"));
            let is_member = |set: &u16| placement.sets().get(*set).filter(is_durable).is_some();
            if group.sets.is_empty() || !group.sets.iter().all(is_member) {
                return broken("a group consists of active, durable sets");
            }
            let shards = || group.shards(placement).map(|(_, shard)| shard);
            let phases = placement.migrations().active().filter(|m| group.sets.contains(&m.plan.shard_id().set.0));
            let phases: Vec<_> = phases.map(|migration| migration.info.phase).collect();
            let moved =
                |phase: &MigrationPhase| matches!(phase, MigrationPhase::Transferring | MigrationPhase::Committed);
            let is_fixed =
                |shard: &ShardRecord| shard.state == ShardState::Resident && shard.since_index <= group.last_cut;
            if group.cut.is_some() && (group.is_recovering() || !shards().all(is_fixed) || phases.iter().any(moved)) {
                return broken("ownership changes during a cut");
            }
            let began = group.recovery.as_ref().map_or(0, |recovery| recovery.id);
            let is_fresh = |shard: &ShardRecord| {
                shard.state != ShardState::Resident || (shard.since_index == began && shard.moves == 0)
            };
            if group.is_recovering() && !(shards().all(is_fresh) && phases.iter().all(|phase| phase.is_decided())) {
                return broken("a shard keeps its state or moves during a recovery");
            }
            if group.view(name).writers.len() != group.writers.len() {
                return broken("a recovery would not replay an open stream");
            }
        }
        Ok(())
    }
}

impl Group {
    pub(super) fn list_problems(&self, placement: &Placement) -> Vec<String> {
        let of_node = |(&incarnation, reason)| {
            Some(format!("{}: {reason}", placement.members().live(Incarnation(incarnation))?.name))
        };
        let of_nodes = self.problems.iter().filter_map(of_node);
        let mut problems: Vec<_> = self.move_problem(placement).into_iter().chain(of_nodes).collect();
        problems.extend(self.failure.iter().map(|reason| format!("the last checkpoint failed: {reason}")));
        for set in self.records(placement) {
            let pending = placement.shards().of(SetId(set.set)).filter(|(_, shard)| shard.owner.is_none()).count();
            if pending > 0 {
                let name = set.name();
                problems
                    .push(format!("set `{name}` has shards without a node (`ringfleet describe set {name}` says why)"));
            }
        }
        problems.truncate(LISTED_MAX);
        problems
    }

    fn warnings(&self, name: &str, placement: &Placement, edges: &[(&SetRecord, &SetRecord)]) -> Vec<String> {
        let mut warnings = Vec::new();
        let is_inside = |set: &SetRecord| set.group() == Some(name);
        for &(from, to) in edges.iter().filter(|(from, to)| is_inside(from) != is_inside(to)) {
            let describe = |set: &SetRecord| match set.group() {
                Some(group) => format!("set `{}` of group `{group}`", set.name()),
                None => format!("the volatile set `{}`", set.name()),
            };
            warnings.push(format!(
                "{} sends to {}; a recovery can lose or repeat those messages unless both are durable and in one group",
                describe(from),
                describe(to)
            ));
        }
        let outside = placement.members().alive().filter(|member| {
            let could_run =
                |set: &SetRecord| set.allows(member) && member.actor_type(&set.definition.actor_type).is_some();
            !member.has_store(&self.store) && self.records(placement).any(could_run)
        });
        let outside: BTreeSet<_> = outside.map(|member| member.name.as_str()).collect();
        warnings.truncate(LISTED_MAX);
        if !outside.is_empty() {
            warnings.push(format!(
                "these nodes do not use the store of group `{name}` at {}, and get none of its shards: {}",
                self.store.location,
                list(outside)
            ));
        }
        warnings.extend(self.way_out(name, placement));
        warnings
    }

    /// What an operator can do about a group's problems.
    fn way_out(&self, name: &str, placement: &Placement) -> Option<String> {
        let mut reasons = self.problems.values().chain(&self.failure);
        if reasons.any(|reason| FULL_STORE_ERRORS.iter().any(|error| reason.contains(error))) {
            return Some(format!(
                "the store of group `{name}` is full: enlarge it, apply a lower spec.recovery.keep, or run `ringfleet checkpoint prune`"
            ));
        }
        let troubled = self.lone_troubled(placement).filter(|_| placement.members().alive().count() > 1);
        let Some(node) = troubled.map(|member| &member.name) else {
            let has_live_state = !self.is_recovering() && self.moving_to.is_none();
            return (has_live_state && !self.problems.is_empty()).then(|| {
                format!("if the store of group `{name}` is lost, stop no node and run `ringfleet checkpoint create {name} --move-to URL`")
            });
        };
        let remedy = if self.is_recovering() {
            "stop it".to_owned()
        } else if self.has_journal(placement) && !self.is_all_journaled(placement) {
            "stop it; the group's snapshot sets then go back to the last checkpoint".to_owned()
        } else {
            format!("run `ringfleet drain node {node}`")
        };
        Some(format!("only node {node} reports a problem with group `{name}`; if the fault is its own, {remedy}"))
    }
}

/// Pairs of different active sets of which the first sends to the second, as far as the handlers' code shows it.
fn message_edges<'a>(
    placement: &'a Placement,
    uploaded: impl Iterator<Item = (&'a str, u32)>,
) -> Vec<(&'a SetRecord, &'a SetRecord)> {
    let mut tags: BTreeMap<&str, BTreeSet<u32>> = BTreeMap::new();
    for (actor_type, named) in placement.members().alive().flat_map(|member| &member.placement.profile.sends) {
        tags.entry(actor_type).or_default().extend(named);
    }
    uploaded.for_each(|(actor_type, tag)| _ = tags.entry(actor_type).or_default().insert(tag));
    let active = || placement.sets().all().filter(|set| set.state == SetState::Active);
    let mut edges = Vec::new();
    for from in active() {
        let spec = &from.definition;
        let parent = spec.on_failure.as_ref().and_then(|on_failure| on_failure.parent.as_deref());
        let named = tags.get(spec.actor_type.as_str());
        let receives = |to: &&SetRecord| {
            to.set != from.set
                && to.tenant() == from.tenant()
                && (parent == Some(to.name()) || named.is_some_and(|tags| tags.contains(&to.tag)))
        };
        edges.extend(active().filter(receives).map(|to| (from, to)));
    }
    edges
}
