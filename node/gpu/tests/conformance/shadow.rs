//! Shadows: every kind of device copies its actors, timers and messages at one instant, and runs on while they are read (C3, C5).

use std::collections::BTreeMap;

use ringfleet_abi::{Control, Envelope, KeySpace, RouteTarget, ShadowStep, ShardId, Status};
use ringfleet_actor::Message;
use ringfleet_gpu::CpuDeviceConfig;
use ringfleet_gpu::image::{Contents, Image};

use super::actors::*;
use super::rig::{Rig, Set};
use super::{STREAM_SLOTS, digest, messages, rigs, rigs_with, streamed};
use crate::{emulated, every_device};

impl Rig {
    /// Submits a step, and returns whether it was done.
    fn step(&mut self, ticket: u64, step: ShadowStep) -> bool {
        let [done, failed] = [true, false].map(|is_done| Status::Shadow { ticket, step, is_done });
        self.statuses.clear();
        self.submit(Control::Shadow { ticket, step });
        self.until("a step of a shadow", |rig| rig.statuses.iter().any(|status| [done, failed].contains(status)));
        self.statuses.contains(&done)
    }

    fn copy_and_proceed(&mut self, ticket: u64, set: Set) -> bool {
        self.submit(Control::Shadow { ticket, step: ShadowStep::Include(set.id) });
        let is_done = self.step(ticket, ShadowStep::Copy);
        self.submit(Control::Shadow { ticket, step: ShadowStep::Proceed });
        is_done
    }

    pub(super) fn shadow(&mut self, ticket: u64, set: Set) -> bool {
        self.step(ticket, ShadowStep::Halt) && self.copy_and_proceed(ticket, set)
    }

    pub(super) fn read(&mut self, ticket: u64, shard: Option<ShardId>) -> Option<Image> {
        let is_done = self.step(ticket, ShadowStep::Read(shard));
        Some(self.device.images().take_read(ticket, shard).expect("an answer has its bytes").finish())
            .filter(|_| is_done)
    }

    pub(super) fn read_shard(&mut self, ticket: u64, shard: ShardId) -> Contents {
        self.read(ticket, Some(shard)).expect("it is kept").read().expect("whole")
    }
}

fn digests_of(contents: &Contents) -> impl Iterator<Item = (u64, u64)> {
    contents.actors().map(|(actor, state)| (actor.key, bytemuck::pod_read_unaligned(&state[..8])))
}

#[test]
fn a_shadow_has_what_a_capture_has_and_does_not_change_with_its_actors() {
    let keys: Vec<u64> = (0..600).collect();
    for space in [KeySpace::Dense { count: 700 }, KeySpace::Hashed] {
        for mut rig in rigs() {
            let set = rig.deploy("test.tally", space, 3, u32::MAX);
            // The last two keys of a hashed set have no place in a GPU's table.
            let apart = if space == KeySpace::Hashed { &[u64::MAX, u64::MAX - 1][..] } else { &[] };
            let later = |&key: &u64| set.tell(key, &Later { delay_ms: 3_000_000 + 1_000 * (key % 7) as u32 });
            let slots = [
                set.tell_each(&[&keys, apart].concat(), &Mark { number: 5 }),
                keys.iter().step_by(5).flat_map(later).collect(),
                set.tell_each(&keys[..20], &Quit {}),
            ];
            rig.run(&slots.concat(), 600 + apart.len() as u64 + 120 + 20);
            rig.run(&set.tell(300, &Divide { by: 0 }), 0);
            assert!(rig.shadow(1, set));
            assert_eq!(rig.device.total().timers_now, 120, "the timers stay");

            let captured = [0, 1, 2].map(|index| rig.capture(set.shard(index)));
            (0..3).for_each(|index| rig.restore(set.shard(index), &captured[usize::from(index)]));
            rig.run(&set.tell_each(&keys[..300], &Mark { number: 6 }), 300);
            let mut timers = 0;
            for (index, captured) in (0..).zip(captured) {
                let (copy, captured) = (rig.read_shard(1, set.shard(index)), captured.read().expect("whole"));
                assert!(copy.actors().eq(captured.actors()) && copy.floor() == captured.floor(), "{space:?} {index}");
                assert_eq!(copy.timers().len(), captured.timers().len());
                for (one, other) in copy.timers().zip(captured.timers()) {
                    assert_eq!((one.envelope(set.id), one.is_orphan()), (other.envelope(set.id), other.is_orphan()));
                    assert!((other.delay_ms..3_007_000).contains(&one.delay_ms));
                    timers += 1;
                }
            }
            assert_eq!((timers, rig.read(1, None)), (120, Some(Image::default())));
            rig.submit(Control::Shadow { ticket: 1, step: ShadowStep::Drop });
            assert_eq!(rig.read(1, Some(set.shard(0))), None);
        }
    }
}

