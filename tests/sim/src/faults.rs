//! What goes wrong, by seed.
//!
//! A fault begins, lasts for a while and is undone; several may be in force at a time. When the time of faults is over, everything
//! that still is wrong is put right, and the cluster must recover (C10).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::actors;
use crate::clock::{RATE_PPM, WALL_OFFSET_MS};
use crate::cluster::{Cluster, any_versions};
use crate::disk::Ailment;
use crate::durable::store::StoreFault;
use crate::exec::{HostId, lock};
use crate::migrations::AIMS;
use crate::mutants::Mutant;
use crate::net::Weather;
use crate::rng::Rng;
use crate::world::{End, name_of, node, role_of};
use ringfleet_coordinator::service::Service;
use ringfleet_link::Role;

/// Faults of a run, at least: it goes on until so many have happened, unless it was asked to be shorter than its scenario.
pub const FAULTS_MIN: u64 = 20;
/// Whom [`Kind::ClockWrong`] meets, so that the stamps of all others can be held against true time.
pub const WRONG_CLOCK: HostId = node(1);
/// The longest that a single fault lasts.
const LASTS_MAX_MS: u64 = 4_000;
/// After so long without a packet a connection is dead on both sides (`ringfleet_link::LinkConfig::idle_timeout`).
const DEAD_MS: u64 = 10_000;
/// How long the wall clock of a machine that woke is wrong, most.
const WRONG_MS_MAX: u64 = 200;
/// How far a wrong clock is off, either way: more than the contract's 200 ms from the cluster's time, which is within 50 ms of the true one.
const WRONG_BY_MS: (u64, u64) = (251, 2_000);
/// How long a round of a slow worker takes, most: it still keeps up with what it is told, and is far from shedding (C9).
const ROUND_NS_MAX: u64 = 3_000_000;
/// Of a node that oversleeps: from the waking of its devices to that of its process, and from there until it hears the coordinators.
const WAKING_MS: u64 = 50;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A process is killed and started again later.
    Kill,
    /// A machine loses power and is started again later.
    PowerLoss,
    /// A process stands still.
    Pause,
    /// A process stands still for about as long as a lease lasts.
    PauseAtLease,
    /// A node's process stands still for about as long as a lease lasts, and its devices go on.
    PauseHost,
    /// A node stands still until its shards run elsewhere, with work in its rings and a renewal granted that it has not read. Its devices wake
    /// first, then its process, and only then it hears that it is lost.
    Oversleep,
    /// A node's machine is suspended for longer than a lease lasts, and its wall clock with it; a moment after it woke that is set right,
    /// and then its network comes up.
    Suspend,
    /// The devices of a node stand still, and its process goes on.
    DeviceHang,
    /// The workers of a node take their time for each round, each its own: one is behind the others and its agent. Nothing may be lost by that.
    DeviceSlow,
    /// A device of a node fails in the middle of a message, with everything on it.
    DeviceFault,
    /// All coordinators lose power at once.
    Blackout,
    /// A host is cut off from all others.
    Isolate,
    /// The hosts are cut into two parts.
    Split,
    /// As a split that lasts until the nodes on the other side were lost and given up.
    LongSplit,
    /// Whoever leads hears the other coordinators no more, or they him, until another one leads; clients reach all of them.
    Depose,
    /// A coordinator loses its disk; an operator takes it out of the group, and back in with an empty one.
    Replace,
    /// A fresh coordinator becomes a member, or one that is more than the scenario has is taken out: an operator does it.
    Resize,
    /// A coordinator is killed and started again at once.
    Flap,
    /// A node is killed and started again at once, with other versions of the data protocol: upgraded, or taken back.
    Upgrade,
    /// Nothing gets from one host to another, or to anybody; the other way is open.
    OneWay,
    /// Nothing gets from a node to another one or to a client, or back, or both, until their connection has died; all else is open.
    CutLink,
    /// Nothing gets from a node to anybody, who would hear it otherwise, until it is lost and given up; it hears everything.
    Mute,
    /// Nothing gets to a node from another one or from a client for so long that shards leave it and come back; their connection lives.
    CutWay,
    /// Datagrams are lost, delayed, repeated and overtaken.
    Weather,
    /// A wall clock jumps.
    ClockJump,
    /// The wall clock of a node, always the same one, is off by more than the contract allows.
    ClockWrong,
    /// A clock runs faster or slower.
    ClockRate,
    /// A disk is slow.
    DiskSlow,
    /// A disk is full.
    DiskFull,
    /// A disk fails to sync.
    DiskFailing,
    /// All nodes are killed at once.
    Outage,
    /// A node and a client are cut off together until the node is lost. Its writes reach the store late; or a device fails elsewhere, so that
    /// its group rolls back while it still has its lease, and only the seal of its journal fences it.
    Strand,
    /// The object store fails for one node or for all.
    Store(StoreFault),
}

