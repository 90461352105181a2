//! Random operators, nodes and a leader. They mostly follow the protocols, so that histories get far, and sometimes do not.
//!
//! Any change to what is drawn here changes the recorded digests.

mod packages;

use super::Replica;
use crate::groups::{GroupCommand, Scheduler};
use crate::placement::{Balancer, PlacementCommand};
use crate::tables::TableCommand;
use crate::tests::helpers::{TYPES, devices, document, report};
use crate::{ClusterState, Command, CommandBody, Outcome, Rules, SecurityCommand};
use ringfleet_abi::hash::fnv1a32;
use ringfleet_control::audit::{Origin, Refused};
use ringfleet_control::backup::{Import, ImportStep};
use ringfleet_control::credentials::{Credential, CredentialChange, Holder, Revocation};
use ringfleet_control::document::{FailurePolicy, OnFailure};
use ringfleet_control::durability::{
    CheckpointManifest, CheckpointRef, GroupEvent, GroupView, PartRef, RestoreRequest, StoreReport,
};
use ringfleet_control::tables::{TableReport, TableSchema, TableShape, TableVerb, TableVersion, TypeTables};
use ringfleet_control::tenants::{Quota, TenantChange, TenantSpec, full_name, tenant_of};
use ringfleet_control::topics::{Segment, SegmentId, TopicSpec, TopicVerb};
use ringfleet_control::upkeep::{Job, Transfer, TransferFailure, UpkeepReport};
use ringfleet_control::{
    CoordinatorView, CordonMode, Destination, DeviceChoice, DeviceKind, Durability, KeyType, Keys, MigrationEvent,
    MigrationPhase, MigrationReport, NodeProfile, PlacementPolicy, RebalanceMode, Refusal, RefusalCode, Released, Role,
    SetUsage, ShardState, Strategy, TopicReport, TypeReport, Usage,
};
use std::collections::BTreeMap;

const NODES: [&str; 5] = ["n0", "n1", "n2", "n3", "n4"];
const SETS: [&str; 7] = ["a", "b", "c", "d", "e", "shop/a", "shop/b"];
const WIDE_TYPE: &str = "wave";
const SECOND_NS: u64 = 1_000_000_000;
const RULES_4_SEED_MIN: u64 = 400;
pub const RULES_5_SEED_MIN: u64 = 801;

/// SplitMix64. The digests must not depend on the version of a library.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn one_in(&mut self, cases: u64) -> bool {
        self.below(cases) == 0
    }

    fn any<T>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let mut items = Vec::from_iter(items);
        (!items.is_empty()).then(|| items.swap_remove(self.below(items.len() as u64) as usize))
    }

    fn pick<T, const N: usize>(&mut self, items: [T; N]) -> T {
        self.any(items).unwrap()
    }

    /// One of `items` in one of so many cases.
    fn rarely<T, const N: usize>(&mut self, cases: u64, items: [T; N]) -> Option<T> {
        self.one_in(cases).then(|| self.pick(items))
    }
}

fn store(id: &str) -> StoreReport {
    StoreReport { id: id.into(), location: format!("/stores/{id}") }
}

pub struct History {
    pub replica: Replica,
    rng: Rng,
    /// The records from which rules 2, 3 and 4 are proposed.
    upgrades: [u64; 4],
    balancer: Balancer,
    scheduler: Scheduler,
    now_ns: u64,
    /// The last checkpoint, with its store.
    checkpoint: Option<(String, CheckpointManifest)>,
    /// The last command with an operation id, for a retry.
    last: Option<Command>,
    /// By incarnation, whether it joined as a node of this release under rules 3.
    is_current: BTreeMap<u64, bool>,
}

/// Each action with its weight, and the rules that it needs. An action that finds nothing to act on returns `None`.
type Action = (u64, Rules, fn(&mut History) -> Option<()>);

const ACTIONS: &[Action] = &[
    (10, Rules::V1, History::join),
    (4, Rules::V1, History::disturb_node),
    (8, Rules::V1, History::apply_set),
    (4, Rules::V1, History::change_set),
    (6, Rules::V1, History::release),
    (2, Rules::V1, History::use_session),
    (1, Rules::V1, History::repeat),
    (12, Rules::V1, History::lead),
    (6, Rules::V2, History::request_placement),
    (14, Rules::V2, History::migrate),
    (18, Rules::V2, History::advance_group),
    (5, Rules::V2, History::disturb_group),
    (1, Rules::V2, History::restore),
    (1, Rules::V3, History::evacuate),
    (4, Rules::V3, History::request_table),
    (8, Rules::V3, History::load_tables),
    (7, Rules::V3, History::use_topic),
    (3, Rules::V3, History::change_credential),
    (4, Rules::V3, History::change_tenant),
    (2, Rules::V4, History::upgrade_node),
    (2, Rules::V4, History::replace_tenant),
    (3, Rules::V4, History::do_job),
    (1, Rules::V4, History::import),
    (3, Rules::V4, History::request_package),
    (6, Rules::V4, History::load_packages),
    (4, Rules::V5, History::deploy),
    (3, Rules::V5, History::announce_rules),
    (2, Rules::V5, History::convert_checkpoint),
    (3, Rules::V5, History::route_sets),
];

