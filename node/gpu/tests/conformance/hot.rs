//! Actors that get many messages in one batch: a GPU's warp path and merging at the receiver change no result (C3, C4, C6, C7).

use std::collections::BTreeMap;

use ringfleet_abi::hash::mix64;
use ringfleet_abi::{Control, DeadReason, Envelope, KeySpace, RestartMode, RouteTarget, Verdict, WorkerCounters};
use ringfleet_actor::prelude::*;
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::CpuDeviceConfig;

use super::rig::{Rig, Set};
use super::types;
use crate::{emulated, every_device};

const ADD: u32 = 0;
const SET: u32 = 1;
const MIX: u32 = 2;
const DRAW: u32 = 3;
const TIMER: u32 = 4;
const REPLY: u32 = 5;
const STOP: u32 = 6;
const FAIL: u32 = 7;

/// Keys of a shard. Two of them, half as far apart, share a bucket of a GPU worker.
const SHARD: u64 = 8192;
const HUBS: [u64; 3] = [1, 1 + SHARD / 2, SHARD + 2];

#[message]
pub struct Act {
    pub op: u32,
    /// Each third goes to the host, the others to an actor on each worker.
    pub sends: u32,
    pub value: i64,
}
#[message]
pub struct Seen {
    /// Of the sender's state.
    pub digest: u64,
    pub now: u64,
    pub index: u64,
}
#[message]
pub struct Tick {
    pub number: u64,
}
#[message]
pub struct Unknown {}

#[actor(name = "test.hub", max_sends = 20)]
#[derive(Default)]
pub struct Hub {
    digest: u64,
    count: u64,
    balance: i64,
    last: i64,
    ticks: u64,
    level: i32,
    is_odd: bool,
    recent: [u64; 10],
}

#[handlers]
impl Hub {
    fn on_act(&mut self, m: &Act, ctx: &mut Ctx) {
        self.count += 1;
        self.balance += m.value;
        match m.op {
            SET => self.last = m.value,
            MIX => {
                self.recent[(self.count % 10) as usize] = self.digest;
                self.digest = self.digest.wrapping_mul(31).wrapping_add(m.value as u64);
                self.level += m.value.signum() as i32;
                self.is_odd = !self.is_odd;
            }
            DRAW => self.last = ctx.random() as i64,
            TIMER => ctx.after(0, &Tick { number: self.count }),
            STOP => ctx.stop(),
            _ => {}
        }
        let digest = self.digest ^ (self.count << 40) ^ self.balance as u64 ^ (self.last as u64).rotate_left(17);
        let now = ctx.now().wall_ms() << 16 | ctx.now().counter() as u64;
        for index in 0..m.sends as u64 {
            let to = (2 + index) % 3 * SHARD + 100 + ctx.key() / (SHARD / 2) + ctx.key() % (SHARD / 2) * 8;
            ctx.tell(Hub::at(to), &Seen { digest, now, index });
        }
        if m.op == REPLY {
            ctx.reply(&Seen { digest, now, index: m.sends as u64 });
        } else if m.op == FAIL {
            ctx.fail(7);
        }
    }
    fn on_seen(&mut self, m: &Seen, ctx: &mut Ctx) {
        self.digest = self.digest.wrapping_mul(31).wrapping_add(m.digest ^ m.index);
    }
    fn on_tick(&mut self, m: &Tick, ctx: &mut Ctx) {
        self.ticks = self.ticks.wrapping_mul(31).wrapping_add(m.number);
    }
}

#[message]
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reading {
    #[combine(sum)]
    pub amount: i64,
    #[combine(sum)]
    pub weight: u32,
    #[combine(min)]
    pub least: i32,
    #[combine(max)]
    pub most: u64,
    pub scale: u64,
}
#[message]
pub struct ReadingAsked {}

/// A meter fails beyond this.
const AMOUNT_MAX: i64 = 3000;

#[device_fn]
fn added(all: Reading, m: Reading) -> Reading {
    Reading {
        amount: all.amount + m.amount,
        weight: all.weight.wrapping_add(m.weight),
        least: all.least.min(m.least),
        most: all.most.max(m.most),
        scale: all.scale + m.scale * m.amount as u64,
    }
}

