//! How a set is created, changed, scaled and deleted, and how its pending shards get their workers (C1).
//!
//! A set is bound to one code and one state layout of its type when it is created. Its shards go only to nodes that
//! report both. When the last node with the bound code is gone, and so nothing of the set is resident, it is bound to the code that live
//! nodes report, if they agree; to another layout only when it is applied again. Only nodes that the set's placement allows have a say
//! in that: during a rolling upgrade the others may run another build for long. From `Rules::V2` on, `rollout` admits further builds.

use super::inventory::Inventory;
use super::loads::Loads;
use super::planner;
use super::{Context, Event, Placement, Residence, SetRecord};
use crate::changes::Part;
use crate::outcome::{Outcome, bad, refuse};
use crate::rules::Rules;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{SetId, ShardId, ShardIndex};
use ringfleet_control::{MoveCause, Refusal, RefusalCode, SetChange, SetDefinition, SetState, ShardState, TypeReport};
use std::collections::BTreeMap;

impl Placement {
    /// Adds the set of [`Self::new_set`], with pending shards.
    pub(crate) fn create_set(&mut self, mut record: SetRecord, cx: &mut Context<'_>) {
        record.placement.is_announced = cx.rules >= Rules::V5 && !is_on(Mutant::SetShownEarly);
        let (set, shards) = (record.set, record.definition.shards);
        self.sets.last_id = set;
        self.sets.by_id.insert(set, record);
        cx.note(Part::Set(set));
        for shard in 0..shards {
            self.shards.add(cx.index, ShardId::new(SetId(set), ShardIndex(shard)), cx.changes);
        }
    }

    pub(crate) fn change_set(
        &mut self,
        set: u16,
        definition: &SetDefinition,
        cx: &mut Context<'_>,
    ) -> Result<Outcome, Refusal> {
        let Some(old) = self.sets.get(set).cloned() else { panic!("C1: set {set} was just found") };
        if old.state == SetState::Deleting
            || cx.constraints.group(&old).is_some_and(|it| it.deleting.contains_key(&set))
        {
            let message = format!("set `{}` is being deleted; apply it again when it is gone", old.name());
            return refuse(RefusalCode::SetDeleting, message);
        }
        check_fixed(&old.definition, definition)?;
        let workers = definition.workers.or(old.definition.workers).filter(|_| definition.colocate_with.is_none());
        let mut new = SetRecord { definition: SetDefinition { workers, ..definition.clone() }, ..old.clone() };
        self.rebind(&mut new)?;
        if new == old {
            return Ok(Outcome::Set { set, change: SetChange::Unchanged, index: cx.index });
        }
        let moves_shards = new.bound() != old.bound() || new.definition.nodes != old.definition.nodes;
        let layout = |it: &SetDefinition| (it.device, it.strategy, it.colocate_with.clone());
        let new_policy = layout(definition) != layout(&old.definition);
        self.sets.by_id.insert(set, new);
        let checked = if (moves_shards || new_policy) && self.is_movable(SetId(set)) {
            self.request_rescale(set, cx).map(drop)
        } else if moves_shards {
            self.plan(set, false, "use `scale` with discard_state").map(drop)
        } else {
            Ok(())
        };
        if let Err(refusal) = checked {
            self.sets.by_id.insert(set, old);
            return Err(refusal);
        }
        cx.note(Part::Set(set));
        self.place_pending(cx);
        Ok(Outcome::Set { set, change: SetChange::Changed, index: cx.index })
    }