impl History {
    /// One history in three goes through the upgrades slowly. Those of seeds below [`RULES_4_SEED_MIN`] stay at rules 3,
    /// and those below [`RULES_5_SEED_MIN`] at rules 4.
    pub fn new(seed: u64, replica: Replica) -> Self {
        let upgrades = match (seed, seed.is_multiple_of(3)) {
            (RULES_5_SEED_MIN.., true) => [50, 100, 200, 700],
            (RULES_5_SEED_MIN.., false) => [0; 4],
            (RULES_4_SEED_MIN.., true) => [100, 200, 700, u64::MAX],
            (RULES_4_SEED_MIN.., false) => [0, 0, 0, u64::MAX],
            (_, true) => [250, 600, u64::MAX, u64::MAX],
            (_, false) => [0, 0, u64::MAX, u64::MAX],
        };
        let balancer = Balancer::as_released();
        let (scheduler, is_current) = Default::default();
        let (rng, checkpoint, last) = (Rng(seed), None, None);
        let mut history = Self { replica, rng, upgrades, balancer, scheduler, now_ns: 0, checkpoint, last, is_current };
        history.run(CommandBody::InitCluster { cluster: "test".into(), lease_ms: 3000 });
        history
    }

    pub fn step(&mut self) {
        let due = [Rules::V2, Rules::V3, Rules::V4, Rules::V5].into_iter().zip(self.upgrades);
        if let Some((rules, _)) =
            due.rev().find(|&(rules, at)| rules > self.state().rules() && at <= self.replica.index)
        {
            self.run(CommandBody::SetRules { rules });
        }
        let rules = self.state().rules();
        let actions = ACTIONS.iter().filter(|(_, needed, _)| *needed <= rules);
        let weighted = actions.flat_map(|&(weight, _, action)| (0..weight).map(move |_| action));
        self.rng.any(weighted).unwrap()(self);
    }

    fn state(&self) -> &ClusterState {
        &self.replica.state
    }

    fn run(&mut self, body: CommandBody) -> Outcome {
        self.replica.apply(&Command::plain(body))
    }

    /// Runs an operator's request, with an operation id and an entry in the audit log.
    fn request(&mut self, body: CommandBody) -> Outcome {
        let origin = (self.state().rules() >= Rules::V3).then(|| {
            let by = Credential { holder: self.operator(), key: None };
            let (action, target, detail) = ("change".into(), "it".into(), String::new());
            Box::new(Origin { by, time_ms: self.now_ns / 1_000_000, action, target, detail })
        });
        let command = Command { operation: Some(self.replica.index.into()), body, origin };
        let outcome = self.replica.apply(&command);
        self.last = Some(command);
        outcome
    }

    fn operator(&mut self) -> Holder {
        let name = self.rng.rarely(3, ["ann", "bob"]).unwrap_or("root");
        Holder { role: Role::Operator, name: name.into() }
    }

    fn place(&mut self, command: PlacementCommand) {
        self.run(CommandBody::Placement(command));
    }

    fn any_node(&mut self) -> Option<(u64, String)> {
        self.rng.any(self.replica.state.alive().map(|member| (member.incarnation, member.name.clone())))
    }

    fn any_set(&mut self) -> String {
        let known = self.rng.any(self.replica.state.sets().map(|set| set.name().to_owned()));
        known.filter(|_| !self.rng.one_in(12)).unwrap_or_else(|| self.rng.pick(SETS).into())
    }

    fn any_group(&mut self) -> Option<GroupView> {
        self.rng.any(self.replica.state.group_views())
    }

    // ---- nodes ----

