//! Long messages, publishes, broadcasts, operations and fault sites: every kind of device gives the same results and counts (C3, C4, C7).
#![cfg(target_os = "linux")]
#![allow(missing_docs)]

mod actors;
mod bulk;
mod combine;
mod fleet;
mod growth;
mod hand_back;
mod hot;
mod import;
mod large;
mod long_runs;
mod profile;
mod readers;
mod rig;
mod runs;
mod shadow;
mod skip;
mod spans;
mod tables;
mod tenants;
mod wide;

use std::collections::BTreeMap;

use ringfleet_abi::limits::{BROADCAST_SLOTS_MAX, SHARDS_MAX};
use ringfleet_abi::operation::{ActorReport, OPERATION_INSPECT, OPERATION_RESTART};
use ringfleet_abi::{ActorId, Control, DeadReason, Envelope, Failure, Flags, KeySpace, RouteTarget, Status, Verdict};
use ringfleet_actor::{AnyMessage, Fault, Message, TypeDescriptor};
use ringfleet_gpu::CpuDeviceConfig;

use self::actors::*;
use self::rig::Rig;
use crate::{emulated, every_device};

/// Rings and batches that a long message does not divide, so that everything overflows and is cut.
const SMALL: CpuDeviceConfig = CpuDeviceConfig {
    ring_slots: 32,
    ingress_slots: 64,
    egress_slots: 32,
    spill_slots: 256,
    batch: 10,
    ..CpuDeviceConfig::DEFAULT
};
const EIGHT: KeySpace = KeySpace::Dense { count: 8 };

fn types() -> Vec<&'static TypeDescriptor> {
    ringfleet_actor::types![
        Tally,
        Scribe,
        combine::Merger,
        ringfleet_actors::sums::Sums,
        Sender,
        readers::Reader,
        readers::Scorer,
        hot::Hub,
        hot::Meter,
        hot::LargeMeter,
        tenants::Stranger,
        skip::Till,
        skip::Archive,
        large::Sheet,
        long_runs::Mirror
    ]
}

#[test]
#[ignore = "entry point of child processes"]
fn as_a_started_process() {
    every_device::serve_if_started(&types());
}

fn rigs() -> impl Iterator<Item = Rig> {
    rigs_with(SMALL)
}

fn rigs_with(config: CpuDeviceConfig) -> impl Iterator<Item = Rig> {
    every_device::start(module_path!(), &types(), config).into_iter().map(Rig::new)
}

fn digest(words: impl IntoIterator<Item = u64>) -> u64 {
    words.into_iter().fold(0, |digest, word| digest.wrapping_mul(FOLD_FACTOR).wrapping_add(word))
}

/// What the target of a `Stream` folds.
fn streamed(left: u64) -> impl Iterator<Item = u64> {
    (1..=left).rev().flat_map(|number| [number, number, 7].into_iter().chain(number..number + 64))
}

/// Slots that a `Stream` sends its target for each number.
const STREAM_SLOTS: u64 = 1 + 2 + 16;

fn note(number: u64) -> Note {
    Note { number, words: [0, 0, 0, 7] }
}

fn messages(slots: &[Envelope]) -> impl Iterator<Item = &[Envelope]> {
    slots.split_inclusive(|slot| slot.following_slots() == 0)
}

/// Verdicts with their positions relative to `base`, by position.
fn verdicts(slots: &[Envelope], base: u64) -> Vec<(Verdict, u64)> {
    let read = |slot: &Envelope| slot.as_verdict().map(|(it, body)| (it, body.position - base)).expect("a verdict");
    let mut verdicts: Vec<_> = slots.iter().map(read).collect();
    verdicts.sort_by_key(|(_, position)| *position);
    verdicts
}