impl Kind {
    /// Its name in traces and counts.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::PowerLoss => "power-loss",
            Self::Pause => "pause",
            Self::PauseAtLease => "pause-at-lease",
            Self::PauseHost => "pause-host",
            Self::Oversleep => "oversleep",
            Self::Suspend => "suspend",
            Self::DeviceHang => "device-hang",
            Self::DeviceSlow => "device-slow",
            Self::DeviceFault => "device-fault",
            Self::Blackout => "blackout",
            Self::Isolate => "isolate",
            Self::Split => "split",
            Self::LongSplit => "long-split",
            Self::Depose => "depose",
            Self::Replace => "replace",
            Self::Resize => "resize",
            Self::Flap => "flap",
            Self::Upgrade => "upgrade",
            Self::OneWay => "one-way",
            Self::CutLink => "cut-link",
            Self::Mute => "mute",
            Self::CutWay => "cut-way",
            Self::Weather => "weather",
            Self::ClockJump => "clock-jump",
            Self::ClockWrong => "clock-wrong",
            Self::ClockRate => "clock-rate",
            Self::DiskSlow => "disk-slow",
            Self::DiskFull => "disk-full",
            Self::DiskFailing => "disk-failing",
            Self::Outage => "outage",
            Self::Strand => "strand",
            Self::Store(StoreFault::Slow) => "store-slow",
            Self::Store(StoreFault::Stalled) => "store-stalled",
            Self::Store(StoreFault::Full) => "store-full",
            Self::Store(StoreFault::Absent) => "store-absent",
            Self::Store(StoreFault::LostAnswers) => "store-lost-answers",
            Self::Store(StoreFault::CorruptReads) => "store-corrupt-reads",
        }
    }

    fn is_for(self, role: Role) -> bool {
        match self {
            Self::DiskSlow
            | Self::DiskFull
            | Self::DiskFailing
            | Self::Flap
            | Self::Blackout
            | Self::Depose
            | Self::Replace
            | Self::Resize => role == Role::Coordinator,
            Self::CutLink
            | Self::CutWay
            | Self::Mute
            | Self::PauseHost
            | Self::Oversleep
            | Self::Suspend
            | Self::DeviceHang
            | Self::DeviceSlow
            | Self::DeviceFault
            | Self::ClockWrong
            | Self::Outage
            | Self::Strand
            | Self::Store(_)
            | Self::Upgrade => role == Role::Node,
            _ => true,
        }
    }
}

/// How often each kind happened.
pub type Counts = BTreeMap<&'static str, u64>;

/// What a fault that lasts is about. A newer fault takes the place of an older one about the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum About {
    Process(HostId),
    Device(HostId),
    Pace(HostId),
    Suspects(HostId),
    Disk(HostId),
    WallClock(HostId),
    Weather,
}

/// What makes faults.
pub struct Nemesis {
    cluster: Arc<Cluster>,
    rng: Rng,
    /// The number of the youngest fault about each thing.
    youngest: Arc<Mutex<BTreeMap<About, u64>>>,
}

