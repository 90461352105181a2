//! How fast the CPU device is: `cargo run --release -p ringfleet-gpu --example device_bench [ACTORS [HOPS [ROW]]]`.
//!
//! Each row of the first table starts one message per actor; every handling reads and writes the actor's 64 bytes of
//! state and tells an actor chosen at random. HLC and counters are on. The count of every row is checked against the
//! workers' counters after the device has come to rest. `per core` divides by the processor time of the workers, `wall`
//! by the time on the wall while all messages were under way; on a machine that does nothing else the two agree.
#![allow(missing_docs)]

use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use ringfleet_abi::hash::{fnv1a32, mix64};
use ringfleet_abi::{
    ActorId, Control, Envelope, Epoch, Flags, KeySpace, RestartMode, RouteTarget, SessionId, SetId, ShardId,
    ShardIndex, Status, WorkerCounters, WorkerIndex,
};
use ringfleet_actor::prelude::*;
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::{CpuDevice, CpuDeviceConfig, Device};

#[message]
pub struct Token {
    pub left: u64,
    pub actors: u64,
    pub salt: u64,
    pub trail: u64,
}

#[message]
pub struct Probe {
    pub number: u64,
}

#[message]
pub struct Count {
    pub number: u64,
    pub hops: u64,
}

/// 64 bytes, all of them read and written by every token.
#[actor(name = "bench.hop", width = lane, max_sends = 1)]
#[derive(Default)]
pub struct Hop {
    random: u64,
    hops: u64,
    a: u64,
    b: u64,
    c: u64,
    d: u64,
    e: u64,
    f: u64,
}

#[handlers]
impl Hop {
    fn on_token(&mut self, m: &Token, ctx: &mut Ctx) {
        let mixed = (self.random ^ m.salt).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        self.random = mixed ^ mixed.rotate_left(29);
        self.hops += 1;
        self.a = self.a ^ m.salt;
        self.b = self.b.wrapping_add(m.trail);
        self.c = self.c ^ self.a;
        self.d = self.d.wrapping_add(self.b);
        self.e = self.e ^ self.c;
        self.f = self.f.wrapping_add(self.d);
        if m.left > 0 {
            let to = ((self.random >> 32) * m.actors) >> 32;
            let token = Token { left: m.left - 1, actors: m.actors, salt: self.random, trail: self.hops };
            ctx.tell(Hop::at(to), &token);
        }
    }
    fn on_probe(&mut self, m: &Probe, ctx: &mut Ctx) {
        ctx.reply(&Count { number: m.number, hops: self.hops });
    }
}

const SET: SetId = SetId(1);
const SESSION: SessionId = SessionId(1);

/// Benchmarks the CPU device.
#[derive(Parser)]
struct Args {
    #[arg(default_value_t = 1_000_000)]
    actors: u64,
    #[arg(default_value_t = 64)]
    hops: u64,
    /// Runs only the rows whose name contains this
    #[arg(default_value = "")]
    only: String,
}

fn main() {
    let Args { actors, hops, only } = Args::parse();
    println!(
        "{:<34} {:>12} {:>10} {:>14} {:>14}",
        "hop: random targets, 64-byte state", "messages", "wall M/s", "per core M/s", "best window"
    );
    let dense = KeySpace::Dense { count: actors };
    for (name, keys, workers) in [
        ("dense keys, 1 worker", dense, 1),
        ("dense keys, 2 workers", dense, 2),
        ("hashed keys, 1 worker", KeySpace::Hashed, 1),
        ("hashed keys, 2 workers", KeySpace::Hashed, 2),
    ] {
        if name.contains(&only) {
            hop(name, keys, workers, actors, hops);
        }
    }
    if !only.is_empty() {
        return;
    }
    hop("dense keys, 1 worker, 16 K actors", KeySpace::Dense { count: 1 << 14 }, 1, 1 << 14, hops * 64);
    println!();
    round_trip();
    ingress_and_egress();
    idle();
}