#[test]
fn long_messages_keep_their_order_and_contents_on_every_path() {
    let left = 100;
    for mut rig in rigs() {
        let set = rig.deploy("test.scribe", EIGHT, 2, 8);
        // Within a worker, and in both directions between two.
        let streams = [(0, 1), (2, 4), (5, 3)].map(|(from, to)| set.tell(from, &Stream { to, left })).concat();
        assert_eq!(rig.run(&streams, 3 * left * (1 + STREAM_SLOTS)), []);
        rig.reload(set);

        // Out to the host, from both workers, and in again.
        rig.submit(Control::Route { shard: set.shard(1), target: RouteTarget::Egress });
        rig.commit_routes();
        let streams = [(0, 6), (5, 7)].map(|(from, to)| set.tell(from, &Stream { to, left: 1 })).concat();
        let sent = rig.run(&streams.repeat(left as usize), 2 * left);
        rig.run(&sent, 2 * left * STREAM_SLOTS);

        // Held for a route, and sent on.
        rig.submit(Control::Route { shard: set.shard(1), target: RouteTarget::Hold });
        rig.commit_routes();
        rig.push(&set.tell(2, &Stream { to: 4, left }));
        rig.counts("held slots", |total| total.spill_now == left * STREAM_SLOTS);
        let worker = rig.device.ingress_worker(&set.tell(4, &Wake {})[0]);
        rig.submit(Control::Route { shard: set.shard(1), target: RouteTarget::Worker(worker) });
        rig.commit_routes();
        rig.counts("their release", |total| total.in_flight() == 0);

        let (once, twice) = (digest(streamed(left)), digest(streamed(left).chain(streamed(left))));
        let repeated = digest((0..left).flat_map(|_| streamed(1)));
        assert_eq!(
            rig.digests(set),
            [0, once, 0, once, twice, 0, repeated, repeated].into_iter().zip(0..).map(|(it, key)| (key, it)).collect()
        );
        rig.until("invocations", |rig| rig.device.handled_by_set().get(&set.id) == Some(&(6 * 4 * left)));
        assert_eq!(rig.device.total().dead_total(), 0);
    }
}

#[test]
fn publishes_and_replies_leave_whole_and_in_each_actors_order() {
    let echo = |number: u32| Echo { words: std::array::from_fn(|at| u64::from(number) << 8 | at as u64) };
    for mut rig in rigs() {
        let set = rig.deploy("test.scribe", EIGHT, 2, 8);
        let asks: Vec<_> = (1..=200).flat_map(|number| set.ask((number % 8).into(), number, &echo(number))).collect();
        let out = rig.run(&asks, 200 * 4);
        assert_eq!(rig.device.total().egress_out, 2 * 200 * 4);
        for key in 0..8 {
            let of_actor: Vec<_> =
                messages(&out).filter(|slots| slots[0].from() == ActorId::new(set.id, key)).collect();
            assert!(of_actor.is_sorted_by(|one, next| one[0].hlc < next[0].hlc), "C6");
            for (pair, number) in of_actor.chunks(2).zip((1..=200).filter(|number| u64::from(number % 8) == key)) {
                assert_eq!(pair[0][0].as_publish(), Some(ECHOES.tag()));
                assert_eq!((pair[1][0].flags(), pair[1][0].to_key as u32), (Flags::REPLY, number));
                assert!(
                    pair.iter().all(|slots| Echo::from_slots(slots).is_some_and(|it| it.words == echo(number).words))
                );
            }
        }

        assert_eq!(rig.run(&set.ask(3, 77, &Wait {}), 1), [], "a deferred ask gets no verdict");
        rig.reload(set);
        let reply = rig.run(&[set.tell(3, &Mark { number: 5 }), set.tell(3, &Wake {})].concat(), 2);
        assert_eq!((reply[0].flags(), reply[0].to_key as u32), (Flags::REPLY, 77));
        assert_eq!(Note::from_slots(&reply).map(|it| (it.number, it.words)), Some((5, [1, 2, 3, 4])));
        assert_eq!(rig.run(&set.tell(4, &Wake {}), 1), [], "nobody waits there");
        assert_eq!(rig.device.total().dead[DeadReason::NoReplyTo as usize], 2);
    }
}