impl Nemesis {
    /// For one cluster.
    #[must_use]
    pub fn new(cluster: Arc<Cluster>, rng: Rng) -> Self {
        Self { cluster, rng, youngest: Arc::default() }
    }

    /// Makes faults for so long, and longer for [`FAULTS_MIN`].
    pub async fn run(&mut self, lasting: Duration) {
        // A cluster of coordinators has no node whose device could fail.
        let kinds = self.cluster.scenario.faults.iter().copied();
        let kinds: Vec<Kind> = kinds.filter(|kind| !self.targets(*kind).is_empty()).collect();
        let env = self.cluster.world.env().clone();
        let end = env.now() + lasting;
        if kinds.is_empty() {
            env.sleep_until(end).await;
            return;
        }
        let mean_ms = self.cluster.scenario.fault_every_ms;
        let wanted = if lasting.as_secs() < self.cluster.scenario.seconds { 0 } else { FAULTS_MIN };
        loop {
            let gap_ms = self.rng.between(mean_ms / 4, mean_ms * 7 / 4);
            let next = env.now() + Duration::from_millis(gap_ms);
            if next >= end && lock(&self.cluster.counts.faults).values().sum::<u64>() >= wanted {
                // Where the end has passed, the last fault has its time all the same.
                env.sleep_until(if env.now() < end { end } else { next }).await;
                return;
            }
            env.sleep_until(next).await;
            if self.cluster.scenario.aims {
                let aim = self.rng.pick(&AIMS);
                if let Some(host) = aim.victim(&self.cluster).await {
                    self.cluster.counts.op(&aim.name);
                    self.strike_at(aim.kind, host);
                }
                continue;
            }
            let kind = *self.rng.pick(&kinds);
            self.strike(kind);
        }
    }

    /// Whom a fault may meet.
    fn targets(&self, kind: Kind) -> Vec<HostId> {
        if kind == Kind::ClockWrong {
            return vec![WRONG_CLOCK];
        }
        self.cluster.servers().into_iter().filter(|host| kind.is_for(role_of(*host))).collect()
    }

    fn strike(&mut self, kind: Kind) {
        let host = *self.rng.pick(&self.targets(kind));
        self.strike_at(kind, host);
    }

