//! One run: a plan in, a report out.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufWriter;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use ringfleet_coordinator::service::Service;

use crate::checks::Violation;
use crate::checks::c7_conservation::{Counted, check_sum, check_undisturbed, is_at_rest};
use crate::cluster::{Cluster, Replacing};
use crate::exec::{WORLD, current_host, lock};
use crate::faults::{FAULTS_MIN, Nemesis};
use crate::fence_steps::FenceLog;
use crate::mutants::Mutant;
use crate::observe::{Checks, Observer, counted, counted_in_all};
use crate::rng::{Purpose, Rng};
use crate::scenario::Scenario;
use crate::work::{Operator, Teller};
use crate::world::World;

/// Virtual time for the first leader.
const SET_UP_LIMIT: Duration = Duration::from_secs(10);
/// Virtual time for recovery and the end, beyond which a run hangs.
const END_LIMIT: Duration = Duration::from_secs(60);
/// Virtual time until an operator has done with the coordinators what he has begun, and all of them know it.
const MEMBERS_LIMIT: Duration = Duration::from_secs(20);
/// Virtual time until nothing moves any more, once everything is acknowledged.
const QUIET_LIMIT: Duration = Duration::from_secs(5);
/// Virtual time after which a node's published counters show what it has done. It publishes every 20 ms while it works.
const COUNTERS_AGE_MAX: Duration = Duration::from_millis(50);
/// Virtual time until every lost device is back: the longest pause after a fault, and a start.
const DEVICES_LIMIT: Duration = Duration::from_secs(12);
/// Between two looks at what the run waits for.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// How long clients go on after the recovery.
const AFTER: Duration = Duration::from_secs(1);

/// How deep the network goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Frames over simulated ordered lanes: no QUIC, no TLS, no datagrams.
    T1,
    /// Real QUIC and TLS over simulated datagrams.
    T2,
}

impl Depth {
    /// Its name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::T1 => "t1",
            Self::T2 => "t2",
        }
    }

    /// The depth of this name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        [Self::T1, Self::T2].into_iter().find(|depth| depth.name() == name)
    }
}

/// What to run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Decides everything.
    pub seed: u64,
    /// The cluster and its faults.
    pub scenario: &'static Scenario,
    /// How deep.
    pub depth: Depth,
    /// Virtual seconds of faults.
    pub seconds: u64,
    /// What is wrong on purpose.
    pub mutant: Option<Mutant>,
    /// Where the trace is written.
    pub trace: Option<PathBuf>,
    /// Whether every step of the executor, packet and change of a disk is written, too.
    pub every_step: bool,
}

/// What came of it.
#[derive(Debug, Clone)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The scenario.
    pub scenario: &'static str,
    /// How deep.
    pub depth: Depth,
    /// Virtual seconds of faults that were asked for.
    pub seconds: u64,
    /// What was wrong on purpose.
    pub mutant: Option<Mutant>,
    /// The hash of everything that happened.
    pub hash: u64,
    /// Steps of the executor, packets and changes of disks.
    pub steps: u64,
    /// Virtual time that passed.
    pub virtual_ms: u64,
    /// Faults, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Operations, by outcome.
    pub ops: BTreeMap<&'static str, u64>,
    /// Terms that had a leader.
    pub terms: usize,
    /// Milliseconds from the last fault to a leader, and to all shards placed.
    pub recovered_ms: Option<(u64, u64)>,
    /// What broke.
    pub violation: Option<String>,
    /// The last events before that.
    pub tail: Vec<String>,
}

impl Report {
    /// The command that repeats the run.
    #[must_use]
    pub fn command(&self) -> String {
        let of_code = matches!(self.mutant, Some(Mutant::Code(_)));
        let features = if of_code { " --features mutants" } else { "" };
        let mutant = self.mutant.map_or_else(String::new, |mutant| format!(" --mutant {}", mutant.name()));
        format!(
            "cargo run --release -p ringfleet-tests{features} --bin sim -- --seed {} --scenario {} --depth {} --seconds {}{mutant}",
            self.seed,
            self.scenario,
            self.depth.name(),
            self.seconds
        )
    }
}

/// Runs a plan.
///
/// # Errors
/// When the trace cannot be written.
pub fn run(plan: &Plan) -> std::io::Result<Report> {
    if let Some(mutant) = plan.mutant.filter(|mutant| !mutant.is_built()) {
        let why = format!("mutant {} is in builds with --features mutants only", mutant.name());
        return Err(std::io::Error::new(std::io::ErrorKind::Unsupported, why));
    }
    Mutant::put_on(plan.mutant);
    crate::actors::begin();
    let world = World::new(plan.seed, plan.depth);
    if let Some(path) = &plan.trace {
        world.core.trace.write_to(Box::new(BufWriter::new(File::create(path)?)), plan.every_step);
    }
    Ok(run_in(&world, plan))
}