macro_rules! meter {
    ($ty:ident, $name:literal, $words:literal) => {
        #[actor(name = $name, max_sends = 1)]
        #[derive(Default)]
        pub struct $ty {
            all: Reading,
            rest: [u64; $words],
        }

        #[handlers]
        impl $ty {
            fn on_reading(&mut self, m: &Reading, ctx: &mut Ctx) {
                self.all = added(self.all, *m);
                if self.all.amount > AMOUNT_MAX {
                    ctx.fail(1);
                }
            }
            fn on_reading_asked(&mut self, _m: &ReadingAsked, ctx: &mut Ctx) {
                ctx.reply(&self.all)
            }
        }
    };
}
meter!(Meter, "test.meter", 1);
meter!(LargeMeter, "test.large_meter", 32);

#[test]
#[ignore = "entry point of child processes"]
fn as_a_started_process() {
    every_device::serve_if_started(&types());
}

/// The first is a CPU device, which handles one message after another.
pub fn rigs() -> impl Iterator<Item = Rig> {
    let config = CpuDeviceConfig { ring_slots: 64, egress_slots: 64, ..CpuDeviceConfig::DEFAULT };
    every_device::start(module_path!(), &types(), config).into_iter().map(Rig::new)
}

/// The third shard is routed to the host. A GPU has its optimised kernel afterwards, for only that has the warp path.
pub fn deploy(rig: &mut Rig, name: &str, restart: RestartMode) -> Set {
    rig.restart = restart;
    let set = rig.deploy(name, KeySpace::Dense { count: 3 * SHARD }, 3, SHARD as u32);
    rig.submit(Control::Route { shard: set.shard(2), target: RouteTarget::Egress });
    finish(rig, &set.tell(0, &Unknown {}));
    // The emulator's compiler may take longer than one wait.
    let is_final = |rig: &mut Rig| {
        rig.device.total();
        !rig.device.code_changes().hurried
    };
    for _ in 0..20 {
        let end_ns = SystemClock.monotonic_ns() + 30_000_000_000;
        rig.until("the optimised kernel", |rig| is_final(rig) || SystemClock.monotonic_ns() > end_ns);
    }
    assert!(is_final(rig), "no optimised kernel");
    set
}

/// Pushes, waits until nothing is in flight, and returns what came out.
pub fn finish(rig: &mut Rig, slots: &[Envelope]) -> Vec<Envelope> {
    rig.push(slots);
    let pushed = rig.pushed;
    // Not `ingress_done`, which a device process reports ahead of the other counters.
    rig.counts("the last message", |total| total.ingress_in + total.refused == pushed && total.in_flight() == 0);
    rig.egress()
}

/// All that may not depend on the device.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    /// By sender and target set, in order: target and digest.
    sent: BTreeMap<(u64, u16), Vec<(u64, u64)>>,
    /// By actor and position in the ingress.
    verdicts: BTreeMap<(u64, u64), (Verdict, u32)>,
    states: BTreeMap<u64, Vec<u8>>,
    counts: [u64; 9],
    dead: [u64; DeadReason::COUNT],
}

fn outcome(rig: &mut Rig, set: Set, slots: &[Envelope]) -> Outcome {
    let (mut sent, mut verdicts, mut stamps) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new(), BTreeMap::new());
    for slot in finish(rig, slots) {
        if let Some((verdict, body)) = slot.as_verdict() {
            assert_eq!(verdicts.insert((slot.from_key, body.position), (verdict, body.fault)), None, "C4");
            continue;
        }
        let seen = Seen::from_envelope(&slot).expect("nothing else is sent");
        let before = stamps.insert((slot.from_key, slot.to_set), slot.hlc).unwrap_or(0);
        assert!(slot.hlc > before && slot.hlc > seen.now + seen.index, "C6: {slot:?} behind {before}");
        assert!(seen.index != 0 || seen.now > before, "C6: a handling at {} behind a send at {before}", seen.now);
        sent.entry((slot.from_key, slot.to_set)).or_default().push((slot.to_key, seen.digest));
    }
    let mut states = BTreeMap::new();
    for index in 0..2 {
        let contents = rig.snapshot(set.shard(index)).read().expect("whole");
        states.extend(contents.actors().map(|(actor, state)| (actor.key, state.to_vec())));
    }
    let WorkerCounters { handled, sent: sends, egress_out, ingress_in, merged, dead, .. } = rig.device.total();
    let WorkerCounters { activations, actors_now, failures, restarts, .. } = rig.device.total();
    let counts = [handled, sends, egress_out, ingress_in, merged, activations, actors_now, failures, restarts];
    Outcome { sent, verdicts, states, counts, dead }
}