    fn join(&mut self) -> Option<()> {
        let is_v3 = self.state().rules() >= Rules::V3;
        let is_old = |incarnation: &u64| is_v3 && self.is_current.get(incarnation) == Some(&false);
        let old = self.state().alive().map(|member| member.incarnation).find(is_old);
        if let Some(incarnation) = old {
            self.run(CommandBody::Leave { incarnation });
        }
        let name = self.rng.pick(NODES);
        let is_alive = self.state().alive().any(|member| member.name == name);
        if is_alive && !self.rng.one_in(20) {
            return None;
        }
        let is_current = is_v3 && !self.rng.one_in(12);
        let body = self.join_body(name, is_current);
        let Outcome::Joined { incarnation, .. } = self.run(body.clone()) else { return None };
        self.is_current.insert(incarnation, is_current);
        if self.rng.one_in(8) {
            self.run(body);
        }
        if self.state().rules() >= Rules::V2 && !self.rng.one_in(15) {
            let sends = vec![(TYPES[0].to_owned(), vec![fnv1a32(b"b")])];
            let profile = NodeProfile {
                can_migrate: true,
                large_clusters: !self.rng.one_in(8),
                actors_per_shard: 1 << 18,
                sends,
                ..NodeProfile::default()
            };
            self.place(PlacementCommand::Profile { incarnation, profile });
        }
        None
    }

    fn join_body(&mut self, name: &str, is_current: bool) -> CommandBody {
        let mut devices = devices(self.rng.pick([&[2][..], &[1, 2], &[3]]));
        if self.rng.one_in(4) {
            (devices[0].kind, devices[0].memory_bytes) = (DeviceKind::Gpu, self.rng.pick([64 << 20, 1 << 30]));
        }
        let (code, layout) = self.rng.rarely(6, [(9, 8), (9, 8), (9, 9)]).unwrap_or((7, 8));
        let topics = vec![TopicReport { name: "alerts".into(), kind: 1 }];
        let mut types = vec![TypeReport { topics, ..report(TYPES[0], 7, 8) }, report(TYPES[1], code, layout)];
        let is_v1 = self.state().rules() == Rules::V1;
        if is_v1 {
            types[0].topics.clear();
        }
        let schema = |name: &str| TableSchema::new(name.into(), 5, TableShape::Rows { row_bytes: 8, fields: vec![] });
        let tables = [(TYPES[0], "rules"), (WIDE_TYPE, "weights")]
            .map(|(actor_type, table)| TypeTables { actor_type: actor_type.into(), tables: vec![schema(table)] });
        let wide = TypeReport { width: "warp".into(), state_bytes: 8192, ..report(WIDE_TYPE, 1, 2) };
        CommandBody::Join {
            name: name.into(),
            boot: self.rng.below(u64::MAX).into(),
            data_addr: format!("{name}.test:7000"),
            http_addr: format!("{name}.test:7001"),
            devices,
            types,
            store: self.rng.rarely(25, [None, Some("b")]).unwrap_or(Some("a")).filter(|_| !is_v1).map(store),
            large_clusters: is_current,
            packed_journal: is_current,
            tables: if is_current { tables.into() } else { Vec::new() },
            wide_types: Vec::from_iter(is_current.then_some(wide)),
            rules: if self.state().rules() >= Rules::V4 && !self.rng.one_in(12) {
                self.state().rules() as u16
            } else {
                0
            },
        }
    }

    fn upgrade_node(&mut self) -> Option<()> {
        let waiting = self.replica.state.alive().filter(|member| !member.is_upgraded());
        let incarnation = self.rng.any(waiting.map(|member| member.incarnation))?;
        self.place(PlacementCommand::Upgraded { incarnation, tables: Vec::new() });
        None
    }

    fn announce_rules(&mut self) -> Option<()> {
        let (incarnation, _) = self.any_node()?;
        self.place(PlacementCommand::Implements { incarnation, rules: Rules::V5 as u16 });
        None
    }

    fn route_sets(&mut self) -> Option<()> {
        let up_to = self.rng.any(self.replica.state.sets().map(|set| set.set))?;
        self.place(PlacementCommand::Routed { up_to });
        None
    }

    fn disturb_node(&mut self) -> Option<()> {
        let (incarnation, _) = self.any_node()?;
        let member = self.state().alive().find(|member| member.incarnation == incarnation)?;
        let (first, is_quarantined) = (member.device_states[0], member.quarantine_ms.is_some());
        let device = |device, generation, up| CommandBody::DeviceChanged { incarnation, device, generation, up };
        let body = match self.rng.below(12) {
            _ if is_quarantined => CommandBody::Quarantine { incarnation, offset_ms: None },
            _ if !first.up => device(0, first.generation + 1, true),
            0..4 => CommandBody::MembersLost { incarnations: vec![incarnation] },
            4 => CommandBody::MembersLost { incarnations: self.state().alive().map(|it| it.incarnation).collect() },
            5 | 6 => CommandBody::Leave { incarnation },
            7 | 8 => device(0, first.generation, false),
            9 => device(self.rng.below(3) as u16, self.rng.below(3) as u32, true),
            10 => CommandBody::Quarantine { incarnation, offset_ms: Some(300) },
            _ => {
                let name = format!("c{}", self.rng.below(2));
                let coordinators = [(1, CoordinatorView { addr: format!("{name}.test:7100"), name })].into();
                self.replica.state.set_coordinators(self.replica.index, coordinators);
                CommandBody::InitCluster { cluster: "other".into(), lease_ms: 1 }
            }
        };
        self.run(body);
        None
    }

