//! The GPU device keeps what the CPU device keeps.
#![allow(clippy::disallowed_methods)] // Real time on a real GPU.

use crate::emulated;
#[path = "cuda/hardware.rs"]
mod hardware;
#[path = "cuda/hot.rs"]
mod hot;
#[path = "cuda/overflow.rs"]
mod overflow;
#[path = "cuda/timers.rs"]
mod timers;

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringfleet_abi::{
    ActorId, Control, DeadReason, Envelope, Epoch, Flags, KeySpace, RestartMode, RouteTarget, SessionId, SetId,
    ShardId, ShardIndex, Status, Verdict, WorkerCounters, WorkerIndex,
};
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::Device;
use ringfleet_gpu::cuda::CudaDevice;
use ringfleet_gpu::cuda::compile::compile;
use ringfleet_gpu::cuda::driver::Gpu;
use ringfleet_gpu::cuda::memory_map::Capacity;
use ringfleet_kernels::device_type::{RECORD_UNIT_BYTES, bench_types};
use ringfleet_kernels::{Arch, DeviceType, Geometry, Kind, Unit, Variant, shipped};

const COUNTERS: SetId = SetId(5);
const ECHOES: SetId = SetId(9);
const ARENA_BYTES: u64 = 64 << 20;

/// How long anything may take.
fn wait() -> Duration {
    Duration::from_secs(emulated::sized(5, 60))
}

fn kind(name: &'static str) -> u16 {
    Kind { name }.number()
}

fn tag(types: &[DeviceType], name: &str) -> u32 {
    types.iter().find(|ty| ty.name == name).expect("a shipped type").tag()
}

fn start() -> CudaDevice {
    start_with(|geometry| Geometry { spill_slots: 8192, ..geometry }, &shipped())
}

fn start_with(change: impl Fn(Geometry) -> Geometry, types: &[DeviceType]) -> CudaDevice {
    start_loaded(change, types, types.len())
}

/// With the code of the first `loaded` types.
fn start_loaded(change: impl Fn(Geometry) -> Geometry, types: &[DeviceType], loaded: usize) -> CudaDevice {
    start_sized(change, types, loaded, ARENA_BYTES)
}

fn start_sized(
    change: impl Fn(Geometry) -> Geometry,
    types: &[DeviceType],
    loaded: usize,
    arena_bytes: u64,
) -> CudaDevice {
    let gpu = Gpu::open(0).expect("this test needs a GPU");
    let geometry = change(Geometry::for_multiprocessors(gpu.multiprocessors));
    let capacity = Capacity { arena_bytes, shards: 2048, host_ingress_slots: 1 << 14 };
    let cache = std::env::temp_dir().join("ringfleet-cubin");
    let clock = Arc::new(SystemClock);
    CudaDevice::start_with(gpu, geometry, types, loaded, &capacity, &cache, clock).expect("the device starts")
}

fn lease(device: &mut CudaDevice, millis: u64) {
    let deadline_ns = SystemClock.monotonic_ns() + millis * 1_000_000;
    device.submit(Control::Lease { deadline_ns }).expect("a lease is always taken");
}

fn await_status(device: &mut CudaDevice, wanted: impl Fn(&Status) -> bool) -> Status {
    let began = Instant::now();
    loop {
        if let Some(status) = device.poll_status()
            && wanted(&status)
        {
            return status;
        }
        assert!(began.elapsed() < wait(), "no such status in time");
    }
}

fn egress(device: &mut CudaDevice, count: usize) -> Vec<Envelope> {
    let (began, mut all, mut out) = (Instant::now(), Vec::new(), [Envelope::default(); 256]);
    while all.len() < count {
        let taken = device.poll_egress(&mut out);
        all.extend_from_slice(&out[..taken]);
        assert!(began.elapsed() < wait(), "{} of {count} envelopes came: {:?}", all.len(), device.total());
    }
    all
}

/// Makes a set with all its shards resident, round robin, and routed.
fn deploy(device: &mut CudaDevice, set: SetId, name: &str, keys: KeySpace, shards: u16, actors_per_shard: u32) {
    deploy_of(device, &shipped(), set, name, keys, shards, actors_per_shard, RestartMode::Stop, |_| ());
}

#[allow(clippy::too_many_arguments)] // The fields of the control.
fn deploy_of(
    device: &mut CudaDevice,
    types: &[DeviceType],
    set: SetId,
    name: &str,
    keys: KeySpace,
    shards: u16,
    actors_per_shard: u32,
    restart: RestartMode,
    mut meanwhile: impl FnMut(&mut CudaDevice),
) {
    let type_index = types.iter().position(|ty| ty.name == name).map(|at| at as u16);
    let tag = tag(types, name);
    let add = Control::AddSet { set, tag, type_index, keys, shards, actors_per_shard, restart };
    let began = Instant::now();
    device.submit(add).expect("taken at once, also while its code is compiled");
    for index in 0..shards {
        let (shard, worker) = (ShardId::new(set, ShardIndex(index)), WorkerIndex(index % device.workers()));
        device.submit(Control::Assign { shard, epoch: Epoch(1), worker }).expect("room");
        device.submit(Control::Route { shard, target: RouteTarget::Worker(worker) }).expect("room");
    }
    let version = u64::from(set.0);
    let (mut assigned, mut committed, mut flushed) = (0, false, false);
    while !flushed || assigned < shards {
        // It leads to shards whose code is being compiled.
        committed = committed || device.submit(Control::RouteCommit { version }).is_ok();
        match device.poll_status() {
            Some(Status::Assigned { .. }) => assigned += 1,
            Some(status) => flushed |= status == Status::RouteFlushed { version },
            None => meanwhile(device),
        }
        assert!(began.elapsed() < Duration::from_secs(60), "{assigned} of {shards} shards, flushed: {flushed}");
    }
}

fn message(number: u32, set: SetId, key: u64, kind: u16, flags: Flags, body: &[u8]) -> Envelope {
    Envelope::new(ActorId::client(SessionId(7), number), ActorId::new(set, key), kind, flags, body).expect("it fits")
}

