//! GPUs of one node that send to each other, each in a device process of its own, as one device.
//! The device processes are this test's executable, started again with a variable set.
#![cfg(target_os = "linux")]

use crate::emulated;

use std::collections::BTreeMap;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::common::processes::{PART, launch};
use crate::fault::{Fault, await_fault};
use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::{
    ActorId, Control, DeadReason, Envelope, Epoch, Flags, KeySpace, RestartMode, RouteTarget, SessionId, SetId,
    ShardId, ShardIndex, Status, WorkerCounters, WorkerIndex,
};
use ringfleet_actor::TypeDescriptor;
use ringfleet_actor::prelude::*;
use ringfleet_actor::testing::TestRuntime;
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::Device;
use ringfleet_gpu::cuda::compile::compile;
use ringfleet_gpu::cuda::look::look;
use ringfleet_gpu::cuda::nvshmem::Nvshmem;
use ringfleet_gpu::cuda::types::device_types;
use ringfleet_gpu::process::{
    GpuConfig, GroupDevice, GroupFabric, GroupPlace, Launch, ProcessDevice, Role, Wanted, serve, start_group,
};
use ringfleet_kernels::{Arch, Geometry, Unit, Variant};
use rustix::process::{Pid, Signal, kill_process};

const SET: SetId = SetId(3);
const SHARDS: u16 = 512;
const CONFIG: GpuConfig = GpuConfig { arena_bytes: Some(1 << 30), ..GpuConfig::DEFAULT };
const GPU: &str = "RINGFLEET_TEST_GPU";
/// Nothing here takes so long.
const WAIT_NS: u64 = 60_000_000_000;

/// Puts one more ball into play.
#[message]
pub struct Serve {
    /// How often it is thrown again.
    pub ttl: u32,
    /// The keys are `0..actors`.
    pub actors: u32,
}

/// Goes from player to player.
#[message]
pub struct Ball {
    /// How many its thrower had thrown in this lane before.
    pub number: u32,
    /// Which of the catcher's neighbours threw it.
    pub lane: u32,
    /// How often it is thrown again.
    pub ttl: u32,
    /// The keys are `0..actors`.
    pub actors: u32,
}

/// Numbers begin at 0 again, as those of a player that is new.
#[message]
pub struct NewGame {}

/// Asks for [`Score`].
#[message]
pub struct ScoreAsked {}

/// What a player has seen.
#[message]
pub struct Score {
    /// Balls that came.
    pub balls: u64,
    /// Those of them that were not the next of their lane.
    pub wrong: u64,
}

/// Throws to four others, and is thrown to by four others, each in a lane of its own: so numbers in a lane come in order, or order
/// between a pair of actors is broken.
#[actor(name = "test.player", width = lane, max_sends = 1)]
#[derive(Default)]
pub struct Player {
    caught: [u32; 4],
    thrown: [u32; 4],
    balls: u64,
    wrong: u64,
}

#[handlers]
impl Player {
    fn on_serve(&mut self, m: &Serve, ctx: &mut Ctx) {
        self.throw(m.ttl, m.actors, ctx)
    }

    fn on_ball(&mut self, m: &Ball, ctx: &mut Ctx) {
        let lane = (m.lane % 4) as usize;
        if self.caught[lane] != m.number {
            self.wrong += 1;
        }
        self.caught[lane] = m.number.wrapping_add(1);
        self.balls += 1;
        if m.ttl > 0 {
            self.throw(m.ttl - 1, m.actors, ctx)
        }
    }

    fn on_new_game(&mut self, _m: &NewGame, _ctx: &mut Ctx) {
        self.caught = [0; 4];
        self.thrown = [0; 4];
    }

    fn on_score_asked(&mut self, _m: &ScoreAsked, ctx: &mut Ctx) {
        ctx.reply(&Score { balls: self.balls, wrong: self.wrong })
    }