    fn strike_at(&mut self, kind: Kind, host: HostId) {
        let cluster = self.cluster.clone();
        let world = cluster.world.clone();
        let mut lasts_ms = match self.rng.below(3) {
            0 => self.rng.between(10, 300),
            1 => self.rng.between(300, 1500),
            _ => self.rng.between(1500, LASTS_MAX_MS),
        };
        let mut what = String::new();
        match kind {
            Kind::Kill | Kind::PowerLoss | Kind::Flap | Kind::Upgrade => {
                if !world.is_up(host) {
                    return;
                }
                if matches!(kind, Kind::Flap | Kind::Upgrade) {
                    lasts_ms = self.rng.between(1, 60);
                }
                if kind == Kind::Upgrade {
                    let versions = any_versions(&mut self.rng, cluster.scenario, Some(cluster.versions_of(host)));
                    what = format!("to versions {versions}");
                    cluster.set_versions(host, versions);
                }
                let end = if kind == Kind::PowerLoss { End::PowerLost } else { End::Killed };
                let mut rng = self.rng.fork();
                let cluster = cluster.clone();
                let world = world.clone();
                // Between two polls: a task of the host itself may be under way here.
                world.core.clone().at(world.core.now_ns(), move || {
                    world.end(host, end, &mut rng);
                    if cluster.mutant == Some(Mutant::OldDisk)
                        && let Some(disk) = world.disk(host)
                    {
                        disk.roll_back();
                    }
                    cluster.start_later(host, lasts_ms);
                });
            }
            Kind::Replace => {
                if !world.is_up(host) || !cluster.begin_replacement(host) {
                    return;
                }
                let mut rng = self.rng.fork();
                let cluster = cluster.clone();
                let world = world.clone();
                world.core.clone().at(world.core.now_ns(), move || {
                    world.end(host, End::Killed, &mut rng);
                    if let Some(disk) = world.disk(host) {
                        disk.wipe();
                    }
                    cluster.start_later(host, lasts_ms);
                });
            }
            Kind::Resize => {
                let grows = self.rng.chance(500_000);
                let grown = if grows { cluster.begin_growth(&mut self.rng) } else { None };
                let changed = grown.or_else(|| cluster.begin_retirement(&mut self.rng));
                let changed = changed.or_else(|| cluster.begin_growth(&mut self.rng));
                let Some(changed) = changed else { return };
                what = name_of(changed);
            }
            Kind::DeviceHang => {
                if !world.is_up(host) {
                    return;
                }
                world.hang_devices(host, true);
                self.later(About::Device(host), lasts_ms, move |cluster| cluster.world.hang_devices(host, false));
            }
            Kind::DeviceSlow => {
                if !world.is_up(host) {
                    return;
                }
                world.slow_devices(host, ROUND_NS_MAX);
                self.later(About::Pace(host), lasts_ms, move |cluster| cluster.world.slow_devices(host, 0));
            }
            Kind::DeviceFault => {
                if !world.is_up(host) {
                    return;
                }
                // With its next message. A process that cannot go on without it ends and is started again; one that can does not use a device
                // that has failed twice, until somebody says so.
                actors::break_device(host);
                self.later(About::Suspects(host), lasts_ms, move |cluster| cluster.clear_suspects(host));
            }
            Kind::Blackout | Kind::Outage => {
                // Who is down has its own time to come back.
                let running: Vec<HostId> = self.targets(kind).into_iter().filter(|host| world.is_up(*host)).collect();
                if running.is_empty() {
                    return;
                }
                let mut rng = self.rng.fork();
                let cluster = cluster.clone();
                let world = world.clone();
                world.core.clone().at(world.core.now_ns(), move || {
                    for host in running {
                        world.end(host, End::PowerLost, &mut rng);
                        cluster.start_later(host, lasts_ms);
                    }
                });
            }
            Kind::Pause | Kind::PauseAtLease | Kind::PauseHost => {
                if kind != Kind::Pause {
                    let lease_ms = u64::from(cluster.scenario.lease_ms);
                    lasts_ms = self.rng.between(lease_ms * 3 / 4, lease_ms * 2 + 500);
                }
                if !world.is_up(host) {
                    return;
                }
                world.pause(host, kind == Kind::PauseHost);
                let clock = world.clock(host).filter(|_| cluster.mutant == Some(Mutant::StoppedClock));
                if let Some(clock) = &clock {
                    clock.set_rate(-999_999);
                }
                self.later(About::Process(host), lasts_ms, move |cluster| {
                    if let Some(clock) = clock {
                        clock.set_rate(0);
                    }
                    cluster.world.resume(host);
                });
            }
            Kind::Oversleep => {
                if world.process(host).is_none_or(|process| process.life.is_paused()) {
                    return;
                }
                lasts_ms = self.oversleep(host);
            }
            Kind::Suspend => {
                let lease_ms = u64::from(cluster.scenario.lease_ms);
                lasts_ms = self.rng.between(lease_ms, lease_ms * 3);
                let wrong_ms = self.rng.between(5, WRONG_MS_MAX);
                let Some(clock) = world.clock(host).filter(|_| world.is_up(host)) else { return };
                if clock.wrong_for_ms().is_some() {
                    return;
                }
                what = format!("and {wrong_ms} ms more until its clock is right and its network up");
                for other in cluster.hosts().into_iter().filter(|other| *other != host) {
                    self.cut(host, other, lasts_ms + wrong_ms);
                    self.cut(other, host, lasts_ms + wrong_ms);
                }
                world.pause(host, false);
                self.later(About::Process(host), lasts_ms, move |cluster| cluster.world.resume(host));
                // Nobody looks at it meanwhile: when the machine wakes it shows what it showed before.
                let right_ms = clock.wall_offset_ms();
                clock.set_wall_offset_ms(right_ms - lasts_ms as i64);
                self.later(About::WallClock(host), lasts_ms + wrong_ms, move |_| clock.set_wall_offset_ms(right_ms));
            }
            Kind::Isolate => {
                let others = cluster.hosts();
                for other in others.into_iter().filter(|other| *other != host) {
                    self.cut(host, other, lasts_ms);
                    self.cut(other, host, lasts_ms);
                }
            }
            Kind::Split | Kind::LongSplit => {
                if kind == Kind::LongSplit {
                    lasts_ms = self.rng.between(3_000, LASTS_MAX_MS);
                }
                let mut parts = (Vec::new(), Vec::new());
                for host in cluster.hosts() {
                    if self.rng.chance(500_000) { parts.0.push(host) } else { parts.1.push(host) }
                }
                what = parts.0.iter().map(|host| name_of(*host)).collect::<Vec<_>>().join(" ");
                for a in &parts.0 {
                    for b in &parts.1 {
                        self.cut(*a, *b, lasts_ms);
                        self.cut(*b, *a, lasts_ms);
                    }
                }
            }
            Kind::OneWay => {
                let hosts = cluster.hosts();
                let others: Vec<HostId> = hosts.into_iter().filter(|other| *other != host).collect();
                let to_all = self.rng.chance(300_000);
                let outwards = self.rng.chance(500_000);
                let one = *self.rng.pick(&others);
                for other in others.into_iter().filter(|other| to_all || *other == one) {
                    let (from, to) = if outwards { (host, other) } else { (other, host) };
                    self.cut(from, to, lasts_ms);
                }
                what = format!(
                    "{} {}",
                    if outwards { "to" } else { "from" },
                    if to_all { "all".into() } else { name_of(one) }
                );
            }
            Kind::Depose => {
                let leads = |service: &Service| service.group.status().leads;
                let leader = cluster.services().into_iter().find(|(_, _, service)| leads(service));
                let Some((leader, _, _)) = leader else { return };
                lasts_ms = self.rng.between(600, 1500);
                let answers = self.rng.chance(500_000);
                for other in cluster.coordinators().filter(|other| *other != leader) {
                    self.cut(other, leader, lasts_ms);
                    if !answers {
                        self.cut(leader, other, lasts_ms);
                    }
                }
                what = name_of(leader);
            }
            Kind::CutLink => {
                let all = cluster.nodes().chain(cluster.clients().skip(1));
                let others: Vec<HostId> = all.filter(|other| *other != host).collect();
                let one = *self.rng.pick(&others);
                lasts_ms = self.rng.between(DEAD_MS, DEAD_MS + LASTS_MAX_MS);
                // What is handled and never answered is what comes again over the next connection.
                let ways = self.rng.below(3);
                if ways != 1 {
                    self.cut(host, one, lasts_ms);
                }
                if ways != 2 {
                    self.cut(one, host, lasts_ms);
                }
                what = format!("{} {}", ["both ways", "from", "to"][ways as usize], name_of(one));
            }
            Kind::Mute => {
                lasts_ms = self.rng.between(2_000, LASTS_MAX_MS);
                for other in cluster.hosts().into_iter().filter(|other| *other != host) {
                    self.cut(host, other, lasts_ms);
                }
            }
            Kind::CutWay => {
                let all = cluster.nodes().chain(cluster.clients().skip(1));
                let others: Vec<HostId> = all.filter(|other| *other != host).collect();
                let one = *self.rng.pick(&others);
                lasts_ms = self.rng.between(2_000, DEAD_MS - 1_000);
                self.cut(one, host, lasts_ms);
                what = format!("from {}", name_of(one));
            }
            Kind::Weather => {
                let weather = Weather {
                    delay_min_ns: 150_000,
                    delay_max_ns: self.rng.between(500_000, 20_000_000),
                    loss_ppm: self.rng.below(300_001) as u32,
                    repeat_ppm: self.rng.below(100_001) as u32,
                    overtaken_ppm: self.rng.below(200_001) as u32,
                    overtaken_ns: self.rng.between(1_000_000, 80_000_000),
                };
                what = format!("{weather:?}");
                world.net.set_weather(weather);
                self.later(About::Weather, lasts_ms, |cluster| cluster.world.net.set_weather(Weather::FINE));
            }
            Kind::ClockJump => {
                let offset = self.rng.between(0, 2 * WALL_OFFSET_MS) as i64 - WALL_OFFSET_MS as i64;
                what = format!("to {offset} ms");
                let Some(clock) = world.clock(host) else { return };
                self.begin(About::WallClock(host));
                clock.set_wall_offset_ms(offset);
            }
            Kind::ClockWrong => {
                let Some(clock) = world.clock(host).filter(|clock| clock.wrong_for_ms().is_none()) else { return };
                let offset = self.rng.between(WRONG_BY_MS.0, WRONG_BY_MS.1) as i64 * *self.rng.pick(&[-1, 1]);
                what = format!("by {offset} ms");
                clock.set_wall_offset_ms(offset);
                self.later(About::WallClock(host), lasts_ms, move |_| clock.set_wall_offset_ms(0));
            }
            Kind::Strand => {
                lasts_ms = self.rng.between(3_000, LASTS_MAX_MS);
                let tellers: Vec<HostId> = cluster.clients().skip(1).collect();
                let stranded = [host, *self.rng.pick(&tellers)];
                for other in cluster.hosts().into_iter().filter(|other| !stranded.contains(other)) {
                    for one in stranded {
                        self.cut(one, other, lasts_ms);
                        self.cut(other, one, lasts_ms);
                    }
                }
                if cluster.scenario.processes > 0 && self.rng.chance(700_000) {
                    let others: Vec<HostId> = cluster.nodes().filter(|other| *other != host).collect();
                    let other = *self.rng.pick(&others);
                    actors::break_device(other);
                    self.later(About::Suspects(other), lasts_ms, move |cluster| cluster.clear_suspects(other));
                } else {
                    cluster.store.inject(StoreFault::Stalled, Some(host), self.rng.between(1_500, lasts_ms));
                }
                what = format!("with {}", name_of(stranded[1]));
            }
            Kind::Store(fault) => {
                let only = self.rng.chance(500_000).then_some(host);
                what = if only.is_some() { "for this node" } else { "for all nodes" }.to_owned();
                cluster.store.inject(fault, only, lasts_ms);
            }
            Kind::ClockRate => {
                let rate = self.rng.between(0, 2 * RATE_PPM) as i64 - RATE_PPM as i64;
                what = format!("{rate} ppm");
                let Some(clock) = world.clock(host) else { return };
                clock.set_rate(rate);
            }
            Kind::DiskSlow | Kind::DiskFull | Kind::DiskFailing => {
                let ailment = match kind {
                    Kind::DiskSlow => {
                        Ailment { slow_ns: self.rng.between(5_000_000, 400_000_000), ..Ailment::default() }
                    }
                    Kind::DiskFull => Ailment { full: true, ..Ailment::default() },
                    _ => Ailment { failing: true, ..Ailment::default() },
                };
                what = format!("{ailment:?}");
                let Some(disk) = world.disk(host) else { return };
                disk.set_ailment(ailment);
                self.later(About::Disk(host), lasts_ms, move |_| disk.set_ailment(Ailment::default()));
            }
        }
        world.note("fault", host, &format!("{} for {lasts_ms} ms {what}", kind.name()));
        *lock(&cluster.counts.faults).entry(kind.name()).or_default() += 1;
    }

