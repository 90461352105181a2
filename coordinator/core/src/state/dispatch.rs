//! Dispatch from the state to its parts.
//!
//! Each part owns its state and never sees [`ClusterState`]. A `with_*` method lends it a context of the parts below it, and of values
//! from those above. A command that concerns several parts is sequenced here, and that order is part of the [`Rules`].

use super::ClusterState;
use crate::changes::Part;
use crate::command::{Command, CommandBody};
use crate::groups::{GroupCommand, Groups, Scheduler};
use crate::outcome::Outcome;
use crate::packages::PackageCommand;
use crate::placement::{Balancer, Constraints, Join, MemberState, Placement, PlacementCommand, Planning, SetRecord};
use crate::rules::Rules;
use crate::security::{Growth, Security, SecurityCommand};
use crate::tables::{TableCommand, Tables};
use crate::topics::Topics;
use crate::upkeep::Upkeep;
use crate::{groups, placement, security, tables, topics};
use ringfleet_control::credentials::Holder;
use ringfleet_control::durability::{GroupEvent, RestoreRequest, StoreReport};
use ringfleet_control::identity::Lineage;
use ringfleet_control::packages::PackageVerb;
use ringfleet_control::tenants::{TenantChange, tenant_of};
use ringfleet_control::topics::TopicVerb;
use ringfleet_control::{Refusal, RefusalCode, SetChange, SetDefinition};

impl ClusterState {
    pub(super) fn execute_audited(&mut self, index: u64, command: &Command) -> Outcome {
        let Some(origin) = &command.origin else { return self.execute(index, &command.body) };
        self.request_ms = if self.rules >= Rules::V4 { origin.time_ms } else { 0 };
        // C11: the revocation may have entered the log after the request was admitted.
        let outcome = if self.credential_view().is_revoked(&origin.by) {
            Outcome::refused(RefusalCode::NotAllowed, origin.by.revoked())
        } else {
            self.execute_for(index, &command.body, &origin.by.holder).into()
        };
        self.request_ms = 0;
        self.security.record(origin, &outcome, command.body == CommandBody::Security(SecurityCommand::Started));
        outcome
    }

    /// Executes what `by` has asked for, within the quota of the operator for whom a set counts.
    fn execute_for(&mut self, index: u64, body: &CommandBody, by: &Holder) -> Result<Outcome, Refusal> {
        let creator = match body.definition() {
            Some(definition) => self.security.tenants().check_creator_quota(&definition, by, &self.placement)?,
            None => None,
        };
        let outcome = self.execute(index, body);
        if let (Some(creator), &Outcome::Set { set, change: SetChange::Created, .. }) = (creator, &outcome) {
            self.security.tenants_mut().set_created(set, creator);
        }
        if let CommandBody::Package(PackageCommand::Requested(PackageVerb::Deploy { change, .. })) = body
            && let (Some((name, _)), Outcome::Requested { .. }) = (change.switch(), &outcome)
        {
            self.packages.requested_by(name, by);
        }
        Ok(outcome)
    }

    fn execute(&mut self, index: u64, body: &CommandBody) -> Outcome {
        let groups_before = self.groups.views();
        let outcome = self.dispatch(index, body);
        self.sweep(index);
        if self.groups.views() != groups_before {
            self.changes.note(index, Part::Groups);
        }
        outcome.into()
    }