    fn release(&mut self) -> Option<()> {
        let mut reports: BTreeMap<u64, Vec<Released>> = BTreeMap::new();
        for (shard, record) in self.state().shards().filter(|(_, record)| record.state == ShardState::Releasing) {
            let released = Released { set: shard.set.0, index: shard.index.0, epoch: record.epoch };
            reports.entry(record.owner?.incarnation).or_default().push(released);
        }
        for (incarnation, shards) in reports {
            self.run(CommandBody::ShardsReleased { incarnation, shards });
        }
        None
    }

    fn lead(&mut self) -> Option<()> {
        self.now_ns += self.rng.rarely(12, [70, 700]).unwrap_or(2) * SECOND_NS;
        if self.state().gathering().is_some() {
            self.run(CommandBody::PlacePending);
        }
        if self.state().rules() == Rules::V1 {
            return None;
        }
        if let Some((incarnation, _)) = self.any_node() {
            let sets = self.state().sets().map(|set| SetUsage { set: set.set, handled_per_s: 9, internal_per_s: 0 });
            let usage = Usage { busy_percent: vec![vec![90, 0]], sets: sets.collect() };
            self.balancer.measured(self.now_ns, incarnation, usage);
        }
        if let Some(command) = self.balancer.next(&self.replica.state, self.now_ns) {
            self.place(command);
        }
        for command in self.scheduler.next(&self.replica.state, self.now_ns) {
            self.run(CommandBody::Group(command));
        }
        None
    }

    // ---- sets and placement ----

    fn apply_set(&mut self) -> Option<()> {
        let rules = self.state().rules();
        let at = self.rng.below(if rules >= Rules::V3 { 7 } else { 5 }) as usize;
        let (name, rng) = (SETS[at], &mut self.rng);
        let tenant = tenant_of(name);
        let actor_type = rng.rarely(12, [WIDE_TYPE, "none"]).unwrap_or(TYPES[at % 2]);
        let mut document = document(name, actor_type, rng.rarely(20, [0, 9]).unwrap_or(3 + at as u16));
        let (spec, mut policy) = (&mut document.spec, PlacementPolicy::default());
        spec.tenant = tenant.into();
        spec.workers = rng.rarely(3, [1, 2, 4]);
        spec.placement.nodes =
            rng.rarely(8, [["n0", "n1"], ["n2", "n9"]]).into_iter().flatten().map(Into::into).collect();
        if at % 3 == 2 || actor_type == WIDE_TYPE {
            spec.keys = Keys::Dense { count: 1000 };
        }
        if let Some(parent) = rng.rarely(12, ["a", "d"]) {
            let parent = Some(full_name(tenant, parent));
            spec.on_failure =
                Some(OnFailure { policy: FailurePolicy::Escalate, max_restarts: None, window_ms: None, parent });
        }
        if rules >= Rules::V2 {
            spec.durability = [Durability::Journal, Durability::Volatile, Durability::Snapshot][at % 3];
            if spec.durability != Durability::Volatile {
                policy.recovery.group = (at >= 3).then(|| full_name(tenant, "other"));
                policy.recovery.keep = rng.rarely(4, [0, 1, 5]);
            }
            policy.device = rng.rarely(10, [DeviceChoice::Cpu, DeviceChoice::Gpu]).unwrap_or_default();
            policy.strategy = rng.rarely(6, [Strategy::Pack]).unwrap_or_default();
            policy.rebalance = rng.rarely(6, [RebalanceMode::Manual]).unwrap_or_default();
            policy.colocate_with = rng.rarely(6, ["a", "b"]).map(|other| full_name(tenant, other));
        }
        if rules >= Rules::V3 {
            policy.key_type = if at == 3 { KeyType::Text } else { rng.rarely(20, [KeyType::Uuid]).unwrap_or_default() };
            policy.expire_after_ms = rng.rarely(5, [1, 5_000, 60_000]);
            policy.provenance_ms = rng.rarely(5, [1, 5_000, 60_000]);
            policy.max_actors = rng.rarely(3, [1, 1000, 2000]).filter(|_| spec.keys == Keys::Hashed || rng.one_in(4));
        }
        self.request(if policy == PlacementPolicy::default() {
            CommandBody::ApplySet { document }
        } else {
            CommandBody::ApplySetWithPolicy { document, policy }
        });
        None
    }

