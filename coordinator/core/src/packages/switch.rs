//! The phases of a switch. They follow from the state after a record, whatever its command was.
//!
//! Until a version is current, a failure ends the switch without a trace. That holds for a conversion too, because nodes keep the old
//! states until they see the version as current, and no shard moves and no checkpoint is cut meanwhile.

use super::{Context, Packages, Uploaded, sets_of};
use crate::changes::Part;
use crate::groups::{Groups, Hold};
use crate::placement::{Member, Placement, SetRecord};
use crate::rules::Rules;
use ringfleet_abi::{Incarnation, SetId};
use ringfleet_control::ShardState;
use ringfleet_control::packages::{Progress, TypePhase, VERSIONS_KEPT};
use std::collections::{BTreeMap, BTreeSet};

/// The nodes that own shards of the type's sets, or are about to.
fn participants<'a>(placement: &'a Placement, name: &'a str) -> impl Iterator<Item = &'a Member> {
    let of_set = |set: &'a SetRecord| {
        let owners = placement.shards().of(SetId(set.set)).filter_map(|(_, shard)| shard.owner);
        let moves = placement.migrations().active().filter(|it| it.plan.shard_id().set.0 == set.set);
        owners.chain(moves.map(|it| it.plan.target)).map(|it| it.incarnation)
    };
    let all: BTreeSet<u64> = sets_of(placement, name).flat_map(of_set).collect();
    all.into_iter().filter_map(|incarnation| placement.members().live(Incarnation(incarnation)))
}

impl Packages {
    /// Returns whether a node can take shards of more sets now, or a recovery has begun again.
    pub(crate) fn advance(&mut self, cx: &mut Context<'_>) -> bool {
        if self.by_name.is_empty() && self.told.1.is_empty() {
            return false;
        }
        self.by_name.retain(|_, ty| ty.tenant.as_ref().is_none_or(|tenant| cx.tenants.check_exists(tenant).is_ok()));
        let (mut misfits, mut has_gained) = (self.misfits(cx), false);
        for (name, ty) in &mut self.by_name {
            misfits.remove(name).into_iter().for_each(|cause| ty.refuse(cause));
            for held in ty.current.iter_mut().chain(&mut ty.staged) {
                held.nodes.retain(|incarnation, _| cx.placement.members().live(Incarnation(*incarnation)).is_some());
            }
            ty.forget_deleted_sets(name, cx.placement);
            while ty.advance(name, cx, &mut has_gained) {}
            ty.note_served(name, cx);
        }
        self.hold_sets(cx);
        let held = self.to_hold(cx.rules);
        for gone in self.told.1.iter().filter(|old| old.is_current && held.iter().all(|new| new.name != old.name)) {
            cx.placement.drop_uploaded(&gone.name);
        }
        for (name, ty) in &self.by_name {
            let Some(current) = &ty.current else { continue };
            let Some(description) = &current.description else { continue };
            let lack = |node| {
                (!current.has_reached(node, &Progress::Loaded)).then(|| current.failure(node).map(str::to_owned))
            };
            has_gained |= cx.placement.carry_uploaded(name, description, lack, cx.index, cx.changes);
            cx.placement.reserve_uploaded(name, ty.tenant.as_deref());
        }
        if held != self.told.1 {
            self.told = (cx.index, held);
            cx.changes.note(cx.index, Part::Tables);
        }
        has_gained
    }

    /// Tells placement which sets must stay where they are, and the groups which of them are closed.
    fn hold_sets(&self, cx: &mut Context<'_>) {
        let (mut fixed, mut holds) = (BTreeSet::new(), BTreeMap::new());
        for (name, ty) in &self.by_name {
            let Some(switch) = ty.switch.as_ref().filter(|switch| switch.phase > TypePhase::Loading) else { continue };
            let is_paused = ty.pauses() && matches!(switch.phase, TypePhase::Converting | TypePhase::Switching);
            for set in sets_of(cx.placement, name) {
                let is_fixed = ty.pauses() && switch.phase < TypePhase::CheckpointAfter && !switch.is_probing();
                fixed.extend(is_fixed.then_some(set.set));
                if let Some(group) = set.group().filter(|_| switch.closes(set, ty.pauses(), cx)) {
                    let hold: &mut Hold = holds.entry(group.to_owned()).or_default();
                    *hold = (*hold).max(if is_paused { Hold::ClientsAndCuts } else { Hold::Clients });
                }
            }
        }
        cx.groups.hold(&holds);
        cx.placement.fix_sets(&fixed);
    }
}

impl Uploaded {
    pub(super) fn pauses(&self) -> bool {
        self.target().and_then(|it| it.description.as_ref()).is_some_and(|it| it.pauses)
    }

