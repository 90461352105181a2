//! The observer: looks at the cluster between two steps and asks the checks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use ringfleet_abi::{KeySpace, SessionId, WorkerCounters};
use ringfleet_client::Session;
use ringfleet_coordinator::service::Service;
use ringfleet_coordinator_core::ClusterState;
use ringfleet_link::Role;
use ringfleet_node::shared::Shared;
use ringfleet_proto::control::Durability;
use ringfleet_proto::wire::PROTOCOL_MAX;

use crate::actors::{self, Handling, Hop};
use crate::checks::Violation;
use crate::checks::c1_directory::Directory;
use crate::checks::c2_lease::Leases;
use crate::checks::c2_residence::Residence;
use crate::checks::c3_order::Order;
use crate::checks::c4_ask::{Asks, Fate};
use crate::checks::c5_durability::Durable;
use crate::checks::c6_causes::Causes;
use crate::checks::c6_time::{Time, handle_by_wrong_clock};
use crate::checks::c7_conservation::Counted;
use crate::checks::c8_migration::Continuity;
use crate::checks::c10_recovery::Recovery;
use crate::checks::raft::{Raft, Seen};
use crate::clock::WALL_START_MS;
use crate::cluster::{Cluster, SHARDS, bounds};
use crate::digest::Table;
use crate::exec::{HostId, WORLD, lock};
use crate::faults::WRONG_CLOCK;
use crate::fence_steps::FenceSteps;
use crate::migrations::COMMITTED;
use crate::observe_logs::LogObserver;
use crate::world::role_of;

/// Steps between two looks at everything that is counted, and at the whole states of coordinators.
const COUNT_EVERY: u64 = 1000;

/// All checks of a run.
#[derive(Default)]
pub struct Checks {
    /// Raft's own.
    pub raft: Mutex<Raft>,
    /// C1.
    pub directory: Mutex<Directory>,
    /// C2.
    pub residence: Mutex<Residence>,
    /// C2, in time.
    pub leases: Mutex<Leases>,
    /// C3.
    pub order: Mutex<Order>,
    /// C4.
    pub asks: Mutex<Asks>,
    /// C5.
    pub durable: Mutex<Durable>,
    /// C6.
    pub time: Mutex<Time>,
    /// C6, by vector clocks.
    pub causes: Mutex<Causes>,
    /// C8.
    pub continuity: Mutex<Continuity>,
    /// C10.
    pub recovery: Mutex<Recovery>,
    /// Numbers of the workload's sets, as the log gave them.
    sets: Mutex<BTreeMap<Hop, u16>>,
    /// The sessions of clients, and whether their streams count yet.
    sessions: Mutex<Vec<Session>>,
}

impl Checks {
    /// A session tells streams from now on.
    pub fn follow(&self, session: &Session) {
        lock(&self.sessions).push(session.clone());
    }

    /// The sessions.
    #[must_use]
    pub fn sessions(&self) -> Vec<Session> {
        lock(&self.sessions).clone()
    }
}

/// Looks at a cluster.
pub struct Observer {
    cluster: Arc<Cluster>,
    checks: Arc<Checks>,
    calls: u64,
    logs: LogObserver,
    handled: Vec<Handling>,
    /// The incarnation whose device runs in a task.
    executors: Table<u64, u64>,
    /// As what the process of a host was last seen, and how often it had been fenced by then.
    joined: BTreeMap<HostId, (Weak<Shared>, u64, u64)>,
    /// What the state of a coordinator says, by its start; looked at when its applied index changes.
    says: BTreeMap<HostId, Says>,
    /// What a trace that is written is told of the log and of devices.
    fence: Option<FenceSteps>,
}

/// What the state of a coordinator says at an applied index.
#[derive(Debug, Clone, Copy)]
struct Says {
    start: u64,
    applied: u64,
    digest: u64,
}

impl Observer {
    /// Of one cluster.
    #[must_use]
    pub fn new(cluster: Arc<Cluster>, checks: Arc<Checks>) -> Self {
        let fence = cluster.world.core.trace.is_written().then(FenceSteps::default);
        let (handled, executors, says) = (Vec::new(), Table::default(), BTreeMap::new());
        Self {
            cluster,
            checks,
            calls: 0,
            logs: LogObserver::default(),
            handled,
            executors,
            joined: BTreeMap::new(),
            says,
            fence,
        }
    }

