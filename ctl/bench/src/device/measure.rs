//! The measurements, in the order of the table.

use std::sync::atomic::{AtomicU64, Ordering};

use ringfleet_abi::{Envelope, Flags, KeySpace, WorkerCounters};
use ringfleet_actor::Message;
use ringfleet_actors::counter::Add;
use ringfleet_actors::echo::{Ping, Pong};
use ringfleet_actors::hop::Step;
use ringfleet_actors::hotspot::Leap;
use ringfleet_actors::roam::Trip;
use ringfleet_runs::{Bundle, Queue};

use super::Row;
use super::rig::{BenchError, Rig};

/// What is measured, and how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Populations of the throughput, in the order measured.
    pub actors: Vec<u64>,
    /// Actors of the throughputs with hashed keys, and with a few popular actors.
    pub others: u64,
    /// About how long each throughput takes.
    pub millis: u64,
    /// Asks that are timed, one after another.
    pub asks: u32,
    /// Messages that go in and come out.
    pub through: u64,
    /// Hops of one message through an idle device.
    pub hops: u32,
    /// The most messages in flight at once.
    pub in_flight: u64,
    /// GPUs that the device is made of; 1 for threads.
    pub gpus: u16,
    /// A throughput for each: so many of 100 messages go to another GPU, or to another worker where there is no other GPU.
    pub remote_percents: Vec<u8>,
}

impl Plan {
    /// For a device that handles about so many messages a second, and whose workers spill so many together. Those in flight take a quarter
    /// of the spill: with half of it taken, messages of clients are refused.
    #[must_use]
    pub fn for_device(per_second: u64, spill_slots: u64, gpus: u16) -> Self {
        let large = per_second >= 1_000_000_000;
        Self {
            actors: if large {
                vec![1 << 10, 16 << 10, 128 << 10, 1 << 20, 4 << 20, 16 << 20]
            } else {
                vec![1 << 10, 16 << 10, 128 << 10, 1 << 20]
            },
            others: if large { 1 << 20 } else { 128 << 10 },
            millis: if large { 500 } else { 1000 },
            asks: if large { 20_000 } else { 2_000 },
            through: per_second.clamp(1_000_000, 16_000_000),
            hops: if large { 20_000 } else { 2_000 },
            in_flight: (spill_slots / 4).clamp(1, IN_FLIGHT_MAX),
            gpus,
            remote_percents: if gpus > 1 { vec![0, 10, 50, 100] } else { Vec::new() },
        }
    }

    /// The same with throughputs that take about so long, those in and out of the device included.
    #[must_use]
    pub fn lasting(self, millis: u64) -> Self {
        let through = (self.through * millis / self.millis).max(1);
        Self { millis, through, ..self }
    }
}

/// Envelopes that are pushed at once.
const BATCH: usize = 1024;
/// Asks before the timed ones.
const WARM_UP: u32 = 500;
/// How long a measurement may take.
pub(super) const LIMIT_NS: u64 = 30_000_000_000;
/// The least time in which a rate is measured; counters are a millisecond or two old.
const WINDOW_MIN_NS: u64 = 20_000_000;
/// The most steps of one message.
const STEPS_MAX: u64 = 10_000_000;
/// Steps of all messages of the first flight, unless the plan is for fewer messages.
const PILOT_MESSAGES: u64 = 4_000_000;
/// The most messages in flight at once, however much a device holds.
const IN_FLIGHT_MAX: u64 = 4 << 20;
/// The share of the wanted time that is enough.
const ENOUGH: f64 = 0.4;
/// The most flights of one population.
const FLIGHTS_MAX: u32 = 8;