    fn change_set(&mut self) -> Option<()> {
        let (set, workers, discard_state) = (self.any_set(), self.rng.below(7) as u32, self.rng.one_in(3));
        let scale = CommandBody::ScaleSet { set: set.clone(), workers, discard_state };
        let delete = if self.state().rules() >= Rules::V4 && !self.rng.one_in(3) {
            CommandBody::Group(GroupCommand::Delete { set })
        } else {
            CommandBody::DeleteSet { set }
        };
        let body = if self.rng.one_in(3) { delete } else { scale };
        self.request(body);
        None
    }

    fn request_placement(&mut self) -> Option<()> {
        let (set, (incarnation, node)) = (self.any_set(), self.any_node()?);
        let device = self.rng.rarely(4, [0, 1]);
        let command = match self.rng.below(20) {
            0..7 => {
                let to = Destination { node, device, worker: self.rng.rarely(4, [0, 2]) };
                PlacementCommand::MoveShard { set, index: self.rng.below(4) as u16, to }
            }
            7..9 => PlacementCommand::Cordon {
                node,
                device,
                mode: Some(self.rng.pick([CordonMode::Cordon, CordonMode::Drain])),
            },
            9..14 => PlacementCommand::Cordon { node, device, mode: None },
            14 => PlacementCommand::Rebalance { set: self.rng.one_in(2).then_some(set) },
            15 => PlacementCommand::Stopping { incarnation },
            16 => PlacementCommand::EndHold { incarnation },
            17 => PlacementCommand::ForgetLosses { incarnation },
            18 => PlacementCommand::TimedOut { ids: self.state().migration_views().iter().map(|it| it.id).collect() },
            _ => {
                let shard = self.rng.any(self.replica.state.node_view().shards)?;
                let shards = vec![Released { set: shard.set, index: shard.index, epoch: shard.epoch }];
                PlacementCommand::ShardsFailed { incarnation: shard.incarnation, shards }
            }
        };
        let body = CommandBody::Placement(command);
        body.exists_under(self.state().rules()).then(|| drop(self.request(body)))
    }

    fn migrate(&mut self) -> Option<()> {
        let mut reports: BTreeMap<u64, Vec<MigrationReport>> = BTreeMap::new();
        for view in self.state().migration_views() {
            let mut report = |incarnation, event| {
                reports.entry(incarnation).or_default().push(MigrationReport { id: view.id, event });
            };
            let (source, target) = (view.source.incarnation, view.target.incarnation);
            match view.phase {
                _ if self.rng.one_in(20) => {
                    report(target, MigrationEvent::Failed { reason: "no\nroom".into(), no_room: self.rng.one_in(2) });
                }
                MigrationPhase::Preparing => report(target, MigrationEvent::Prepared),
                MigrationPhase::Transferring => report(target, MigrationEvent::Loaded { bytes: 4096, actors: 9 }),
                MigrationPhase::Committed | MigrationPhase::Aborted => {
                    report(source, MigrationEvent::SourceDone { capture_us: 1, transfer_us: 2, pause_us: 3 });
                    report(target, MigrationEvent::TargetDone { restore_us: 4, commit_us: 5, activate_us: 6 });
                }
            }
        }
        for (incarnation, reports) in reports {
            self.place(PlacementCommand::Reported { incarnation, reports });
        }
        None
    }

    // ---- groups ----

    fn owners(&self, group: &GroupView) -> BTreeMap<u64, u32> {
        let mut owners = BTreeMap::new();
        for (_, shard) in self.state().shards().filter(|(shard, _)| group.sets.contains(&shard.set.0)) {
            shard.owner.into_iter().for_each(|owner| *owners.entry(owner.incarnation).or_default() += 1);
        }
        owners
    }

    /// Reports, and returns the manifest in the answer.
    fn tell(&mut self, incarnation: u64, group: &str, event: GroupEvent) -> Option<CheckpointManifest> {
        let is_news = self.state().is_group_news(incarnation, group, &event);
        self.run(CommandBody::Group(GroupCommand::Reported { incarnation, group: group.into(), event: event.clone() }));
        let progress = self.state().group_progress(incarnation, group, &event);
        self.replica.replies.add((is_news, &progress));
        progress.manifest
    }