    /// Says how long it lasts. A pause by itself hardly ever meets work in a ring, which takes no virtual time, or a renewal under way, which
    /// takes two milliseconds: both are held up first.
    fn oversleep(&mut self, host: HostId) -> u64 {
        let lease_ms = u64::from(self.cluster.scenario.lease_ms);
        // Longer than from one renewal to the next, shorter than a node waits for an answer.
        let held_ms = self.rng.between(lease_ms / 5, lease_ms / 3);
        let lasts_ms = self.rng.between(lease_ms * 5 / 2, lease_ms * 7 / 2);
        let deafen = move |cluster: &Cluster, for_ms: u64| {
            let until_ns = cluster.world.core.now_ns() + for_ms * 1_000_000;
            cluster.coordinators().for_each(|from| cluster.world.net.cut(from, host, until_ns));
        };
        deafen(&self.cluster, held_ms);
        self.cluster.world.hang_devices(host, true);
        self.later(About::Device(host), lasts_ms - WAKING_MS, move |cluster| cluster.world.hang_devices(host, false));
        let fault = (About::Process(host), self.begin(About::Process(host)));
        self.go_on(fault, held_ms - 1, move |cluster| cluster.world.pause(host, true));
        // The grant has arrived by then, and the node is not lost yet.
        self.go_on(fault, lease_ms, move |cluster| deafen(cluster, lasts_ms + WAKING_MS - lease_ms));
        self.go_on(fault, lasts_ms, move |cluster| cluster.world.resume(host));
        lasts_ms
    }