/// Measures into `rows`; `note` is told what begins.
///
/// # Errors
/// [`BenchError`]: what is left cannot be measured. The rows until then are there.
pub fn run(rig: &mut Rig, plan: &Plan, rows: &mut Vec<Row>, mut note: impl FnMut(&str)) -> Result<(), BenchError> {
    note("asks, one after another");
    rows.push(asks(rig, plan.asks)?);
    note("hops of one message");
    rows.push(idle_hop(rig, plan.hops)?);
    note("tells in");
    rows.push(ingress(rig, plan.through)?);
    note("asks in and answers out");
    through(rig, plan, rows)?;
    for &actors in &plan.actors {
        note(&format!("{actors} actors"));
        match throughput(rig, &HOP, actors, plan) {
            Ok(row) => rows.push(row),
            // What is larger does not fit either.
            Err(BenchError::NoRoom { .. }) => {
                rows.push(Row::rate("throughput", actors, 0, 0.0, "the device has no room for them".into()));
                break;
            }
            Err(error) => return Err(error),
        }
    }
    for load in [&HOP_HASHED, &EVEN, &POPULAR] {
        note(load.what);
        rows.push(throughput(rig, load, plan.others, plan)?);
    }
    super::skew::run(rig, plan, rows, &mut note)?;
    for &percent in &plan.remote_percents {
        note(&format!("{percent} % remote"));
        rows.push(remote(rig, percent, plan)?);
    }
    note("capture and restore");
    rows.extend(transfers(rig, plan.others)?);
    Ok(())
}

/// What was counted since, compared with what has to come out.
pub(super) fn check(before: &WorkerCounters, after: &WorkerCounters, handled: u64) -> String {
    if after.refused != before.refused {
        return format!("{} refused", after.refused - before.refused);
    }
    let did = after.handled - before.handled;
    if did != handled {
        return format!("{did} handled, expected {handled}");
    }
    if after.dead_total() != before.dead_total() {
        return format!("{} dead-lettered", after.dead_total() - before.dead_total());
    }
    if after.in_flight() != 0 {
        return format!("{} left in flight", after.in_flight());
    }
    "ok".into()
}

fn asks(rig: &mut Rig, count: u32) -> Result<Row, BenchError> {
    const ACTORS: u64 = 10_000;
    let before = rig.deploy("echo", ACTORS)?;
    let mut times_us = Vec::with_capacity(count as usize);
    let mut wrong = None;
    let mut out = [Envelope::default(); 16];
    for number in 1..=count + WARM_UP {
        let value = u64::from(number);
        let message = rig.message(value * 7919 % ACTORS, number, &Ping { value });
        let began_ns = rig.now_ns();
        if rig.device.push_ingress(&[message]) != 1 {
            wrong = Some("the ring has no room for one ask".to_owned());
            break;
        }
        let mut got = 0;
        rig.until("an answer", 5_000_000_000, |rig| {
            got = rig.device.poll_egress(&mut out);
            got != 0
        })?;
        let took_ns = rig.now_ns() - began_ns;
        let answer = Pong::from_envelope(&out[0]).filter(|_| got == 1 && out[0].flags().has(Flags::REPLY));
        if answer.is_none_or(|pong| pong.value != value) || out[0].to_key != message.from_key {
            wrong = Some(format!("a wrong answer to ask {number}"));
            break;
        }
        if number > WARM_UP {
            times_us.push(took_ns as f64 / 1e3);
        }
    }
    let after = rig.settled_after(&before, u64::from(count + WARM_UP))?;
    let counted = check(&before, &after, u64::from(count + WARM_UP));
    rig.withdraw()?;
    Ok(Row::times("ask round trip", Some(ACTORS), times_us, wrong.unwrap_or(counted)))
}

fn idle_hop(rig: &mut Rig, hops: u32) -> Result<Row, BenchError> {
    const ACTORS: u64 = 4096;
    let before = rig.deploy("hop", ACTORS)?;
    let step = rig.message(0, 0, &Step { seed: 7, actors: ACTORS as u32, ttl: hops - 1 });
    let began_ns = rig.now_ns();
    let taken = rig.device.push_ingress(&[step]);
    let goal = before.handled + u64::from(hops);
    rig.until("the last hop", LIMIT_NS, |rig| rig.device.total().handled >= goal)?;
    let took_ns = rig.now_ns() - began_ns;
    let after = rig.settled_after(&before, u64::from(hops))?;
    let counted = check(&before, &after, u64::from(hops));
    rig.withdraw()?;
    let mean = took_ns as f64 / 1e3 / f64::from(hops);
    let check = if taken == 1 { counted } else { "no room for one message".into() };
    let mut row = Row::times("idle hop (mean)", Some(ACTORS), vec![mean], check);
    (row.count, row.p99_us) = (u64::from(hops), None);
    Ok(row)
}