/// Pushes all as a driver does, until it is acknowledged: shards grow only while statuses are polled. Returns what came out meanwhile.
fn push_while_shards_grow(device: &mut CudaDevice, envelopes: &[Envelope], earlier: u64) -> Vec<Envelope> {
    let (began, mut pushed, mut all, mut out) = (Instant::now(), 0, Vec::new(), [Envelope::default(); 1024]);
    let wanted = earlier + envelopes.len() as u64;
    while Some(device.total()).is_some_and(|it| (it.ingress_in + it.refused, it.ingress_done) != (wanted, wanted)) {
        pushed += device.push_ingress(&envelopes[pushed..]);
        while device.poll_status().is_some() {}
        let taken = device.poll_egress(&mut out);
        all.extend_from_slice(&out[..taken]);
        assert!(began.elapsed() < wait(), "{pushed} of {} envelopes found room: {:?}", envelopes.len(), device.total());
    }
    all
}

#[test]
#[ignore = "needs a GPU"]
fn a_kernel_takes_in_other_types_while_it_works_and_keeps_all_it_has() {
    const HOPS: SetId = SetId(3);
    const BALLAST: SetId = SetId(4);
    const ACTORS: u32 = 4096;
    const ROOM_BYTES: u64 = 1 << 20;
    /// More than that room holds in either shard.
    const KEYS: u32 = 40_000;
    let (ttl, shards) = (emulated::sized(2000, 20) as u32, emulated::sized(300, 30) as u16);
    let mut device = start_loaded(|geometry| geometry, &shipped(), 0);
    lease(&mut device, 300_000);
    await_status(&mut device, |status| *status == Status::Unfenced);
    deploy(&mut device, HOPS, "hop", KeySpace::Dense { count: u64::from(ACTORS) }, shards, 0);
    let mut renamed = shipped();
    let ballast = renamed.iter_mut().find(|ty| ty.name == "hop").expect("a shipped type");
    ballast.name = "ballast".into();
    let count = (ARENA_BYTES - ROOM_BYTES) / u64::from(ballast.record_units() * RECORD_UNIT_BYTES);
    deploy_of(&mut device, &renamed, BALLAST, "ballast", KeySpace::Dense { count }, 1, 0, RestartMode::Stop, |_| ());
    // There is always something under way, also when kernels change places.
    let fed = Cell::new(0_u64);
    let feed = |device: &mut CudaDevice| {
        let total = device.total();
        if total.in_flight() > 500 {
            return;
        }
        let steps: Vec<Envelope> = (0..1000_u32)
            .map(|n| {
                let seed = u64::from(n) + fed.get();
                let body = [&seed.to_le_bytes()[..], &ACTORS.to_le_bytes(), &ttl.to_le_bytes()].concat();
                message(0, HOPS, u64::from(n), kind("Step"), Flags::NONE, &body)
            })
            .collect();
        fed.set(fed.get() + device.push_ingress(&steps) as u64);
    };
    let (types, echoes) = (shipped(), KeySpace::Dense { count: 10_000 });
    deploy_of(&mut device, &types, COUNTERS, "counter", KeySpace::Hashed, 2, u32::MAX, RestartMode::Stop, feed);
    // A recovering shard closes its gate when the device has no memory for it.
    device
        .submit(Control::Configure { set: COUNTERS, expire_after_ms: 0, is_recovering: true, is_copied: false })
        .expect("room");
    device.submit(Control::RouteCommit { version: 6 }).expect("no commit is under way");
    await_status(&mut device, |status| *status == Status::RouteFlushed { version: 6 });
    let add = |n: u32, key: u64| message(n, COUNTERS, key, kind("Add"), Flags::NONE, &1_i64.to_le_bytes());
    let fill: Vec<Envelope> = (0..KEYS).map(|n| add(100 + n, 1000 + u64::from(n))).collect();
    let mut verdicts = push_while_shards_grow(&mut device, &fill, fed.get());
    let refused = device.total().refused;
    verdicts.extend(egress(&mut device, refused as usize - verdicts.len()));
    assert!(refused > 0 && verdicts.iter().all(|it| matches!(it.as_verdict(), Some((Verdict::Busy, _)))));
    let (shard, epoch) = (ShardId::new(BALLAST, ShardIndex(0)), Epoch(1));
    device.submit(Control::Release { shard, epoch }).expect("room");
    await_status(&mut device, |status| *status == Status::Released { shard, epoch });
    deploy_of(&mut device, &types, ECHOES, "echo", echoes, shards, 0, RestartMode::Stop, feed);
    // It is closed still, until the marker comes.
    assert_eq!(device.push_ingress(&fill[..1]), 1);
    assert_eq!(egress(&mut device, 1)[0].as_verdict().map(|verdict| verdict.0), Some(Verdict::Busy));
    let open: Vec<Envelope> =
        (0..2).map(|shard| Envelope::gate_marker(ShardId::new(COUNTERS, ShardIndex(shard)))).collect();
    assert_eq!(device.push_ingress(&open), 2);
    let before = device.total().handled;
    assert!(before > 0 && device.push_ingress(&fill[..1]) == 1);
    // All three types answer.
    let ask = message(9, ECHOES, 77, kind("Ping"), Flags::ASK, &5_u64.to_le_bytes());
    let read = message(10, COUNTERS, 1000, kind("Read"), Flags::ASK, &[]);
    assert_eq!(device.push_ingress(&[ask, read]), 2);
    let mut answers: Vec<(u16, u8)> = egress(&mut device, 2).iter().map(|a| (a.kind, a.payload[0])).collect();
    answers.sort_unstable();
    let mut right = [(kind("Pong"), 5), (kind("Count"), 2)];
    right.sort_unstable();
    assert_eq!(answers, right);
    // Nothing was lost and nothing came twice.
    let (accepted, wanted) = (u64::from(KEYS) - refused, fed.get() * u64::from(ttl + 1));
    await_total(&device, |total| {
        total.resting() == 0 && total.in_flight() == 0 && total.handled >= wanted + accepted + 3
    });
    let total = device.total();
    assert_eq!((total.handled, total.dead_total()), (wanted + accepted + 3, 0), "{total:?}");
    println!("{wanted} steps through three kernels");
}