    fn throw(&mut self, ttl: u32, actors: u32, ctx: &mut Ctx) {
        let mixed = (ctx.key().wrapping_add(self.balls)).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 40;
        let lane = (mixed % 4) as usize;
        let apart = match lane {
            0 => 1,
            1 => actors as u64 / 4 + 3,
            2 => actors as u64 / 3 + 5,
            _ => actors as u64 / 2 + 7,
        };
        let number = self.thrown[lane];
        self.thrown[lane] = number.wrapping_add(1);
        let to = (ctx.key() + apart) % actors as u64;
        ctx.tell(Player::at(to), &Ball { number, lane: lane as u32, ttl, actors })
    }
}

fn types() -> Vec<&'static TypeDescriptor> {
    ringfleet_actor::types![Player]
}

/// The main of the device processes.
#[test]
#[ignore = "entry point of child processes"]
fn as_a_started_process() {
    if std::env::var(PART).as_deref() != Ok("device") {
        return;
    }
    let ordinal = std::env::var(GPU).expect("which GPU").parse().expect("a number");
    await_fault(ordinal);
    let cache: PathBuf = std::env::temp_dir().join("ringfleet-cubin");
    let socket = std::io::stdin().as_fd().try_clone_to_owned().expect("standard input");
    if let Err(error) = serve(&Role::Gpu { ordinal, cache }, &types(), Arc::new(SystemClock), socket) {
        eprintln!("the device process: {error}");
    }
    std::process::exit(0);
}

/// Ordinals of two GPUs that reach each other.
fn two_gpus() -> [u32; 2] {
    let seen = look();
    let pair = seen.gpus.iter().find_map(|one| {
        let other = seen.gpus.iter().find(|other| one.peers.contains(&other.uuid))?;
        Some([one.ordinal, other.ordinal])
    });
    pair.expect("this test needs two GPUs that reach each other")
}

/// Ordinals of two GPUs that reach each other, where the fabric can be used.
fn two_gpus_over(fabric: GroupFabric) -> [u32; 2] {
    if fabric == GroupFabric::Nvshmem {
        Nvshmem::load().expect("this test needs NVSHMEM");
    }
    two_gpus()
}

fn start(gpus: [u32; 2], fabric: GroupFabric) -> GroupDevice<ProcessDevice> {
    start_with(gpus.map(|gpu| launch_of(gpu, None)), fabric)
}

/// With a fault it can be made to have one.
fn launch_of(gpu: u32, fault: Option<&Fault>) -> Launch {
    let mut launch = launch(module_path!(), "device", Duration::from_secs(90));
    launch.env.extend(fault.map(Fault::variable));
    launch.env.push(("CUDA_MODULE_LOADING".into(), "EAGER".into()));
    launch.env.push((GPU.into(), gpu.to_string().into()));
    launch
}

fn start_with(launches: [Launch; 2], fabric: GroupFabric) -> GroupDevice<ProcessDevice> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let members = start_group(launches.into(), &GpuConfig { fabric, ..CONFIG }, &types(), &clock).expect("a group");
    GroupDevice::new(members.into_iter().map(Box::new))
}

/// Drives the device until the condition holds.
fn wait<T>(
    device: &mut GroupDevice<ProcessDevice>,
    what: &str,
    mut done: impl FnMut(&mut GroupDevice<ProcessDevice>) -> Option<T>,
) -> T {
    let until_ns = SystemClock.monotonic_ns() + WAIT_NS;
    loop {
        if let Some(value) = done(device) {
            return value;
        }
        let why: Vec<_> = device.members().map(ProcessDevice::why_lost).collect();
        assert!(SystemClock.monotonic_ns() < until_ns, "waited too long for {what}: {why:?} {:?}", device.total());
        std::thread::yield_now();
    }
}

fn await_statuses(
    device: &mut GroupDevice<ProcessDevice>,
    what: &str,
    mut count: u32,
    wanted: impl Fn(&Status) -> bool,
) {
    wait(device, what, |device| {
        while let Some(status) = device.poll_status() {
            count -= u32::from(wanted(&status));
        }
        (count == 0).then_some(())
    });
}

