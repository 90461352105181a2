//! Order, conservation and freedom from deadlock where everything is full (C3, C7, C9). Every run is determined by its
//! seed.

use crate::common::*;
use proptest::prelude::*;
use ringfleet_abi::hash::mix64;
use ringfleet_abi::limits::{HOLD_MS_MAX, OVERLOAD_AFTER_MS};
use ringfleet_abi::{
    ActorId, Control, DeadReason, Envelope, Flags, KeySpace, RouteTarget, SetId, ShardId, ShardIndex, Status, Verdict,
    WorkerIndex,
};
use ringfleet_actor::Message;
use ringfleet_gpu::{CpuDeviceConfig, Device};

struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        ((u128::from(mix64(self.0)) * u128::from(bound)) >> 64) as u64
    }
}

fn set_of(peer: u64) -> SetId {
    if peer < 32 { PEERS_NEAR } else { PEERS_FAR }
}

/// A packet from outside that sets off 4^ttl others.
fn spark(to: u64, seed: u64, ttl: u32) -> Envelope {
    tell::<Peer, _>(set_of(to), to, &Packet { from: u64::MAX, seed, seq: 0, ttl })
}

struct Sums {
    received: u64,
    sent: u64,
    gaps: u64,
}

/// What all peers have seen. A peer that saw a reordered or doubled packet, or a stamp that went back, has failed.
fn reports(rig: &mut Rig) -> Sums {
    let mut sums = Sums { received: 0, sent: 0, gaps: 0 };
    for peer in 0..PEERS {
        let answer = rig.ask::<Peer, _>(set_of(peer), peer, &Report {});
        let seen = Seen::from_envelope(&answer).unwrap_or_else(|| panic!("peer {peer}: {:?}", answer.as_verdict()));
        sums.received += seen.received;
        sums.sent += seen.sent;
        sums.gaps += seen.gaps;
    }
    sums
}

/// Steps workers in a random order until the device is at rest, checking C7 after every step.
fn run_by_dice(rig: &mut Rig, config: &CpuDeviceConfig, dice: &mut Dice, advance: bool) {
    let workers = u64::from(rig.device.workers());
    let mut quiet = 0;
    for _ in 0..2_000_000 {
        let worker = WorkerIndex(dice.below(workers) as u16);
        // Some workers are slow for a while: their rings fill.
        let rounds = 1 + dice.below(4);
        let worked = (0..rounds).fold(false, |worked, _| rig.device.step(worker) | worked);
        if dice.below(8) == 0 {
            rig.drain();
        }
        if advance {
            rig.advance_ms(dice.below(3));
        }
        rig.check_conservation();
        rig.check_bounds(config);
        quiet = if worked { 0 } else { quiet + 1 };
        if quiet > 40 {
            rig.settle_jams();
            return;
        }
    }
    panic!("no rest: {:?}", rig.device.total());
}

#[test]
fn per_pair_order_holds_through_full_rings_whatever_the_schedule() {
    for seed in ringfleet_seed::seeds(12) {
        let mut dice = Dice(seed);
        let config = CpuDeviceConfig { spill_slots: 65536, ..tiny(3) };
        let mut rig = Rig::without_budget(&config, &peers());
        for _ in 0..6 {
            rig.push(&[spark(dice.below(PEERS), dice.below(u64::MAX), 5)]);
        }
        run_by_dice(&mut rig, &config, &mut dice, false);
        let sums = reports(&mut rig);
        let total = rig.device.total();
        // 6 sparks, each a tree of (4^6 - 1) / 3 packets.
        assert_eq!((sums.received, sums.sent, sums.gaps), (6 * 1365, 6 * 1364, 0), "seed {seed}");
        assert_eq!((total.failures, total.dead_total(), total.in_flight()), (0, 0, 0), "seed {seed}");
        assert!(total.spilled > 0, "seed {seed}: the rings of 8 slots were never full");
    }
}

/// Makes `target` the route of these shards of the near peers.
fn route(rig: &mut Rig, version: u64, shards: std::ops::Range<u16>, target: impl Fn(u16) -> RouteTarget) {
    for index in shards {
        let shard = ShardId::new(PEERS_NEAR, ShardIndex(index));
        rig.device.submit(Control::Route { shard, target: target(index) }).expect("room");
    }
    rig.device.submit(Control::RouteCommit { version }).expect("room");
}