#[test]
#[ignore = "needs a GPU"]
fn what_waits_for_the_egress_holds_back_the_acknowledgement_and_the_flush_of_routes() {
    const SLOTS: u64 = 64;
    let small = |geometry| Geometry { workers: 1, ingress_slots: 64, egress_slots: SLOTS as u32, ..geometry };
    let mut device = start_with(small, &shipped());
    lease(&mut device, 60_000);
    deploy(&mut device, ECHOES, "echo", KeySpace::Dense { count: 100 }, 1, 0);
    // Asks of the wrong length: each is answered by a verdict, and nobody takes them.
    // C4: what stands in the spill holds the acknowledgement back, so at some point the ingress stays full.
    let mut sent = 0;
    let mut took = Instant::now();
    while sent < 3 * SLOTS && took.elapsed() < Duration::from_millis(200) {
        let ask = message(sent as u32 + 1, ECHOES, sent % 100, kind("Ping"), Flags::ASK, &[0; 4]);
        if device.push_ingress(&[ask]) != 0 {
            (sent, took) = (sent + 1, Instant::now());
        }
    }
    await_total(&device, |total| total.dead_total() == sent);
    let done = device.total().ingress_done;
    assert!(sent > SLOTS && done <= SLOTS, "{done} of {sent} acknowledged, {SLOTS} verdicts can be read");
    // C3: the flush of routes is not told before what was sent by the old ones can be read.
    device.submit(Control::RouteCommit { version: 100 }).expect("no commit is under way");
    let began = Instant::now();
    while began.elapsed() < Duration::from_millis(50) {
        assert!(!matches!(device.poll_status(), Some(Status::RouteFlushed { .. })), "flushed past a full egress");
    }
    let verdicts = egress(&mut device, sent as usize);
    assert!(verdicts.iter().all(|v| v.as_verdict().is_some_and(|verdict| verdict.0 == Verdict::BadMessage)));
    await_status(&mut device, |status| *status == Status::RouteFlushed { version: 100 });
    await_total(&device, |total| total.ingress_done == sent);
}

/// Asks with 1, 2, ... 512 under way at a time, to actors on all workers: some come to an idle worker alone, some beside others, and the host's
/// memory is read while it is half filled. Each is answered once, with what it asked.
#[test]
#[ignore = "needs a GPU"]
fn asks_a_few_at_a_time_are_answered_once_each() {
    const ACTORS: u64 = 100_000;
    const EACH: u32 = 400_000;
    let mut device = start();
    lease(&mut device, 600_000);
    deploy(&mut device, ECHOES, "echo", KeySpace::Dense { count: ACTORS }, 300, 0);
    let mut number = 0_u32;
    let mut out = [Envelope::default(); 1024];
    for window in [1_u32, 2, 3, 8, 64, 512] {
        let (first, began) = (number, Instant::now());
        let (mut answered, mut came, mut last) = (vec![false; EACH as usize], 0_u32, Instant::now());
        // A small window is slow: it ends early.
        while came < number - first || (number - first < EACH && began.elapsed() < Duration::from_secs(3)) {
            while number - first < EACH && number - first - came < window && began.elapsed() < Duration::from_secs(3) {
                let ask = number + 1;
                let key = u64::from(ask).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
                let body = (u64::from(ask) << 32 | key).to_le_bytes();
                let ping = message(ask, ECHOES, key % ACTORS, kind("Ping"), Flags::ASK, &body);
                if device.push_ingress(&[ping]) == 0 {
                    break;
                }
                number = ask;
            }
            let taken = device.poll_egress(&mut out);
            for answer in &out[..taken] {
                let ask = answer.to().as_client().expect("to the client").1;
                let key = u64::from(ask).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
                assert_eq!(answer.payload[..8], (u64::from(ask) << 32 | key).to_le_bytes(), "{answer:?}");
                let at = ask.wrapping_sub(first + 1) as usize;
                let seen = answered.get_mut(at);
                assert_eq!(
                    seen.as_deref(),
                    Some(&false),
                    "ask {ask} of {first}..{number}, window {window}, {answer:?}"
                );
                answered[at] = true;
                came += 1;
                last = Instant::now();
            }
            if last.elapsed() > Duration::from_secs(1) {
                let lost: Vec<usize> = (0..(number - first) as usize).filter(|at| !answered[*at]).collect();
                panic!("window {window}: no answer to {lost:?} of {}: {:?}", number - first, device.total());
            }
        }
        println!("window {window}: {came} asks answered once each in {:?}", began.elapsed());
    }
    let total = device.total();
    assert_eq!((total.handled, total.dead_total(), total.in_flight()), (u64::from(number), 0, 0), "{total:?}");
}

/// Regression: sets had their ids for places, and a device knew none above 1,023.
#[test]
#[ignore = "needs a GPU"]
fn a_set_of_any_id_takes_the_place_of_one_that_is_gone() {
    let mut device = start();
    lease(&mut device, 60_000);
    await_status(&mut device, |status| *status == Status::Unfenced);
    for set in [SetId(5), SetId(1024 + 5), SetId(ringfleet_abi::limits::SETS_MAX)] {
        deploy(&mut device, set, "echo", KeySpace::Dense { count: 1000 }, 4, 0);
        let asks: Vec<Envelope> =
            (1..=100).map(|n| message(n, set, u64::from(n) * 9, kind("Ping"), Flags::ASK, &[n as u8; 8])).collect();
        assert_eq!(device.push_ingress(&asks), 100);
        assert!(egress(&mut device, 100).iter().all(|answer| answer.kind == kind("Pong")), "{set}");
        for index in 0..4 {
            let (shard, epoch) = (ShardId::new(set, ShardIndex(index)), Epoch(1));
            device.submit(Control::Release { shard, epoch }).expect("room");
            await_status(&mut device, |status| *status == Status::Released { shard, epoch });
        }
        device.submit(Control::RemoveSet { set }).expect("no commit is under way");
        assert_eq!(device.push_ingress(&asks[..1]), 1);
        assert!(egress(&mut device, 1)[0].as_verdict().is_some(), "{set} is gone");
    }
}