/// Pushes `count` messages that `make` makes, taking what comes out; gives the nanoseconds until the last was taken and what came out.
fn push_all(rig: &mut Rig, count: u64, mut make: impl FnMut(&Rig, u64) -> Envelope) -> Result<(u64, u64), BenchError> {
    let mut batch = Vec::with_capacity(BATCH);
    let (mut made, mut out) = (0, 0);
    let began_ns = rig.now_ns();
    let end_ns = began_ns + LIMIT_NS;
    loop {
        while batch.len() < BATCH && made < count {
            let message = make(rig, made);
            batch.push(message);
            made += 1;
        }
        let taken = rig.device.push_ingress(&batch);
        batch.drain(..taken);
        out += rig.drain() as u64;
        if batch.is_empty() && made == count {
            return Ok((rig.now_ns() - began_ns, out));
        }
        if taken == 0 && rig.now_ns() >= end_ns {
            return Err(rig.late("room in the device", LIMIT_NS));
        }
    }
}

/// Envelopes that go in again and again: what is measured is what a device takes, not how fast they are made.
const PREPARED: u64 = 128 << 10;

/// The prepared envelopes whose turn it is when so many of `count` have been pushed.
fn next_batch(prepared: &[Envelope], pushed: u64, count: u64) -> &[Envelope] {
    let rest = &prepared[(pushed % prepared.len() as u64) as usize..];
    &rest[..rest.len().min((count - pushed).min(BATCH as u64) as usize)]
}

/// Pushes `count` envelopes, the prepared ones in turn, taking what comes out; as [`push_all`].
fn push_prepared(rig: &mut Rig, count: u64, prepared: &[Envelope]) -> Result<(u64, u64), BenchError> {
    let (mut pushed, mut out) = (0_u64, 0);
    let began_ns = rig.now_ns();
    let end_ns = began_ns + LIMIT_NS;
    while pushed < count {
        let taken = rig.device.push_ingress(next_batch(prepared, pushed, count));
        pushed += taken as u64;
        out += rig.drain() as u64;
        if taken == 0 && rig.now_ns() >= end_ns {
            return Err(rig.late("room in the device", LIMIT_NS));
        }
    }
    Ok((rig.now_ns() - began_ns, out))
}

fn ingress(rig: &mut Rig, count: u64) -> Result<Row, BenchError> {
    let before = rig.deploy("counter", PREPARED)?;
    let tells: Vec<_> = (0..PREPARED).map(|n| rig.message(n * 7919 % PREPARED, 0, &Add { amount: 1 })).collect();
    let (took_ns, _) = push_prepared(rig, count, &tells)?;
    let after = rig.settled_after(&before, count)?;
    let counted = check(&before, &after, count);
    rig.withdraw()?;
    Ok(Row::rate("tells in, one thread", PREPARED, count, count as f64 * 1e9 / took_ns as f64, counted))
}

fn through(rig: &mut Rig, plan: &Plan, rows: &mut Vec<Row>) -> Result<(), BenchError> {
    let (count, mut before) = (plan.through, rig.deploy("echo", PREPARED)?);
    let asks: Vec<_> = (0..PREPARED).map(|n| rig.message(n * 7919 % PREPARED, 1, &Ping { value: n })).collect();
    let mut finish = |rig: &mut Rig, threads: &str, began_ns: u64, out: u64| {
        let per_second = count as f64 * 1e9 / (rig.now_ns() - began_ns) as f64;
        let after = rig.settled_after(&before, count)?;
        let counted =
            if out == count { check(&before, &after, count) } else { format!("{out} answers to {count} asks") };
        before = after;
        rows.push(Row::rate(&format!("asks in and answers out, {threads}"), PREPARED, count, per_second, counted));
        Ok(())
    };
    let began_ns = rig.now_ns();
    let (_, mut out) = push_prepared(rig, count, &asks)?;
    rig.until("the last answer", LIMIT_NS, |rig| {
        out += rig.drain() as u64;
        out >= count
    })?;
    finish(rig, "one thread", began_ns, out)?;
    let began_ns = rig.now_ns();
    if let Some(out) = each_way(rig, plan, &asks) {
        finish(rig, "a thread each way", began_ns, out)?;
    }
    rig.withdraw()
}