fn submit(device: &mut GroupDevice<ProcessDevice>, control: Control) {
    wait(device, "room for a control", |device| device.submit(control).ok());
}

/// Players on all workers of both GPUs. The routes come in many commits, all of them under way at once for the driver.
fn deploy(device: &mut GroupDevice<ProcessDevice>, actors: u32) {
    let (keys, tag) = (KeySpace::Dense { count: actors.into() }, fnv1a32(b"test.player"));
    let (restart, type_index, actors_per_shard) = (RestartMode::Stop, Some(0), actors / u32::from(SHARDS) + 1);
    submit(device, Control::AddSet { set: SET, tag, type_index, keys, shards: SHARDS, actors_per_shard, restart });
    let deadline_ns = SystemClock.monotonic_ns() + 3_600_000_000_000;
    submit(device, Control::Lease { deadline_ns });
    for index in 0..SHARDS {
        let (shard, worker) = (ShardId::new(SET, ShardIndex(index)), WorkerIndex(index % device.workers()));
        submit(device, Control::Assign { shard, epoch: Epoch(1), worker });
        submit(device, Control::Route { shard, target: RouteTarget::Worker(worker) });
        if index % 64 == 63 {
            submit(device, Control::RouteCommit { version: u64::from(index / 64) + 1 });
        }
    }
    await_statuses(device, "shards and flushes", u32::from(SHARDS) + 8, |status| {
        matches!(status, Status::Assigned { .. } | Status::RouteFlushed { .. })
    });
}

fn message<M: Message>(key: u64, ask: u32, message: &M) -> Envelope {
    let flags = if ask == 0 { Flags::NONE } else { Flags::ASK };
    message.to_envelope(ActorId::client(SessionId(5), ask), ActorId::new(SET, key), flags)
}

fn push_all(device: &mut GroupDevice<ProcessDevice>, envelopes: &[Envelope]) {
    let mut rest = envelopes;
    wait(device, "room", |device| {
        rest = &rest[device.push_ingress(rest)..];
        rest.is_empty().then_some(())
    });
}

/// The scores of these players.
fn scores(device: &mut GroupDevice<ProcessDevice>, keys: impl Iterator<Item = u32>) -> Vec<Score> {
    let asks: Vec<Envelope> = keys.map(|key| message(key.into(), key + 1, &ScoreAsked {})).collect();
    let (mut rest, mut scores, mut out) = (&asks[..], Vec::new(), vec![Envelope::default(); 4096]);
    wait(device, "the scores", |device| {
        rest = &rest[device.push_ingress(rest)..];
        let count = device.poll_egress(&mut out);
        scores.extend(out[..count].iter().map(|answer| Score::from_envelope(answer).expect("a score")));
        (scores.len() == asks.len()).then_some(())
    });
    scores
}

#[test]
#[ignore = "needs two GPUs"]
fn actors_on_two_gpus_get_every_message_in_the_order_of_each_pair() {
    every_message_comes_in_the_order_of_its_pair(GroupFabric::Vmm);
}

#[test]
#[ignore = "needs two GPUs and NVSHMEM"]
fn actors_on_two_gpus_over_nvshmem_get_every_message_in_the_order_of_each_pair() {
    every_message_comes_in_the_order_of_its_pair(GroupFabric::Nvshmem);
}