/// A running device with the set `bench.hop`.
fn start(config: &CpuDeviceConfig, keys: KeySpace) -> CpuDevice {
    let mut device = CpuDevice::start(config, &types![Hop], Arc::new(SystemClock)).expect("a device");
    let shards = 256;
    let add = Control::AddSet {
        set: SET,
        tag: fnv1a32(b"bench.hop"),
        type_index: Some(0),
        keys,
        shards,
        actors_per_shard: 1 << 24,
        restart: RestartMode::Stop,
    };
    device.submit(add).expect("room");
    for index in 0..shards {
        let shard = ShardId::new(SET, ShardIndex(index));
        let worker = WorkerIndex(index % config.workers);
        device.submit(Control::Assign { shard, epoch: Epoch(1), worker }).expect("room");
        device.submit(Control::Route { shard, target: RouteTarget::Worker(worker) }).expect("room");
    }
    device.submit(Control::RouteCommit { version: 1 }).expect("room");
    device.submit(Control::Lease { deadline_ns: u64::MAX }).expect("room");
    wait(|| {
        loop {
            match device.poll_status() {
                Some(Status::RouteFlushed { .. }) => return true,
                Some(_) => {}
                None => return false,
            }
        }
    });
    device
}

fn wait(mut done: impl FnMut() -> bool) {
    while !done() {
        std::thread::park_timeout(Duration::from_millis(1));
    }
}

fn now_ns() -> u64 {
    SystemClock.monotonic_ns()
}

fn envelope<M: Message>(to: u64, ask: u32, message: &M) -> Envelope {
    let flags = if ask == 0 { Flags::NONE } else { Flags::ASK };
    message.to_envelope(ActorId::client(SESSION, ask), ActorId::new(SET, to), flags)
}

/// Pushes everything, as fast as it is taken.
fn push_all(device: &mut CpuDevice, envelopes: impl Iterator<Item = Envelope>) {
    let mut batch = Vec::with_capacity(1024);
    let mut envelopes = envelopes.peekable();
    while envelopes.peek().is_some() {
        batch.extend(envelopes.by_ref().take(1024 - batch.len()));
        let taken = device.push_ingress(&batch);
        batch.drain(..taken);
        if taken == 0 {
            std::thread::yield_now();
        }
    }
    while !batch.is_empty() {
        let taken = device.push_ingress(&batch);
        batch.drain(..taken);
    }
}

/// Processor time of the threads of this process whose name begins like this.
fn processor_ns(prefix: &str) -> u64 {
    let Ok(tasks) = std::fs::read_dir("/proc/self/task") else { return 0 };
    tasks
        .flatten()
        .filter(|task| std::fs::read_to_string(task.path().join("comm")).is_ok_and(|name| name.starts_with(prefix)))
        .filter_map(|task| {
            let text = std::fs::read_to_string(task.path().join("schedstat")).ok()?;
            text.split(' ').next()?.parse::<u64>().ok()
        })
        .sum()
}

/// How long a window of the rate is.
const WINDOW_NS: u64 = 50_000_000;

fn hop(name: &str, keys: KeySpace, workers: u16, actors: u64, hops: u64) {
    let config = CpuDeviceConfig {
        workers,
        // All messages may lie in one worker's ring to itself.
        ring_slots: u32::try_from(actors.next_power_of_two()).unwrap_or(1 << 20).clamp(1 << 14, 1 << 20),
        spin_ns: 50_000,
        ..CpuDeviceConfig::DEFAULT
    };
    let mut device = start(&config, keys);
    push_all(
        &mut device,
        (0..actors).map(|key| envelope(key, 0, &Token { left: hops, actors, salt: mix64(key + 1), trail: 0 })),
    );
    wait(|| device.total().ingress_done == actors);
    let total = actors * (hops + 1);
    let sample = |device: &CpuDevice| (device.total(), now_ns(), processor_ns("ringfleet-w"));
    let (from, from_ns, from_cpu_ns) = sample(&device);
    // The best of many windows shows what the code can do where neighbours on the machine do not throw out its caches.
    let (mut best, mut last) = (0.0f64, (from, from_ns, from_cpu_ns));
    wait(|| {
        let now = sample(&device);
        if now.1 - last.1 >= WINDOW_NS && now.2 > last.2 + WINDOW_NS / 2 {
            best = best.max((now.0.handled - last.0.handled) as f64 * 1e3 / (now.2 - last.2) as f64);
            last = now;
        }
        now.0.handled >= total / 10 * 9
    });
    let (to, to_ns, to_cpu_ns) = sample(&device);
    wait(|| device.total().handled == total);
    let end = device.total();
    check(&end, total);
    let messages = (to.handled - from.handled) as f64;
    println!(
        "{:<34} {:>12} {:>10.2} {:>14.2} {:>14.2}   {}",
        name,
        to.handled - from.handled,
        messages * 1e3 / (to_ns - from_ns) as f64,
        messages * 1e3 / (to_cpu_ns - from_cpu_ns) as f64,
        best,
        shape(&end),
    );
}