#[test]
fn a_long_message_is_acknowledged_rejected_and_refused_as_a_whole() {
    for mut rig in rigs() {
        let set = rig.deploy("test.scribe", KeySpace::Hashed, 1, 1);
        let blob = |key| set.tell(key, &Blob { words: [9; 64] });
        rig.push(&[&set.tell(1, &Mark { number: 1 })[..], &blob(1)[..5]].concat());
        rig.until("the message before it", |rig| rig.acknowledged() != 0);
        rig.commit_routes();
        assert_eq!(rig.acknowledged(), 1, "the rest is still to come");
        rig.push(&blob(1)[5..]);
        rig.counts("the whole", |total| total.handled == 17);

        let (base, unknown) = (rig.pushed, Envelope { kind: Mark::KIND, ..blob(1)[0] }.split(&[1; 72]).collect());
        let broken = [&blob(1)[..2], &blob(1)[15..]].concat();
        let out = rig.run(&[unknown, broken, set.tell(1, &note(2))].concat(), 2);
        assert_eq!(verdicts(&out, base), [0, 3, 4, 5].map(|at| (Verdict::BadMessage, at)));
        rig.counts("6 bad slots", |total| total.dead[DeadReason::BadMessage as usize] == 6);

        let base = rig.pushed;
        assert_eq!(verdicts(&rig.run(&blob(2), 0), base), [(Verdict::ShardFull, 0)]);
        rig.counts("16 slots without room", |total| total.dead[DeadReason::ShardFull as usize] == 16);

        assert_eq!(rig.digests(set), [(1, digest([1].into_iter().chain([9; 64]).chain([2, 7])))].into());

        rig.capture(set.shard(0));
        let base = rig.pushed;
        let out = rig.run(&[blob(1), set.broadcast(&note(5))].concat(), 0);
        assert_eq!(verdicts(&out, base), [(Verdict::NotResident, 0), (Verdict::NotResident, 16)]);
        rig.counts("18 slots without a shard", |total| total.dead[DeadReason::NotResident as usize] == 18);
    }
}

/// A CPU worker takes many long messages of one length in a loop of their own.
#[test]
fn a_broken_or_refused_message_among_many_long_ones_leaves_the_others_in_order() {
    for mut rig in rigs_with(CpuDeviceConfig::DEFAULT) {
        let set = rig.deploy("test.scribe", KeySpace::Hashed, 1, 1);
        // A GPU refuses a new key only if the shard was full before the batch.
        rig.run(&set.tell(1, &Mark { number: 1 }), 1);
        let mut slots = Vec::from_iter((0..60).flat_map(|number| set.tell(1 + u64::from(number == 45), &note(number))));
        slots[41] = set.tell(1, &Blob { words: [9; 64] })[14];
        let base = rig.pushed;
        let out = rig.run(&slots, 2 * 58);
        assert_eq!(
            verdicts(&out, base),
            [(Verdict::BadMessage, 40), (Verdict::BadMessage, 41), (Verdict::ShardFull, 90)]
        );
        let handled = (0..60).filter(|number| ![20, 45].contains(number));
        let words = [1].into_iter().chain(handled.flat_map(|number| [number, 7]));
        assert_eq!(rig.digests(set), [(1, digest(words))].into());
    }
}

/// A shard has more actors than a batch has room for.
#[test]
fn a_clients_broadcast_reaches_every_active_actor_once_between_its_other_messages() {
    let dense = (KeySpace::Dense { count: 30_000 }, (0..30_000).step_by(7).collect::<Vec<u64>>());
    let hashed = (KeySpace::Hashed, (0..4_000).chain([u64::MAX - 1, u64::MAX]).collect());
    for (space, keys) in [dense, hashed] {
        for mut rig in rigs() {
            let (set, mark) = (rig.deploy("test.tally", space, 3, 4096), |number| Mark { number });
            assert_eq!(rig.run(&set.broadcast(&mark(9)), 3), []);
            let (stopped, failed, last) = (keys[1], keys[2], keys[keys.len() - 1]);
            let listening = keys.len() as u64 - 2;
            let before =
                [set.tell_each(&keys, &mark(1)), set.tell(stopped, &Quit {}), set.tell(failed, &Divide { by: 0 })];
            let after = [set.broadcast(&mark(2)), set.tell(last, &mark(3)), set.broadcast(&mark(4))];
            rig.run(&[before, after].concat().concat(), keys.len() as u64 + 2 + 2 * (3 + listening));
            rig.reload(set);
            let published = rig.run(&set.broadcast(&Report {}), 3 + listening);

            let mut expected: BTreeMap<u64, u64> = keys.iter().map(|key| (*key, digest([1, 2, 4]))).collect();
            expected.extend([(last, digest([1, 2, 3, 4])), (failed, 1)]);
            expected.remove(&stopped);
            assert!(rig.digests(set) == expected, "{space:?}");
            expected.remove(&failed);
            let reported =
                published.iter().map(|slot| (slot.from_key, Mark::from_envelope(slot).expect("a mark").number));
            assert!(published.len() == expected.len() && reported.collect::<BTreeMap<_, _>>() == expected, "{space:?}");
        }
    }
}

