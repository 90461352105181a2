//! Each kind of fault does what its name says, for as long as it says, in a world of processes that only count.

use std::path::Path;

use ringfleet_env::{Clock, Disk, Env};
use ringfleet_proto::wire::Versions;

use super::*;
use crate::cluster::Replacing;
use crate::exec::Blocking;
use crate::run::{Depth, Plan, run};
use crate::scenario::Scenario;
use crate::world::World;

const SMALL: Scenario = Scenario {
    migrates: false,
    aims: false,
    durability: ringfleet_proto::control::Durability::Volatile,
    name: "small",
    about: "processes that only count",
    coordinators: 3,
    nodes: 3,
    processes: 0,
    clients: 2,
    lease_ms: 1000,
    seconds: 5,
    fault_every_ms: 1000,
    moves: false,
    pause: 1,
    burst: 1,
    faults: &[],
};
static EVERYBODY: Scenario = SMALL;
static ONE_COORDINATOR: Scenario = Scenario { coordinators: 1, nodes: 0, ..SMALL };
static ONE_NODE: Scenario = Scenario { coordinators: 0, nodes: 1, ..SMALL };

/// How often the main task of a host has woken, and its device's.
type Ticks = Arc<Mutex<BTreeMap<(HostId, &'static str), u64>>>;

struct Small {
    cluster: Arc<Cluster>,
    world: Arc<World>,
    nemesis: Nemesis,
    ticks: Ticks,
}

async fn tick(env: Env, ticks: Ticks, of: (HostId, &'static str)) {
    loop {
        env.sleep(Duration::from_millis(1)).await;
        *lock(&ticks).entry(of).or_default() += 1;
    }
}

impl Small {
    /// Hosts on which nothing runs.
    fn down(scenario: &'static Scenario, seed: u64) -> Self {
        actors::begin();
        let world = World::new(seed, Depth::T1);
        let cluster = Cluster::new(world.clone(), scenario, seed, None);
        let nemesis = Nemesis::new(cluster.clone(), Rng::new(seed, crate::rng::Purpose::Faults));
        Self { cluster, world, nemesis, ticks: Ticks::default() }
    }

    fn new(scenario: &'static Scenario, seed: u64) -> Self {
        let small = Self::down(scenario, seed);
        small.cluster.hosts().into_iter().for_each(|host| small.start(host));
        small.advance(5);
        small
    }

    fn start(&self, host: HostId) {
        let ticks = self.ticks.clone();
        self.world.start(host, move |env| {
            env.spawn("device worker", tick(env.clone(), ticks.clone(), (host, "device"))).detach();
            tick(env, ticks, (host, "main"))
        });
    }

    fn now_ms(&self) -> u64 {
        self.world.core.now_ns() / 1_000_000
    }

    fn advance(&self, ms: u64) {
        self.world.core.run(self.world.core.now_ns() + ms * 1_000_000, || false);
    }

    fn advance_to(&self, ms: u64) {
        self.advance(ms.saturating_sub(self.now_ms()));
    }

    /// How often this kind has happened.
    fn count(&self, kind: Kind) -> u64 {
        lock(&self.cluster.counts.faults).get(kind.name()).copied().unwrap_or(0)
    }

    /// Whether it has happened: whom it met, and how many milliseconds it lasts.
    fn strike(&mut self, kind: Kind) -> Option<(HostId, u64)> {
        let before = self.count(kind);
        self.nemesis.strike(kind);
        if self.count(kind) == before {
            return None;
        }
        assert_eq!(self.count(kind), before + 1);
        let noted = self.world.core.trace.tail(400).into_iter().rfind(|line| line.contains("\"event\":\"fault\""));
        let noted: serde_json::Value = serde_json::from_str(&noted.expect("a fault that is counted is noted")).unwrap();
        let (host, what) = (noted["host"].as_str().unwrap(), noted["what"].as_str().unwrap());
        let lasts = what.strip_prefix(kind.name()).and_then(|rest| rest.strip_prefix(" for ")).unwrap();
        let lasts_ms = lasts.split(' ').next().unwrap().parse().unwrap();
        let host = self.cluster.hosts().into_iter().find(|known| name_of(*known) == host).unwrap();
        Some((host, lasts_ms))
    }

    /// Whether a task of a host goes on.
    fn moves(&self, host: HostId, task: &'static str) -> bool {
        let count = || lock(&self.ticks).get(&(host, task)).copied().unwrap_or(0);
        let before = count();
        self.advance(3);
        count() > before
    }

    /// What each host speaks when it is started next.
    fn versions(&self) -> impl Iterator<Item = (HostId, Versions)> {
        self.cluster.hosts().into_iter().map(|host| (host, self.cluster.versions_of(host)))
    }

    fn cut_ways(&self) -> Vec<(HostId, HostId)> {
        let hosts = self.cluster.hosts();
        let ways = hosts.iter().flat_map(|from| hosts.iter().map(|to| (*from, *to)));
        ways.filter(|(from, to)| self.world.net.is_cut(*from, *to)).collect()
    }

    /// Whether a fault of this kind is in force at a host.
    fn is_in_force(&self, kind: Kind, host: HostId) -> bool {
        let file = || self.world.process(host).unwrap().env.disk().open(Path::new("/file")).unwrap();
        match kind {
            Kind::DeviceHang => !self.moves(host, "device") && self.moves(host, "main"),
            Kind::PauseHost => !self.moves(host, "main") && self.moves(host, "device"),
            Kind::Pause | Kind::PauseAtLease | Kind::Suspend => {
                !self.moves(host, "main") && !self.moves(host, "device")
            }
            Kind::Weather => self.world.net.weather() != Weather::FINE,
            Kind::ClockWrong => self.world.clock(host).unwrap().wall_offset_ms().abs() > 250,
            Kind::DiskFull => file().write_at(file().len().unwrap(), &[1]).is_err(),
            Kind::DiskFailing => file().sync().is_err(),
            // A good disk takes a tenth of a millisecond, and now and then longer.
            Kind::DiskSlow => {
                let disk = self.world.disk(host).unwrap();
                (0..20).all(|_| disk.latency_ns() > 5_000_000)
            }
            _ => !self.world.is_up(host),
        }
    }
}

const LASTING: [Kind; 8] = [
    Kind::Pause,
    Kind::PauseAtLease,
    Kind::PauseHost,
    Kind::DeviceHang,
    Kind::Weather,
    Kind::DiskSlow,
    Kind::DiskFull,
    Kind::DiskFailing,
];

const CUTTING: [Kind; 8] =
    [Kind::Isolate, Kind::Split, Kind::LongSplit, Kind::OneWay, Kind::CutLink, Kind::CutWay, Kind::Mute, Kind::Suspend];

fn alone(kind: Kind) -> &'static Scenario {
    if kind.is_for(Role::Coordinator) { &ONE_COORDINATOR } else { &ONE_NODE }
}

#[test]
fn a_fault_that_lasts_is_in_force_for_as_long_as_it_says() {
    for kind in LASTING.into_iter().chain([Kind::ClockWrong]) {
        for seed in 1..=4 {
            let mut small = Small::new(alone(kind), seed);
            let (host, lasts_ms) = small.strike(kind).unwrap();
            let end_ms = small.now_ms() + lasts_ms;
            assert!(small.is_in_force(kind, host), "{kind:?}");
            small.advance_to(end_ms.saturating_sub(10));
            assert!(lasts_ms < 20 || small.is_in_force(kind, host), "{kind:?} ended before its {lasts_ms} ms");
            small.advance_to(end_ms + 2);
            assert!(!small.is_in_force(kind, host), "{kind:?} goes on after its {lasts_ms} ms");
        }
    }
}

#[test]
fn the_end_of_an_older_fault_does_not_undo_a_younger_one_about_the_same() {
    for kind in LASTING {
        let mut overtaken = 0;
        for seed in 1..=40 {
            let mut small = Small::new(alone(kind), seed);
            let (host, first_ms) = small.strike(kind).unwrap();
            let first_end_ms = small.now_ms() + first_ms;
            small.advance(first_ms * 3 / 4);
            let (_, second_ms) = small.strike(kind).unwrap();
            let second_end_ms = small.now_ms() + second_ms;
            if second_end_ms < first_end_ms + 20 {
                continue;
            }
            overtaken += 1;
            small.advance_to(first_end_ms + 2);
            assert!(small.is_in_force(kind, host), "the end of an older {kind:?} undid a younger one (seed {seed})");
            small.advance_to(second_end_ms + 2);
            assert!(!small.is_in_force(kind, host), "{kind:?} does not end");
            if overtaken == 4 {
                break;
            }
        }
        assert!(overtaken == 4, "{kind:?}");
    }
}

#[test]
fn what_meets_nobody_does_not_happen_and_is_not_counted() {
    let kinds = [
        Kind::Kill,
        Kind::PowerLoss,
        Kind::Flap,
        Kind::Upgrade,
        Kind::Replace,
        Kind::Blackout,
        Kind::Depose,
        Kind::Pause,
        Kind::PauseAtLease,
        Kind::PauseHost,
        Kind::Oversleep,
        Kind::Suspend,
        Kind::DeviceHang,
        Kind::DeviceSlow,
        Kind::DeviceFault,
    ];
    let mut small = Small::new(&EVERYBODY, 1);
    let mut rng = Rng::new(1, crate::rng::Purpose::Disk);
    small.cluster.hosts().into_iter().for_each(|host| small.world.end(host, End::Killed, &mut rng));
    for kind in kinds {
        assert!((0..10).all(|_| small.strike(kind).is_none()), "{kind:?} happened where nothing runs");
    }
    assert!(lock(&small.cluster.counts.faults).is_empty());
    assert_eq!(small.cluster.replacement(), None);
    // Of machines that were never started there is no clock and no disk either.
    let mut nothing = Small::down(&EVERYBODY, 1);
    for kind in [Kind::ClockJump, Kind::ClockRate, Kind::DiskSlow, Kind::DiskFull, Kind::DiskFailing] {
        assert!((0..10).all(|_| nothing.strike(kind).is_none()), "{kind:?}");
    }
}

#[test]
fn a_process_that_is_killed_is_down_and_comes_back() {
    for kind in [Kind::Kill, Kind::PowerLoss, Kind::Flap, Kind::Upgrade] {
        for seed in 1..=4 {
            let mut small = Small::new(&EVERYBODY, seed);
            let before: Vec<_> = small.versions().collect();
            let (host, lasts_ms) = small.strike(kind).unwrap();
            let end_ms = small.now_ms() + lasts_ms;
            assert!(!matches!(kind, Kind::Flap | Kind::Upgrade) || lasts_ms <= 60);
            let changed: Vec<HostId> =
                small.versions().zip(before).filter(|(now, before)| now != before).map(|((host, _), _)| host).collect();
            assert_eq!(changed, if kind == Kind::Upgrade { vec![host] } else { Vec::new() }, "{kind:?}");
            small.advance_to(end_ms - 1);
            let down: Vec<HostId> =
                small.cluster.hosts().into_iter().filter(|host| !small.world.is_up(*host)).collect();
            assert!(down == [host] || lasts_ms == 1, "{kind:?}: {down:?}");
            small.advance_to(end_ms + 1);
            assert!(small.world.is_up(host), "{kind:?}");
        }
    }
}

#[test]
fn a_kill_keeps_what_was_written_and_a_power_loss_what_was_synced() {
    let torn = |kind| {
        let is_torn = |seed: &u64| {
            let mut small = Small::new(&ONE_COORDINATOR, *seed);
            let host = small.cluster.coordinators().next().unwrap();
            let file = small.world.process(host).unwrap().env.disk().open(Path::new("/kept/file")).unwrap();
            file.write_at(0, &[1; 2048]).unwrap();
            file.sync().unwrap();
            small.world.process(host).unwrap().env.disk().sync_dir(Path::new("/kept")).unwrap();
            file.write_at(0, &[2; 2048]).unwrap();
            small.strike(kind).unwrap();
            small.advance(1);
            let left = small.world.disk(host).unwrap().mount().read(Path::new("/kept/file")).unwrap();
            assert_eq!(left.len(), 2048);
            left.contains(&1)
        };
        (1..=12).filter(is_torn).count()
    };
    assert_eq!(torn(Kind::Kill), 0);
    assert!(torn(Kind::PowerLoss) > 8);
}

#[test]
fn a_blackout_meets_all_coordinators_that_run_at_once_and_no_other() {
    let mut small = Small::new(&EVERYBODY, 3);
    let (killed, killed_ms) = loop {
        let (host, lasts_ms) = small.strike(Kind::Kill).unwrap();
        if role_of(host) == Role::Coordinator && lasts_ms > 1500 {
            break (host, small.now_ms() + lasts_ms);
        }
        small = Small::new(&EVERYBODY, small.count(Kind::Kill) + small.nemesis.rng.below(1000));
    };
    small.advance(1);
    let (_, lasts_ms) = small.strike(Kind::Blackout).unwrap();
    let end_ms = small.now_ms() + lasts_ms;
    small.advance(1);
    assert!(small.cluster.coordinators().all(|host| !small.world.is_up(host)));
    assert!(small.cluster.nodes().chain(small.cluster.clients()).all(|host| small.world.is_up(host)));
    small.advance_to(end_ms + 1);
    for host in small.cluster.coordinators().filter(|host| *host != killed) {
        assert!(small.world.is_up(host));
    }
    assert_eq!(small.world.is_up(killed), killed_ms <= end_ms + 1, "who was down before comes back when it would have");
    small.advance_to(killed_ms + 1);
    assert!(small.world.is_up(killed));
}

#[test]
fn a_replaced_coordinator_has_an_empty_disk_and_is_the_only_one() {
    let mut small = Small::new(&EVERYBODY, 1);
    for host in small.cluster.coordinators() {
        small.world.process(host).unwrap().env.disk().write_atomic(Path::new("/file"), b"data").unwrap();
    }
    let (host, lasts_ms) = small.strike(Kind::Replace).unwrap();
    assert!((0..10).all(|_| small.strike(Kind::Replace).is_none()), "one at a time");
    small.advance(lasts_ms.min(2));
    assert_eq!(small.cluster.replacement().map(|(host, _)| host), Some(host));
    for other in small.cluster.coordinators() {
        let has_data = small.world.disk(other).unwrap().mount().exists(Path::new("/file")).unwrap();
        assert_eq!(has_data, other != host);
    }
    small.advance(lasts_ms);
    assert!(small.world.is_up(host));
    small.cluster.replaced(None);
    assert!((0..10).any(|_| small.strike(Kind::Replace).is_some()));
}

#[test]
fn a_coordinator_more_is_started_and_any_of_them_is_to_leave_one_change_at_a_time() {
    let mut steps = [0, 0];
    for seed in 1..=8 {
        let mut small = Small::new(&EVERYBODY, seed);
        let before: Vec<HostId> = small.cluster.coordinators().collect();
        small.strike(Kind::Resize).unwrap();
        let (added, step) = small.cluster.replacement().unwrap();
        assert_eq!((step, before.contains(&added)), (Replacing::Add, false), "no fewer than the scenario has");
        assert!((0..10).all(|_| small.strike(Kind::Resize).is_none()), "one at a time");
        small.advance(2);
        assert!(small.world.is_up(added) && small.cluster.coordinators().count() == before.len() + 1);
        small.cluster.replaced(None);
        small.strike(Kind::Resize).unwrap();
        let (other, step) = small.cluster.replacement().unwrap();
        let is_new = other != added && !before.contains(&other);
        assert_eq!((step == Replacing::Add, step == Replacing::Retire), (is_new, !is_new), "seed {seed}");
        steps[usize::from(is_new)] += 1;
    }
    assert!(steps.iter().all(|count| *count > 0), "{steps:?}");
}

#[test]
fn ways_are_cut_as_the_name_of_the_fault_says_and_open_when_it_ends() {
    for seed in 1..=8 {
        for kind in CUTTING {
            let mut small = Small::new(&EVERYBODY, seed);
            let (host, lasts_ms) = small.strike(kind).unwrap();
            let end_ms = small.now_ms() + lasts_ms;
            let cut = small.cut_ways();
            let both = cut.iter().all(|(from, to)| cut.contains(&(*to, *from)));
            let others = small.cluster.hosts().len() - 1;
            let of_host = cut.iter().all(|(from, to)| *from == host || *to == host);
            match kind {
                Kind::Isolate | Kind::Suspend => assert!(both && of_host && cut.len() == 2 * others, "{cut:?}"),
                Kind::Split | Kind::LongSplit => {
                    // Whoever two hosts are both cut off from is on the other side than they are.
                    let is_cut = |from, to| cut.contains(&(from, to));
                    let hosts = small.cluster.hosts();
                    let same_side = |a, b| hosts.iter().all(|far| is_cut(a, *far) == is_cut(b, *far));
                    let apart = |a: &HostId, b: &HostId| is_cut(*a, *b) || same_side(*a, *b);
                    assert!(both && hosts.iter().all(|a| hosts.iter().all(|b| apart(a, b))), "{cut:?}");
                    assert!(kind != Kind::LongSplit || lasts_ms >= 3_000);
                }
                Kind::OneWay => {
                    let one_way = cut.iter().all(|(from, to)| !cut.contains(&(*to, *from)));
                    assert!(one_way && of_host && (cut.len() == 1 || cut.len() == others), "{cut:?}");
                }
                Kind::Mute => {
                    assert!(cut.len() == others && cut.iter().all(|(from, _)| *from == host), "{cut:?}");
                    assert!(lasts_ms >= 2 * u64::from(SMALL.lease_ms) && role_of(host) == Role::Node);
                }
                Kind::CutWay => {
                    assert!(cut.len() == 1 && cut[0].1 == host && role_of(host) == Role::Node, "{cut:?}");
                    assert!(lasts_ms < DEAD_MS, "its connection lives");
                }
                _ => {
                    assert!(of_host && (cut.len() == 1 || both && cut.len() == 2), "{cut:?}");
                    assert!(lasts_ms >= DEAD_MS && role_of(host) == Role::Node);
                }
            }
            small.advance_to(end_ms - 1);
            assert_eq!(small.cut_ways(), cut);
            small.advance_to(end_ms + WRONG_MS_MAX + 1);
            assert_eq!(small.cut_ways(), [], "{kind:?}");
        }
    }
}

#[test]
fn a_way_is_open_when_the_last_fault_that_cut_it_is_over() {
    let small = Small::new(&EVERYBODY, 1);
    let (a, b) = (small.cluster.servers()[0], small.cluster.servers()[1]);
    small.nemesis.cut(a, b, 100);
    small.advance(50);
    small.nemesis.cut(a, b, 10);
    small.advance(30);
    assert_eq!(small.cut_ways(), [(a, b)], "a shorter one opened it");
    small.nemesis.cut(a, b, 100);
    small.advance(50);
    assert_eq!(small.cut_ways(), [(a, b)], "the end of an older one opened it");
    small.advance(60);
    assert_eq!(small.cut_ways(), []);
}

#[test]
fn clocks_jump_and_drift_within_what_the_contract_allows() {
    let (mut offsets, mut rates) = (Vec::new(), Vec::new());
    for seed in 1..=20 {
        let mut small = Small::new(&EVERYBODY, seed);
        let (host, _) = small.strike(Kind::ClockJump).unwrap();
        offsets.push(small.world.clock(host).unwrap().wall_offset_ms());
        let (host, _) = small.strike(Kind::ClockRate).unwrap();
        let clock = small.world.clock(host).unwrap();
        let before_ns = clock.monotonic_ns();
        small.advance(1000);
        rates.push(i128::from(clock.monotonic_ns() - before_ns) - 1_000_000_000);
    }
    let bound = WALL_OFFSET_MS as i64;
    assert!(
        offsets.iter().all(|offset| offset.abs() <= bound) && offsets.iter().any(|offset| offset.abs() > bound / 2)
    );
    let bound = i128::from(RATE_PPM) * 1000;
    assert!(rates.iter().all(|rate| rate.abs() <= bound) && rates.iter().any(|rate| rate.abs() > bound / 2));
}

#[test]
fn a_machine_that_was_suspended_wakes_with_the_wall_clock_that_it_had() {
    for seed in 1..=8 {
        let mut small = Small::new(&ONE_NODE, seed);
        let host = small.cluster.nodes().next().unwrap();
        let clock = small.world.clock(host).unwrap();
        let (shown_ms, right_ms) = (clock.wall_ms(), clock.wall_offset_ms());
        let (_, lasts_ms) = small.strike(Kind::Suspend).unwrap();
        let (began_ms, lease_ms) = (small.now_ms(), u64::from(SMALL.lease_ms));
        assert!((lease_ms..=3 * lease_ms).contains(&lasts_ms));
        assert!(small.is_in_force(Kind::Suspend, host));
        assert!(small.strike(Kind::Suspend).is_none(), "it is suspended");
        small.advance_to(began_ms + lasts_ms);
        assert!(small.moves(host, "main") && clock.wall_ms().abs_diff(shown_ms) <= 7, "seed {seed}");
        // Wrong by as much as it slept, until it is set right; a jump meanwhile stays.
        let jumped = (seed % 2 == 0).then(|| small.strike(Kind::ClockJump)).is_some();
        let expected_ms = if jumped { clock.wall_offset_ms() } else { right_ms };
        small.advance_to(began_ms + lasts_ms + WRONG_MS_MAX + 1);
        assert_eq!(clock.wall_offset_ms(), expected_ms);
        assert_eq!(small.cut_ways(), []);
    }
}

#[test]
fn who_oversleeps_is_held_up_first_and_wakes_devices_first() {
    let mut small = Small::new(&EVERYBODY, 1);
    let (host, lasts_ms) = small.strike(Kind::Oversleep).unwrap();
    let began_ms = small.now_ms();
    let at = |ms| {
        small.advance_to(began_ms + ms);
        (small.moves(host, "device"), small.moves(host, "main"), small.cut_ways().len())
    };
    assert_eq!(at(180), (false, true, 3));
    assert_eq!(at(400), (false, false, 0));
    assert_eq!(at(1100), (false, false, 3));
    assert_eq!(at(lasts_ms - WAKING_MS / 2), (true, false, 3));
    assert_eq!(at(lasts_ms + WAKING_MS / 2), (true, true, 3));
    assert_eq!(at(lasts_ms + WAKING_MS), (true, true, 0));
}

#[test]
fn who_is_healed_before_he_sleeps_stays_awake() {
    let mut small = Small::new(&EVERYBODY, 1);
    let (host, _) = small.strike(Kind::Oversleep).unwrap();
    small.nemesis.heal();
    small.advance(1100);
    assert!(small.moves(host, "device") && small.moves(host, "main") && small.cut_ways().is_empty());
}

#[test]
fn a_stranded_node_is_reached_by_one_client_only_and_an_outage_ends_all_nodes() {
    let mut small = Small::new(&EVERYBODY, 1);
    let (host, _) = small.strike(Kind::Strand).unwrap();
    let reached = |other: &HostId| *other != host && !small.world.net.is_cut(*other, host);
    assert_eq!(small.cluster.hosts().into_iter().filter(reached).collect::<Vec<_>>(), [crate::world::client(2)]);
    small.strike(Kind::Outage).unwrap();
    small.advance(1);
    let up: Vec<_> = small.cluster.servers().into_iter().filter(|host| small.world.is_up(*host)).collect();
    assert_eq!(up, small.cluster.coordinators().collect::<Vec<_>>());
}

#[test]
fn what_still_is_wrong_at_the_end_is_healed() {
    let kinds =
        [LASTING.as_slice(), &[Kind::Kill, Kind::Blackout, Kind::Isolate, Kind::OneWay, Kind::Suspend]].concat();
    let mut small = Small::new(&EVERYBODY, 5);
    for kind in kinds.repeat(4) {
        small.strike(kind);
        small.advance(7);
    }
    small.nemesis.heal();
    assert_eq!((small.cut_ways(), small.world.net.weather()), (Vec::new(), Weather::FINE));
    for host in small.cluster.servers() {
        assert!(small.world.is_up(host));
        assert!(!small.world.process(host).unwrap().life.is_paused());
        assert!(small.world.clock(host).unwrap().wrong_for_ms().is_none());
    }
    for host in small.cluster.coordinators() {
        let ails = |kind| small.is_in_force(kind, host);
        assert!(!ails(Kind::DiskFull) && !ails(Kind::DiskFailing) && !ails(Kind::DiskSlow));
    }
    // What was to end later undoes nothing of that.
    small.advance(2 * LASTS_MAX_MS);
    assert!(small.cluster.servers().iter().all(|host| small.world.clock(*host).unwrap().wrong_for_ms().is_none()));
}

#[test]
fn a_leader_is_deposed_and_a_device_fails_where_the_shipped_code_runs() {
    crate::run::quiet_panics();
    static DEPOSED: Scenario =
        Scenario { name: "deposed only", nodes: 0, fault_every_ms: 2000, faults: &[Kind::Depose], ..SMALL };
    static FAULTY: Scenario = Scenario { name: "faulty only", faults: &[Kind::DeviceFault], ..SMALL };
    let report = |scenario| {
        let plan =
            Plan { seed: 1, scenario, depth: Depth::T1, seconds: 10, mutant: None, trace: None, every_step: false };
        let report = run(&plan).unwrap();
        assert_eq!(report.violation, None);
        report
    };
    let deposed = report(&DEPOSED);
    assert!(deposed.faults["depose"] >= 3 && deposed.terms as u64 > deposed.faults["depose"] / 2, "{deposed:?}");
    let faulty = report(&FAULTY);
    let (faults, exits) = (faulty.faults["device-fault"], faulty.ops["exits"]);
    assert!(faults >= 3 && (1..=faults).contains(&exits), "{faults} devices failed, {exits} processes ended");
}

#[test]
fn a_slow_device_does_fewer_rounds_for_as_long_as_it_says_and_its_host_as_many() {
    let mut small = Small::new(&ONE_NODE, 1);
    let (host, lasts_ms) = std::iter::from_fn(|| small.strike(Kind::DeviceSlow)).find(|(_, ms)| *ms > 100).unwrap();
    let rounds = || {
        lock(&small.ticks).clear();
        small.advance(100);
        ["device", "main"].map(|task| lock(&small.ticks)[&(host, task)])
    };
    assert!(matches!(rounds(), [20..70, 99..=101]));
    small.advance(lasts_ms - 95);
    assert!(matches!(rounds(), [99..=101, 99..=101]));
}
