//! A deployment: a switch with all that it does to sets, from [`Rules::V5`] on.
//!
//! It changes nothing until one record *commits* it, by entering [`TypePhase::Switching`], and cannot fail afterwards. Before each phase up
//! to that, the state rehearses the rest on a copy of itself. The switch waits for those [`Step`]s, which `state::deployments` takes.

use super::{Context, Packages, Switch, Uploaded, sets_of};
use crate::groups::Groups;
use crate::placement::{Placement, SetRecord};
use crate::rules::Rules;
use ringfleet_abi::SetId;
use ringfleet_control::credentials::Holder;
use ringfleet_control::durability::StoreReport;
use ringfleet_control::packages::{ChangeOptions, Description, PackageVerb, SetParts, TypePhase};
use ringfleet_control::tenants::TENANTS_MAX;
use ringfleet_control::{Refusal, RefusalCode, SetDefinition, SetState};
use std::collections::BTreeSet;

/// The checkpoints that may fail before a deployment is refused. Otherwise it would take effect whenever the store is back.
const FAILED_CUTS_MAX: usize = 3;

record! {
    /// The empty set that takes the place of a recreated one.
    pub(crate) struct Successor {
        pub(crate) old: u16,
        pub(crate) set: SetParts,
        /// That of its group, which may have moved away from the nodes' own.
        pub(crate) store: Option<StoreReport>,
    }
}

record! {
    /// How far a deployment has come with its sets.
    #[derive(Copy, Default)]
    enum Stage {
        #[default]
        Untouched,
        /// The recreated sets are deleted, and their owners release the shards.
        Releasing,
        Done,
    }
}

record! {
    /// What a switch does beside changing the version.
    #[derive(Default)]
    pub(crate) struct Deployment {
        /// The set that is applied with the version.
        set: Option<Box<SetParts>>,
        /// Whether it recreates that set or, without one, all sets of the type.
        recreates: bool,
        /// The operator for whose quota a new set counts.
        pub(crate) by: Option<Holder>,
        /// Whether the groups stay open until a checkpoint has shown that their stores work.
        is_probing: bool,
        /// The checkpoints that have failed while it waited.
        failed_cuts: BTreeSet<u64>,
        /// The recreated sets whose recovery it does not wait for, as a deletion would not.
        abandoned: BTreeSet<u16>,
        /// The record of the last rehearsal that has succeeded.
        rehearsed: u64,
        /// As of that.
        pub(crate) successors: Vec<Successor>,
        stage: Stage,
    }
}

/// What a deployment needs of the whole state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    /// Apply its set, or delete those that it recreates.
    Begin,
    /// Their shards are released: create their successors.
    Finish,
    /// Try both on a copy.
    Rehearse,
}

impl Deployment {
    pub(super) fn new(options: &ChangeOptions) -> Self {
        Self { recreates: options.recreate, ..Self::default() }
    }

    pub(crate) fn definition(&self) -> Option<SetDefinition> {
        self.set.as_deref().map(|(document, policy)| SetDefinition::from_parts(document.clone(), policy.clone()))
    }

    fn names(&self, set: &SetRecord) -> bool {
        self.recreates && self.set.as_ref().is_none_or(|parts| parts.0.metadata.name == set.name())
    }

    /// Whether it recreates this set of its type. One that an operator is deleting must not come back.
    pub(crate) fn recreates(&self, set: &SetRecord, groups: &Groups) -> bool {
        self.names(set) && set.state == SetState::Active && !groups.is_deleting(set)
    }
}

impl Switch {
    pub(super) fn is_committed(&self) -> bool {
        self.phase >= TypePhase::Switching
    }

    pub(super) fn is_probing(&self) -> bool {
        self.deployment.as_ref().is_some_and(|it| it.is_probing)
    }

    pub(super) fn abandons(&self, set: &SetRecord) -> bool {
        self.deployment.as_ref().is_some_and(|it| it.abandoned.contains(&set.set))
    }

    /// Whether the set's group is closed to clients. With `pauses`, the new version converts its states.
    pub(super) fn closes(&self, set: &SetRecord, pauses: bool, cx: &Context<'_>) -> bool {
        let Some(deployment) = &self.deployment else { return pauses || self.options.exact };
        // Only a journal could replay under the wrong version, so a failing store need not close other groups.
        let is_over = self.phase == TypePhase::CheckpointAfter && !cx.groups.has_journal(set, cx.placement);
        let is_final = !self.is_committed() && deployment.recreates(set, cx.groups);
        (pauses || self.options.exact || is_final) && !deployment.is_probing && !is_over
    }

    /// Whether it must not leave its phase in the record `index` before a [`Step`].
    pub(super) fn needs_step(&self, index: u64) -> bool {
        self.deployment
            .as_ref()
            .is_some_and(|it| if self.is_committed() { it.stage != Stage::Done } else { it.rehearsed != index })
    }