    /// Called after every step.
    ///
    /// # Errors
    /// What broke.
    pub fn step(&mut self) -> Result<(), Violation> {
        self.calls += 1;
        if let Some(violation) = self.cluster.take_violation() {
            return Err(violation);
        }
        if let Some(fence) = &mut self.fence {
            fence.look(&self.cluster);
        }
        let core = &self.cluster.world.core;
        let last = core.take_last_host();
        // First what the log has given, then what was done with it.
        if role_of(last) == Role::Coordinator
            && last != WORLD
            && let Some((start, service)) = self.cluster.service_of(last)
        {
            self.see(last, start, &service)?;
        }
        actors::take(&mut self.handled);
        if !self.handled.is_empty() {
            self.handle()?;
        }
        if self.calls.is_multiple_of(COUNT_EVERY) {
            self.count()?;
        }
        self.cluster.world.core.first_panic().map_or(Ok(()), Err)
    }

    /// Looks at a coordinator. It changes only by its own code.
    fn see(&mut self, host: HostId, start: u64, service: &Service) -> Result<(), Violation> {
        let mut raft = lock(&self.checks.raft);
        let standing = service.group.standing();
        let (term, leads) = (standing.term, standing.leads);
        self.logs.see(&self.cluster.world, (host, start), &service.group, standing)?;
        let state = service.group.published().state();
        let applied = state.applied_index();
        let says = match self.says.get(&host) {
            Some(says) if (says.start, says.applied) == (start, applied) => *says,
            _ => {
                let known = raft.see_state(host, start, &state)?;
                // Producers open sessions that no client has counted.
                if known.is_new && !self.cluster.scenario.has_producers() {
                    lock(&self.checks.directory).opened(|session| state.session(SessionId(session)).is_some())?;
                }
                if known.is_new_view {
                    self.see_shards(&state)?;
                }
                let says = Says { start, applied, digest: known.digest };
                self.says.insert(host, says);
                says
            }
        };
        drop(state);
        let in_charge = leads && service.leases.term() == Some(term);
        raft.see(Seen { host, start, term, leads, in_charge, applied, digest: says.digest })
    }

    /// What the log has given to whom.
    fn see_shards(&self, state: &ClusterState) -> Result<(), Violation> {
        let mut residence = lock(&self.checks.residence);
        let mut sets = lock(&self.checks.sets);
        for hop in [Hop::Relay, Hop::Sink] {
            if let Some(set) = state.set_named(hop.name()) {
                sets.insert(hop, set.set);
            }
        }
        if let Some(group) = state.group_views().pop() {
            let news = lock(&self.checks.durable).see(state.applied_index(), group);
            news.into_iter().for_each(|name| self.cluster.counts.op(name));
        }
        for member in state.members() {
            residence.admit(member.incarnation, &member.name, member.boot)?;
            if !member.is_alive() {
                lock(&self.checks.leases).give_up(member.incarnation);
            }
        }
        for (shard, record) in state.shards() {
            if let Some(owner) = record.owner {
                residence.give((shard.set.0, shard.index.0), record.epoch, owner.incarnation)?;
                let moves =
                    lock(&self.checks.continuity).place((shard.set.0, shard.index.0), record.epoch, record.moves);
                (0..moves).for_each(|_| self.cluster.counts.op(COMMITTED));
            }
        }
        Ok(())
    }