    /// Binds a set to what the live nodes of its placement report now, where that is possible without touching resident state.
    fn rebind(&self, record: &mut SetRecord) -> Result<(), Refusal> {
        let spec = &record.definition;
        let variants = self.members.variants(&spec.actor_type, &spec.nodes);
        let resident = self.shards.of(SetId(record.set)).any(|(_, shard)| shard.owner.is_some());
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
            return refuse(RefusalCode::LayoutChanged, message);
        }
        let bound =
            |report: &&TypeReport| report.code_hash == record.code_hash && report.layout_hash == record.layout_hash;
        // What is resident runs the bound code, if need be on nodes that a new placement leaves out.
        if resident || variants.is_empty() || variants.iter().any(bound) {
            return Ok(());
        }
        let report = self.members.sole_variant(spec)?;
        record.code_hash = report.code_hash;
        record.layout_hash = report.layout_hash;
        record.layout.clone_from(&report.layout);
        Ok(())
    }

    pub(crate) fn scale_set(
        &mut self,
        name: &str,
        workers: u32,
        discard_state: bool,
        cx: &mut Context<'_>,
    ) -> Result<Outcome, Refusal> {
        if workers == 0 {
            return bad("workers is 0; it must be at least 1");
        }
        let set = self.sets.active(name)?;
        let Some(record) = self.sets.by_id.get_mut(&set) else { panic!("C1: set {set} was just found") };
        if discard_state && record.group().is_some() {
            return bad(format!("set `{name}` is durable and cannot discard its state; scale it without that option"));
        }
        if let Some(other) = &record.definition.colocate_with {
            return bad(format!("set `{name}` uses the workers of `{other}`; scale that set"));
        }
        let before = record.definition.workers.replace(workers);
        let planned = if !discard_state && self.is_movable(SetId(set)) {
            self.request_rescale(set, cx).map(|migrates| (Vec::new(), migrates))
        } else {
            self.plan(set, discard_state, "confirm with --discard-state (discard_state in the API)")
                .map(|releases| (releases, false))
        };
        let (releases, migrates) = match planned {
            Ok(planned) => planned,
            Err(refusal) => {
                if let Some(record) = self.sets.by_id.get_mut(&set) {
                    record.definition.workers = before;
                }
                return Err(refusal);
            }
        };
        for &shard in &releases {
            self.shards.release(cx.index, shard, cx.changes);
        }
        self.place_pending(cx);
        let same = before == Some(workers) && releases.is_empty() && !migrates;
        let change = if same { SetChange::Unchanged } else { SetChange::Changed };
        Ok(Outcome::Set { set, change, index: cx.index })
    }

    pub(crate) fn delete_set(&mut self, name: &str, cx: &mut Context<'_>) -> Result<Outcome, Refusal> {
        let set = match self.sets.active(name) {
            Ok(set) => set,
            Err(refusal) if refusal.code == RefusalCode::SetDeleting => {
                if self.sets.named(name).is_some_and(SetRecord::is_replaced) {
                    let message = format!("set `{name}` is being recreated; delete it when that has ended");
                    return refuse(RefusalCode::SetDeleting, message);
                }
                let set = self.sets.named(name).map_or(0, |record| record.set);
                return Ok(Outcome::Set { set, change: SetChange::Deleting, index: cx.index });
            }
            Err(refusal) => return Err(refusal),
        };
        cx.tell_group(&self.sets[set], Event::Deleted);
        if let Some(record) = self.sets.by_id.get_mut(&set) {
            record.state = SetState::Deleting;
        }
        cx.note(Part::Set(set));
        let shards: Vec<(ShardId, ShardState)> =
            self.shards.of(SetId(set)).map(|(shard, record)| (shard, record.state)).collect();
        for (shard, state) in shards {
            match state {
                ShardState::Pending => self.shards.remove(cx.index, shard, cx.changes),
                ShardState::Resident => self.shards.release(cx.index, shard, cx.changes),
                ShardState::Releasing => {}
            }
        }
        if self.shards.of(SetId(set)).next().is_none() {
            self.sets.emptied(set);
            self.place_pending(cx);
        }
        Ok(Outcome::Set { set, change: SetChange::Deleting, index: cx.index })
    }

    /// Gives every pending shard a worker, where there is one, unless they wait for nodes that join. Called after every
    /// record that may have changed that.
    pub(crate) fn place_pending(&mut self, cx: &mut Context<'_>) {
        if self.gathering.is_some() {
            return;
        }
        if cx.rules >= Rules::V2 {
            self.update_rollouts(cx);
            return self.place_by_policy(cx);
        }
        let active: Vec<u16> =
            self.sets.all().filter(|record| record.state == SetState::Active).map(|record| record.set).collect();
        // Made for the first set that needs it, and kept: hundreds may have lost shards at once.
        let mut loads = None;
        for set in active {
            let pending: Vec<ShardId> = self
                .shards
                .of(SetId(set))
                .filter(|(_, record)| record.state == ShardState::Pending)
                .map(|(shard, _)| shard)
                .collect();
            if pending.is_empty() {
                continue;
            }
            let Some(record) = self.sets.get(set) else { continue };
            let mut counts: BTreeMap<Residence, u32> = BTreeMap::new();
            for (_, owner) in self.shards.resident(SetId(set)) {
                *counts.entry(owner).or_default() += 1;
            }
            let coming = self.shards.of(SetId(set)).filter(|(_, record)| record.state == ShardState::Releasing).count();
            let loads = loads.get_or_insert_with(|| Loads::of(self, false));
            let bound = record.bound();
            let opened = pending.len().min((bound as usize).saturating_sub(counts.len()));
            let mut slots = loads.slots(self, record, opened);
            if slots.is_empty()
                && let Some(record) = self.take_over(set, cx)
            {
                slots = loads.slots(self, &record, opened);
            }
            let placed = planner::place(&slots, &counts, bound, pending.len(), coming);
            for (shard, owner) in pending.into_iter().zip(placed) {
                self.shards.settle(cx.index, shard, owner, cx.changes);
                loads.settle(shard.set, owner);
            }
        }
    }

    /// C10: a set whose code nobody carries any more, as after a rolling upgrade, is bound to that of its nodes, if they agree.
    pub(super) fn take_over(&mut self, set: u16, cx: &mut Context<'_>) -> Option<SetRecord> {
        let old = self.sets.get(set)?;
        let mut new = old.clone();
        self.rebind(&mut new).ok()?;
        if new == *old || new.layout_hash != old.layout_hash {
            return None;
        }
        self.sets.by_id.insert(set, new.clone());
        cx.note(Part::Set(set));
        Some(new)
    }

    /// Which shards a change of the set has to move, where that is agreed; `remedy` says how to agree.
    fn plan(&self, set: u16, discard_state: bool, remedy: &str) -> Result<Vec<ShardId>, Refusal> {
        let Some(record) = self.sets.get(set) else { panic!("C1: set {set} was just found") };
        let resident: Vec<_> = self.shards.resident(SetId(set)).collect();
        let total = self.shards.of(SetId(set)).count();
        let name = record.name();
        let slots = Loads::of(self, true).slots(self, record, total);
        let Some(releases) = planner::releases(&slots, &resident, record.bound(), total) else {
            let message = format!(
                "no {} workers have room for the {total} shards of set `{name}`; allow more, add nodes, or wait for those in quarantine",
                record.bound()
            );
            return refuse(RefusalCode::LimitExceeded, message);
        };
        if !releases.is_empty() && !discard_state {
            let message = format!(
                "{} of {} resident shards of the volatile set `{name}` would move and start empty; {remedy}",
                releases.len(),
                resident.len()
            );
            return refuse(RefusalCode::StateWouldBeLost, message);
        }
        Ok(releases)
    }

    /// Whether the set has resident shards, and all their nodes support live migration.
    fn is_movable(&self, set: SetId) -> bool {
        let mut resident = self.shards.resident(set).peekable();
        resident.peek().is_some() && resident.all(|(_, owner)| self.members.can_migrate(owner))
    }

    /// Asks the leader to migrate a set into its changed worker limit or placement. Returns whether any shard has to move.
    fn request_rescale(&mut self, set: u16, cx: &mut Context<'_>) -> Result<bool, Refusal> {
        let record = &self.sets[set];
        let mut inventory = Inventory::of(cx.planning(self));
        if !inventory.fits(record) {
            let why = inventory.why_no_room(record, true, |_| false);
            return Err(Refusal::new(
                RefusalCode::LimitExceeded,
                format!("the shards of set `{}` would not fit: {why}", record.name()),
            ));
        }
        let moves = !inventory.plan(record, Some(MoveCause::Scale), false).moves.is_empty();
        self.sets.by_id.entry(set).and_modify(|record| {
            record.placement.request = Some((MoveCause::Scale, cx.index));
            record.placement.live = true;
        });
        Ok(moves)
    }
}