    /// The sets that must go first. A version without a conversion cannot become current beside a set of the old one.
    pub(super) fn awaited_sets(&self, name: &str, placement: &Placement, groups: &Groups) -> Vec<String> {
        let Some(deployment) = &self.deployment else { return Vec::new() };
        let is_in_the_way = |set: &&SetRecord| match (self.phase, deployment.stage) {
            (TypePhase::CheckpointBefore, _) => self.options.recreate && !deployment.recreates(set, groups),
            (_, Stage::Releasing) => set.is_replaced() && placement.shards().of(SetId(set.set)).next().is_some(),
            _ => false,
        };
        sets_of(placement, name)
            .filter(is_in_the_way)
            .map(|set| format!("the deletion of set {}", set.name()))
            .collect()
    }
}

impl Uploaded {
    /// Opens the groups again if a checkpoint before the switch has failed, and refuses the switch after several.
    pub(super) fn watch_checkpoints(&mut self, name: &str, cx: &Context<'_>) {
        if self.switch.as_ref().is_none_or(|it| it.phase != TypePhase::CheckpointBefore) {
            return;
        }
        let (pauses, ticket) = (self.pauses(), self.target().map_or(0, |it| it.ticket));
        let awaited = Vec::from_iter(sets_of(cx.placement, name).filter(|set| !self.passes_over(set)));
        let Some(Switch { since, options, deployment: Some(deployment), .. }) = &mut self.switch else {
            return;
        };
        let is_abandoned = |set: &&SetRecord| {
            deployment.recreates(set, cx.groups)
                && cx.groups.is_recovering(set)
                && !cx.groups.has_uncommitted(set, *since, cx.placement, &cx.topics.groups())
        };
        deployment.abandoned = sets_of(cx.placement, name).filter(is_abandoned).map(|set| set.set).collect();
        let mut cause = None;
        for set in awaited.into_iter().filter(|set| !deployment.abandoned.contains(&set.set)) {
            let group = cx.groups.of(set).filter(|group| group.stores(set.set) && group.committed() < *since);
            let Some((group, reason)) = group.and_then(|group| Some((group, group.failure()?))) else { continue };
            deployment.is_probing = true;
            deployment.failed_cuts.extend(group.ended_cut().filter(|cut| *cut >= ticket));
            cause = set.group().map(|group| format!("group {group} cannot take a checkpoint: {reason}"));
        }
        deployment.is_probing &= pauses || options.exact || deployment.recreates;
        if let Some(cause) = cause.filter(|_| deployment.failed_cuts.len() >= FAILED_CUTS_MAX) {
            self.refuse(cause);
        }
    }

    /// The stores work: closes the groups for the checkpoint that counts. Returns whether they were open.
    pub(super) fn end_probe(&mut self, name: &str, cx: &mut Context<'_>) -> bool {
        let Some(Switch { phase: TypePhase::CheckpointBefore, since, deployment: Some(deployment), .. }) =
            &mut self.switch
        else {
            return false;
        };
        if !std::mem::take(&mut deployment.is_probing) {
            return false;
        }
        *since = cx.index;
        for group in BTreeSet::from_iter(sets_of(cx.placement, name).filter_map(SetRecord::group)) {
            cx.groups.want_cut(group);
            cx.groups.spare(group, 1);
        }
        true
    }

    /// Whether all sets are recreated, so that the old version must stay until their shards are released.
    pub(super) fn replaces_all_sets(&self) -> bool {
        let has_successors = |switch: &Switch| switch.deployment.as_ref().is_some_and(|it| !it.successors.is_empty());
        self.switch.as_ref().is_some_and(|switch| switch.options.recreate && has_successors(switch))
    }

    fn deployment_mut(&mut self) -> Option<&mut Deployment> {
        self.switch.as_mut()?.deployment.as_mut()
    }
}

impl Packages {
    /// Begins the switch of `change`, together with `set`.
    pub(super) fn deploy(
        &mut self,
        change: &PackageVerb,
        set: Option<&SetParts>,
        cx: &Context<'_>,
    ) -> Result<(), Refusal> {
        let bad = |message: String| Err(Refusal::new(RefusalCode::BadRequest, message));
        let Some((name, options)) = change.switch() else {
            return bad("only a put or a rollback can be deployed".to_owned());
        };
        if options.allow_tenants.len() > TENANTS_MAX || options.allow_tenants.iter().any(|it| it.len() > 255) {
            return bad(format!("at most {TENANTS_MAX} tenants can be named, with at most 255 bytes each"));
        }
        let deployment = Deployment { set: set.cloned().map(Box::new), is_probing: true, ..Deployment::new(options) };
        if let Some(definition) = deployment.definition() {
            crate::validate::definition(cx.rules, &definition)?;
            if definition.actor_type != name {
                return bad(format!("set `{}` has another type than the package", definition.name));
            }
            self.check_tenant(&definition)?;
        }
        // A set that stays needs the conversion, so the switch is then an ordinary one.
        let mut switch = change.clone();
        if let Some(options) = switch.options_mut() {
            options.recreate &= sets_of(cx.placement, name).all(|set| deployment.names(set));
        }
        let mut next = self.clone();
        next.requested(&switch, cx)?;
        let Some(ty) = next.by_name.get_mut(name) else { return Ok(()) };
        let [old, new] = [&ty.current, &ty.staged].map(|held| held.as_ref().map(|it| &it.version.package));
        let changed = sets_of(cx.placement, name).filter(|set| old != new || deployment.names(set));
        change.check_consent(changed.map(SetRecord::name))?;
        ty.switch.iter_mut().for_each(|switch| switch.deployment = Some(deployment.clone()));
        *self = next;
        Ok(())
    }