fn every_message_comes_in_the_order_of_its_pair(fabric: GroupFabric) {
    let gpus = two_gpus_over(fabric);
    let (actors, balls, ttl) =
        (emulated::sized(65_536, 1024) as u32, emulated::sized(8, 2), emulated::sized(1_999, 9) as u32);
    let began_ns = SystemClock.monotonic_ns();
    let mut device = start(gpus, fabric);
    println!("{fabric:?}: started in {} ms", (SystemClock.monotonic_ns() - began_ns) / 1_000_000);
    println!("{} workers of {:?}", device.workers(), device.members().map(|m| m.facts()).collect::<Vec<_>>());
    deploy(&mut device, actors);
    let serves = serves(actors, balls, ttl);
    let began_ns = SystemClock.monotonic_ns();
    push_all(&mut device, &serves);
    let served = balls * u64::from(actors);
    let (caught, asked) = (served * (u64::from(ttl) + 1), u64::from(actors));
    let total = wait(&mut device, "the last ball", |device| {
        let total = device.total();
        (total.handled == served + caught && total.ingress_done == served).then_some(total)
    });
    let seconds = (SystemClock.monotonic_ns() - began_ns) as f64 / 1e9;
    println!("{caught} messages in {seconds:.2} s: {:.2} G/s", caught as f64 / seconds / 1e9);
    assert_eq!((total.in_flight(), total.dead_total()), (0, 0));
    let each = device.workers() / 2;
    for member in 0..2 {
        let handled: u64 = (0..each).map(|w| device.counters(WorkerIndex(member * each + w)).handled).sum();
        println!("member {member} handled {handled}");
        assert!(handled > total.handled / 4, "both take part");
    }
    let scores = scores(&mut device, 0..actors);
    assert_eq!(scores.iter().map(|score| score.wrong).sum::<u64>(), 0, "messages of a pair came out of order");
    assert_eq!(scores.iter().map(|score| score.balls).sum::<u64>(), caught);
    let total = wait(&mut device, "the counters", |device| {
        let total = device.total();
        (total.egress_out == asked && total.ingress_done == served + asked).then_some(total)
    });
    assert_eq!((total.in_flight(), total.dead_total()), (0, 0));
    wait(&mut device, "actors by set", |device| {
        (device.actors_by_set() == BTreeMap::from([(SET, u64::from(actors))])).then_some(())
    });
    wait(&mut device, "handled by set", |device| (device.handled_by_set()[&SET] == total.handled).then_some(()));
    let changes = wait(&mut device, "each to swap its optimised kernel in", |device| {
        device.total();
        Some(device.code_changes()).filter(|changes| changes.count >= 2 && changes.standstill_ns > 0)
    });
    println!("code: {changes:?}");
    submit(&mut device, Control::Stop);
    await_statuses(&mut device, "the end", 1, |status| *status == Status::Stopped);
}

fn serves(actors: u32, each: u64, ttl: u32) -> Vec<Envelope> {
    (0..each).flat_map(|_| (0..actors).map(|key| message(key.into(), 0, &Serve { ttl, actors }))).collect()
}

/// Kills a member, or makes it fault, and waits until it is named.
fn end(device: &mut GroupDevice<ProcessDevice>, member: usize, fault: Option<&Fault>) -> WorkerIndex {
    let pid = Pid::from_raw(device.member(member).expect("there").pid()).expect("a process");
    let ended = SystemClock.now();
    fault.map_or_else(|| kill_process(pid, Signal::KILL).expect("killed"), Fault::inject);
    let lost = wait(device, "the loss", |device| match device.poll_status()? {
        Status::WorkerLost { worker } => Some(worker),
        _ => None,
    });
    let noticed = SystemClock.now() - ended;
    println!("worker {} is lost, noticed after {noticed:?}", lost.0);
    assert!(device.workers_of(member).contains(&lost.0));
    // The driver takes a tenth of a second to end a kernel that faults, and says so then.
    assert!(noticed <= Duration::from_millis(if fault.is_some() { 1000 } else { 50 }), "noticed after {noticed:?}");
    lost
}