#[test]
fn per_pair_order_holds_while_messages_for_some_shards_are_held() {
    for seed in ringfleet_seed::seeds(12) {
        let mut dice = Dice(seed);
        let config = CpuDeviceConfig { spill_slots: 65536, ..tiny(3) };
        let mut rig = Rig::without_budget(&config, &peers());
        let mut held = 0;
        for version in 2..80 {
            rig.push(&[spark(dice.below(PEERS), dice.below(u64::MAX), 4)]);
            let first = dice.below(8) as u16;
            route(&mut rig, 2 * version, first..8, |_| RouteTarget::Hold);
            for _ in 0..dice.below(40) {
                rig.device.step(WorkerIndex(dice.below(3) as u16));
                rig.drain();
                rig.check_conservation();
            }
            held = held.max(rig.device.total().spill_now);
            route(&mut rig, 2 * version + 1, dice.below(8) as u16..8, |shard| {
                RouteTarget::Worker(WorkerIndex(shard % 3))
            });
        }
        route(&mut rig, 1000, 0..8, |shard| RouteTarget::Worker(WorkerIndex(shard % 3)));
        run_by_dice(&mut rig, &config, &mut dice, false);
        let sums = reports(&mut rig);
        let total = rig.device.total();
        // 78 sparks, each a tree of (4^5 - 1) / 3 packets.
        assert_eq!((sums.received, sums.sent, sums.gaps), (78 * 341, 78 * 340, 0), "seed {seed}");
        assert_eq!((total.failures, total.dead_total(), total.in_flight()), (0, 0, 0), "seed {seed}");
        assert!(held > 100, "seed {seed}: {held}");
    }
}

/// A worker that held something once waited for longer than the others, which shed meanwhile what they could not send to it.
#[test]
fn no_worker_sheds_because_of_a_hold() {
    let config = CpuDeviceConfig { spill_slots: 80, ..tiny(2) };
    let mut rig = Rig::without_budget(&config, &[counters(KeySpace::Dense { count: 8 })]);
    let held = ShardId::new(COUNTERS, ShardIndex(2));
    rig.device.submit(Control::Route { shard: held, target: RouteTarget::Hold }).expect("room");
    rig.device.submit(Control::RouteCommit { version: 2 }).expect("room");
    // Worker 0 fills its spill with what it holds, worker 1 its own with what worker 0 does not take.
    for (through, to) in [(0, 2), (1, 0)] {
        let from = ActorId::new(PEERS_FAR, 0);
        let pass = Pass { to, amount: 1 }.to_envelope(from, ActorId::new(COUNTERS, through), Flags::NONE);
        while rig.device.push_ingress(&[pass]) == 1 {
            rig.settle();
        }
    }
    let mut shed_after = |ms: u64| {
        for _ in 0..ms / 5 {
            rig.advance_ms(5);
            rig.settle();
        }
        [0, 1].map(|worker| rig.device.counters(WorkerIndex(worker)).dead_total())
    };
    assert_eq!(shed_after(HOLD_MS_MAX), [0, 0], "C9");
    assert_eq!(shed_after(600 * OVERLOAD_AFTER_MS), [0, 0], "C9: time alone drops nothing");
    assert!(rig.saw(Status::Blocked { worker: WorkerIndex(0) }));
    rig.grant(1000, 0);
    rig.device.submit(Control::Route { shard: held, target: RouteTarget::Worker(WorkerIndex(0)) }).expect("room");
    rig.device.submit(Control::RouteCommit { version: 3 }).expect("room");
    rig.settle();
    assert_eq!((rig.device.total().in_flight(), rig.device.total().dead_total()), (0, 0));
}

#[test]
fn overload_ends_every_jam_and_only_leaves_gaps_that_are_counted() {
    let mut shed = 0;
    // With the last seed, a spark is refused.
    for seed in ringfleet_seed::seeds(12).chain([332_521_516]) {
        let mut dice = Dice(seed);
        let config = CpuDeviceConfig { spill_slots: 80, ..tiny(2) };
        let mut rig = Rig::without_budget(&config, &peers());
        for _ in 0..6 {
            rig.push(&[spark(dice.below(PEERS), dice.below(u64::MAX), 6)]);
        }
        run_by_dice(&mut rig, &config, &mut dice, true);
        let total = rig.device.total();
        assert_eq!((total.failures, total.in_flight()), (0, 0), "seed {seed}");
        assert_eq!(total.dead_total(), total.dead[DeadReason::Overloaded as usize], "seed {seed}");
        assert!(total.spilled > 0 && total.overload_rounds > 0, "seed {seed}: {total:?}");
        shed += total.dead_total();
        // A spark that waits long behind a jam is refused, which closes its shard's gate to the reports.
        for (set, index) in [PEERS_NEAR, PEERS_FAR].into_iter().flat_map(|set| (0..8).map(move |index| (set, index))) {
            rig.run(&[Envelope::gate_marker(ShardId::new(set, ShardIndex(index)))]);
        }
        let sums = reports(&mut rig);
        assert_eq!(sums.sent + 6 - total.refused, sums.received + rig.device.total().dead_total(), "seed {seed}");
        assert!(sums.gaps <= rig.device.total().dead_total());
    }
    assert!(shed > 0);
}