    /// Ends the switch with this ticket, if it still waits for the checkpoints before it.
    pub(super) fn cancel(&mut self, name: &str, ticket: u64, cx: &Context<'_>) {
        let is_waiting = |ty: &&mut Uploaded| {
            ty.staged.as_ref().is_some_and(|it| it.ticket == ticket)
                && ty.switch.as_ref().is_some_and(|it| it.phase == TypePhase::CheckpointBefore)
        };
        if let Some(ty) = self.by_name.get_mut(name).filter(is_waiting) {
            let awaited = ty.awaited(name, cx.placement, cx.groups);
            let awaited = crate::names::list(awaited.iter().map(String::as_str).collect());
            ty.refuse(format!(
                "it has waited too long for {awaited}; look for a problem in `ringfleet status`, or allow more time with --deadline"
            ));
        }
    }

    /// The switch of this type is `by`'s.
    pub(crate) fn requested_by(&mut self, name: &str, by: &Holder) {
        if let Some(deployment) = self.by_name.get_mut(name).and_then(Uploaded::deployment_mut) {
            deployment.by = Some(by.clone());
        }
    }

    pub(crate) fn deployment(&self, name: &str) -> Option<&Deployment> {
        self.by_name.get(name)?.switch.as_ref()?.deployment.as_ref()
    }

    /// That of the version that a switch leads to.
    pub(crate) fn next_description(&self, name: &str) -> Option<&Description> {
        self.by_name.get(name)?.target()?.description.as_ref()
    }

    /// The next step in the record `index`, and its type. Rehearsals come last, so that each sees all that is committed.
    pub(crate) fn due_step(&self, index: u64, placement: &Placement, groups: &Groups) -> Option<(Step, String)> {
        let due = self.by_name.iter().filter_map(|(name, ty)| {
            let switch = ty.switch.as_ref().filter(|switch| switch.needs_step(index))?;
            let (step, is_due) = match switch.deployment.as_ref()?.stage {
                _ if !switch.is_committed() => (Step::Rehearse, ty.awaited(name, placement, groups).is_empty()),
                Stage::Untouched => (Step::Begin, true),
                _ => (Step::Finish, switch.awaited_sets(name, placement, groups).is_empty()),
            };
            is_due.then(|| (step, name.clone()))
        });
        due.min()
    }

    /// Takes the outcome of the rehearsal in the record `index`.
    pub(crate) fn rehearsed(&mut self, name: &str, index: u64, outcome: Result<Vec<Successor>, Refusal>) {
        let Some(ty) = self.by_name.get_mut(name) else { return };
        match (outcome, ty.deployment_mut()) {
            (Ok(successors), Some(deployment)) => (deployment.rehearsed, deployment.successors) = (index, successors),
            (Ok(_), None) => {}
            (Err(refusal), _) => ty.refuse(refusal.message),
        }
    }

    /// Skips the phases before the commit, in a rehearsal.
    pub(crate) fn commit_at_once(&mut self, name: &str) {
        let Some(ty) = self.by_name.get_mut(name) else { return };
        ty.switch.iter_mut().for_each(|switch| switch.phase = TypePhase::Switching);
        if !ty.replaces_all_sets() {
            ty.make_current(Rules::V5);
        }
    }

    /// The recreated sets have no shard left, so nothing needs the old version.
    pub(crate) fn sets_released(&mut self, name: &str) {
        self.by_name
            .get_mut(name)
            .filter(|ty| ty.staged.is_some())
            .into_iter()
            .for_each(|ty| ty.make_current(Rules::V5));
    }

    /// Returns what the step works on.
    pub(crate) fn step_taken(&mut self, name: &str, step: Step) -> Deployment {
        let Some(deployment) = self.by_name.get_mut(name).and_then(Uploaded::deployment_mut) else {
            return Deployment::default();
        };
        let releases = step == Step::Begin && !deployment.successors.is_empty();
        deployment.stage = if releases { Stage::Releasing } else { Stage::Done };
        deployment.clone()
    }
}