    /// Returns whether the switch has entered another phase.
    fn advance(&mut self, name: &str, cx: &mut Context<'_>, recovers: &mut bool) -> bool {
        self.watch_checkpoints(name, cx);
        let Some((switch, target)) = self.switch.as_ref().zip(self.target()) else { return false };
        let ended = (target.ticket, target.version.info.version);
        if let Some(cause) = self.failure(name, cx.placement, cx.groups) {
            self.refuse(cause);
            return false;
        }
        if switch.needs_step(cx.index) || !self.awaited(name, cx.placement, cx.groups).is_empty() {
            return false;
        }
        let (phase, is_dry_run) = (switch.phase, switch.options.dry_run);
        if self.end_probe(name, cx) {
            return true;
        }
        let next = match phase {
            TypePhase::Loading if is_dry_run => None,
            TypePhase::Loading => Some(TypePhase::CheckpointBefore),
            TypePhase::CheckpointBefore if self.pauses() => Some(TypePhase::Converting),
            TypePhase::CheckpointBefore | TypePhase::Converting => Some(TypePhase::Switching),
            TypePhase::Switching => Some(TypePhase::CheckpointAfter),
            _ => None,
        };
        let Some((phase, switch)) = next.zip(self.switch.as_mut()) else {
            (self.switch, self.staged, self.finished) = (None, None, ended);
            return false;
        };
        (switch.phase, switch.since) = (phase, cx.index);
        match phase {
            TypePhase::Converting => {}
            TypePhase::Switching if self.replaces_all_sets() => {}
            TypePhase::Switching => {
                for set in sets_of(cx.placement, name).filter(|set| self.passes_over(set)) {
                    cx.groups.recover_again(cx.index, set);
                    *recovers = true;
                }
                self.make_current(cx.rules);
            }
            _ => sets_of(cx.placement, name).filter_map(SetRecord::group).for_each(|group| cx.groups.want_cut(group)),
        }
        true
    }

    pub(super) fn refuse(&mut self, cause: String) {
        (self.switch, self.refused) = (None, self.staged.take().map(|it| (it.ticket, cause)));
    }

    pub(super) fn make_current(&mut self, rules: Rules) {
        if rules >= Rules::V5 {
            self.extend_past();
        }
        self.current = self.staged.take();
        self.current.iter().flat_map(|it| &it.description).for_each(|it| self.served.give_way_to(it));
        let new = self.current.iter().map(|it| &it.version).find(|it| it.info.version > self.last_version);
        if let Some(version) = new {
            self.last_version = version.info.version;
            self.versions.push(version.clone());
            let expired = self.versions.drain(..self.versions.len().saturating_sub(VERSIONS_KEPT)).collect();
            self.retire(expired);
        }
    }

    /// Why the staged version cannot become current.
    fn failure(&self, name: &str, placement: &Placement, groups: &Groups) -> Option<String> {
        let (staged, switch) = self.staged.as_ref().zip(self.switch.as_ref().filter(|it| !it.is_committed()))?;
        let failed = |member: &Member| Some(format!("node {}: {}", member.name, staged.failure(member.incarnation)?));
        let has_moved = |set: &SetRecord| {
            groups.is_recovering(set)
                || placement.shards().of(SetId(set.set)).any(|(_, it)| it.since_index > switch.since)
        };
        if let Some(set) = sets_of(placement, name).find(|set| self.passes_over(set) && !groups.is_recovering(set)) {
            return Some(format!("set `{}` has recovered meanwhile; put it again", set.name()));
        }
        placement.members().alive().find_map(failed).or_else(|| {
            let mut converted = sets_of(placement, name).filter(|set| !self.passes_over(set));
            let set = converted.find(|set| switch.phase == TypePhase::Converting && has_moved(set))?;
            Some(format!("shards of set `{}` were lost or placed during the conversion; put it again", set.name()))
        })
    }

    /// What keeps the switch in its phase.
    pub(super) fn awaited(&self, name: &str, placement: &Placement, groups: &Groups) -> BTreeSet<String> {
        let Some((switch, target)) = self.switch.as_ref().zip(self.target()) else { return BTreeSet::new() };
        let (nodes, progress): (Vec<_>, _) = match switch.phase {
            TypePhase::Loading | TypePhase::CheckpointBefore => {
                (placement.members().alive().collect(), Progress::Loaded)
            }
            TypePhase::Converting => (participants(placement, name).collect(), Progress::Converted),
            TypePhase::Switching => (participants(placement, name).collect(), Progress::Bound),
            _ => (Vec::new(), Progress::Bound),
        };
        let late = nodes.into_iter().filter(|member| !target.has_reached(member.incarnation, &progress));
        let mut awaited: BTreeSet<String> = late.map(|member| format!("node {}", member.name)).collect();
        awaited.extend((target.description.is_none() && awaited.is_empty()).then(|| "a node".to_owned()));
        awaited.extend(switch.awaited_sets(name, placement, groups));
        let is_before_pause = switch.phase == TypePhase::CheckpointBefore && self.pauses() && !switch.is_probing();
        let stuck = self.stuck_sets(name, placement, groups);
        for set in sets_of(placement, name).filter(|set| match switch.phase {
            TypePhase::CheckpointBefore => !self.passes_over(set),
            phase => phase == TypePhase::CheckpointAfter,
        }) {
            if let Some((group, group_name)) = groups.of(set).zip(set.group()) {
                // A set that no checkpoint holds has not accepted a message yet.
                let is_behind = group.stores(set.set) && group.committed() < switch.since && !switch.abandons(set);
                if is_behind || is_before_pause && (group.is_cutting() || group.is_recovering()) {
                    let checkpoint = if switch.is_probing() { "a trial checkpoint" } else { "a checkpoint" };
                    let step = if group.is_recovering() { "the recovery" } else { checkpoint };
                    let why = ", whose checkpoint cannot be converted (`ringfleet status` says why)";
                    let why = if stuck.contains(&set.set) { why } else { "" };
                    awaited.insert(format!("{step} of group {group_name}{why}"));
                }
            }
            let is_hidden = switch.phase == TypePhase::CheckpointAfter && set.is_announced();
            awaited.extend(is_hidden.then(|| format!("every node's routes to set {}", set.name())));
            let is_moving = || {
                placement.migrations().active().any(|it| it.plan.shard_id().set.0 == set.set)
                    || placement.shards().of(SetId(set.set)).any(|(_, shard)| shard.state == ShardState::Releasing)
            };
            awaited.extend((is_before_pause && is_moving()).then(|| format!("the moves of set {}", set.name())));
        }
        awaited
    }
}