    fn dispatch(&mut self, index: u64, body: &CommandBody) -> Result<Outcome, Refusal> {
        match body {
            CommandBody::InitCluster { cluster, lease_ms } => self.init_cluster(cluster, *lease_ms),
            CommandBody::SetRules { rules } => {
                // A node says what it implements with each watch, so those that are waiting must end.
                if *rules > self.rules.max(Rules::V4) && self.placement.members().alive().next().is_some() {
                    self.changes.note(index, Part::Tables);
                }
                // There is no way back.
                self.rules = self.rules.max(*rules);
                Ok(Outcome::Done)
            }
            CommandBody::Join { .. } => self.join(index, &body.join(self.rules).expect("the command is a join")),
            CommandBody::MembersLost { incarnations } => Ok(self.members_gone(index, incarnations, MemberState::Lost)),
            CommandBody::Leave { incarnation } => Ok(self.members_gone(index, &[*incarnation], MemberState::Left)),
            CommandBody::PlacePending => Ok(self.with_placement(index, Placement::end_gathering)),
            CommandBody::Quarantine { incarnation, offset_ms } => {
                Ok(self.with_placement(index, |placement, cx| placement.quarantine(*incarnation, *offset_ms, cx)))
            }
            &CommandBody::DeviceChanged { incarnation, device, generation, up } => {
                if self.with_placement(index, |it, cx| it.device_changed(incarnation, device, generation, up, cx))? {
                    self.with_placement(index, Placement::place_pending);
                }
                Ok(Outcome::Done)
            }
            CommandBody::ApplySet { .. } | CommandBody::ApplySetWithPolicy { .. } => {
                let definition = body.definition().expect("the command applies a set");
                let definition = SetDefinition { lineage: self.lineage_of(index, &definition), ..definition };
                self.apply_set(index, &definition, Growth::WithinQuota)
            }
            CommandBody::ScaleSet { set, workers, discard_state } => {
                self.with_placement(index, |placement, cx| placement.scale_set(set, *workers, *discard_state, cx))
            }
            CommandBody::DeleteSet { set } => self.with_placement(index, |placement, cx| placement.delete_set(set, cx)),
            CommandBody::ShardsReleased { incarnation, shards } => {
                self.with_placement(index, |placement, cx| placement.shards_released(*incarnation, shards, cx))
            }
            CommandBody::Placement(command) => {
                let outcome = self.with_placement(index, |placement, cx| placement.execute(command, cx));
                if matches!(command, PlacementCommand::ShardsFailed { .. }) {
                    self.with_placement(index, Placement::place_pending);
                }
                outcome
            }
            CommandBody::Group(command) => self.execute_group(index, command),
            CommandBody::Table(command) => self.execute_table(index, command),
            CommandBody::Package(command) => self.execute_package(index, command),
            CommandBody::Topic(verb) => self.execute_topic(index, verb),
            CommandBody::Security(command) => self.execute_security(index, command),
            CommandBody::Upkeep(report) => {
                self.with_upkeep(index, |upkeep, cx| upkeep.reported(report, cx));
                Ok(Outcome::Done)
            }
            CommandBody::Import(step) => self.import(index, step),
            CommandBody::OpenSession { role, name, by_name } => self.security.open_session(*role, name, *by_name),
            CommandBody::KeepSession { session } => self.security.keep_session(*session),
            CommandBody::CloseSession { session } => Ok(self.security.close_session(*session)),
        }
    }

    /// What follows from a record, whatever its command was.
    fn sweep(&mut self, index: u64) {
        for set in self.groups.due_deletions(&self.placement, &self.topics.groups()) {
            let deleted = self.with_placement(index, |placement, cx| placement.delete_set(&set, cx));
            assert!(deleted.is_ok(), "C5: the sets of a group are active");
        }
        self.settle_placement(index);
        self.security.tenants_mut().sweep(self.placement.sets());
        self.advance_packages(index);
        self.with_tables(index, Tables::advance);
        self.with_groups(index, Groups::advance);
        for (group, sets, [store, prefix], cut) in self.groups.new_cuts(index) {
            cut.tables = self.tables.read_by(sets, &self.placement);
            cut.packages = self.packages.used_by(sets, &self.placement);
            cut.topics = self.topics.at_cut(group, store, prefix);
        }
        self.security.tenants_mut().attach_awaited(index, self.placement.sets(), &mut self.changes);
        self.with_upkeep(index, Upkeep::advance);
    }

    /// What follows for rollouts, recoveries, migrations and announcements when sets or shards have changed.
    pub(super) fn settle_placement(&mut self, index: u64) {
        // A commit may close the old build to migrations, and a migration that ends releases its layout.
        self.with_placement(index, Placement::update_rollouts);
        self.with_groups(index, Groups::fence);
        self.with_placement(index, Placement::sweep_migrations);
        self.with_placement(index, Placement::sweep_announcements);
        self.with_groups(index, Groups::fence);
        self.with_placement(index, Placement::update_rollouts);
    }

    /// Runs steps that may be refused after the first has changed the state, and then changes nothing.
    pub(super) fn atomically<T>(&mut self, steps: impl FnOnce(&mut Self) -> Result<T, Refusal>) -> Result<T, Refusal> {
        let mut next = self.clone();
        let result = steps(&mut next)?;
        *self = next;
        Ok(result)
    }

    // ---- placement ----