/// Checks that each target's state and its messages in a shadow make exactly what its sender has sent. Returns the slots in flight.
fn check_streams(rig: &mut Rig, ticket: u64, set: Set, streams: &[(u64, u64)], first: u64) -> u64 {
    let mut digests = BTreeMap::new();
    (0..set.shards).for_each(|index| digests.extend(digests_of(&rig.read_shard(ticket, set.shard(index)))));
    let bytes = rig.read(ticket, None).expect("it is kept");
    let slots: Vec<Envelope> = bytes.bytes().chunks(size_of::<Envelope>()).map(bytemuck::pod_read_unaligned).collect();
    let mut left = BTreeMap::new();
    for message in messages(&slots) {
        let words = message.iter().flat_map(|slot| bytemuck::cast::<_, [u64; 4]>(slot.payload));
        let (words, key): (Vec<u64>, _) = (words.collect(), message[0].to_key);
        let folded = match message[0].kind {
            kind if kind == Stream::KIND => {
                assert_eq!(left.insert(key, words[1]), None, "a sender has one next step");
                continue;
            }
            kind if kind == Mark::KIND => vec![words[0]],
            kind if kind == Note::KIND => vec![words[0], words[4]],
            _ => words,
        };
        let state = digests.entry(key).or_default();
        *state = digest([*state].into_iter().chain(folded));
    }
    for (from, to) in streams {
        let steps = first - left.get(from).unwrap_or(&0);
        assert!(steps < 1 << 30, "the next step of {from} is missing");
        assert_eq!(digests[to], digest(streamed(first).take(67 * steps as usize)), "{from} to {to}");
    }
    rig.submit(Control::Shadow { ticket, step: ShadowStep::Drop });
    slots.len() as u64
}

fn start_streams(rig: &mut Rig, set: Set, streams: &[(u64, u64)], left: u64) {
    rig.push(&streams.iter().flat_map(|&(from, to)| set.tell(from, &Stream { to, left })).collect::<Vec<_>>());
    rig.until("the starts", |rig| rig.acknowledged() == rig.pushed);
}

#[test]
fn a_shadow_amid_traffic_has_each_message_once_and_in_order() {
    const ENDLESS: u64 = 1 << 40;
    // Between two workers in both directions, and within one.
    let streams: Vec<_> = (0..70).map(|at| (at, 400 + at)).chain([(300, 100), (301, 101), (80, 180)]).collect();
    // Small rings, and room for all that waits for them.
    for mut rig in rigs_with(CpuDeviceConfig { ring_slots: 32, ..CpuDeviceConfig::DEFAULT }) {
        let set = rig.deploy("test.scribe", KeySpace::Dense { count: 600 }, 2, 300);
        start_streams(&mut rig, set, &streams, ENDLESS);
        // The device stands while a shadow is checked, so that its backlog stays small.
        assert!(rig.shadow(1, set) && rig.shadow(2, set) && rig.shadow(3, set));
        rig.submit(Control::Pause);
        for ticket in 1..=3 {
            assert!(check_streams(&mut rig, ticket, set, &streams, ENDLESS) >= streams.len() as u64);
        }
    }
}