#[test]
#[ignore = "needs a GPU"]
fn a_gpu_answers_counts_refuses_and_obeys_its_lease() {
    let mut device = start();
    lease(&mut device, 60_000);
    await_status(&mut device, |status| *status == Status::Unfenced);
    deploy(&mut device, ECHOES, "echo", KeySpace::Dense { count: 10_000 }, 300, 0);
    deploy(&mut device, COUNTERS, "counter", KeySpace::Hashed, 2, 4);

    // Every ask is answered once, by its handler.
    let asks: Vec<Envelope> = (1..=2000_u32)
        .map(|n| message(n, ECHOES, u64::from(n) * 5 % 10_000, kind("Ping"), Flags::ASK, &u64::from(n).to_le_bytes()))
        .collect();
    let asked_ms = SystemClock.wall_ms();
    assert_eq!(device.push_ingress(&asks), 2000);
    let mut numbers: Vec<u32> = egress(&mut device, 2000)
        .iter()
        .map(|answer| {
            let number = answer.to().as_client().expect("to the client").1;
            assert!(answer.flags().has(Flags::REPLY) && answer.kind == kind("Pong"));
            assert_eq!(answer.payload[..8], u64::from(number).to_le_bytes());
            let meanwhile = asked_ms - 250..SystemClock.wall_ms() + 250;
            assert!(meanwhile.contains(&answer.stamp().wall_ms()), "C6: {} is not in {meanwhile:?}", answer.stamp());
            number
        })
        .collect();
    numbers.sort_unstable();
    assert_eq!(numbers, (1..=2000).collect::<Vec<_>>());

    // An actor that fails answers with a verdict, and is failed from then on.
    let add = |n, amount: i64| message(n, COUNTERS, 1, kind("Add"), Flags::NONE, &amount.to_le_bytes());
    let read = |n| message(n, COUNTERS, 1, kind("Read"), Flags::ASK, &[]);
    assert_eq!(device.push_ingress(&[add(1, 40), add(2, 2), read(3), add(4, i64::MAX), read(5)]), 5);
    // The tell that fails it gets a verdict, and the host hears that the actor has failed.
    let answers = egress(&mut device, 3);
    assert_eq!(answers[0].payload[..8], 42_i64.to_le_bytes());
    assert_eq!(answers[1].as_verdict().map(|verdict| verdict.0), Some(Verdict::HandlerFailed));
    assert_eq!(answers[2].as_verdict().map(|verdict| verdict.0), Some(Verdict::ActorFailed));
    let failed = Status::ActorFailed { actor: ActorId::new(COUNTERS, 1), fault: 2 };
    await_status(&mut device, |status| *status == failed);

    // No such key; wrong length; no reply.
    let bad = [
        message(6, ECHOES, 10_000, kind("Ping"), Flags::ASK, &[0; 8]),
        message(7, ECHOES, 1, kind("Ping"), Flags::ASK, &[0; 4]),
    ];
    assert_eq!(device.push_ingress(&bad), 2);
    for answer in egress(&mut device, 2) {
        assert_eq!(answer.as_verdict().map(|verdict| verdict.0), Some(Verdict::BadMessage));
    }

    // A full shard refuses new keys.
    let fill: Vec<Envelope> = (0..40)
        .map(|n| message(100 + n, COUNTERS, 1000 + u64::from(n), kind("Add"), Flags::NONE, &1_i64.to_le_bytes()))
        .collect();
    assert_eq!(device.push_ingress(&fill), 40);
    let began = Instant::now();
    let refused = loop {
        let total = device.total();
        if total.ingress_done == 2000 + 5 + 2 + 40 && dead(&total, DeadReason::ShardFull) > 0 {
            break dead(&total, DeadReason::ShardFull);
        }
        assert!(began.elapsed() < wait(), "{total:?}");
    };
    let verdicts = egress(&mut device, refused as usize);
    assert!(verdicts.iter().all(|v| matches!(v.as_verdict(), Some((Verdict::ShardFull, _)))), "{verdicts:?}");

    // C7, in a quiet device.
    let began = Instant::now();
    while (device.total().in_flight(), device.total().resting()) != (0, 0) {
        assert!(began.elapsed() < wait(), "{:?}", device.total());
    }

    // C2: past the lease nothing is handled; renewed, all of it is.
    lease(&mut device, 0);
    await_status(&mut device, |status| *status == Status::Fenced);
    let quiet = Instant::now();
    while quiet.elapsed() < Duration::from_millis(20) {
        std::hint::spin_loop();
    }
    assert_eq!(device.push_ingress(&asks[..100]), 100);
    let (fenced, mut out) = (Instant::now(), [Envelope::default(); 16]);
    while fenced.elapsed() < Duration::from_millis(100) {
        assert_eq!(device.poll_egress(&mut out), 0, "C2: an answer after the lease's end");
    }
    lease(&mut device, 60_000);
    assert_eq!(egress(&mut device, 100).len(), 100);

    // A released shard is gone; messages to it are answered.
    let shard = ShardId::new(ECHOES, ShardIndex(0));
    device.submit(Control::Release { shard, epoch: Epoch(1) }).expect("room");
    await_status(&mut device, |status| *status == Status::Released { shard, epoch: Epoch(1) });
    assert_eq!(device.push_ingress(&[message(9, ECHOES, 0, kind("Ping"), Flags::ASK, &[0; 8])]), 1);
    assert_eq!(egress(&mut device, 1)[0].as_verdict().map(|verdict| verdict.0), Some(Verdict::NotResident));

    device.submit(Control::Stop).expect("always taken");
    await_status(&mut device, |status| *status == Status::Stopped);
}