    /// The owners finish a group's recovery or cut.
    fn advance_group(&mut self) -> Option<()> {
        let group = self.any_group()?;
        let (name, checkpoint, time_ms) = (&group.name, group.cut, self.now_ns / 1_000_000);
        let details = self.state().group_progress(0, name, &GroupEvent::Poll).details?;
        for (incarnation, shards) in self.owners(&group) {
            if self.rng.one_in(15) {
                continue;
            }
            if let Some(to) = details.moving_to.as_ref().filter(|_| details.moving_cut.is_none()) {
                self.tell(incarnation, name, GroupEvent::Opened { store: to.id.clone() });
            } else if let Some(recovery) = group.recovery.as_ref().filter(|_| group.plan.is_some()) {
                self.tell(
                    incarnation,
                    name,
                    GroupEvent::Recovered { recovery: recovery.id, shards, replayed: 2, time_ms },
                );
            } else if group.cutting {
                let part = PartRef { incarnation, digest: 1, actors: 10, bytes: 100, written_bytes: 7 };
                let (is_quiet, is_moved) = (self.rng.one_in(2), details.moving_cut.is_some() != self.rng.one_in(40));
                let event = GroupEvent::Uploaded { checkpoint, part, time_ms, segment: 3, is_quiet, is_moved };
                if let Some(manifest) = self.tell(incarnation, name, event) {
                    self.tell(incarnation, name, GroupEvent::Completed { checkpoint, digest: 9, firsts: Vec::new() });
                    self.checkpoint = Some((group.store.clone(), manifest));
                    break;
                }
            }
        }
        None
    }

    fn disturb_group(&mut self) -> Option<()> {
        let (view, (incarnation, _)) = (self.any_group()?, self.any_node()?);
        let (group, checkpoint) = (self.rng.rarely(20, ["none".to_owned()]).unwrap_or(view.name), view.cut);
        let stream = view.writers.iter().find(|stream| stream.incarnation == incarnation).map_or(0, |it| it.id);
        let event = match self.rng.below(12) {
            0 => GroupEvent::Failed { checkpoint, reason: "No space left".into() },
            1 => GroupEvent::Problem { reason: self.rng.rarely(2, ["read-only".into()]) },
            2 => GroupEvent::Sealed { stream },
            3 => GroupEvent::JournalLong,
            4 if self.rng.one_in(2) => GroupEvent::Stopping,
            5 => GroupEvent::MessagesLost { recovery: view.recovery.map_or(0, |recovery| recovery.id) },
            6 => GroupEvent::Poll,
            choice => {
                let body = CommandBody::Group(match choice {
                    7 => GroupCommand::TimedOut { group, checkpoint },
                    8 => GroupCommand::Move { group, to: store(self.rng.pick(["a", "b"])) },
                    _ => GroupCommand::Checkpoint { group },
                });
                return body.exists_under(self.state().rules()).then(|| drop(self.request(body)));
            }
        };
        self.tell(incarnation, &group, event);
        None
    }

    fn evacuate(&mut self) -> Option<()> {
        let (group, (incarnation, node)) = (self.any_group()?.name, self.any_node()?);
        let cordon = |mode| PlacementCommand::Cordon { node: node.clone(), device: None, mode };
        self.tell(incarnation, &group, GroupEvent::Problem { reason: Some("read-only".into()) });
        self.place(cordon(Some(CordonMode::Drain)));
        self.run(CommandBody::Group(GroupCommand::Evacuate { group, incarnation }));
        self.place(cordon(None));
        None
    }

    fn restore(&mut self) -> Option<()> {
        let (store, manifest) = self.checkpoint.clone()?;
        let CheckpointManifest { prefix, id, time_ms, sets, streams, topics, .. } = manifest;
        if !self.rng.one_in(4) {
            for set in &sets {
                self.request(CommandBody::DeleteSet { set: set.document.metadata.name.clone() });
            }
            self.release();
        }
        let checkpoint = CheckpointRef { prefix, id, digest: 9, time_ms };
        let request = Box::new(RestoreRequest { store, checkpoint, sets, streams });
        self.request(if topics.is_empty() {
            CommandBody::Group(GroupCommand::Restore(request))
        } else {
            CommandBody::Topic(TopicVerb::Restore { request, topics })
        });
        None
    }

    // ---- tables and topics ----

