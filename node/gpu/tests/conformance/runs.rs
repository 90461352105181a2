//! Packed runs: every device expands and checks those of its ingress, and sorts its egress into bundles (C2, C3, C11).

use std::collections::BTreeMap;

use ringfleet_abi::hash::mix64;
use ringfleet_abi::{DeadReason, Envelope, Flags, KeySpace, SessionId};
use ringfleet_actor::Message;
use ringfleet_gpu::CpuDeviceConfig;
use ringfleet_runs::{Bundle, Destination, Guard, Queue, Run, ShardKeys};

use super::actors::*;
use super::rig::{Rig, Set};
use super::{digest, note, rigs, rigs_with};
use crate::emulated;

/// The messages as a client's run for one shard.
pub(super) fn run(set: Set, index: u16, messages: &[Envelope]) -> Run {
    let (shard, flags) = (set.shard(index), Flags::ASK);
    let keys = ShardKeys::new(set.keys, set.shards, shard.index);
    Run::of(messages).guarded(Guard { shard, keys, flags, is_client: true })
}

pub(super) fn keys_of(set: Set, index: u16, count: usize) -> Vec<u64> {
    let candidates =
        (0..).map(|at| if let KeySpace::Dense { count } = set.keys { mix64(at) % count } else { mix64(at) });
    candidates.filter(|key| set.keys.shard_of(set.shards, *key) == Some(set.shard(index).index)).take(count).collect()
}

pub(super) fn push(rig: &mut Rig, mut queue: Queue) {
    rig.pushed += queue.len() as u64;
    rig.until("room for the runs", |rig| {
        rig.device.push_queue(&mut queue);
        queue.is_empty()
    });
}

#[test]
fn runs_keep_their_order_among_other_messages() {
    // Target columns of 2, 4 and 8 bytes.
    for space in [KeySpace::Dense { count: 100 }, KeySpace::Dense { count: 140_000 }, KeySpace::Hashed] {
        for mut rig in rigs() {
            let set = rig.deploy("test.scribe", space, 2, 70_000);
            let (mut queue, mut folded, mut numbers) = (Queue::default(), BTreeMap::<u64, Vec<u64>>::new(), 1..);
            for (rows, index) in [1, 5, 31, 32, 33, 64, 200, 1_500].into_iter().flat_map(|rows| [(rows, 0), (rows, 1)])
            {
                let keys = keys_of(set, index, 9);
                let mut mark = |(row, number): (usize, u64)| {
                    folded.entry(keys[row % 9]).or_default().push(number);
                    set.tell(keys[row % 9], &Mark { number })
                };
                let marks: Vec<_> = (0..rows).zip(&mut numbers).flat_map(&mut mark).collect();
                queue.push_run(run(set, index, &marks));
                queue.extend(set.tell(keys[0], &note(3)));
                folded.entry(keys[0]).or_default().extend([3, 7]);
            }
            let slots = queue.len() as u64;
            push(&mut rig, queue);
            rig.counts("all messages", |total| (total.ingress_done, total.handled) == (slots, slots));
            assert_eq!(
                rig.digests(set),
                folded.into_iter().map(|(key, all)| (key, digest(all))).collect(),
                "{space:?}"
            );
        }
    }
}

#[test]
fn a_message_that_is_not_for_the_shard_of_its_run_reaches_no_actor() {
    for space in [KeySpace::Dense { count: 100 }, KeySpace::Hashed] {
        for mut rig in rigs() {
            // Shards 0 and 2 have the same worker.
            let set = rig.deploy("test.tally", space, 3, 64);
            let mark = |key| set.tell(key, &Mark { number: 4 })[0];
            let [good, far, near] = [0, 1, 2].map(|index| mark(keys_of(set, index, 1)[0]));
            let changed = |change: fn(&mut Envelope)| {
                let mut envelope = good;
                change(&mut envelope);
                envelope
            };
            let forged = [
                far,
                near,
                changed(|it| it.to_set += 1),
                changed(|it| it.from_set = it.to_set),
                changed(|it| it.bits = 33),
                changed(|it| it.bits |= 1 << 6),
                changed(|it| it.set_flags(Flags::REPLY)),
                changed(|it| it.set_flags(Flags::BROADCAST)),
                changed(|it| it.set_flags(Flags::OPERATION)),
                changed(|it| it.set_flags(Flags::MARKER.with(Flags::CONTROL))),
            ];
            let mut queue = Queue::default();
            forged.iter().for_each(|forged| queue.push_run(run(set, 0, &[good, *forged, good])));
            push(&mut rig, queue);
            rig.counts("every message", |total| {
                (total.ingress_done, total.handled, total.dead_total()) == (30, 20, 10)
            });
            assert_eq!(rig.device.total().dead[DeadReason::NoSuchSet as usize], 10);
            assert_eq!(rig.digests(set), [(good.to_key, digest([4; 20]))].into(), "{space:?}");
        }
    }
}