#[test]
fn a_shadow_has_a_backlog_that_is_held_for_a_route() {
    let (streams, left) = (Vec::from_iter((0..500).map(|at| (at, 500 + at))), 16);
    for mut rig in rigs_with(CpuDeviceConfig::DEFAULT) {
        let set = rig.deploy("test.scribe", KeySpace::Dense { count: 1_000 }, 2, 500);
        rig.submit(Control::Route { shard: set.shard(1), target: RouteTarget::Hold });
        rig.commit_routes();
        start_streams(&mut rig, set, &streams, left);
        rig.counts("the backlog", |total| total.handled == 500 * left);
        assert!(rig.shadow(1, set));
        assert_eq!(check_streams(&mut rig, 1, set, &streams, left), 500 * left * STREAM_SLOTS);
        let worker = rig.device.ingress_worker(&set.tell(500, &Wake {})[0]);
        rig.submit(Control::Route { shard: set.shard(1), target: RouteTarget::Worker(worker) });
        rig.commit_routes();
        rig.counts("its release", |total| total.in_flight() == 0);
        assert_eq!(rig.digests(set)[&999], digest(streamed(left)));
    }
}

#[test]
fn a_halt_waits_for_a_broadcast_and_for_the_egress() {
    let keys: Vec<u64> = (0..5_000).collect();
    for mut rig in rigs() {
        let set = rig.deploy("test.tally", KeySpace::Dense { count: 5_000 }, 1, 5_000);
        rig.run(&set.tell_each(&keys, &Mark { number: 1 }), 5_000);
        // Its publishes fill the egress, so the broadcast cannot end before the host takes them.
        rig.drains = false;
        rig.push(&set.broadcast(&Report {}));
        rig.until("the first copies", |rig| rig.device.total().egress_out > 0);
        rig.drains = true;
        assert!(rig.step(1, ShadowStep::Halt));
        assert_eq!(rig.published().len(), keys.len());
        assert!(rig.copy_and_proceed(1, set));
        assert!(!rig.step(2, ShadowStep::Copy), "there is no halt");
    }
}

#[test]
fn a_gpu_makes_no_shadow_without_room_and_gives_one_up_for_its_actors() {
    for (kind, mut rig) in rigs().enumerate() {
        let is_gpu = kind == 2;
        // Records of 64 bytes: a third of the arena, and then half of it.
        let set = rig.deploy("test.tally", KeySpace::Dense { count: every_device::ARENA_BYTES / 192 }, 1, u32::MAX);
        rig.run(&set.tell(7, &Mark { number: 1 }), 1);
        assert!(rig.shadow(1, set));
        assert_eq!(Vec::from_iter(digests_of(&rig.read_shard(1, set.shard(0)))), [(7, 1)]);
        rig.deploy("test.scribe", KeySpace::Dense { count: every_device::ARENA_BYTES / 128 }, 1, u32::MAX);
        assert_eq!(rig.read(1, Some(set.shard(0))).is_none(), is_gpu);
        assert_eq!(rig.shadow(2, set), !is_gpu);
        rig.run(&set.tell(7, &Mark { number: 2 }), 1);
        assert_eq!(rig.digests(set)[&7], digest([1, 2]));
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_shadows_are_consistent_on_one_and_two_gpus() {
    let tests = [
        "a_shadow_has_what_a_capture_has_and_does_not_change_with_its_actors",
        "a_shadow_amid_traffic_has_each_message_once_and_in_order",
        "a_shadow_has_a_backlog_that_is_held_for_a_route",
        "a_halt_waits_for_a_broadcast_and_for_the_egress",
        "a_gpu_makes_no_shadow_without_room_and_gives_one_up_for_its_actors",
    ];
    for gpus in [1, 2] {
        emulated::run(gpus, module_path!(), &tests);
    }
}
