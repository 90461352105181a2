//! The CPU device with two workers, and a driver that sleeps when there is nothing (`Device::watch`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::{
    ActorId, Control, Envelope, Epoch, Flags, KeySpace, RestartMode, RouteTarget, SessionId, SetId, ShardId,
    ShardIndex, Status, WorkerIndex,
};
use ringfleet_actor::Message;
use ringfleet_actors::echo::{Ping, Pong};
use ringfleet_actors::hop::Step;
use ringfleet_env::Clock;
use ringfleet_gpu::{CpuDeviceConfig, Device};

use super::clock::StepClock;
use super::sync::{thread, thread_waker};
use crate::cpu::CpuDevice;

/// Rings as small as they may be.
pub(super) fn small() -> CpuDeviceConfig {
    CpuDeviceConfig {
        workers: 2,
        ring_slots: 8,
        ingress_slots: 8,
        egress_slots: 8,
        spin_ns: 0,
        ..CpuDeviceConfig::DEFAULT
    }
}

const ECHO: SetId = SetId(1);
const HOP: SetId = SetId(2);
/// Actors of `hop`, of which each worker has half.
const HOPS: u64 = 8;

/// Puts both sets on the device: one shard of each on every worker.
fn controls() -> Vec<Control> {
    let mut controls = Vec::new();
    for (set, name, keys) in
        [(ECHO, "echo", KeySpace::Dense { count: 2 }), (HOP, "hop", KeySpace::Dense { count: HOPS })]
    {
        let type_index = ringfleet_actors::types().iter().position(|ty| ty.name == name).map(|at| at as u16);
        let (tag, restart) = (fnv1a32(name.as_bytes()), RestartMode::Stop);
        controls.push(Control::AddSet { set, tag, type_index, keys, shards: 2, actors_per_shard: 8, restart });
        for index in 0..2 {
            let (shard, worker) = (ShardId::new(set, ShardIndex(index)), WorkerIndex(index));
            controls.push(Control::Assign { shard, epoch: Epoch(1), worker });
            controls.push(Control::Route { shard, target: RouteTarget::Worker(worker) });
        }
    }
    controls.push(Control::RouteCommit { version: 1 });
    controls.push(Control::Lease { deadline_ns: u64::MAX });
    controls
}

fn envelope<M: Message>(set: SetId, key: u64, message: &M, ask: u32, flags: Flags) -> Envelope {
    message.to_envelope(ActorId::client(SessionId(7), ask), ActorId::new(set, key), flags)
}

/// Two `Ping`s to each `echo`, asked one behind the other, and a `Step` to each of two `hop`s, which go through both workers. To each worker
/// they are a `Ping`, a `Step`, a `Ping`.
pub(super) fn questions() -> Vec<Envelope> {
    let ping = |n: u64| envelope(ECHO, n % 2, &Ping { value: n }, n as u32 + 1, Flags::ASK);
    let step = |n: u64| envelope(HOP, n, &Step { seed: n, actors: HOPS as u32, ttl: TTL }, 0, Flags::NONE);
    vec![ping(0), ping(1), step(0), ping(2), ping(3), step(5)]
}

const TTL: u32 = 4;
/// Messages that the questions come to: each of them, and the steps that follow a step.
const HANDLED: u64 = 6 + 2 * TTL as u64;
const ANSWERS: usize = 4;

/// What a driver has seen of a device.
#[derive(Default)]
pub(super) struct Seen {
    pub(super) answers: Vec<Envelope>,
    pub(super) statuses: Vec<Status>,
}

impl Seen {
    pub(super) fn is_flushed(&self) -> bool {
        self.statuses.contains(&Status::RouteFlushed { version: 1 })
    }