    /// The groups hear of lost shards only when `call` has returned. So those shards are placed again by a second call, whose
    /// constraints say which groups are recovering now.
    pub(super) fn with_placement<T>(
        &mut self,
        index: u64,
        call: impl FnOnce(&mut Placement, &mut placement::Context<'_>) -> T,
    ) -> T {
        let (groups, tables) = (self.groups.constraints(), self.tables.constraints());
        let constraints = Constraints { groups, tables, tenants: self.security.tenants().constraints() };
        let (rules, changes) = (self.rules, &mut self.changes);
        let mut cx = placement::Context { index, rules, changes, constraints: &constraints, events: Vec::new() };
        let result = call(&mut self.placement, &mut cx);
        cx.events.into_iter().for_each(|(set, event)| self.groups.handle(index, set, event));
        result
    }

    pub(super) fn constraints(&self) -> Constraints<'_> {
        let (groups, tables) = (self.groups.constraints(), self.tables.constraints());
        Constraints { groups, tables, tenants: self.security.tenants().constraints() }
    }

    fn join(&mut self, index: u64, join: &Join<'_>) -> Result<Outcome, Refusal> {
        if let Some(repeated) = self.placement.check_join(join, self.rules)? {
            return Ok(repeated);
        }
        self.security.check_join(join, self.placement.sets())?;
        self.packages.check_join(join.name, &join.types, join.is_upgraded)?;
        self.packages.check_follows_histories(join.name, join.rules)?;
        self.packages.check_messages_of_node((join.name, &join.types), (join.rules, self.rules), self.network())?;
        let retired = self.packages.retired_after_join(&join.types, self.rules, &self.placement)?;
        let joined = self.with_placement(index, |placement, cx| placement.admit(join, cx))?;
        self.packages.set_retired(retired);
        self.placement.declare_tables(join, self.rules);
        self.with_placement(index, Placement::gather);
        Ok(joined)
    }

    fn members_gone(&mut self, index: u64, incarnations: &[u64], state: MemberState) -> Outcome {
        if self.with_placement(index, |placement, cx| placement.members_gone(incarnations, state, cx)) {
            self.with_placement(index, Placement::place_pending);
            self.placement.forget_gone();
        }
        Outcome::Done
    }

    /// That of the set of this name, or one for a new set. Older nodes would ignore it, so beside them a set gets none unless its tenant needs it.
    pub(super) fn lineage_of(&self, index: u64, definition: &SetDefinition) -> Lineage {
        if let Some(known) = self.placement.sets().named(&definition.name) {
            return known.definition.lineage;
        }
        let (members, tenant) = (self.placement.members(), self.security.tenants().id_of(&definition.tenant));
        if tenant == 0 && !members.are_upgraded(self.rules) {
            return Lineage::default();
        }
        Lineage { tenant, set: members.unique(index, self.request_ms).max(1) }
    }

    pub(super) fn apply_set(
        &mut self,
        index: u64,
        definition: &SetDefinition,
        growth: Growth,
    ) -> Result<Outcome, Refusal> {
        let outcome = self.declare_set(index, definition, growth)?;
        if matches!(outcome, Outcome::Set { change: SetChange::Created, .. }) {
            self.with_placement(index, Placement::place_pending);
        }
        Ok(outcome)
    }

    /// [`Self::apply_set`], but the shards of a new set stay pending.
    fn declare_set(&mut self, index: u64, definition: &SetDefinition, growth: Growth) -> Result<Outcome, Refusal> {
        self.placement.check_definition(definition, self.rules)?;
        self.security.tenants().check_set_quota(definition, growth, &self.placement, &self.tables.sizes())?;
        let known = self.placement.sets().named(&definition.name).map(|it| (it.set, it.definition.max_actors));
        let outcome = match known {
            Some((set, _)) => self.with_placement(index, |placement, cx| placement.change_set(set, definition, cx)),
            None => self.create_set(index, definition),
        }?;
        let has_new_lineage = known.is_none() && !definition.lineage.is_default();
        if has_new_lineage || definition.max_actors != known.and_then(|(_, max_actors)| max_actors) {
            self.security.tenants_mut().borders_changed(index, &mut self.changes);
        }
        Ok(outcome)
    }

    fn create_set(&mut self, index: u64, definition: &SetDefinition) -> Result<Outcome, Refusal> {
        self.packages.check_set(definition)?;
        self.packages.check_messages_of_set(definition, (index, self.rules), self.network())?;
        let record = self.placement.new_set(index, definition, self.rules)?;
        let (set, store) = (record.set, self.groups.store_for(definition, self.placement.members())?);
        self.add_set(index, record, store);
        Ok(Outcome::Set { set, change: SetChange::Created, index })
    }