/// Every token was handled as often as it should, and nothing else happened.
fn check(end: &WorkerCounters, total: u64) {
    assert_eq!(end.handled, total, "handled");
    assert_eq!(end.sent + end.ingress_in, total, "sent");
    assert_eq!((end.dead_total(), end.failures, end.refused, end.in_flight()), (0, 0, 0, 0), "nothing else");
}

fn shape(end: &WorkerCounters) -> String {
    let mean = (end.handled + end.dead_total()).checked_div(end.batches).unwrap_or(0);
    format!("mean batch {mean}, spilled {}", end.spilled)
}

fn round_trip() {
    let mut device =
        start(&CpuDeviceConfig { workers: 1, spin_ns: 1_000_000_000, ..CpuDeviceConfig::DEFAULT }, KeySpace::Hashed);
    const ASKS: u32 = 200_000;
    let mut times = Vec::with_capacity(ASKS as usize);
    let mut out = [Envelope::default(); 4];
    for number in 1..=ASKS {
        let begin = now_ns();
        assert_eq!(
            device.push_ingress(&[envelope(u64::from(number % 1000), number, &Probe { number: number.into() })]),
            1
        );
        let answer = loop {
            if device.poll_egress(&mut out) > 0 {
                break out[0];
            }
            std::hint::spin_loop();
        };
        times.push(now_ns() - begin);
        assert_eq!(Count::from_envelope(&answer).map(|count| count.number), Some(number.into()));
    }
    wait(|| device.total().handled == u64::from(ASKS));
    times.sort_unstable();
    let at = |share: f64| times[((times.len() - 1) as f64 * share) as usize] as f64 / 1e3;
    println!(
        "host ask round trip, {ASKS} asks: p50 {:.2} us, p99 {:.2} us, p99.9 {:.2} us",
        at(0.5),
        at(0.99),
        at(0.999)
    );
}

fn ingress_and_egress() {
    const MESSAGES: u64 = 10_000_000;
    let config = CpuDeviceConfig { workers: 1, ..CpuDeviceConfig::DEFAULT };
    let mut device = start(&config, KeySpace::Dense { count: 1 << 14 });
    let begin = now_ns();
    push_all(
        &mut device,
        (0..MESSAGES).map(|n| envelope(n & 0x3FFF, 0, &Token { left: 0, actors: 1, salt: n, trail: n })),
    );
    wait(|| device.total().ingress_done == MESSAGES);
    let rate = MESSAGES as f64 * 1e3 / (now_ns() - begin) as f64;
    check(&device.total(), MESSAGES);
    println!("ingress, one host thread to one worker, handled: {rate:.2} M/s");

    let mut device = start(&config, KeySpace::Dense { count: 1 << 14 });
    let (mut pushed, mut answered) = (0u64, 0u64);
    let mut out = vec![Envelope::default(); 1024];
    let begin = now_ns();
    let mut batch: Vec<Envelope> = Vec::new();
    while answered < MESSAGES {
        while batch.len() < 512 && pushed < MESSAGES {
            pushed += 1;
            batch.push(envelope(pushed & 0x3FFF, pushed as u32, &Probe { number: pushed }));
        }
        let taken = device.push_ingress(&batch);
        batch.drain(..taken);
        let count = device.poll_egress(&mut out);
        for (at, answer) in out[..count].iter().enumerate() {
            let expected = answered + at as u64 + 1;
            assert_eq!(Count::from_envelope(answer).map(|count| count.number), Some(expected), "in order");
        }
        answered += count as u64;
    }
    let rate = MESSAGES as f64 * 1e3 / (now_ns() - begin) as f64;
    let total = device.total();
    assert_eq!((total.egress_out, total.handled, total.dead_total()), (MESSAGES, MESSAGES, 0));
    println!("asks through one worker, one host thread both ways, order checked: {rate:.2} M/s");
}

/// What ten idle devices cost, in processor time.
fn idle() {
    let devices: Vec<CpuDevice> = (0..10).map(|_| start(&CpuDeviceConfig::DEFAULT, KeySpace::Hashed)).collect();
    let (from_ns, from_cpu_ns) = (now_ns(), processor_ns("ringfleet-w"));
    wait(|| now_ns() - from_ns > 2_000_000_000);
    let share = (processor_ns("ringfleet-w") - from_cpu_ns) as f64 / (now_ns() - from_ns) as f64;
    let workers = devices.iter().map(|device| u64::from(device.workers())).sum::<u64>();
    println!("{workers} idle workers of {} devices: {:.3} % of one core", devices.len(), share * 100.0);
}