#[test]
fn cycles_of_full_queues_grow_and_lose_nothing_while_budget_remains() {
    let mut rig = Rig::new(&CpuDeviceConfig { spill_slots: 80, ..tiny(2) }, &peers());
    rig.grant(1 << 20, 0);
    rig.push(&[spark(1, 1, 9)]);
    while rig.device.step_all() {
        rig.drain();
        rig.advance_ms(10);
    }
    let gauges = rig.statuses.iter().filter_map(|status| match status {
        Status::Backlog { worker: WorkerIndex(0), set: PEERS_NEAR, messages } => Some(*messages),
        _ => None,
    });
    let gauges: Vec<u64> = gauges.collect();
    assert!(gauges.iter().max() > Some(&10_000) && gauges.last() == Some(&0));
    let sums = reports(&mut rig);
    assert_eq!((sums.received, sums.gaps, rig.device.total().dead_total()), ((1 << 20) / 3, 0, 0));
}

#[test]
fn a_grant_bounds_the_overflow_and_shedding_spares_other_sets() {
    let [near, far] = peers();
    let mut rig = Rig::new(&CpuDeviceConfig { spill_slots: 80, ..tiny(2) }, &[near, far, counters(KeySpace::Hashed)]);
    rig.grant(1000, 0);
    rig.run(&[spark(1, 1, 30)]);
    assert!((1000..=1000 + 4 * 80).contains(&rig.device.total().spill_now), "{:?}", rig.device.total());
    for key in 0..20 {
        rig.push(&[from_afar(key, &Pass { to: 99, amount: 1 })]);
    }
    for set in [PEERS_NEAR, PEERS_FAR].repeat(20) {
        rig.device.submit(Control::Shed { set }).expect("room");
        rig.settle();
        rig.check_conservation();
    }
    rig.grant(3000, 0);
    assert_eq!(rig.total(99), (20, 20));
    let handled = rig.device.handled_by_set();
    assert_eq!((handled[&COUNTERS], handled.values().sum()), (41, rig.device.total().handled));
    let reported = rig.statuses.iter().map(|status| match status {
        Status::DeadLetters(letters) if letters.set != COUNTERS => letters.count,
        _ => 0,
    });
    assert_eq!(reported.sum::<u64>(), rig.device.total().dead_total());
}

/// Found by cutting links of real processes: a burst from clients filled the spill with what their actors had sent to each other in the
/// same worker. Nothing could leave it, as its ring was full too, and after 100 ms thousands of messages were shed.
#[test]
fn what_clients_send_never_takes_the_room_of_what_actors_send_each_other() {
    const SPARKS: u64 = 3000;
    for workers in 1..=3 {
        let config = CpuDeviceConfig { spill_slots: 80, ..tiny(workers) };
        let mut rig = Rig::without_budget(&config, &peers());
        let mut dice = Dice(u64::from(workers));
        let mut next = spark(dice.below(PEERS), dice.below(u64::MAX), 1);
        let mut pushed = 0;
        while pushed < SPARKS {
            while pushed < SPARKS && rig.device.push_ingress(&[next]) == 1 {
                pushed += 1;
                next = spark(dice.below(PEERS), dice.below(u64::MAX), 1);
            }
            rig.device.step_all();
            rig.drain();
            rig.advance_ms(10);
        }
        rig.settle_jams();
        let total = rig.device.total();
        assert!(total.spilled > 0, "the rings of 8 slots were never full");
        assert_eq!(
            (total.dead_total(), total.refused, total.overload_rounds),
            (0, 0, 0),
            "{workers} workers: {total:?}"
        );
        // Each makes its peer send four.
        assert_eq!(reports(&mut rig).received, 5 * SPARKS, "{workers} workers");
    }
}