    /// Adds a set that has passed its checks, with pending shards. A durable one has a `store`.
    pub(super) fn add_set(&mut self, index: u64, record: SetRecord, store: Option<StoreReport>) {
        let (set, has_topics) = (record.set, self.topics.groups().contains(record.definition.recovery.group()));
        if self.rules >= Rules::V4 {
            self.placement.forget_migrations(|name| name == record.name());
        }
        self.with_placement(index, |placement, cx| placement.create_set(record, cx));
        if let Some(store) = store {
            self.with_groups(index, |groups, cx| groups.join(set, store, has_topics, cx));
        }
    }

    // ---- groups ----

    pub(super) fn with_groups<T>(
        &mut self,
        index: u64,
        call: impl FnOnce(&mut Groups, &mut groups::Context<'_>) -> T,
    ) -> T {
        let Self { rules, cluster, changes, placement, .. } = self;
        call(&mut self.groups, &mut groups::Context { index, rules: *rules, cluster, changes, placement })
    }

    fn execute_group(&mut self, index: u64, command: &GroupCommand) -> Result<Outcome, Refusal> {
        match command {
            GroupCommand::Reported { incarnation, group, event } => {
                self.group_reported(index, *incarnation, group, event)
            }
            GroupCommand::Checkpoint { group } => return self.groups.request_checkpoint(index, group),
            GroupCommand::Restore(request) => return self.atomically(|next| next.restore(index, request)),
            GroupCommand::Move { group, to } => {
                return self.groups.begin_move(index, group, to).inspect(|_| self.upkeep.retry(&to.id));
            }
            GroupCommand::Delete { set } => return self.commit_and_delete(index, set),
            GroupCommand::Due { group, after } => self.groups.checkpoint_due(group, *after),
            GroupCommand::TimedOut { group, checkpoint } => self.groups.checkpoint_timed_out(index, group, *checkpoint),
            GroupCommand::Evacuate { group, incarnation } => {
                if self.groups.may_evacuate(
                    group,
                    *incarnation,
                    Planning::new(&self.placement, &self.constraints()),
                    self.rules,
                ) {
                    self.with_groups(index, |groups, cx| groups.evacuate(group, *incarnation, cx));
                }
            }
        }
        Ok(Outcome::Done)
    }

    fn commit_and_delete(&mut self, index: u64, name: &str) -> Result<Outcome, Refusal> {
        match self.placement.sets().named(name) {
            Some(set) if self.groups.has_uncommitted(set, index, &self.placement, &self.topics.groups()) => {
                self.groups.begin_deletion(index, set);
                Ok(Outcome::Set { set: set.set, change: SetChange::Deleting, index })
            }
            _ => self.with_placement(index, |placement, cx| placement.delete_set(name, cx)),
        }
    }

    fn group_reported(&mut self, index: u64, incarnation: u64, group: &str, event: &GroupEvent) {
        match event {
            GroupEvent::Opened { store } => {
                if self.groups.has_store(store) {
                    self.with_placement(index, |placement, cx| placement.store_opened(incarnation, store, cx));
                }
            }
            GroupEvent::Published { prefix, recovery, moving_cut, segments } => {
                let known = segments.iter().copied().filter(|&(folder, _)| self.topics.has_folder(group, folder));
                self.groups.stage((incarnation, group), (prefix, *recovery), *moving_cut, known);
            }
            _ => {
                let committed = self.with_groups(index, |groups, cx| groups.reported(incarnation, group, event, cx));
                if let (Some(committed), GroupEvent::Completed { firsts, .. }) = (committed, event) {
                    self.with_topics(index, |topics, cx| topics.commit(committed, firsts, cx));
                }
            }
        }
    }

    /// Creates the sets of a checkpoint, and rolls their new group back to it. Run it [atomically](Self::atomically).
    fn restore(&mut self, index: u64, request: &RestoreRequest) -> Result<Outcome, Refusal> {
        let group = self.groups.check_restore(request, self.placement.sets())?;
        let mut ids = Vec::new();
        // Lowering a quota removes no set, so it must not keep one from coming back either.
        let growth = if self.rules >= Rules::V4 { Growth::Any } else { Growth::WithinQuota };
        // The shards of announced sets are placed when those are shown.
        let create = if self.rules >= Rules::V5 { Self::declare_set } else { Self::apply_set };
        for (old, definition) in groups::in_creation_order(&request.sets) {
            create(self, index, &definition, growth).map_err(|refusal| {
                Refusal::new(refusal.code, format!("set `{}`: {}", definition.name, refusal.message))
            })?;
            ids.push((old, self.placement.sets().last_id()));
        }
        self.groups.restore(index, &group, request, ids)?;
        Ok(Outcome::Requested { index })
    }

    // ---- tables ----

    fn with_tables<T>(&mut self, index: u64, call: impl FnOnce(&mut Tables, &mut tables::Context<'_>) -> T) -> T {
        let Self { changes, placement, groups, security, .. } = self;
        let mut cx = tables::Context { index, changes, placement, groups, tenants: security.tenants() };
        call(&mut self.tables, &mut cx)
    }

    fn execute_table(&mut self, index: u64, command: &TableCommand) -> Result<Outcome, Refusal> {
        match command {
            TableCommand::Requested(verb) => {
                self.with_tables(index, |tables, cx| tables.requested(verb, cx))?;
                Ok(Outcome::Requested { index })
            }
            TableCommand::Reported { incarnation, report } => {
                if let Some(has_gained) = self.tables.reported(*incarnation, report, &mut self.placement) {
                    if has_gained {
                        self.placement.capacity_added(index);
                    }
                    self.with_placement(index, Placement::place_pending);
                }
                Ok(Outcome::Done)
            }
        }
    }

    // ---- topics ----

    fn with_topics<T>(&mut self, index: u64, call: impl FnOnce(&mut Topics, &mut topics::Context<'_>) -> T) -> T {
        let rules = self.rules();
        let Self { request_ms, changes, placement, groups, security, .. } = self;
        let (request_ms, members) = (*request_ms, placement.members());
        let mut cx =
            topics::Context { index, rules, request_ms, changes, members, groups, tenants: security.tenants() };
        call(&mut self.topics, &mut cx)
    }

    fn execute_topic(&mut self, index: u64, verb: &TopicVerb) -> Result<Outcome, Refusal> {
        let execute = |state: &mut Self| state.with_topics(index, |topics, cx| topics.execute(verb, cx));
        match verb {
            TopicVerb::Restore { request, .. } => {
                self.atomically(|next| execute(next).and_then(|_| next.restore(index, request)))
            }
            _ => execute(self),
        }
    }

    // ---- security ----

    pub(super) fn with_security<T>(
        &mut self,
        index: u64,
        call: impl FnOnce(&mut Security, &mut security::Context<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let Self { rules, request_ms, changes, placement, tables, topics, security, .. } = self;
        let (reserved, names) =
            (security.tenants().reservations().clone(), topics.names().chain(tables.names()).collect());
        let mut cx = security::Context { index, rules: *rules, request_ms: *request_ms, changes, placement, names };
        let result = call(security, &mut cx)?;
        if *security.tenants().reservations() != reserved {
            self.with_placement(index, Placement::reservations_changed);
        }
        Ok(result)
    }

    fn execute_security(&mut self, index: u64, command: &SecurityCommand) -> Result<Outcome, Refusal> {
        if let SecurityCommand::Tenant(TenantChange::Grant { set, to, is_granted: true }) = command {
            self.packages.check_messages_of_guest((set, to), self.rules, self.network())?;
        }
        let outcome = self.with_security(index, |security, cx| security.execute(command, cx))?;
        if self.rules >= Rules::V4 {
            let tenants = self.security.tenants();
            self.placement.forget_migrations(|name| tenants.check_exists(tenant_of(name)).is_err());
        }
        self.topics.tenants_changed(self.security.tenants());
        Ok(outcome)
    }
}

impl Balancer {
    /// The next command to propose, if any. Call it again after every change of the state, and several times a second.
    pub fn next(&mut self, state: &ClusterState, now_ns: u64) -> Option<PlacementCommand> {
        self.propose(Planning::new(&state.placement, &state.constraints()), state.rules, state.applied_index, now_ns)
    }
}

impl Scheduler {
    /// The commands to propose now. Call it several times a second.
    pub fn next(&mut self, state: &ClusterState, now_ns: u64) -> Vec<GroupCommand> {
        self.propose(&state.groups, Planning::new(&state.placement, &state.constraints()), state.rules, now_ns)
    }
}