fn check_fixed(old: &SetDefinition, new: &SetDefinition) -> Result<(), Refusal> {
    let name = &old.name;
    let differs = |field: &str, old: &dyn std::fmt::Debug, new: &dyn std::fmt::Debug| {
        let message =
            format!("spec.{field} of set `{name}` is {old:?} and cannot become {new:?}; delete the set first");
        refuse(RefusalCode::FieldFixed, message)
    };
    if old.actor_type != new.actor_type {
        return differs("type", &old.actor_type, &new.actor_type);
    }
    if old.keys != new.keys {
        return differs("keys", &old.keys, &new.keys);
    }
    if old.key_type != new.key_type || old.key_columns != new.key_columns {
        return differs("key_type", &old.key_type_text(), &new.key_type_text());
    }
    if old.shards != new.shards {
        return differs("shards", &old.shards, &new.shards);
    }
    if old.durability != new.durability {
        return differs("durability", &old.durability, &new.durability);
    }
    if old.recovery.group() != new.recovery.group() {
        return differs("recovery.group", &old.recovery.group(), &new.recovery.group());
    }
    if old.failures().skips() != new.failures().skips() {
        let change = if new.failures().skips() { "become" } else { "stop being" };
        let message = format!("spec.on_failure of set `{name}` cannot {change} `skip`; delete the set first");
        return refuse(RefusalCode::FieldFixed, message);
    }
    if old.on_failure != new.on_failure {
        return differs("on_failure", &old.on_failure, &new.on_failure);
    }
    Ok(())
}