#[test]
fn an_actors_broadcast_lies_between_its_other_messages_in_every_shard() {
    let (keys, shouts) = ((0..150).collect::<Vec<u64>>(), 20);
    for mut rig in rigs() {
        // The last of the four shards has no keys.
        let tallies = rig.deploy("test.tally", KeySpace::Dense { count: 5 }, 4, 8);
        let scribes = rig.deploy("test.scribe", KeySpace::Hashed, 5, 256);
        let zero = Mark { number: 0 };
        rig.run(&[scribes.tell_each(&keys, &zero), tallies.tell_each(&[0, 4], &zero)].concat(), 152);
        let shout = scribes.tell(0, &Shout { to: 1 });
        rig.run(&shout.repeat(shouts), shouts as u64 * (3 + 2 * (5 + 150) + (3 + 2)));
        let mut expected: BTreeMap<u64, u64> = keys.iter().map(|key| (*key, digest([2, 7].repeat(shouts)))).collect();
        expected.insert(1, digest([1, 2, 7, 3].repeat(shouts)));
        assert_eq!(rig.digests(scribes), expected);
        assert_eq!(rig.digests(tallies), [0, 4].map(|key| (key, digest([4].repeat(shouts)))).into());

        // A shard elsewhere gets one message.
        rig.submit(Control::Route { shard: tallies.shard(2), target: RouteTarget::Egress });
        rig.commit_routes();
        let out = rig.run(&shout, 3 + 2 * (5 + 150) + (2 + 1));
        assert!(
            matches!(out[..], [slot] if slot.is_broadcast() && slot.to() == ActorId::new(tallies.id, 4)),
            "{out:?}"
        );
        rig.run(&out, 2);
        assert_eq!(rig.digests(tallies), [0, 4].map(|key| (key, digest([4].repeat(shouts + 1)))).into());
    }
}

#[test]
fn a_failed_actor_shows_its_state_and_fault_site_on_any_device_and_can_be_restarted() {
    let failure = Failure { fault: Fault::DivideByZero.code(), site: DIVISION_LINE };
    let told = |slot: &Envelope| {
        slot.as_verdict().map(|(it, body)| (it, Failure { fault: body.fault, site: slot.fault_site() }))
    };
    for (space, key) in [(EIGHT, 5), (KeySpace::Hashed, 5), (KeySpace::Hashed, u64::MAX)] {
        let mut image = None;
        for mut rig in rigs() {
            let set = rig.deploy("test.tally", space, 1, 8);
            let mut invalid = set.tell(key, &Flag { on: true });
            invalid[0].payload[0] = 2;
            let long = invalid[0].split(&[0; 40]).collect();
            assert_eq!(verdicts(&rig.run(&[invalid, long].concat(), 0), 0), [0, 1].map(|at| (Verdict::BadMessage, at)));
            for operation in [OPERATION_INSPECT, OPERATION_RESTART] {
                assert_eq!(rig.operate(set, key, operation), (vec![], ActorReport::default()));
            }
            assert_eq!(rig.device.total().activations, 0);

            let start = [set.tell(key, &Mark { number: 8 }), set.tell(key, &Later { delay_ms: 3_600_000 })];
            rig.run(&start.concat(), 2);
            assert_eq!(rig.operate(set, key, OPERATION_RESTART).1.failed, 0);
            let out = rig.run(&set.tell(key, &Divide { by: 0 }).repeat(2), 0);
            assert_eq!(
                out.iter().map(told).collect::<Vec<_>>(),
                [Verdict::HandlerFailed, Verdict::ActorFailed].map(|it| Some((it, failure)))
            );
            let status = Status::ActorFailedAt { actor: ActorId::new(set.id, key), failure };
            rig.until("its status", |rig| rig.statuses.contains(&status));
            let contents = rig.snapshot(set.shard(0)).read().expect("whole");
            assert_eq!((contents.actor(0).0.failure(), contents.timers().len()), (Some(failure), 0));
            assert_eq!(rig.device.total().timers_now, 1, "a snapshot leaves the timers");

            // Every device goes on from the image of the one before it.
            let own = rig.capture(set.shard(0));
            rig.restore(set.shard(0), &image.replace(own.clone()).unwrap_or(own));
            let (state, report) = rig.operate(set, key, OPERATION_INSPECT);
            assert_eq!(state, [8, 11, 12, 13, 14, 0]);
            assert_eq!(
                report,
                ActorReport { stamp: report.stamp, failure: failure.pack(), failed: 1, state_bytes: 48 }
            );
            assert_eq!(rig.operate(set, key, OPERATION_RESTART), (vec![], ActorReport { state_bytes: 0, ..report }));
            let own = rig.capture(set.shard(0));
            rig.restore(set.shard(0), &own.with_timer_delays(|_| 0));
            rig.counts("its old timer", |total| total.dead[DeadReason::ActorGone as usize] == 1);
            rig.run(&set.tell(key, &Mark { number: 3 }), 1);
            let (state, after) = rig.operate(set, key, OPERATION_INSPECT);
            assert_eq!((state, after.failed, rig.device.total().restarts), (vec![3, 11, 12, 13, 14, 0], 0, 1));
            assert!(after.stamp > report.stamp, "C6");
        }
    }
}