    fn request_table(&mut self) -> Option<()> {
        let name = self.rng.rarely(3, ["weights", "weights", "shop/rules", "none"]).unwrap_or("rules").to_owned();
        let table = |verb| CommandBody::Table(TableCommand::Requested(verb));
        let verb = match self.rng.below(10) {
            0 => TableVerb::List { name: None },
            1 | 2 => TableVerb::Rollback { name, version: self.rng.rarely(2, [1, 2, 30]) },
            3 | 4 => TableVerb::Delete { name },
            _ => {
                let mut version = TableVersion::default();
                version.digest = format!("{:064x}", self.rng.below(20));
                version.folder = format!("{}/{:016x}", version.digest, self.replica.index);
                (version.bytes, version.layout_hash) = (self.rng.rarely(6, [7, 8 << 20]).unwrap_or(64), 5);
                self.request(table(TableVerb::Begin { name: name.clone(), version }));
                TableVerb::Publish {
                    name,
                    upload: self.replica.index - u64::from(self.rng.one_in(8)),
                    store: "a".into(),
                }
            }
        };
        self.request(table(verb));
        None
    }

    fn load_tables(&mut self) -> Option<()> {
        for incarnation in Vec::from_iter(self.state().alive().map(|member| member.incarnation)) {
            let (view, mut report) = (self.state().table_view(), TableReport::default());
            for held in view.held {
                let entries = held.sets.iter().map(|&set| (set, held.ticket));
                if self.rng.one_in(25) {
                    report.failed.push((held.ticket, "out of memory".into()));
                    continue;
                }
                report.loaded.extend(entries.clone());
                report.bound.extend(entries.filter(|_| held.is_current));
            }
            report.collected.extend(self.rng.any(view.garbage).map(|(_, folder)| folder));
            if self.state().is_table_news(incarnation, &report) {
                self.run(CommandBody::Table(TableCommand::Reported { incarnation, report }));
            }
        }
        None
    }

    fn use_topic(&mut self) -> Option<()> {
        let name = self.rng.rarely(4, ["audit", "shop/alerts", "No"]).unwrap_or("alerts").to_owned();
        let info = self.state().topic_log(&name).map(|(info, _)| info).unwrap_or_default();
        let (subscriber, offset) = (self.rng.pick(["one", "two"]).to_owned(), self.rng.below(info.end + 2));
        let verb = match self.rng.below(24) {
            0 => TopicVerb::List,
            1 => TopicVerb::Log { name, offset, wait_ms: 0 },
            2 => TopicVerb::Delete { name },
            3 | 4 => TopicVerb::Forget { name, subscriber },
            5..9 => TopicVerb::Open { name, id: info.id, subscriber, offset },
            9..12 => {
                let epoch = info.subscribers.first().map_or(0, |first| first.epoch);
                TopicVerb::Commit { name, subscriber, epoch, sequence: self.rng.below(9), offset }
            }
            12..17 => {
                let mut spec = TopicSpec::new(&name);
                spec.group = full_name(tenant_of(&name), if name == "alerts" { "default" } else { "other" });
                spec.retention_ms = self.rng.pick([1, 5_000, 9_000, 9_000]);
                TopicVerb::Apply(spec)
            }
            _ => return self.publish(),
        };
        self.request(CommandBody::Topic(verb));
        None
    }

    fn publish(&mut self) -> Option<()> {
        let topic = self.rng.any(self.replica.state.topic_views(0)?.topics)?;
        let group = self.state().group_views().into_iter().find(|group| group.name == topic.group)?;
        let incarnation = self.rng.any(self.owners(&group).into_keys())?;
        let moving_cut = self.state().group_progress(0, &group.name, &GroupEvent::Poll).details?.moving_cut;
        let id = SegmentId { era: topic.era, stamp: group.cut, incarnation, number: self.replica.index };
        let segments = vec![(topic.folder, Segment { id, messages: 3, bytes: 100, digest: 1 })];
        let (prefix, recovery) = (group.prefix, group.recovery.map_or(0, |recovery| recovery.id));
        self.tell(incarnation, &group.name, GroupEvent::Published { prefix, recovery, moving_cut, segments });
        None
    }

    // ---- security ----

    fn use_session(&mut self) -> Option<()> {
        let session = self.state().last_session().saturating_sub(self.rng.below(3) as u32);
        let open = CommandBody::OpenSession { role: Role::Client, name: "ingest".into(), by_name: false };
        let body = self.rng.pick([open, CommandBody::KeepSession { session }, CommandBody::CloseSession { session }]);
        self.request(body);
        None
    }

    /// Retries the last request, or uses its operation id for another.
    fn repeat(&mut self) -> Option<()> {
        let mut command = self.last.clone()?;
        if self.rng.one_in(3) {
            command.body = CommandBody::DeleteSet { set: "none".into() };
        }
        self.replica.apply(&command);
        None
    }