/// With NVSHMEM the whole group ends with a member, whatever the survivor could still do; the next one has a heap of its own.
#[test]
#[ignore = "needs two GPUs and NVSHMEM"]
fn a_killed_member_over_nvshmem_is_named_at_once_and_the_group_starts_again() {
    let (fabric, actors) = (GroupFabric::Nvshmem, 4_096);
    let gpus = two_gpus_over(fabric);
    for member in [1, 0] {
        let mut device = start(gpus, fabric);
        deploy(&mut device, actors);
        push_all(&mut device, &serves(actors, 1, u32::MAX));
        let lost = end(&mut device, member, None);
        assert_eq!(device.remove(lost), None);
    }
    let mut device = start(gpus, fabric);
    deploy(&mut device, actors);
    assert_eq!(scores(&mut device, 0..actors).len(), actors as usize);
}

#[test]
#[ignore = "needs two GPUs"]
fn a_killed_member_costs_its_peer_nothing_and_comes_back() {
    members_go_and_come([None, None]);
}

#[test]
#[ignore = "needs two GPUs"]
fn a_member_that_writes_to_an_illegal_address_costs_its_peer_nothing_and_comes_back() {
    members_go_and_come([Some(Fault::new()), Some(Fault::new())]);
}

/// Each is lost in turn, while balls fly, its peer spills, and a commit waits for its markers.
fn members_go_and_come(faults: [Option<Fault>; 2]) {
    let gpus = two_gpus();
    let actors = 4_096;
    let device = &mut start_with([0, 1].map(|at| launch_of(gpus[at], faults[at].as_ref())), GroupFabric::Vmm);
    let (spare, keys, restart) = (SetId(SET.0 + 1), KeySpace::Dense { count: 2 }, RestartMode::Stop);
    submit(
        device,
        Control::AddSet { set: spare, tag: 1, type_index: Some(0), keys, shards: 2, actors_per_shard: 1, restart },
    );
    deploy(device, actors);
    wait(device, "the fast code", |device| {
        (device.total().handled == 0 && device.code_changes().count >= 2 && !device.code_changes().hurried)
            .then_some(())
    });
    let (mut taken, mut untaken, mut out) = (0, 0, vec![Envelope::default(); 4096]);
    for (member, version) in [(1, 10), (0, 20)] {
        let is_kept = |key: &u32| {
            !device.workers_of(member).contains(&device.ingress_worker(&message((*key).into(), 0, &ScoreAsked {})).0)
        };
        let kept: Vec<u32> = (0..actors).filter(is_kept).collect();
        let sum = |device: &mut GroupDevice<ProcessDevice>| {
            scores(device, kept.iter().copied())
                .iter()
                .fold((0, 0), |sum, score| (sum.0 + score.balls, sum.1 + score.wrong))
        };
        let (before, counted) = (sum(device), quiet(device, taken + kept.len() as u64 + untaken));
        let handled_before = handled_by(device, 1 - member);
        let balls = serves(actors, 16, u32::MAX);
        push_all(device, &balls);
        wait(device, "all balls in play", |device| {
            (device.total().ingress_in == counted.ingress_in + balls.len() as u64).then_some(())
        });

        let ended = SystemClock.now();
        let lost = end(device, member, faults[member].as_ref());
        submit(device, Control::RouteCommit { version });
        // A worker that has adopted this has sent the markers of the commit, and waits for the others.
        let worker = WorkerIndex(device.workers_of(1 - member).start);
        submit(
            device,
            Control::Assign { shard: ShardId::new(spare, ShardIndex(member as u16)), epoch: Epoch(1), worker },
        );
        await_statuses(device, "the commit to be adopted", 1, |status| matches!(status, Status::Assigned { .. }));
        // The rings of real GPUs have room for all balls.
        let spilled = |device: &GroupDevice<_>| {
            device.workers_of(1 - member).map(|worker| device.counters(WorkerIndex(worker)).spill_now).sum::<u64>()
        };
        wait(device, "a spill", |device| (spilled(device) >= emulated::sized(0, 1)).then_some(()));
        let done = device.workers_of(member).map(|worker| device.ingress_done(WorkerIndex(worker))).sum();
        assert_eq!(device.remove(lost), Some(member));
        device.vacate(member, done);
        // Every ball that is left is thrown to a lost player in the end, and comes out.
        let (mut closed, mut flushed) = (None, false);
        taken += kept.len() as u64;
        let total = wait(device, "closed rings, the flush, and the last ball", |device| {
            taken += device.poll_egress(&mut out) as u64;
            flushed |= device.poll_status() == Some(Status::RouteFlushed { version });
            closed = closed.take().or_else(|| device.poll_closed());
            let total = device.total();
            (is_quiet(&total, taken + untaken + closed.as_ref()?.untaken) && flushed).then_some(total)
        });
        let closed = closed.expect("waited for");
        println!("{} of {} balls are lost with member {member}", closed.dead, balls.len());
        assert!(closed.dead > 0 && total.dead_total() == total.dead[DeadReason::DeviceLost as usize], "{total:?}");
        let caught = handled_by(device, 1 - member) - handled_before - 16 * kept.len() as u64;
        assert_eq!(sum(device), (before.0 + caught, 0), "its peer's players have forgotten and missed nothing");
        (taken, untaken) = (taken + kept.len() as u64, untaken + closed.untaken);

        drop(closed);
        bring_back(device, member, gpus[member], version + 1);
        let back = SystemClock.now() - ended;
        println!("member {member} runs its shards again {back:?} after its end");
        // An emulated GPU shows no speed.
        assert!(back.as_nanos() <= emulated::sized(2_000_000_000, WAIT_NS).into());
        let mut handled = quiet(device, taken + untaken).handled;
        let new_game = (0..actors).map(|key| message(key.into(), 0, &NewGame {})).collect();
        for (messages, each) in [(new_game, 1), (serves(actors, 1, 8), 10)] {
            push_all(device, &messages);
            handled += u64::from(actors) * each;
            wait(device, "every message", |device| (device.total().handled == handled).then_some(()));
        }
        assert!(scores(device, 0..actors).iter().all(|score| score.wrong == 0), "C3: with the new member");
        taken += u64::from(actors);
        assert_eq!(quiet(device, taken + untaken).dead_total(), total.dead_total());
    }
}