/// From now on panics inside runs are not printed: each is a finding or a fault of the scenario, and told as that. All others are.
pub fn quiet_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if current_host() == WORLD {
                print(info);
            }
        }));
    });
}

/// Runs a plan twice; two traces that differ are a finding of their own.
///
/// # Errors
/// When the trace cannot be written.
pub fn run_twice(plan: &Plan) -> std::io::Result<Report> {
    let mut report = run(plan)?;
    let second = run(&Plan { trace: None, ..plan.clone() })?;
    if second.hash != report.hash {
        let what = format!("two runs of one seed differ: {:016x} and {:016x}", report.hash, second.hash);
        report.violation.get_or_insert(what);
    }
    Ok(report)
}

fn run_in(world: &Arc<World>, plan: &Plan) -> Report {
    let cluster = Cluster::new(world.clone(), plan.scenario, plan.seed, plan.mutant);
    let checks = Arc::new(Checks::default());
    let _listening = tracing::subscriber::set_default(FenceLog::new(&cluster, &checks));
    let done = Arc::new(AtomicBool::new(false));
    let director =
        Director { cluster: cluster.clone(), checks: checks.clone(), seed: plan.seed, seconds: plan.seconds };
    let finished = done.clone();
    world.spawn("director", async move {
        director.direct().await;
        finished.store(true, Ordering::Relaxed);
    });
    let mut observer = Observer::new(cluster.clone(), checks.clone());
    let mut violation = None;
    // Twice what the least number of faults takes on average.
    let overtime = Duration::from_millis(2 * FAULTS_MIN * plan.scenario.fault_every_ms);
    let limit = SET_UP_LIMIT + Duration::from_secs(plan.seconds) + overtime + END_LIMIT;
    let ended = world.core.run(limit.as_nanos() as u64, || {
        if let Err(broken) = observer.step() {
            violation = Some(broken);
        }
        violation.is_some() || done.load(Ordering::Relaxed)
    });
    if violation.is_none() {
        violation = if ended {
            lock(&checks.directory).check().err()
        } else {
            Some("C9: the run does not end: somebody waits without a bound".to_owned())
        };
    }
    let core = &world.core;
    if let Some(violation) = &violation {
        core.trace.note(core.now_ns(), "violation", &[("what", violation)]);
    }
    let report = Report {
        seed: plan.seed,
        scenario: plan.scenario.name,
        depth: plan.depth,
        seconds: plan.seconds,
        mutant: plan.mutant,
        hash: core.trace.hash(),
        steps: core.trace.steps(),
        virtual_ms: core.now_ns() / 1_000_000,
        faults: lock(&cluster.counts.faults).clone(),
        ops: lock(&cluster.counts.ops).clone(),
        terms: lock(&checks.raft).terms(),
        recovered_ms: lock(&checks.recovery).took_ms(),
        violation,
        tail: core.trace.tail(40),
    };
    world.clear();
    report
}

/// Leads a run through its parts.
struct Director {
    cluster: Arc<Cluster>,
    checks: Arc<Checks>,
    seed: u64,
    seconds: u64,
}

impl Director {
    async fn direct(&self) {
        let cluster = &self.cluster;
        let world = &cluster.world;
        let env = world.env().clone();
        let work = Mutex::new(Rng::new(self.seed, Purpose::Work));
        cluster.coordinators().for_each(|host| cluster.start_if_down(host));
        let led = || cluster.services().iter().any(|(_, _, service)| service.leases.term().is_some());
        if !self.wait(SET_UP_LIMIT, led).await {
            return cluster.violation("C10: no leader after the first start".to_owned());
        }
        cluster.nodes().for_each(|host| cluster.start_if_down(host));
        for (at, host) in cluster.clients().enumerate() {
            let (cluster, checks, rng) = (cluster.clone(), self.checks.clone(), lock(&work).fork());
            if at == 0 || cluster.scenario.nodes == 0 {
                world.start(host, move |env| Operator { cluster, checks, rng }.run(host, env));
            } else {
                world.start(host, move |env| Teller { cluster, checks, rng }.run(host, env));
            }
        }
        if cluster.scenario.nodes > 0 {
            let has_all = |leader: Arc<Service>| {
                let state = leader.group.published().state();
                let placed = state.shards().all(|(_, shard)| shard.owner.is_some());
                placed && state.sets().count() >= 2 && state.alive().count() == usize::from(cluster.scenario.nodes)
            };
            if !self.wait(SET_UP_LIMIT, || cluster.leader().is_some_and(has_all)).await {
                return cluster.violation("C10: no sets on all nodes after the first start".to_owned());
            }
        }
        let mut nemesis = Nemesis::new(cluster.clone(), Rng::new(self.seed, Purpose::Faults));
        nemesis.run(Duration::from_secs(self.seconds)).await;
        nemesis.heal();
        if let Err(violation) = self.recover().await {
            return cluster.violation(violation);
        }
        if cluster.scenario.is_durable()
            && let Err(violation) = crate::durable::work::settle(cluster, &self.checks).await
        {
            return cluster.violation(violation);
        }
        env.sleep(AFTER).await;
        if !self.wait(MEMBERS_LIMIT, || cluster.check_members().is_ok()).await
            && let Err(why) = cluster.check_members()
        {
            return cluster.violation(format!("C10: the group of coordinators does not settle: {why}"));
        }
        cluster.stop_work();
        if cluster.scenario.nodes > 0 {
            self.end().await;
        }
    }