/// Sets timers, forwards, stops: what the shipped types do not.
const ALARM: &str = r"
static constexpr u32 MAX_SENDS = 4;
struct Set { u32 delay_ms; u32 times; u64 first; };
struct Ring { u64 number; };
struct Forward { u64 to; };
struct Relay { u64 by; u64 to; };
struct Rung { u64 rings; u64 errors; };
struct State { u64 rings; u64 errors; u64 last; u64 padding; };
RF_FN void init(State &state) { state.rings = state.errors = state.last = state.padding = 0; }
RF_FN u32 handle(State &state, const Envelope &message, Ctx<MAX_SENDS> &ctx) {
    if (message.kind == KIND_Set) {
        const Set set = body_of<Set>(message);
        for (u32 k = 0; k < set.times; k++) ctx.after(set.delay_ms, KIND_Ring, Ring{set.first + k});
    } else if (message.kind == KIND_Ring) {
        const u64 number = body_of<Ring>(message).number;
        if (number <= state.last || message.from_key != message.to_key) state.errors++;
        state.last = number;
        state.rings++;
    } else if (message.kind == KIND_Forward) {
        ctx.tell(OWN_TAG, body_of<Forward>(message).to, KIND_Ring, Ring{1});
    } else if (message.kind == KIND_Relay) {
        const Relay relay = body_of<Relay>(message);
        ctx.tell(OWN_TAG, relay.by, KIND_Forward, Forward{relay.to});
    } else if (message.kind == KIND_Asked) {
        ctx.reply(KIND_Rung, Rung{state.rings, state.errors});
    } else if (message.kind == KIND_Done) {
        ctx.stop();
    } else {
        return FAULT_BAD_MESSAGE;
    }
    return FAULT_NONE;
}
";