/// Counters 0 to 7 live in worker 0, 8 to 15 in worker 1, and so on.
const NEAR: u64 = 7;
const FAR: u64 = 8;

/// What an actor of another node sends.
fn from_afar<M: Message>(key: u64, message: &M) -> Envelope {
    message.to_envelope(ActorId::new(COUNTERS, 63), ActorId::new(COUNTERS, key), Flags::NONE)
}

/// A device of two workers; the first has spilled so many messages for the second, which does not run.
fn crowded(spill_slots: u32, spilled: u64) -> Rig {
    let config = CpuDeviceConfig { spill_slots, egress_slots: 8, ..tiny(2) };
    let mut rig = Rig::without_budget(&config, &[counters(KeySpace::Dense { count: 64 })]);
    while rig.device.total().spill_now < spilled {
        rig.push(&[from_afar(0, &Pass { to: FAR, amount: 1 })]);
        rig.device.step(WorkerIndex(0));
    }
    rig
}

#[test]
fn a_worker_without_room_for_clients_refuses_them_after_a_while_and_comes_back() {
    let mut rig = crowded(80, 40);
    let (handled, done) = (rig.device.total().handled, rig.device.total().ingress_done);
    let tells = [(); 30].map(|()| tell::<Counter, _>(COUNTERS, NEAR, &Add { amount: 1 }));
    rig.push(&tells);
    rig.push(&[from_afar(NEAR, &Add { amount: 100 })]);
    for round in 0..9 {
        rig.device.step(WorkerIndex(0));
        // A minute in which the worker did not run is not a minute in which there was no room.
        rig.advance_ms(if round == 0 { 60_000 } else { 10 });
    }
    assert_eq!((rig.device.total().handled, rig.device.total().refused), (handled, 0), "they only wait");
    for _ in 0..5 {
        rig.device.step(WorkerIndex(0));
        rig.advance_ms(10);
    }
    let total = rig.device.total();
    assert_eq!((total.refused, total.spill_now), (8, 40), "refusals take no room but that of the egress ring");
    while rig.drain() {
        rig.device.step(WorkerIndex(0));
    }
    let total = rig.device.total();
    assert_eq!((total.refused, total.ingress_done), (30, done + 31));
    assert_eq!(total.handled, handled + 1, "what another node's actor sent is handled");
    let verdicts = rig.out.iter().filter_map(Envelope::as_verdict).collect::<Vec<_>>();
    assert!(verdicts.iter().all(|(verdict, _)| *verdict == Verdict::Busy));
    let positions: Vec<u64> = verdicts.iter().map(|(_, body)| body.position).collect();
    assert_eq!(positions, (done..done + 30).collect::<Vec<_>>());
    // The second worker runs; the gate stays closed until its marker comes (C3).
    rig.settle();
    rig.run(&tells[..1]);
    assert_eq!((rig.device.total().refused, rig.device.total().spill_now), (31, 0));
    rig.run(&[shard_marker(NEAR)]);
    rig.run(&tells);
    assert_eq!(rig.total(NEAR), (130, 31));
    rig.check_conservation();
}

/// C4: an acknowledgement says that all refusals before it can be read.
#[test]
fn a_refusal_that_is_still_spilled_is_not_acknowledged() {
    let mut rig = crowded(80, 40);
    let done = rig.device.total().ingress_done;
    rig.push(&[(); 30].map(|()| tell::<Counter, _>(COUNTERS, NEAR, &Add { amount: 1 })));
    while rig.device.total().refused < 8 {
        rig.device.step(WorkerIndex(0));
        rig.advance_ms(10);
    }
    // The crowd is gone, the gate is closed, and nobody reads the egress ring, which is full.
    while rig.device.total().refused < 30 {
        assert!(rig.device.step_all(), "{:?}", rig.device.total());
    }
    assert_eq!(rig.device.total().ingress_done, done + 8);
    rig.settle();
    assert_eq!(rig.device.total().ingress_done, done + 30);
    assert_eq!(rig.out.iter().filter(|answer| answer.as_verdict().is_some()).count(), 30);
}

/// Regression: while actors kept more than half of the spill busy, clients were neither served nor refused.
#[test]
fn clients_hear_that_a_worker_is_busy_also_while_its_spill_moves() {
    let mut rig = crowded(400, 380);
    rig.push(&[tell::<Counter, _>(COUNTERS, NEAR, &Add { amount: 1 })]);
    for _ in 0..12 {
        assert_eq!(rig.device.total().refused, 0);
        let before = rig.device.total().spill_now;
        rig.device.step_all();
        rig.device.step_all();
        assert!(rig.device.total().spill_now < before);
        rig.advance_ms(10);
        if rig.device.total().refused == 1 {
            break;
        }
    }
    let total = rig.device.total();
    assert_eq!((total.refused, total.dead_total()), (1, 0), "{total:?}");
    assert!(total.spill_now > 200, "{total:?}");
}