/// Pushes the asks in turn while another thread takes the answers; gives how many came in time. `None` if the device has one driver only.
fn each_way(rig: &mut Rig, plan: &Plan, asks: &[Envelope]) -> Option<u64> {
    let (end_ns, clock) = (rig.now_ns() + LIMIT_NS, &*rig.clock);
    let (mut push, mut poll) = rig.device.split()?;
    // Relaxed: it only paces the asks.
    let answered = AtomicU64::new(0);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let (mut out, mut bundles, mut count) = (vec![Envelope::default(); 4 * BATCH], Vec::new(), 0);
            while count < plan.through && clock.monotonic_ns() < end_ns {
                let taken = poll(&mut out, &mut bundles);
                count += out[..taken].iter().map(|it| Bundle::messages_of(it).unwrap_or(1) as u64).sum::<u64>();
                bundles.clear();
                answered.store(count, Ordering::Relaxed);
            }
        });
        let (mut queue, mut pushed) = (Queue::default(), 0);
        while pushed < plan.through && clock.monotonic_ns() < end_ns {
            let allowed = plan.through.min(answered.load(Ordering::Relaxed) + plan.in_flight);
            if queue.is_empty() {
                queue.extend(next_batch(asks, pushed, allowed).iter().copied());
            }
            pushed += push(&mut queue) as u64;
        }
    });
    Some(answered.into_inner())
}

/// Each shard twice: the second image has to be the first.
fn transfers(rig: &mut Rig, actors: u64) -> Result<[Row; 2], BenchError> {
    let before = rig.deploy("hop", actors)?;
    push_all(rig, actors, |rig, key| step(rig, key, actors, 0))?;
    rig.until("all actors", LIMIT_NS, |rig| rig.device.total().ingress_done == before.ingress_done + actors)?;
    let (mut times_ns, mut changed) = (Vec::new(), 0);
    for index in 0..rig.shards {
        let ((digest, first_ns), (again, second_ns)) =
            (rig.capture_and_restore(index)?, rig.capture_and_restore(index)?);
        changed += u32::from(again != digest);
        times_ns.extend([first_ns, second_ns]);
    }
    rig.until("all actors again", LIMIT_NS, |rig| rig.fresh().actors_now == actors)?;
    let check = if changed == 0 { "ok".into() } else { format!("{changed} shards have changed") };
    rig.withdraw()?;
    Ok([(0, "capture of a shard"), (1, "restore of a shard")].map(|(at, what)| {
        let times_us = times_ns.iter().map(|both| both[at] as f64 / 1e3).collect();
        Row::times(what, Some(actors.div_ceil(rig.shards.into())), times_us, check.clone())
    }))
}

/// Messages that go from actor to actor.
struct Load<'a> {
    what: &'a str,
    actor_type: &'static str,
    hashed: bool,
    /// A message to the actor of this key, on a way of its own; how many actors there are; how many more handlings it lives.
    message: &'a dyn Fn(&Rig, u64, u64, u32) -> Envelope,
}

fn step(rig: &Rig, key: u64, actors: u64, ttl: u32) -> Envelope {
    rig.message(key, 0, &Step { seed: key, actors: actors as u32, ttl })
}

fn leap(rig: &Rig, key: u64, actors: u64, ttl: u32, popular: u32) -> Envelope {
    let stride = actors as u32 / popular.max(1);
    rig.message(key, 0, &Leap { seed: key, actors: actors as u32, ttl, popular, stride })
}

const HOP: Load = Load { what: "throughput", actor_type: "hop", hashed: false, message: &step };
const HOP_HASHED: Load = Load { what: "throughput, hashed keys", hashed: true, ..HOP };
/// What the next one is compared with.
const EVEN: Load = Load {
    what: "throughput, all actors alike",
    actor_type: "hotspot",
    hashed: false,
    message: &|rig, key, actors, ttl| leap(rig, key, actors, ttl, 0),
};
const POPULAR: Load = Load {
    what: "throughput, 1 in 32 to 64 of them",
    message: &|rig, key, actors, ttl| leap(rig, key, actors, ttl, 64),
    ..EVEN
};

/// The throughput at which so many of 100 messages leave their GPU, or their worker.
fn remote(rig: &mut Rig, percent: u8, plan: &Plan) -> Result<Row, BenchError> {
    let (parts, name) = if plan.gpus > 1 { (plan.gpus, "GPU") } else { (rig.device.workers(), "worker") };
    // All shards alike, so that a part of the keys ends where a GPU's do.
    let actors = (plan.others * u64::from(plan.gpus)).next_multiple_of(rig.shards.into());
    let (part_keys, remote_percent) = ((actors / u64::from(parts)) as u32, percent.into());
    let message = |rig: &Rig, key, _, ttl| {
        let part = (key / u64::from(part_keys)) as u16;
        rig.message(key, 0, &Trip { seed: key, ttl, part_keys, part, parts, remote_percent })
    };
    let what = format!("throughput, {percent} % to another {name}");
    throughput(rig, &Load { what: &what, actor_type: "roam", hashed: false, message: &message }, actors, plan)
}