/// An actor type whose handler is the CUDA C++ in `text`.
fn hand_written(name: &str, state_bytes: u32, max_sends: u32, kinds: &[&'static str], text: &str) -> DeviceType {
    let kinds = kinds.iter().map(|name| Kind { name }).collect();
    DeviceType { name: name.into(), state_bytes, layout_hash: 0, max_sends, draws: false, kinds, text: text.into() }
}

fn alarm() -> DeviceType {
    hand_written("alarm", 32, 4, &["Set", "Ring", "Forward", "Relay", "Asked", "Rung", "Done"], ALARM)
}

const ALARMS: SetId = SetId(3);

fn set_timers(actor: u64, delay_ms: u32, times: u32, first: u64) -> Envelope {
    let mut body = [0; 16];
    body[..4].copy_from_slice(&delay_ms.to_le_bytes());
    body[4..8].copy_from_slice(&times.to_le_bytes());
    body[8..].copy_from_slice(&first.to_le_bytes());
    message(0, ALARMS, actor, kind("Set"), Flags::NONE, &body)
}

fn push_all(device: &mut CudaDevice, envelopes: &[Envelope]) {
    let (began, mut pushed) = (Instant::now(), 0);
    while pushed < envelopes.len() {
        pushed += device.push_ingress(&envelopes[pushed..]);
        assert!(began.elapsed() < wait(), "{pushed} of {} envelopes found room: {:?}", envelopes.len(), device.total());
    }
}

/// Waits until the device's counters satisfy `done`, and returns them.
fn await_total(device: &CudaDevice, done: impl Fn(&WorkerCounters) -> bool) -> WorkerCounters {
    let began = Instant::now();
    loop {
        let total = device.total();
        if done(&total) {
            return total;
        }
        assert!(began.elapsed() < wait(), "{total:?}");
    }
}

fn dead(total: &WorkerCounters, reason: DeadReason) -> u64 {
    total.dead[reason as usize]
}

/// Two workers that have little room.
fn start_small(types: &[DeviceType]) -> CudaDevice {
    let small = |geometry| Geometry { workers: 2, batch: 120, ring_slots: 64, spill_slots: 2048, ..geometry };
    let mut device = start_with(small, types);
    lease(&mut device, 60_000);
    await_status(&mut device, |status| *status == Status::Unfenced);
    device
}

/// Regression: clients could fill the spills, and then rings were read no more, and after 100 ms what actors had sent was thrown away.
#[test]
#[ignore = "needs a GPU"]
fn clients_of_a_crowded_gpu_wait_and_its_actors_lose_nothing() {
    const HOPS: SetId = SetId(3);
    const ACTORS: u32 = 4096;
    let passed_on = emulated::sized(10_000, 30) as u32;
    let types: Vec<DeviceType> = shipped().into_iter().filter(|ty| ty.name == "hop").collect();
    let mut device = start_small(&types);
    let keys = KeySpace::Dense { count: ACTORS.into() };
    deploy_of(&mut device, &types, HOPS, "hop", keys, 8, 0, RestartMode::Stop, |_| ());
    let (mut pushed, mut out, began) = (0_u64, [Envelope::default(); 256], Instant::now());
    // More than both spills hold.
    while device.total().spill_now <= 2 * 2048 {
        let step = |n: u64| {
            let body = [&n.to_le_bytes()[..], &ACTORS.to_le_bytes(), &passed_on.to_le_bytes()].concat();
            message(0, HOPS, n % u64::from(ACTORS), kind("Step"), Flags::NONE, &body)
        };
        pushed += device.push_ingress(&(pushed..pushed + 64).map(step).collect::<Vec<_>>()) as u64;
        device.poll_egress(&mut out);
        assert!(began.elapsed() < wait(), "C9: clients are not served: {:?}", device.total());
    }
    while device.total().ingress_in < pushed || device.total().in_flight() != 0 {
        device.poll_egress(&mut out);
        assert!(began.elapsed() < 4 * wait(), "{pushed} pushed: {:?}", device.total());
    }
    let total = device.total();
    assert_eq!(total.dead_total(), 0, "C9: messages of actors were thrown away: {total:?}");
    assert_eq!(total.handled, pushed * u64::from(passed_on + 1), "{total:?}");
}

/// Sets itself a timer again and again, and each time sends a message that is passed on.
const TICKER: &str = r"
static constexpr u32 MAX_SENDS = 2;
struct Tick { u32 left; u32 passes; };
struct Pass { u32 passes; };
struct State { u64 ticks; u64 padding; };
RF_FN void init(State &state) { state.ticks = state.padding = 0; }
RF_FN u32 handle(State &state, const Envelope &message, Ctx<MAX_SENDS> &ctx) {
    u32 passes;
    if (message.kind == KIND_Tick) {
        const Tick tick = body_of<Tick>(message);
        if (tick.left != 0) ctx.after(1, KIND_Tick, Tick{tick.left - 1, tick.passes});
        passes = tick.passes;
        state.ticks++;
    } else if (message.kind == KIND_Pass) {
        passes = body_of<Pass>(message).passes;
    } else {
        return FAULT_BAD_MESSAGE;
    }
    if (passes != 0) ctx.tell(OWN_TAG, (message.to_key * 5 + passes) % 4096, KIND_Pass, Pass{passes - 1});
    return FAULT_NONE;
}
";

fn ticker() -> DeviceType {
    hand_written("ticker", 16, 2, &["Tick", "Pass"], TICKER)
}

/// Regression: timers that were due took all room before any ring was read.
#[test]
#[ignore = "needs a GPU"]
fn timers_of_a_crowded_gpu_leave_room_for_what_they_make_actors_send() {
    const TICKERS: SetId = SetId(3);
    const ACTORS: u64 = 4096;
    const TIMES: u32 = 50;
    const PASSES: u32 = 100;
    let types = [ticker()];
    let mut device = start_small(&types);
    let keys = KeySpace::Dense { count: ACTORS };
    deploy_of(&mut device, &types, TICKERS, "ticker", keys, 8, 0, RestartMode::Stop, |_| ());
    let body = [(TIMES - 1).to_le_bytes(), PASSES.to_le_bytes()].concat();
    let ticks: Vec<Envelope> =
        (0..ACTORS).map(|actor| message(0, TICKERS, actor, kind("Tick"), Flags::NONE, &body)).collect();
    let mut out = [Envelope::default(); 256];
    let (mut pushed, began) = (0, Instant::now());
    while pushed < ticks.len() || device.total().ingress_in < ACTORS || device.total().in_flight() != 0 {
        pushed += device.push_ingress(&ticks[pushed..]);
        device.poll_egress(&mut out);
        assert!(began.elapsed() < 4 * wait(), "{pushed} pushed: {:?}", device.total());
    }
    let total = device.total();
    assert_eq!(total.dead_total(), 0, "C9: messages of actors were thrown away: {total:?}");
    let each = u64::from(TIMES) * u64::from(PASSES + 1);
    assert_eq!(total.handled, ACTORS * each, "{total:?}");
}

fn alarm_of(actor: u64, name: &'static str, ask: u32) -> Envelope {
    let flags = if ask == 0 { Flags::NONE } else { Flags::ASK };
    message(ask, ALARMS, actor, kind(name), flags, &[])
}

fn alarm_and_echo() -> Vec<DeviceType> {
    shipped().into_iter().filter(|ty| ty.name == "echo").chain([alarm()]).collect()
}

/// Regression: places of hashed keys were never given back, so that a shard of four refused the ninth key that it ever saw.
#[test]
#[ignore = "needs a GPU"]
fn a_hashed_shard_of_a_gpu_takes_new_actors_for_ever_while_old_ones_stop() {
    let types = alarm_and_echo();
    let mut device = start_with(|geometry| geometry, &types);
    lease(&mut device, 60_000);
    await_status(&mut device, |status| *status == Status::Unfenced);
    deploy_of(&mut device, &types, ALARMS, "alarm", KeySpace::Hashed, 1, 4, RestartMode::Stop, |_| ());
    let mut handled = 0;
    let mut run = |device: &mut CudaDevice, envelopes: &[Envelope]| {
        push_all(device, envelopes);
        handled += envelopes.len() as u64;
        let total = await_total(device, |total| total.ingress_done == handled);
        assert_eq!(dead(&total, DeadReason::ShardFull), 0, "C9: refused as full, though no actor stays: {total:?}");
    };
    // This one leaves a timer behind.
    run(&mut device, &[set_timers(500, 300, 1, 1), alarm_of(500, "Done", 0)]);
    for key in 0..100 {
        run(&mut device, &[alarm_of(key, "Done", 0)]);
    }
    // Messages that activate nobody take no place for long.
    for key in 100..200 {
        run(&mut device, &[alarm_of(key, "Unheard", 0)]);
    }
    let total = await_total(&device, |total| dead(total, DeadReason::BadMessage) == 100);
    assert!(
        egress(&mut device, 100).iter().all(|answer| matches!(answer.as_verdict(), Some((Verdict::BadMessage, _))))
    );
    assert_eq!(total.actors_now, 0, "{total:?}");
    // The actor's next life, in whatever place, hears no timer of the former one.
    run(&mut device, &[alarm_of(500, "Asked", 1)]);
    await_total(&device, |total| total.timers_now == 0 && dead(total, DeadReason::ActorGone) == 1);
    push_all(&mut device, &[alarm_of(500, "Asked", 2)]);
    assert!(egress(&mut device, 2).iter().all(|answer| answer.payload[..16] == [0; 16]), "no ring, no error");
    // Four may live, and 500 does.
    let verdicts = (600..606).map(|key| {
        push_all(&mut device, &[alarm_of(key, "Asked", key as u32)]);
        egress(&mut device, 1)[0].as_verdict().map(|(verdict, _)| verdict)
    });
    let full = Some(Verdict::ShardFull);
    assert_eq!(verdicts.collect::<Vec<_>>(), [None, None, None, full, full, full], "as on a CPU");
}

/// Regression: whoever brought a new key to a full shard searched all of its table, one read after the other, for 90 ms.
#[test]
#[ignore = "needs a GPU"]
fn a_full_shard_of_a_gpu_holds_up_nobody_else_of_its_worker() {
    const LIVING: u32 = 1 << 18;
    let types = alarm_and_echo();
    let mut device = start_with(|geometry| geometry, &types);
    lease(&mut device, 60_000);
    await_status(&mut device, |status| *status == Status::Unfenced);
    deploy_of(&mut device, &types, ALARMS, "alarm", KeySpace::Hashed, 1, LIVING, RestartMode::Stop, |_| ());
    deploy_of(&mut device, &types, ECHOES, "echo", KeySpace::Dense { count: 100 }, 1, 0, RestartMode::Stop, |_| ());
    let living: Vec<Envelope> = (0..u64::from(LIVING)).map(|key| set_timers(key, 0, 0, 0)).collect();
    assert_eq!(push_while_shards_grow(&mut device, &living, 0).first(), None, "a key was refused");
    await_total(&device, |total| total.actors_now == u64::from(LIVING));
    let mut slowest = Duration::ZERO;
    for ask in 1..=50 {
        let new = alarm_of(1 << 40 | u64::from(ask), "Asked", ask);
        let ping = message(ask, ECHOES, 1, kind("Ping"), Flags::ASK, &[7; 8]);
        let began = Instant::now();
        push_all(&mut device, &[new, ping]);
        let answers = egress(&mut device, 2);
        slowest = slowest.max(began.elapsed());
        let full = answers.iter().filter(|answer| matches!(answer.as_verdict(), Some((Verdict::ShardFull, _)))).count();
        assert_eq!(full, 1, "{answers:?}");
    }
    println!("an ask beside a full shard took {slowest:?} at most");
    assert!(slowest < Duration::from_millis(20), "C9: an ask took {slowest:?}");
}

/// Half of the actors tell one of the others numbers, a few at a time, and these check that they come in order.
const COUNT: &str = r"
static constexpr u32 MAX_SENDS = 1;
struct Begin { u64 to; u64 left; };
struct Next { u64 number; };
struct Came { u64 next; u64 errors; };
struct State { u64 to; u64 left; u64 sent; u64 next; u64 errors; u64 padding; };
RF_FN void init(State &state) { state.to = state.left = state.sent = state.next = state.errors = state.padding = 0; }
RF_FN u32 handle(State &state, const Envelope &message, Ctx<MAX_SENDS> &ctx) {
    if (message.kind == KIND_Begin) {
        const Begin begin = body_of<Begin>(message);
        state.to = begin.to;
        state.left += begin.left;
        ctx.tell(OWN_TAG, state.to, KIND_Next, Next{state.sent++});
    } else if (message.kind == KIND_Next) {
        if (body_of<Next>(message).number != state.next) state.errors++;
        state.next++;
        ctx.tell(OWN_TAG, message.from_key, KIND_More, Next{0});
    } else if (message.kind == KIND_More) {
        if (state.left == 0) return FAULT_NONE;
        state.left--;
        ctx.tell(OWN_TAG, state.to, KIND_Next, Next{state.sent++});
    } else if (message.kind == KIND_Asked) {
        ctx.reply(KIND_Came, Came{state.next, state.errors});
    } else {
        return FAULT_BAD_MESSAGE;
    }
    return FAULT_NONE;
}
";

fn count() -> DeviceType {
    hand_written("count", 48, 1, &["Begin", "Next", "More", "Asked", "Came"], COUNT)
}

/// Carries what leaves a device back into it, as an agent does for shards that have just come.
#[derive(Default)]
struct Detour {
    waiting: VecDeque<Envelope>,
    carried: u64,
}

impl Detour {
    /// Whether there was nothing.
    fn carry(&mut self, device: &mut CudaDevice) -> bool {
        let mut out = [Envelope::default(); 1024];
        let taken = device.poll_egress(&mut out);
        self.waiting.extend(&out[..taken]);
        let pushed = device.push_ingress(self.waiting.make_contiguous());
        self.waiting.drain(..pushed);
        self.carried += pushed as u64;
        taken == 0 && self.waiting.is_empty()
    }

    fn carry_until(&mut self, device: &mut CudaDevice, mut done: impl FnMut(&mut Self, &mut CudaDevice) -> bool) {
        let began = Instant::now();
        while !done(self, device) {
            self.carry(device);
            assert!(began.elapsed() < wait(), "{} carried: {:?}", self.carried, device.total());
        }
    }

    /// Routes every other shard anew, and waits until all that was sent there by the old routes has been carried.
    fn route(&mut self, device: &mut CudaDevice, version: u64, target: impl Fn(WorkerIndex) -> RouteTarget) {
        self.tell(device, &target);
        self.carry_until(device, |_, device| device.submit(Control::RouteCommit { version }).is_ok());
        self.carry_until(device, |_, device| device.poll_status() == Some(Status::RouteFlushed { version }));
        // What goes round through the egress never runs dry, and nothing can overtake it there.
        if target(WorkerIndex(0)) != RouteTarget::Egress {
            // The first empty poll may only end a pass that began before the flush.
            self.carry_until(device, |detour, device| (0..2).all(|_| detour.carry(device)));
        }
    }

    fn tell(&self, device: &mut CudaDevice, target: impl Fn(WorkerIndex) -> RouteTarget) {
        for index in (0..device.workers()).step_by(2) {
            let shard = ShardId::new(COUNTS, ShardIndex(index));
            device.submit(Control::Route { shard, target: target(WorkerIndex(index)) }).expect("room");
        }
    }
}

const COUNTS: SetId = SetId(4);

#[test]
#[ignore = "needs a GPU"]
fn routes_from_the_egress_to_workers_lose_and_reorder_nothing_under_load() {
    const AT_ONCE: u64 = 16;
    let each = emulated::sized(60_000, 4_000);
    let types = [count()];
    let mut device = start_with(|geometry| Geometry { spill_slots: 16_384, ..geometry }, &types);
    lease(&mut device, 300_000);
    await_status(&mut device, |status| *status == Status::Unfenced);
    let workers = device.workers();
    let half = u64::from(workers) * 5;
    let keys = KeySpace::Dense { count: 2 * half };
    deploy_of(&mut device, &types, COUNTS, "count", keys, workers, 0, RestartMode::Stop, |_| ());
    let (mut detour, mut version) = (Detour::default(), 100);
    let mut route = |detour: &mut Detour, device: &mut CudaDevice, target: &dyn Fn(WorkerIndex) -> RouteTarget| {
        version += 1;
        detour.route(device, version, target);
    };
    route(&mut detour, &mut device, &|_| RouteTarget::Egress);
    let begin = |key: u64| {
        let body = [(key + half).to_le_bytes(), (each / AT_ONCE).to_le_bytes()].concat();
        message(0, COUNTS, key, kind("Begin"), Flags::NONE, &body)
    };
    let begins: Vec<Envelope> = (0..AT_ONCE).flat_map(|_| (0..half).map(begin)).collect();
    for some in begins.chunks(1000) {
        push_all(&mut device, some);
        detour.carried += some.len() as u64;
    }
    let wanted = half * 2 * (each + AT_ONCE) + half * AT_ONCE;
    let (mut opened, mut ended) = (0, 0);
    while device.total().handled < wanted {
        let before = detour.carried;
        detour.carry_until(&mut device, |detour, device| {
            detour.carried > before + emulated::sized(50_000, 2_000) || device.total().handled == wanted
        });
        route(&mut detour, &mut device, &|_| RouteTarget::Hold);
        if ended < opened {
            // Without a commit.
            let WorkerCounters { spill_now, egress_out, .. } = device.total();
            detour.tell(&mut device, |_| RouteTarget::Egress);
            detour.carry_until(&mut device, |_, device| {
                assert_eq!(device.poll_status(), None, "changes are announced when it is asked");
                spill_now == 0 || device.total().egress_out > egress_out
            });
            route(&mut detour, &mut device, &|_| RouteTarget::Egress);
            ended += 1;
            continue;
        }
        detour.carry_until(&mut device, |detour, device| device.total().ingress_done == detour.carried);
        let carried = detour.carried;
        route(&mut detour, &mut device, &RouteTarget::Worker);
        assert_eq!(detour.carried, carried, "nothing leaves the device any more");
        opened += 1;
        let handled = device.total().handled;
        await_total(&device, |total| {
            total.handled == wanted || total.handled > handled + emulated::sized(1_000_000, 10_000)
        });
        route(&mut detour, &mut device, &|_| RouteTarget::Egress);
    }
    assert!(opened > 1 && ended > 0, "{opened} opened, {ended} ended");
    let total = device.total();
    assert_eq!((total.handled, total.dead_total(), total.in_flight(), total.resting()), (wanted, 0, 0, 0), "{total:?}");
    let asks: Vec<Envelope> =
        (half..2 * half).map(|key| message(key as u32, COUNTS, key, kind("Asked"), Flags::ASK, &[])).collect();
    for some in asks.chunks(500) {
        push_all(&mut device, some);
        for answer in egress(&mut device, some.len()) {
            assert_eq!(answer.payload[..16], [(each + AT_ONCE).to_le_bytes(), 0_u64.to_le_bytes()].concat(), "C3");
        }
    }
}

/// The kernel does without a GPU what it does with one, only slowly: those of these tests that are small.
#[test]
#[cfg_attr(not(target_arch = "x86_64"), ignore = "the GPU emulator needs x86-64")]
fn small_tests_hold_on_an_emulated_gpu() {
    emulated::run(
        1,
        module_path!(),
        &[
            "a_gpu_answers_counts_refuses_and_obeys_its_lease",
            "a_hashed_shard_of_a_gpu_takes_new_actors_for_ever_while_old_ones_stop",
            "a_set_of_any_id_takes_the_place_of_one_that_is_gone",
            "clients_of_a_crowded_gpu_wait_and_its_actors_lose_nothing",
            "routes_from_the_egress_to_workers_lose_and_reorder_nothing_under_load",
            "timers::timers_of_a_gpu_keep_time_order_and_their_bound_and_a_full_spill_overflows",
            "hot::what_a_hot_actor_sends_keeps_its_order_and_its_failure_comes_last",
            "what_waits_for_the_egress_holds_back_the_acknowledgement_and_the_flush_of_routes",
        ],
    );
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_kernel_takes_in_other_types() {
    emulated::run(1, module_path!(), &["a_kernel_takes_in_other_types_while_it_works_and_keeps_all_it_has"]);
}

/// The device code compiles for every architecture. Needs NVRTC and no GPU.
#[test]
#[ignore = "full tier: archs"]
fn full_archs_device_code_compiles_for_every_architecture() {
    let own = [alarm(), ticker(), count()].into_iter().chain(hot::wheel());
    let types: Vec<DeviceType> = shipped().into_iter().chain(bench_types()).chain(own).collect();
    let compiles_for = |major: u32| {
        let variant = Variant { seed: true, ..Variant::default() };
        let geometry = Geometry::for_multiprocessors(132);
        let unit = Unit::new(&geometry, Arch { major, minor: 0 }, variant, &types).expect("a possible geometry");
        match compile(&unit) {
            Ok(cubin) => assert!(cubin.starts_with(b"\x7fELF"), "sm_{major}0"),
            Err(error) => panic!("sm_{major}0: {error}"),
        }
    };
    // At once: it takes them ten seconds each.
    std::thread::scope(|scope| {
        for major in [8, 9, 10] {
            scope.spawn(move || compiles_for(major));
        }
    });
}