    /// The faults are over: waits for as long as C10 allows.
    async fn recover(&self) -> Result<(), Violation> {
        let Self { cluster, checks, .. } = self;
        let core = &cluster.world.core;
        let lease_ns = u64::from(cluster.scenario.lease_ms) * 1_000_000;
        let settled_at = core.now() + MEMBERS_LIMIT;
        lock(&checks.recovery).faults_ended(core.now_ns());
        while !lock(&checks.recovery).is_over() {
            cluster.world.env().sleep(LOOK_EVERY).await;
            let (led, placed) = cluster.led_and_placed();
            // A retirement is a fault that may have had to wait for a leader, and may take that one out.
            let retires = matches!(cluster.replacement(), Some((_, Replacing::Retire)));
            if led && placed && retires && core.now() < settled_at {
                lock(&checks.recovery).faults_ended(core.now_ns());
            }
            lock(&checks.recovery).see(core.now_ns(), led, placed, lease_ns)?;
        }
        Ok(())
    }

    /// Nothing is sent any more: everything comes to rest, and the sums are right.
    async fn end(&self) {
        let cluster = &self.cluster;
        let tellers = u64::from(cluster.scenario.clients) - 1;
        // A teller says itself when it waits for too long.
        self.wait(END_LIMIT, || cluster.drained.load(Ordering::Relaxed) == tellers).await;
        let processes = usize::from(cluster.scenario.processes);
        let health = || cluster.agents().iter().map(|(_, node)| node.snapshot().device_health).collect::<Vec<_>>();
        let all_back = || health().iter().all(|node| node.up.len() == processes);
        if !self.wait(DEVICES_LIMIT, all_back).await {
            return cluster.violation(format!("C9: a device that was lost does not come back: {:?}", health()));
        }
        let moving = || cluster.leader().map(|leader| leader.group.published().state().migration_views());
        if !self.wait(DEVICES_LIMIT, || moving().is_some_and(|moving| moving.is_empty())).await {
            return cluster.violation(format!("C8: migrations do not end: {:?}", moving()));
        }
        let nodes = || cluster.agents().iter().map(|(_, shared)| counted(shared)).collect::<Vec<_>>();
        let env = cluster.world.env();
        let deadline = env.now() + QUIET_LIMIT;
        while env.now() < deadline {
            let before = nodes();
            env.sleep(COUNTERS_AGE_MAX).await;
            if is_at_rest(&before, &nodes()) {
                break;
            }
        }
        let nodes = nodes();
        nodes.iter().filter(|node| node.shed() > 0).for_each(|_| cluster.counts.op("node shed"));
        let mut checked = nodes.iter().try_for_each(|node| node.check_quiet());
        if cluster.scenario.is_harmless() {
            checked = checked.and_then(|()| check_sum(&nodes)).and_then(|()| check_undisturbed(&nodes));
        }
        if cluster.scenario.is_lossless() {
            let of_nodes = nodes.iter().map(|node| node.ledger.lost_total());
            let lost: u64 = of_nodes.chain(self.checks.sessions().iter().map(|session| session.counters().lost)).sum();
            if lost > 0 {
                checked = Err(format!("C8: {lost} messages were lost without a fault"));
            }
        }
        if processes > 0 || cluster.has_all_counters() {
            let all: Vec<_> = cluster.agents().iter().map(|(_, shared)| counted_in_all(shared)).collect();
            checked = checked.and_then(|()| check_sum(&all));
            let of_clients = self.checks.sessions().iter().map(|session| session.counters().refused).sum();
            let reported = all.iter().map(Counted::unhandled).sum::<u64>().saturating_sub(of_clients);
            checked = checked.and_then(|()| lock(&self.checks.order).came_to_rest(reported));
        }
        if let Err(violation) = checked {
            cluster.violation(violation);
            self.cluster.world.env().sleep(AFTER).await;
        }
    }

    /// Waits for a condition; `false` if it did not come true within `limit`.
    async fn wait(&self, limit: Duration, condition: impl Fn() -> bool) -> bool {
        let env = self.cluster.world.env();
        let deadline = env.now() + limit;
        while !condition() {
            if env.now() >= deadline {
                return false;
            }
            env.sleep(LOOK_EVERY).await;
        }
        true
    }
}