    /// C3: a worker that is done with its first question, or with all three, has answered its first `Ping`, or both: what is said of a message
    /// comes before its acknowledgement.
    pub(super) fn assert_told(&self, worker: WorkerIndex, done: u64) {
        let told = self.answers.iter().filter(|answer| answer.from_key == u64::from(worker.0)).count();
        let asked = usize::from(done >= 1) + usize::from(done >= 3);
        assert!(told >= asked, "C3: {done} acknowledged by worker {}, {told} answers", worker.0);
    }

    /// C3: each actor has answered in the order in which it was asked.
    pub(super) fn assert_order(&self) {
        assert_eq!(self.answers.len(), ANSWERS);
        for key in 0..2 {
            let pongs = self.answers.iter().filter(|answer| answer.from_key == key);
            let pongs: Vec<Pong> = pongs.filter_map(Pong::from_envelope).collect();
            let expected = [Pong { value: key, pings: 1 }, Pong { value: key + 2, pings: 2 }];
            assert_eq!(pongs, expected, "C3: out of order");
        }
    }
}

/// With this clock its workers are quick, and with a slow one whoever drives it sleeps a lot.
pub(super) fn device(clock: StepClock) -> CpuDevice {
    CpuDevice::start(&small(), &ringfleet_actors::types(), Arc::new(clock)).expect("a device")
}

pub(super) fn all_controls() -> Vec<Control> {
    controls()
}

pub(super) fn is_done(total: &ringfleet_abi::WorkerCounters, answers: usize) -> bool {
    answers == ANSWERS && total.handled == HANDLED
}

fn look(device: &mut CpuDevice, seen: &mut Seen) -> bool {
    let mut out = [Envelope::default(); 4];
    let taken = device.poll_egress(&mut out);
    seen.answers.extend_from_slice(&out[..taken]);
    let statuses = seen.statuses.len();
    while let Some(status) = device.poll_status() {
        seen.statuses.push(status);
    }
    taken > 0 || seen.statuses.len() > statuses
}

/// Drives the device until `done`, asleep where there is nothing. `done` is asked after every look; what it waits for wakes the driver.
fn drive(device: &mut CpuDevice, seen: &mut Seen, done: impl Fn(&CpuDevice, &Seen) -> bool) {
    let waker = thread_waker();
    while !done(device, seen) {
        if look(device, seen) {
            continue;
        }
        device.watch(&waker);
        if !look(device, seen) && !done(device, seen) {
            thread::park();
        }
    }
}

/// Everything that is told is handled once, in order, and nobody sleeps over it; dropping the device ends its threads (C3, C7, C9).
pub fn questions_are_answered() {
    let mut device = device(StepClock::default());
    let mut seen = Seen::default();
    for control in controls() {
        device.submit(control).expect("room");
    }
    drive(&mut device, &mut seen, |_, seen| seen.is_flushed());
    let questions = questions();
    // In two parts: the workers may have gone to sleep in between.
    for part in questions.chunks(3) {
        assert_eq!(device.push_ingress(part), part.len(), "there is room");
        shuttle::thread::yield_now();
    }
    // The last steps are between workers and wake no driver.
    drive(&mut device, &mut seen, |_, seen| seen.answers.len() == ANSWERS);
    while !is_done(&device.total(), seen.answers.len()) {
        shuttle::thread::yield_now();
    }
    seen.assert_order();
    while device.total().in_flight() != 0 {
        shuttle::thread::yield_now();
    }
}

/// Counts the rounds that one thread runs: each reads the wall clock once.
#[derive(Debug)]
struct Witness {
    clock: StepClock,
    driver: shuttle::thread::ThreadId,
    rounds: &'static AtomicU64,
}

impl Clock for Witness {
    fn monotonic_ns(&self) -> u64 {
        self.clock.monotonic_ns()
    }

    fn wall_ms(&self) -> u64 {
        self.rounds.fetch_add((shuttle::thread::current().id() == self.driver).into(), Ordering::Relaxed);
        self.clock.wall_ms()
    }
}