    fn cut(&self, from: HostId, to: HostId, lasts_ms: u64) {
        let world = &self.cluster.world;
        world.net.cut(from, to, world.core.now_ns() + lasts_ms * 1_000_000);
    }

    /// A fault about this begins: from now on it is the youngest.
    fn begin(&self, about: About) -> u64 {
        let mut youngest = lock(&self.youngest);
        let number = youngest.entry(about).or_default();
        *number += 1;
        *number
    }

    /// Undoes a fault when it is over, unless a younger one about the same has begun meanwhile.
    fn later(&self, about: About, after_ms: u64, work: impl FnOnce(&Cluster) + Send + 'static) {
        self.go_on((about, self.begin(about)), after_ms, work);
    }

    /// The next part of a fault, if that is the youngest about its thing then.
    fn go_on(&self, (about, number): (About, u64), after_ms: u64, work: impl FnOnce(&Cluster) + Send + 'static) {
        let (cluster, youngest) = (self.cluster.clone(), self.youngest.clone());
        let at_ns = self.cluster.world.core.now_ns() + after_ms * 1_000_000;
        self.cluster.world.core.at(at_ns, move || {
            if lock(&youngest).get(&about) == Some(&number) {
                work(&cluster);
            }
        });
    }

    /// Puts right whatever is wrong, and starts whoever does not run.
    pub fn heal(&self) {
        let cluster = &self.cluster;
        let world = &cluster.world;
        world.net.heal();
        cluster.store.heal();
        world.net.set_weather(Weather::FINE);
        for host in cluster.servers() {
            if let Some(disk) = world.disk(host) {
                disk.set_ailment(Ailment::default());
            }
            if let Some(clock) = world.clock(host) {
                clock.set_rate(0);
                if clock.wrong_for_ms().is_some() {
                    clock.set_wall_offset_ms(0);
                }
            }
            // A pause that has not begun does not begin any more.
            self.begin(About::Process(host));
            world.resume(host);
            world.hang_devices(host, false);
            world.slow_devices(host, 0);
            actors::mend_device(host);
            cluster.clear_suspects(host);
            cluster.start_if_down(host);
        }
        world.note("healed", crate::exec::WORLD, "");
    }
}

#[cfg(test)]
mod tests;