/// One message in flight per actor ([`Plan::in_flight`] of more), random targets. Messages live longer from flight to flight,
/// until all of them are in flight together for long enough.
fn throughput(rig: &mut Rig, load: &Load, actors: u64, plan: &Plan) -> Result<Row, BenchError> {
    let keys = if load.hashed { KeySpace::Hashed } else { KeySpace::Dense { count: actors } };
    let deployed = rig.deploy_keys(load.actor_type, actors, keys)?;
    let messages = actors.min(plan.in_flight);
    let mut before = deployed;
    if messages < actors {
        // A message to each, so that all are resident.
        push_all(rig, actors, |rig, n| (load.message)(rig, n, actors, 0))?;
        before = rig.settled_after(&before, actors)?;
    }
    let enough_ns = (plan.millis * 1_000_000) as f64;
    let mut steps = (PILOT_MESSAGES.min(plan.through) / messages).clamp(8, 4096);
    let mut tries = 0;
    let (counted, per_second) = loop {
        let flown = flight(rig, load, actors, messages, steps as u32)?;
        let after = rig.settled_after(&before, messages * steps)?;
        let mut counted = check(&before, &after, messages * steps);
        let resident = after.activations - deployed.activations;
        // Every actor was told something, so each is resident.
        if counted == "ok" && resident != actors {
            counted = format!("{resident} of {actors} actors are resident");
        }
        tries += 1;
        if flown.together_ns >= enough_ns * ENOUGH || counted != "ok" || tries == FLIGHTS_MAX || steps == STEPS_MAX {
            break (counted, flown.per_second);
        }
        steps = ((steps as f64 * (enough_ns / flown.together_ns.max(1.0)).clamp(2.0, 8.0)) as u64).min(STEPS_MAX);
        before = after;
    };
    rig.withdraw()?;
    Ok(Row::rate(load.what, actors, messages * steps, per_second, counted))
}

/// One flight of all messages.
struct Flight {
    /// How long they were all in flight: from the last push to nine tenths of all steps.
    together_ns: f64,
    /// The rate in that time; in all of the flight if that is too short for counters that are a millisecond or two old.
    per_second: f64,
}

/// Messages that were not handled and will not be.
fn gone(total: &WorkerCounters) -> u64 {
    total.dead_total() + total.refused
}

/// Pushes that many messages, to an actor each from all over the keys, that make `steps` steps, and waits for the last, or for the first that is refused or
/// dead-lettered: its steps will never be made.
fn flight(rig: &mut Rig, load: &Load, actors: u64, messages: u64, steps: u32) -> Result<Flight, BenchError> {
    let total = rig.device.total();
    let (before, gone) = (total.handled, gone(&total));
    let goal = before + messages * u64::from(steps);
    let (pushed_from_ns, pushed_from) = (rig.now_ns(), before);
    push_all(rig, messages, |rig, n| (load.message)(rig, n * actors / messages, actors, steps - 1))?;
    // Nobody has looked while it was pushed.
    let (mut began, mut began_ns) = (rig.fresh().handled, rig.now_ns());
    let nine_tenths = before + messages * u64::from(steps) / 10 * 9;
    let mut handled = began;
    rig.until("the messages in flight", LIMIT_NS, |rig| {
        rig.take_spans();
        let total = rig.device.total();
        handled = total.handled;
        handled >= nine_tenths || self::gone(&total) > gone
    })?;
    let (ended_ns, ended) = (rig.now_ns(), handled);
    rig.until("the last message", LIMIT_NS, |rig| {
        rig.take_spans();
        let total = rig.device.total();
        total.handled >= goal || self::gone(&total) > gone
    })?;
    let together_ns = ended_ns.saturating_sub(began_ns);
    if together_ns < WINDOW_MIN_NS {
        (began_ns, began) = (pushed_from_ns, pushed_from);
    }
    let seconds = (ended_ns - began_ns).max(1) as f64 / 1e9;
    Ok(Flight { together_ns: together_ns as f64, per_second: (ended - began) as f64 / seconds })
}