#[test]
#[ignore = "needs two GPUs"]
fn overflow_for_a_lost_member_is_counted_as_lost_and_its_memory_returned() {
    let (device, actors) = (&mut start(two_gpus(), GroupFabric::Vmm), 4_096);
    deploy(device, actors);
    submit(device, Control::Budget { messages: 1 << 24, timers: 0, pause_timers: false });
    let lost = end(device, 0, None);
    let survivors = device.workers_of(1);
    let mut balls = serves(actors, 1, u32::MAX);
    balls.retain(|ball| survivors.contains(&device.ingress_worker(ball).0));
    let mut served = 0;
    let reporter = wait(device, "a backlog", |device| {
        served += device.push_ingress(&balls[served % balls.len()..]);
        if let Status::Backlog { worker, set: SET, .. } = device.poll_status()? { Some(worker) } else { None }
    });
    assert_eq!((reporter.0, device.total().dead_total()), (survivors.start, 0));

    assert_eq!(device.remove(lost), Some(0));
    device.vacate(0, 0);
    let (mut taken, mut closed, mut returned, mut out) = (0, None, false, vec![Envelope::default(); 4096]);
    wait(device, "every ball to be lost or to come out", |device| {
        taken += device.poll_egress(&mut out) as u64;
        returned |= matches!(device.poll_status(), Some(Status::Backlog { messages: 0, .. }));
        closed = closed.take().or_else(|| device.poll_closed());
        (closed.as_ref()?.dead + taken == served as u64 && returned).then_some(())
    });
    quiet(device, taken);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_group_overflows() {
    emulated::run(2, module_path!(), &["overflow_for_a_lost_member_is_counted_as_lost_and_its_memory_returned"]);
}

fn handled_by(device: &GroupDevice<ProcessDevice>, member: usize) -> u64 {
    device.workers_of(member).map(|worker| device.counters(WorkerIndex(worker)).handled).sum()
}

/// C7: so many messages have come out, and nothing is under way, by both ways to count that.
fn is_quiet(total: &WorkerCounters, egress_out: u64) -> bool {
    (total.in_flight(), total.resting(), total.egress_out) == (0, 0, egress_out)
}

fn quiet(device: &mut GroupDevice<ProcessDevice>, egress_out: u64) -> WorkerCounters {
    wait(device, "an exact sum", |device| Some(device.total()).filter(|total| is_quiet(total, egress_out)))
}

/// Starts a member again, and gives it the shards that it had.
fn bring_back(device: &mut GroupDevice<ProcessDevice>, member: usize, gpu: u32, version: u64) {
    let (all, own) = (device.workers(), device.workers_of(member));
    let returns_to = Some(GroupPlace { member: member as u16, members: 2, workers: all / 2 });
    let wanted = Wanted::Gpu(GpuConfig { returns_to, ..CONFIG });
    let started = ProcessDevice::start(launch_of(gpu, None), &wanted, &types(), Arc::new(SystemClock));
    device.insert(member, Box::new(started.expect("it starts")));
    let shards: Vec<_> = (0..SHARDS)
        .filter(|index| own.contains(&(index % all)))
        .map(|index| (ShardId::new(SET, ShardIndex(index)), WorkerIndex(index % all)))
        .collect();
    for &(shard, worker) in &shards {
        submit(device, Control::Assign { shard, epoch: Epoch(2), worker });
    }
    await_statuses(device, "its shards", shards.len() as u32, |status| matches!(status, Status::Assigned { .. }));
    for (shard, worker) in shards {
        submit(device, Control::Route { shard, target: RouteTarget::Worker(worker) });
    }
    submit(device, Control::RouteCommit { version });
    await_statuses(device, "its routes", 1, |status| *status == Status::RouteFlushed { version });
}

/// Without two GPUs the kernels of a group do what they do with them, only slowly.
#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_groups_hold_on_two_emulated_gpus() {
    emulated::run(
        2,
        module_path!(),
        &[
            "a_killed_member_costs_its_peer_nothing_and_comes_back",
            "a_member_that_writes_to_an_illegal_address_costs_its_peer_nothing_and_comes_back",
            "actors_on_two_gpus_get_every_message_in_the_order_of_each_pair",
        ],
    );
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_groups_hold_over_nvshmem() {
    emulated::run(2, module_path!(), &["actors_on_two_gpus_over_nvshmem_get_every_message_in_the_order_of_each_pair"]);
}

#[test]
fn contrast_players_find_a_ball_that_is_not_the_next_of_its_lane() {
    let actors = 64;
    let mut town = TestRuntime::new(TypeRegistry::new(types()).expect("one type"));
    for key in 0..u64::from(actors) {
        town.tell(Player::at(key), &Serve { ttl: 999, actors });
    }
    let sum = |town: &TestRuntime, of: fn(&Player) -> u64| {
        (0..u64::from(actors)).filter_map(|key| town.state(key)).map(|player: Player| of(&player)).sum::<u64>()
    };
    assert_eq!((sum(&town, |player| player.balls), sum(&town, |player| player.wrong)), (64_000, 0));
    town.tell(Player::at(0), &Ball { number: u32::MAX, lane: 1, ttl: 0, actors });
    assert_eq!(sum(&town, |player| player.wrong), 1);
}

#[test]
#[ignore = "full tier: archs"]
fn full_archs_device_code_for_groups_compiles() {
    let types = device_types(&types()).expect("it has device code");
    for devices in [2, 8] {
        let geometry = Geometry::for_group(132, devices);
        let unit = Unit::new(&geometry, Arch { major: 9, minor: 0 }, Variant::default(), &types).expect("possible");
        let cubin = compile(&unit).unwrap_or_else(|error| panic!("{devices} devices: {error}"));
        assert!(cubin.starts_with(b"\x7fELF"), "a cubin is an ELF file");
    }
}