/// Runs the same messages on every device. `act` makes one from its number and random bits; `None` is one that no handler takes.
fn compare(restart: RestartMode, act: impl Fn(u64, u64) -> Option<(u32, u32)>) -> Outcome {
    let mut outcomes = rigs().map(|mut rig| {
        let set = deploy(&mut rig, "test.hub", restart);
        let message = |number: u64| {
            let bits = mix64(number + 1);
            let key = if bits.is_multiple_of(50) {
                3 + (bits >> 8) % 5
            } else {
                HUBS[[0, 0, 0, 1, 2][(bits >> 8) as usize % 5]]
            };
            let Some((op, sends)) = act(number, bits >> 16) else { return set.tell(key, &Unknown {}) };
            let act = Act { op, sends, value: (bits as i64) >> 50 };
            // The last asks get no answer.
            if op == REPLY || number % 3001 == 3000 {
                set.ask(key, number as u32 + 1, &act)
            } else {
                set.tell(key, &act)
            }
        };
        let slots = Vec::from_iter((0..MESSAGES).flat_map(message));
        // A host that keeps up with the device would never let the egress fill.
        let mut rest = &slots[..];
        rig.drains = false;
        rig.until("a full ring", |rig| {
            let taken = rig.device.push_ingress(rest);
            (rest, rig.pushed) = (&rest[taken..], rig.pushed + taken as u64);
            rig.device.total().spilled > 0
        });
        rig.drains = true;
        outcome(&mut rig, set, rest)
    });
    let first = outcomes.next().expect("a CPU device");
    for other in outcomes {
        assert_eq!((other.counts, other.dead), (first.counts, first.dead));
        assert_eq!(other.verdicts, first.verdicts);
        for (key, sent) in &first.sent {
            let differs = sent.iter().zip(&other.sent[key]).position(|(a, b)| a != b);
            assert_eq!(differs, None, "C3: a send of actor {key:?}");
        }
        assert!(other == first, "{:?}\n{:?}", other.states, first.states);
    }
    first
}

const MESSAGES: u64 = 16_000;

#[test]
fn hot_actors_send_the_same_in_the_same_order_whatever_their_handlers_do_to_the_state() {
    // Stretches of sums, of overwrites, of both, of neither, and of all; each with at most one send, and with more.
    let outcome = compare(RestartMode::Stop, |number, bits| {
        let ops =
            [&[ADD][..], &[SET], &[ADD, SET, REPLY], &[MIX], &[ADD, ADD, DRAW, TIMER], &[ADD, SET, MIX, DRAW, TIMER]];
        let ops = ops[(number * 6 / MESSAGES) as usize];
        let sends = if number == MESSAGES / 2 { 19 } else { (bits >> 8) % [2, 9, 17][(number / 400 % 3) as usize] };
        Some((ops[bits as usize % ops.len()], sends as u32))
    });
    assert!(outcome.verdicts.values().all(|(verdict, _)| *verdict == Verdict::NoReply) && !outcome.verdicts.is_empty());
    assert_eq!(outcome.sent.values().filter(|sent| sent.len() as u64 > MESSAGES / 8).count(), HUBS.len());
}

#[test]
fn faults_stops_and_restarts_amid_a_hot_actors_messages_affect_the_same_messages() {
    for restart in [RestartMode::Restart, RestartMode::Stop] {
        let outcome = compare(restart, |number, bits| match bits % 1000 {
            0 if restart == RestartMode::Restart || number > MESSAGES / 2 => Some((FAIL, 3)),
            1 if number > MESSAGES / 2 => Some((ADD, 21)),
            2 | 3 => Some((STOP, 2)),
            4 => None,
            other => Some(([ADD, DRAW][other as usize % 2], other as u32 % 7)),
        });
        let has = |reason: DeadReason| outcome.dead[reason as usize] > 1;
        assert!(has(DeadReason::HandlerFailed) && has(DeadReason::BadMessage), "{:?}", outcome.dead);
        assert_eq!(has(DeadReason::ActorFailed), restart == RestartMode::Stop);
    }
}