    fn change_credential(&mut self) -> Option<()> {
        let holder = Holder { role: Role::Operator, name: self.rng.pick(["bob", "bob", "Bob"]).into() };
        let credential = Credential { holder: holder.clone(), key: None };
        let command = match self.rng.below(9) {
            0 => SecurityCommand::Started,
            1 => SecurityCommand::Ended { refusal: self.rng.rarely(2, [Refusal::new(RefusalCode::BadRequest, "no")]) },
            2 => {
                let refusals = vec![Refused::of(&credential, self.now_ns / 1_000_000, "apply", "not allowed")];
                SecurityCommand::Denied { via: "n0".into(), refusals }
            }
            3 | 4 => SecurityCommand::Change(CredentialChange::Revoke(Revocation {
                credential,
                time_ms: 1,
                reason: "left".into(),
            })),
            5..7 => SecurityCommand::Change(CredentialChange::Reinstate(credential)),
            _ => SecurityCommand::Change(CredentialChange::Limit {
                holder,
                messages_per_s: self.rng.rarely(2, [1, 500]),
            }),
        };
        self.request(CommandBody::Security(command));
        None
    }

    /// The tenant `risk` never has sets, so it can always be deleted.
    fn replace_tenant(&mut self) -> Option<()> {
        let (name, holder) = ("risk".to_owned(), Holder { role: Role::Client, name: "risk/ingest".into() });
        let command = match self.rng.below(5) {
            0 => SecurityCommand::Change(CredentialChange::Limit { holder, messages_per_s: Some(500) }),
            1 | 2 => SecurityCommand::Tenant(TenantChange::Delete { name }),
            _ => SecurityCommand::Tenant(TenantChange::Apply(TenantSpec { name, ..TenantSpec::default() })),
        };
        self.request(CommandBody::Security(command));
        None
    }

    fn do_job(&mut self) -> Option<()> {
        let (incarnation, _) = self.any_node()?;
        let report = match self.state().upkeep_job(incarnation, u64::MAX, |_| true) {
            Some(Job::Transfer(Transfer { id, tables, topics, .. })) => {
                let failure = self.rng.one_in(4).then(|| TransferFailure {
                    time_ms: u64::MAX,
                    reason: "full".into(),
                    is_lost: false,
                });
                let (tables, topics) =
                    (tables.into_iter().map(|it| it.folder), topics.into_iter().filter_map(|it| it.origin));
                UpkeepReport::Transferred { id, tables: tables.collect(), topics: topics.collect(), failure }
            }
            Some(Job::Retention { topics, .. }) => {
                let (topic, has_garbage) = self.rng.any(topics)?;
                let (home, index) = (topic.log.home?, topic.log.entries);
                if has_garbage && topic.log.first.is_none() {
                    UpkeepReport::Swept { home, index }
                } else {
                    UpkeepReport::Trimmed { home, first: None, time_ms: self.now_ns / 1_000_000 }
                }
            }
            _ => UpkeepReport::Transferred { id: 0, tables: Vec::new(), topics: Vec::new(), failure: None },
        };
        self.run(CommandBody::Upkeep(report));
        None
    }

    /// Imports the cluster's own policy as that of another, with one more tenant and grant.
    fn import(&mut self) -> Option<()> {
        let mut policy = self.state().backup("a").map(|backup| backup.policy).unwrap_or_default();
        policy.tenants.push(TenantSpec { name: "risk".into(), ..TenantSpec::default() });
        policy.grants.push((self.rng.pick(SETS).into(), "risk".into()));
        let import = Import { folder: self.rng.below(20).to_string(), policy, ..Import::default() };
        self.request(CommandBody::Import(ImportStep::Finish(Box::new(import))));
        None
    }

    fn change_tenant(&mut self) -> Option<()> {
        let name = self.rng.rarely(3, ["risk", "risk", "default"]).unwrap_or("shop").to_owned();
        let (sets, actors) = (self.rng.rarely(2, [1, 4]), self.rng.rarely(6, [1500, 90_000]));
        let quota = Quota { sets, actors, memory_bytes: self.rng.rarely(8, [1 << 20]) };
        let change = match self.rng.below(10) {
            0..2 => TenantChange::Delete { name },
            2..4 => TenantChange::Grant { set: self.any_set(), to: name, is_granted: !self.rng.one_in(4) },
            4..6 => TenantChange::Quota { holder: self.operator(), quota },
            _ => {
                let nodes = Vec::from_iter(self.rng.rarely(4, ["n4", "n4", "n9"]).map(Into::into));
                TenantChange::Apply(TenantSpec { name, quota, messages_per_s: self.rng.rarely(3, [1, 500]), nodes })
            }
        };
        self.request(CommandBody::Security(SecurityCommand::Tenant(change)));
        None
    }
}