#[test]
fn a_handler_that_broadcasts_beyond_the_limit_fails_and_sends_nothing() {
    for mut rig in rigs() {
        let scribes = rig.deploy("test.scribe", EIGHT, 1, 8);
        rig.add_unplaced("test.wide", SHARDS_MAX);
        assert_eq!(rig.run(&scribes.tell(0, &Flag { on: false }), 1), []);
        let out = rig.run(&scribes.tell(0, &Flag { on: true }), 0);
        let verdict = out[0].as_verdict().map(|(it, body)| (it, body.fault));
        assert_eq!(verdict, Some((Verdict::HandlerFailed, Fault::TooManySends.code())));
        let (total, limit) = (rig.device.total(), BROADCAST_SLOTS_MAX as u64);
        assert_eq!((total.sent, total.dead[DeadReason::NoSuchSet as usize]), (limit, limit));
    }
}

/// More than a GPU's fixed spill holds.
#[test]
fn shedding_drops_whole_messages() {
    let (senders, left) = ((0..500).collect::<Vec<u64>>(), 16);
    for mut rig in rigs_with(CpuDeviceConfig::DEFAULT) {
        let set = rig.deploy("test.scribe", KeySpace::Dense { count: 1_000 }, 2, 500);
        rig.submit(Control::Route { shard: set.shard(1), target: RouteTarget::Egress });
        rig.commit_routes();
        rig.drains = false;
        rig.push(&set.tell_each(&senders, &Stream { to: 500, left }));
        rig.counts("the backlog", |total| total.handled == 500 * left);
        rig.submit(Control::Shed { set: set.id });
        rig.counts("shedding", |total| total.dead_total() != 0);
        rig.drains = true;
        rig.counts("the rest", |total| total.in_flight() == 0);
        let (out, dropped) = (rig.egress(), rig.device.total().dead[DeadReason::Overloaded as usize]);
        assert_eq!(out.len() as u64 + dropped, 500 * left * STREAM_SLOTS);
        let mut last = [0; 500];
        for first in messages(&out).map(|slots| slots[0]) {
            assert!(std::mem::replace(&mut last[first.from_key as usize], first.hlc) < first.hlc, "C3");
        }
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_devices_conform_on_one_and_two_gpus() {
    let tests = [
        "long_messages_keep_their_order_and_contents_on_every_path",
        "publishes_and_replies_leave_whole_and_in_each_actors_order",
        "a_long_message_is_acknowledged_rejected_and_refused_as_a_whole",
        "a_clients_broadcast_reaches_every_active_actor_once_between_its_other_messages",
        "an_actors_broadcast_lies_between_its_other_messages_in_every_shard",
        "a_failed_actor_shows_its_state_and_fault_site_on_any_device_and_can_be_restarted",
        "a_handler_that_broadcasts_beyond_the_limit_fails_and_sends_nothing",
        "shedding_drops_whole_messages",
    ];
    for gpus in [1, 2] {
        emulated::run(gpus, module_path!(), &tests);
    }
}