    /// What actors have done.
    fn handle(&mut self) -> Result<(), Violation> {
        let (scenario, now_ns) = (self.cluster.scenario, self.cluster.world.core.now_ns());
        let (true_ms, has_wrong_clock) = (WALL_START_MS + now_ns / 1_000_000, scenario.has_wrong_clock());
        let leases = lock(&self.checks.leases);
        let sets = lock(&self.checks.sets);
        let mut residence = lock(&self.checks.residence);
        let mut order = lock(&self.checks.order);
        let mut time = lock(&self.checks.time);
        let mut causes = lock(&self.checks.causes);
        for handling in self.handled.drain(..) {
            let Handling { hop, key, host, task, of, .. } = handling;
            let Some(set) = sets.get(&hop) else {
                return Err(format!("C2: host {} runs {}, a set that was never applied", host.0, hop.name()));
            };
            if let Some(shard) = KeySpace::Hashed.shard_of(SHARDS, key) {
                let executor = match self.executors.get(&task) {
                    Some(known) => *known,
                    None => {
                        let Some(now) = self.cluster.incarnation_at(host).filter(|incarnation| *incarnation != 0)
                        else {
                            return Err(format!("C2: host {} executes without having joined", host.0));
                        };
                        self.executors.insert(task, now);
                        now
                    }
                };
                if let Some(fence) = &mut self.fence {
                    fence.executed(&self.cluster, host, executor);
                }
                residence.execute((*set, shard.0), executor)?;
                leases.execute(executor, now_ns)?;
                if of.is_some() {
                    lock(&self.checks.continuity).handle((*set, shard.0), key, handling.state)?;
                }
            }
            if has_wrong_clock && host == WRONG_CLOCK {
                let wrong_ms = self.cluster.world.clock(host).and_then(|clock| clock.wrong_for_ms());
                handle_by_wrong_clock(&handling, wrong_ms.unwrap_or(0), scenario.lease_ms)?;
            } else {
                time.handle(&handling, true_ms)?;
            }
            if let Some(ask) = handling.ask {
                lock(&self.checks.asks).meet(ask, Fate::Handled)?;
            }
            if let Some((session, seq)) = of {
                order.handle(hop, session, key, seq)?;
            }
            if let Some(step) = handling.step {
                lock(&self.checks.durable).handle(scenario.durability == Durability::Journal, key, step)?;
            } else if !has_wrong_clock {
                causes.handle(&handling)?;
            }
        }
        Ok(())
    }

    /// Counters of nodes, what sessions say of their losses, and the whole states of coordinators.
    fn count(&mut self) -> Result<(), Violation> {
        self.cluster.clone().each_service(|host, start, service| {
            self.see(host, start, service)?;
            self.logs.see_whole(host, &service.group)?;
            lock(&self.checks.raft).see_whole(host, &service.group.published().state())
        })?;
        let bounds = bounds(self.cluster.scenario);
        for (host, shared) in self.cluster.agents() {
            let (node, snapshot) = (counted(&shared), shared.snapshot());
            node.check(&bounds)?;
            let queues = &snapshot.overload;
            node.check_shedding(
                self.cluster.scenario.is_short_of_memory() && queues.peak_bytes >= queues.budget_bytes,
            )?;
            // A device that is lost costs its node nothing else: only who is fenced joins anew.
            if snapshot.incarnation != 0 {
                let now = (Arc::downgrade(&shared), snapshot.incarnation, snapshot.fenced_total);
                let before = self.joined.insert(host, now.clone());
                let same = before.filter(|before| before.0.ptr_eq(&now.0) && before.2 == now.2);
                if let Some((_, before, _)) = same.filter(|before| before.1 != now.1) {
                    let node = &snapshot.node;
                    return Err(format!(
                        "C10: {node} gave up incarnation {before} for {} though nobody fenced it",
                        now.1
                    ));
                }
            }
            if snapshot.stripes > 0 && snapshot.striped_frames > 0 {
                self.cluster.counts.op("looks at striped links");
            }
            if snapshot.trunk_channels() > 0 {
                self.cluster.counts.op("looks at trunks");
            }
            let versions = snapshot.link_versions;
            if versions.keys().any(|(_, version)| *version < PROTOCOL_MAX) {
                self.cluster.counts.op("looks at links of an old version");
            }
        }
        // Of a tell that was refused its session hears later: it is counted at the end.
        if self.cluster.scenario.has_wrong_clock() {
            return Ok(());
        }
        let order = lock(&self.checks.order);
        for session in lock(&self.checks.sessions).iter() {
            order.losses(u64::from(session.id().0), session.counters().lost)?;
        }
        Ok(())
    }
}

/// The counters of a node since its process began, of incarnations and devices that have ended, too.
#[must_use]
pub fn counted_in_all(shared: &Shared) -> Counted {
    let snapshot = shared.snapshot();
    let mut workers = WorkerCounters::default();
    snapshot.devices_total().iter().flatten().for_each(|worker| workers.add(worker));
    Counted { node: snapshot.node.clone(), ledger: snapshot.ledger_total(), workers }
}

/// The counters of a node.
#[must_use]
pub fn counted(shared: &Shared) -> Counted {
    let snapshot = shared.snapshot();
    Counted { node: snapshot.node.clone(), ledger: snapshot.ledger, workers: snapshot.workers() }
}