#[test]
fn clients_messages_merge_at_a_hot_actor_and_reads_faults_and_verdicts_are_those_of_the_parts() {
    let reading = |number: u64, bits: u64| Reading {
        amount: (bits % 3) as i64,
        // Some sums overflow.
        weight: if bits.is_multiple_of(401) { u32::MAX } else { 1 },
        least: (bits >> 32) as i32,
        most: bits,
        scale: 1 + number / 700 % 2,
    };
    for mut rig in rigs() {
        for name in ["test.meter", "test.large_meter"] {
            let set = deploy(&mut rig, name, RestartMode::Restart);
            let (before, base) = (rig.device.total(), rig.device.ingress_done(ringfleet_abi::WorkerIndex(0)));
            let (mut slots, mut all) = (Vec::new(), [Reading::default(); 2]);
            let (mut answers, mut failed) = (BTreeMap::new(), Vec::new());
            for number in 0..MESSAGES {
                let bits = mix64(number + 1);
                let hub = usize::from(bits >> 20 & 3 == 0);
                if number % 531 == 530 || number + 20 > MESSAGES {
                    slots.extend(set.ask(HUBS[hub], number as u32, &ReadingAsked {}));
                    answers.insert(number as u32, all[hub]);
                    continue;
                }
                slots.extend(set.tell(HUBS[hub], &reading(number, bits)));
                all[hub] = added(all[hub], reading(number, bits)).run().expect("no overflow");
                if all[hub].amount > AMOUNT_MAX {
                    all[hub] = Reading::default();
                    failed.push((Verdict::HandlerFailed, number));
                }
            }
            let (verdicts, replies): (Vec<_>, Vec<_>) =
                finish(&mut rig, &slots).into_iter().partition(|slot| slot.as_verdict().is_some());
            let read = |slot: &Envelope| (slot.to_key as u32, Reading::from_envelope(slot).expect("a reading"));
            assert_eq!(replies.iter().map(read).collect::<BTreeMap<_, _>>(), answers, "C3: {name}");
            assert_eq!(super::verdicts(&verdicts, base), failed, "C4: {name}");
            let total = rig.device.total();
            let (handled, merged) = (total.handled - before.handled, total.merged - before.merged);
            assert_eq!(handled + merged + failed.len() as u64, MESSAGES, "C7: {name}");
            assert!(merged > MESSAGES / 10 && failed.len() > 2, "{merged} merged in {name}");
        }
    }
}

#[test]
#[ignore = "needs a GPU"]
fn a_device_names_its_hottest_key_while_that_is_busy() {
    for mut rig in rigs() {
        let set = deploy(&mut rig, "test.hub", RestartMode::Stop);
        let key = |number: u64| if number.is_multiple_of(4) { mix64(number) % (2 * SHARD) } else { HUBS[2] };
        let hottest = |rig: &mut Rig| {
            rig.device.check_workers(SystemClock.monotonic_ns());
            rig.device.hot_keys().iter().map(|hot| (hot.set, hot.key)).collect::<Vec<_>>()
        };
        let mut numbers = 0..;
        rig.until("a hot key", |rig| {
            let tells =
                numbers.by_ref().take(64).flat_map(|it| set.tell(key(it), &Act { op: ADD, sends: 0, value: 1 }));
            rig.device.push_ingress(&tells.collect::<Vec<_>>());
            !hottest(rig).is_empty()
        });
        assert_eq!(hottest(&mut rig), [(set.id, HUBS[2])]);
        rig.until("no hot key", |rig| hottest(rig).is_empty());
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_hot_actors() {
    let same = [
        "hot_actors_send_the_same_in_the_same_order_whatever_their_handlers_do_to_the_state",
        "faults_stops_and_restarts_amid_a_hot_actors_messages_affect_the_same_messages",
    ];
    let others = [
        "clients_messages_merge_at_a_hot_actor_and_reads_faults_and_verdicts_are_those_of_the_parts",
        "a_device_names_its_hottest_key_while_that_is_busy",
    ];
    emulated::run(1, module_path!(), &[same, others].concat());
    emulated::run_with(1, 4, &[("RINGFLEET_GPU_HOT_PATH", "off")], module_path!(), &same);
}