/// The driver runs rounds of sleeping workers, while these send to each other. It counts those rounds in `borrowed`.
pub fn workers_are_borrowed(borrowed: &'static AtomicU64) {
    const WARM_UP: u64 = 80;
    let clock = Witness { clock: StepClock::default(), driver: shuttle::thread::current().id(), rounds: borrowed };
    let mut device = CpuDevice::start(&small(), &ringfleet_actors::types(), Arc::new(clock)).expect("a device");
    let mut seen = Seen::default();
    controls().into_iter().for_each(|control| device.submit(control).expect("room"));
    drive(&mut device, &mut seen, |_, seen| seen.is_flushed());
    let step = |n: u64, ttl| envelope(HOP, n, &Step { seed: n, actors: HOPS as u32, ttl }, 0, Flags::NONE);
    let warm_up = (0..WARM_UP).map(|n| (step(n % HOPS, 0), n + 1));
    for (message, handled) in warm_up.chain(questions().into_iter().map(|question| (question, WARM_UP))) {
        assert_eq!(device.push_queue(&mut vec![message].into()), 1, "there is room");
        (0..20).for_each(|_| shuttle::thread::yield_now());
        while device.total().handled < handled {
            shuttle::thread::yield_now();
        }
    }
    drive(&mut device, &mut seen, |_, seen| seen.answers.len() == ANSWERS);
    while device.total().handled < WARM_UP + HANDLED {
        shuttle::thread::yield_now();
    }
    seen.assert_order();
}

/// A device whose lease is granted, taken back and granted again: it does nothing meanwhile, and what it
/// was told meanwhile is handled after that (C2).
pub fn a_lease_comes_and_goes() {
    let mut device = device(StepClock::default());
    let mut seen = Seen::default();
    for control in controls() {
        device.submit(control).expect("room");
    }
    drive(&mut device, &mut seen, |_, seen| seen.is_flushed() && seen.statuses.contains(&Status::Unfenced));
    device.submit(Control::Lease { deadline_ns: 1 }).expect("room");
    let questions = questions();
    assert_eq!(device.push_ingress(&questions), questions.len(), "there is room");
    drive(&mut device, &mut seen, |_, seen| seen.statuses.last() == Some(&Status::Fenced));
    let (before, answers) = (device.total().handled, seen.answers.len());
    shuttle::thread::yield_now();
    look(&mut device, &mut seen);
    assert_eq!((device.total().handled, seen.answers.len()), (before, answers), "C2: it acts without a lease");
    device.submit(Control::Lease { deadline_ns: u64::MAX }).expect("room");
    drive(&mut device, &mut seen, |_, seen| seen.answers.len() == ANSWERS);
    seen.assert_order();
}

/// A lease is taken back and granted again, whatever the workers are doing, and the driver waits for nothing in between. A worker may find in
/// the middle of a round that its lease has ended, and have it back, as it was, before it sleeps (C2, C9).
pub fn a_lease_flickers() {
    let mut device = device(StepClock::default());
    let mut seen = Seen::default();
    for control in controls() {
        device.submit(control).expect("room");
    }
    drive(&mut device, &mut seen, |_, seen| seen.is_flushed() && seen.statuses.contains(&Status::Unfenced));
    for question in questions() {
        assert_eq!(device.push_ingress(&[question]), 1, "there is room");
        for deadline_ns in [1, u64::MAX] {
            device.submit(Control::Lease { deadline_ns }).expect("room");
        }
    }
    drive(&mut device, &mut seen, |_, seen| seen.answers.len() == ANSWERS);
    seen.assert_order();
}

/// A device that is dropped in the middle of its work ends its threads, asleep or not (C9).
pub fn dropped_in_the_middle() {
    let mut device = device(StepClock::default());
    for control in controls() {
        device.submit(control).expect("room");
    }
    let questions = questions();
    device.push_ingress(&questions);
    shuttle::thread::yield_now();
    drop(device);
}
