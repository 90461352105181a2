//! Unread messages go back to the host whole, once and in order (C3, C7).

use ringfleet_abi::answer::STAMP_RETURNED;
use ringfleet_abi::{Control, Envelope, RouteTarget, Verdict};
use ringfleet_actor::Message;

use super::actors::{Blob, Later, Mark, Stream, Wake};
use super::rig::{Rig, Set};
use super::{EIGHT, STREAM_SLOTS, digest, messages, note, rigs, streamed};
use crate::emulated;

/// Pushes, and waits until the slots are handled or skipped.
fn deliver(rig: &mut Rig, slots: &[Envelope]) {
    rig.push(slots);
    rig.until("the acknowledgement", |rig| rig.acknowledged() == rig.pushed);
}

/// Waits for an exact count. A balance alone proves nothing: the counters of a device process may be older than the last push.
fn settle(rig: &mut Rig, handled: u64) {
    rig.counts("rest", |total| {
        assert!(total.handled <= handled, "{total:?}");
        total.handled == handled && total.in_flight() == 0
    });
}

/// Gives one worker `slots`, and tells it to skip them when it has the first `ahead`. Pushes again what it has skipped, and says how
/// many slots that was.
pub(super) fn skip_and_repeat(rig: &mut Rig, slots: &[Envelope], ahead: usize) -> usize {
    let worker = rig.device.ingress_worker(&slots[0]);
    let (base, handled) = (rig.device.ingress_done(worker), rig.device.total().handled);
    rig.push(&slots[..ahead]);
    rig.submit(Control::SkipIngress { worker, until: base + slots.len() as u64 });
    rig.commit_routes();
    deliver(rig, &slots[ahead..]);
    let position = |slot: &Envelope| match slot.as_verdict() {
        Some((Verdict::Busy, body)) if body.worker == worker.0 => (body.position - base) as usize,
        _ => panic!("{slot:?} is not the verdict of a skip"),
    };
    let skipped = &slots[rig.egress().iter().map(position).min().unwrap_or(slots.len())..];
    deliver(rig, skipped);
    settle(rig, handled + slots.len() as u64);
    skipped.len()
}

/// Takes the messages that `start` causes out of the device as an agent does, and gives them back in the order that it would. With
/// `is_early`, none is handled before. `slots` are handled in all. Says how many were returned.
pub(super) fn return_and_repeat(rig: &mut Rig, set: Set, start: &[Envelope], slots: u64, is_early: bool) -> usize {
    let handled = rig.device.total().handled + slots;
    let shards = (0..set.shards).map(|index| set.keys.key_in(set.shards, set.shard(index).index).expect("a key"));
    let homes: Vec<_> = shards.map(|key| rig.device.ingress_worker(&set.tell(key, &Wake {})[0])).collect();
    let route = |rig: &mut Rig, is_home: bool| {
        for (index, &worker) in (0..).zip(&homes) {
            let target = if is_home { RouteTarget::Worker(worker) } else { RouteTarget::Egress };
            rig.submit(Control::Route { shard: set.shard(index), target });
        }
        rig.commit_routes();
    };
    if is_early {
        rig.submit(Control::ReturnRings { is_on: true });
        rig.commit_routes();
    }
    deliver(rig, start);
    rig.submit(Control::ReturnRings { is_on: true });
    route(rig, false);
    let (mut slots, sent): (Vec<_>, Vec<_>) = rig.published().into_iter().partition(|it| it.hlc & STAMP_RETURNED != 0);
    let returned = slots.len();
    rig.submit(Control::ReturnRings { is_on: false });
    let later = rig.egress();
    assert!(later.iter().all(|slot| slot.hlc & STAMP_RETURNED == 0), "the flush promises all that is returned");
    route(rig, true);
    slots.iter_mut().for_each(|slot| slot.hlc &= !STAMP_RETURNED);
    slots.extend(sent.into_iter().chain(later));
    // What an actor has told itself sends more, which must not overtake the rest.
    let (own, others): (Vec<_>, Vec<_>) = messages(&slots).partition(|it| it[0].from() == it[0].to());
    deliver(rig, &others.concat());
    deliver(rig, &own.concat());
    settle(rig, handled);
    returned
}

#[test]
fn a_skipped_ingress_ends_at_a_message_and_loses_none() {
    for mut rig in rigs() {
        let set = rig.deploy("test.scribe", EIGHT, 2, 8);
        let round = |number| {
            [set.tell(5, &Mark { number }), set.tell(5, &Blob { words: [number; 64] }), set.tell(5, &note(number))]
        };
        let slots = (0..10).flat_map(round).collect::<Vec<_>>().concat();
        let aheads = [0, 1, 5, 17, 60, 100, slots.len()];
        for ahead in aheads {
            let skipped = skip_and_repeat(&mut rig, &slots, ahead);
            assert!(skipped >= slots.len() - ahead, "{skipped} slots after {ahead}");
        }
        let words = (0..10).flat_map(|number| [number; 66].into_iter().chain([7])).collect::<Vec<_>>();
        assert_eq!(rig.digests(set)[&5], digest(words.repeat(aheads.len())));
        assert_eq!(rig.device.total().dead_total(), 0);
    }
}

#[test]
fn returned_messages_keep_their_order_and_contents() {
    for mut rig in rigs() {
        let (set, left) = (rig.deploy("test.scribe", EIGHT, 2, 8), 100);
        // Within a worker, and in both directions between two.
        let streams = [(0, 1), (2, 4), (5, 3)].map(|(from, to)| set.tell(from, &Stream { to, left })).concat();
        for round in 1..=4 {
            let returned = return_and_repeat(&mut rig, set, &streams, 3 * left * (STREAM_SLOTS + 1), round == 1) as u64;
            assert!(round > 1 || returned == 3 * (STREAM_SLOTS + 1), "{returned} slots were returned");
        }
        let (digests, expected) = (rig.digests(set), digest((0..4).flat_map(|_| streamed(left))));
        assert_eq!([1, 4, 3].map(|key| digests[&key]), [expected; 3]);
        assert_eq!(rig.device.total().dead_total(), 0);
    }
}

#[test]
fn timers_are_not_returned_and_fire_once() {
    for mut rig in rigs() {
        let (set, count) = (rig.deploy("test.tally", EIGHT, 1, 8), 50);
        for _ in 0..10 {
            rig.push(&set.tell(1, &Later { delay_ms: 1 }).repeat(count));
            for is_on in [true, false] {
                rig.submit(Control::ReturnRings { is_on });
                rig.commit_routes();
            }
        }
        settle(&mut rig, 2 * 10 * count as u64);
        assert!(rig.egress().iter().all(|slot| slot.kind != Mark::KIND));
        assert_eq!(rig.digests(set)[&1], digest([99].repeat(10 * count)));
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_unread_messages_go_back_on_one_and_two_gpus() {
    let tests = [
        "a_skipped_ingress_ends_at_a_message_and_loses_none",
        "returned_messages_keep_their_order_and_contents",
        "timers_are_not_returned_and_fire_once",
    ];
    for gpus in [1, 2] {
        emulated::run(gpus, module_path!(), &tests);
    }
}