#[test]
fn egress_leaves_sorted_by_destination_and_in_each_actors_order() {
    let (actors, rounds) = (2_000, 5);
    for (at, mut rig) in rigs_with(CpuDeviceConfig::DEFAULT).enumerate() {
        let set = rig.deploy("test.sender", KeySpace::Dense { count: 4 * actors }, 4, actors as u32);
        for index in [2, 3] {
            let target = ringfleet_abi::RouteTarget::Egress;
            rig.submit(ringfleet_abi::Control::Route { shard: set.shard(index), target });
        }
        rig.commit_routes();
        rig.drains = false;
        let (mut queue, mut expected) = (Queue::default(), BTreeMap::<u64, Vec<_>>::new());
        for (round, index) in (0..rounds).flat_map(|round| [(round, 0), (round, 1)]) {
            let mut ask = |key: u64| {
                let (to, number) = (2 * actors + mix64(key) % (2 * actors), (round + 1) << 20 | key);
                let shard = set.shard((to / actors) as u16);
                let sent =
                    [Destination::Shard(shard), Destination::Topic(DIGESTS.tag()), Destination::Session(SessionId(7))];
                let targets = [to, DIGESTS.tag().into(), 7 << 32 | number];
                expected.entry(key).or_default().extend(sent.into_iter().zip(targets).map(|it| (it, number)));
                set.ask(key, number as u32, &Stream { to, left: number })
            };
            let first = u64::from(index) * actors;
            queue.push_run(run(set, index, &(first..first + actors).flat_map(&mut ask).collect::<Vec<_>>()));
        }

        let (mut out, mut bundles, mut found) = ([Envelope::default(); 64], Vec::new(), BTreeMap::<u64, Vec<_>>::new());
        let (total, mut count, mut packed) = (3 * queue.len(), 0, 0);
        rig.until("all that was sent", |rig| {
            let taken = rig.device.poll_sorted(&mut out, &mut bundles);
            rig.device.push_queue(&mut queue);
            let mut keep = |destination, message: Envelope| {
                let number = Mark::from_envelope(&message).expect("a mark").number;
                found.entry(message.from_key).or_default().push((message.hlc, (destination, message.to_key), number));
                count += 1;
            };
            for slot in &out[..taken] {
                if let Some(messages) = Bundle::messages_of(slot) {
                    packed += messages;
                    for (destination, run) in bundles.remove(0).runs {
                        for message in run.iter() {
                            let shard = Destination::Shard(set.shard((message.to_key / actors) as u16));
                            keep(if destination == Destination::Set(set.id) { shard } else { destination }, message);
                        }
                    }
                } else {
                    let shard = || Some((set.shard((slot.to_key / actors) as u16), 0));
                    keep(Destination::of(slot, shard).expect("an ordinary message").0, *slot);
                }
            }
            count >= total
        });
        // The second device is a process of CPU threads, whose egress stays plain.
        assert!(at == 1 || packed > total / 2, "{packed} of {total} messages were packed");
        for (key, mut found) in found {
            for &((destination, _), _) in &expected[&key][..3] {
                assert!(found.iter().filter(|it| it.1.0 == destination).is_sorted_by_key(|it| it.0), "C3");
            }
            found.sort_by_key(|it| it.0);
            assert_eq!(found.into_iter().map(|(_, to, number)| (to, number)).collect::<Vec<_>>(), expected[&key]);
        }
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_runs_enter_and_leave_one_and_two_gpus() {
    let tests = [
        "runs_keep_their_order_among_other_messages",
        "a_message_that_is_not_for_the_shard_of_its_run_reaches_no_actor",
        "egress_leaves_sorted_by_destination_and_in_each_actors_order",
    ];
    for (gpus, reads) in [(1, "direct"), (1, "copy"), (2, "direct")] {
        emulated::run_with(gpus, 4, &[("RINGFLEET_GPU_RUN_READS", reads)], module_path!(), &tests);
    }
}