/// Regression: timers that were due at once took every slot of the spill that got free, and what their actors sent was shed.
#[test]
fn timers_that_are_due_at_once_leave_room_for_what_they_make_actors_send() {
    const TIMERS: u64 = 2000;
    let config = CpuDeviceConfig { spill_slots: 80, timers_max: 4096, ..tiny(1) };
    let mut rig = Rig::without_budget(&config, &[counters(KeySpace::Dense { count: 64 })]);
    for _ in 0..TIMERS {
        rig.run(&[tell::<Counter, _>(COUNTERS, 0, &PassLater { to: 1, delay_ms: 50 })]);
    }
    rig.advance_ms(60);
    for _ in 0..10 * TIMERS {
        rig.device.step_all();
        rig.advance_ms(10);
    }
    let total = rig.device.total();
    assert_eq!((total.dead_total(), total.timers_now, total.overload_rounds), (0, 0, 0), "{total:?}");
    assert_eq!(rig.total(1).0, TIMERS);
}

/// Regression: while workers went on sending no poll was ever short, and drivers acknowledge nothing before one is.
#[test]
fn a_pass_over_egress_ends_though_there_is_always_more() {
    let mut rig = Rig::new(&tiny(2), &[counters(KeySpace::Dense { count: 8 })]);
    let asks: Vec<Envelope> = (0..8).map(|key| ask::<Counter, _>(COUNTERS, key, key as u32 + 1, &Get {})).collect();
    let mut short = 0;
    for _ in 0..100 {
        rig.push(&asks);
        rig.device.step_all();
        short += u32::from(rig.device.poll_egress(&mut [Envelope::default(); 4]) < 4);
    }
    assert!(short > 1, "C3, C9");
}

fn shard_marker(key: u64) -> Envelope {
    let index = KeySpace::Dense { count: 64 }.shard_of(8, key).expect("a key of the set");
    Envelope::gate_marker(ShardId::new(COUNTERS, index))
}

/// A driver that keeps what it sent to one shard until it is acknowledged, and sends again from the first refused on.
#[test]
fn nothing_of_a_session_overtakes_through_refusals_and_gates() {
    for seed in ringfleet_seed::seeds(20) {
        let mut dice = Dice(seed);
        let config = CpuDeviceConfig { spill_slots: 80, ingress_slots: 1024, ..tiny(2) };
        let mut rig = Rig::without_budget(&config, &peers());
        // Sender 1 of peer 0 is played by the session: its packets must arrive as 1, 2, 3, ... without gap.
        const LAST: u32 = 300;
        let packet = |seq| tell::<Peer, _>(PEERS_NEAR, 0, &Packet { from: 1, seed: 0, seq, ttl: 0 });
        let gate = |shard| Envelope::gate_marker(ShardId::new(PEERS_NEAR, ShardIndex(shard)));
        let mut waiting: std::collections::VecDeque<u32> = (1..=LAST).collect();
        let mut outstanding: std::collections::VecDeque<(u64, Option<u32>)> = Default::default();
        let mut refused: Vec<u32> = Vec::new();
        let mut position = 0;
        for _ in 0..200_000 {
            if waiting.is_empty() && outstanding.is_empty() && refused.is_empty() {
                break;
            }
            // All that was sent is answered and something was refused: open the gates, send again in order.
            if outstanding.iter().all(|(_, seq)| seq.is_none()) && !refused.is_empty() {
                refused.drain(..).rev().for_each(|seq| waiting.push_front(seq));
                rig.push(&[gate(0), gate(2)]);
                outstanding.extend([(position, None), (position + 1, None)]);
                position += 2;
            }
            if refused.is_empty()
                && outstanding.len() < 400
                && dice.below(2) == 0
                && let Some(seq) = waiting.pop_front()
            {
                rig.push(&[packet(seq)]);
                outstanding.push_back((position, Some(seq)));
                position += 1;
            }
            // Another session makes peer 20, in shard 2 of the same worker, send to the other worker, which is slow.
            if outstanding.len() < 400 && dice.below(4) == 0 {
                rig.push(&[spark(20, dice.below(u64::MAX), 1)]);
                outstanding.push_back((position, None));
                position += 1;
            }
            if dice.below(3) == 0 {
                rig.device.step(WorkerIndex(0));
            }
            rig.advance_ms(dice.below(4));
            // The slow worker stands still until the first refusal, so every seed has one.
            if dice.below(400) == 0 && rig.device.total().refused > 0 {
                (0..dice.below(30)).for_each(|_| {
                    rig.device.step(WorkerIndex(1));
                    rig.device.step(WorkerIndex(0));
                });
            }
            // First the counter, then a whole pass over the egress, then the acknowledgement: every verdict on it is in.
            let done = rig.device.counters(WorkerIndex(0)).ingress_done;
            while rig.drain() {}
            for answer in rig.out.drain(..) {
                if let Some((verdict, body)) = answer.as_verdict() {
                    assert_eq!(verdict, Verdict::Busy);
                    let at = outstanding.iter().position(|(at, _)| *at == body.position).expect("outstanding");
                    if let Some(seq) = outstanding[at].1.take() {
                        refused.push(seq);
                    }
                }
            }
            while outstanding.front().is_some_and(|(at, _)| *at < done) {
                outstanding.pop_front();
            }
        }
        assert!(waiting.is_empty() && refused.is_empty(), "seed {seed}: it came to an end");
        assert!(rig.device.total().refused > 0, "seed {seed}: nothing was refused");
        rig.settle();
        rig.out.clear();
        let answer = rig.ask::<Peer, _>(PEERS_NEAR, 0, &Report {});
        let seen = Seen::from_envelope(&answer).expect("peer 0 saw every packet once and in order");
        assert!(seen.received >= u64::from(LAST) && seen.gaps == 0, "seed {seed}: {} gaps", seen.gaps);
        assert_eq!(rig.device.total().failures, 0);
        rig.check_conservation();
    }
}

#[derive(Clone, Debug)]
enum Act {
    Spark(u64, u64),
    Step(u16, u8),
    Drain,
    Pass(u64),
    Timer(u64, u32),
    Stop(u64),
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let act = prop_oneof![
        3 => (0..PEERS, any::<u64>()).prop_map(|(to, seed)| Act::Spark(to, seed)),
        12 => (0..3u16, 1..5u8).prop_map(|(worker, rounds)| Act::Step(worker, rounds)),
        2 => Just(Act::Drain),
        3 => (0..40u64).prop_map(Act::Pass),
        2 => (0..20u64, 0..200u32).prop_map(|(key, delay)| Act::Timer(key, delay)),
        1 => (0..20u64).prop_map(Act::Stop),
    ];
    prop::collection::vec(act, 1..200)
}

proptest! {
    #![proptest_config(ringfleet_seed::cases!(48))]

    #[test]
    fn conservation_holds_after_every_step(acts in acts(), spill in 70..400u32) {
        let config = CpuDeviceConfig { spill_slots: spill, ..tiny(3) };
        let [near, far] = peers();
        let mut rig = Rig::without_budget(&config, &[near, far, counters(KeySpace::Hashed)]);
        for act in acts {
            match act {
                Act::Spark(to, seed) => {
                    rig.device.push_ingress(&[spark(to, seed, 3)]);
                }
                Act::Step(worker, rounds) => {
                    for _ in 0..rounds {
                        rig.device.step(WorkerIndex(worker));
                    }
                }
                Act::Drain => {
                    rig.drain();
                }
                Act::Pass(ms) => rig.advance_ms(ms),
                Act::Timer(key, delay_ms) => {
                    let later = Later { amount: 1, delay_ms, times: 2 };
                    rig.device.push_ingress(&[tell::<Counter, _>(COUNTERS, key, &later)]);
                }
                Act::Stop(key) => {
                    rig.device.push_ingress(&[tell::<Counter, _>(COUNTERS, key, &Quit {})]);
                }
            }
            rig.check_conservation();
            rig.check_bounds(&config);
        }
        rig.settle_jams();
        rig.advance_ms(1000);
        rig.settle_jams();
        let total = rig.device.total();
        prop_assert_eq!(total.in_flight(), 0);
        // A gap in the packets of a pair is allowed only where overload has left one; reordering fails the peer.
        let disorder = |status: &Status| matches!(status, Status::ActorFailed { actor, .. } if actor.set != COUNTERS);
        prop_assert!(!rig.statuses.iter().any(disorder), "{:?}", rig.statuses);
    }
}
