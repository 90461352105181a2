//! Hashed shards grow and shrink with their actors, refuse only what has no room, and lose their idle actors (C3, C5, C6, C7, C9).

use ringfleet_abi::{Epoch, Hlc, SetId, TransferError};
use ringfleet_actor::AnyBehaviour;
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::image::{Actor, Builder, Image, Schema};

use super::rig::Set;
use super::*;

const UNLIMITED: u32 = u32::MAX;
const HOUR_MS: u64 = 3_600_000;
/// More than a shard with a few actors takes on any device.
const SMALL_SHARD_BYTES: u64 = 32 << 10;

fn mark(number: u64) -> Mark {
    Mark { number }
}

/// With the two that have no place in a GPU's table.
fn keys(count: u64) -> Vec<u64> {
    (0..count - 2).chain([u64::MAX - 1, u64::MAX]).collect()
}

fn rigs() -> impl Iterator<Item = Rig> {
    rigs_with(CpuDeviceConfig::DEFAULT)
}

fn configure(rig: &mut Rig, set: Set, expire_after_ms: u64, is_recovering: bool) {
    rig.submit(Control::Configure { set: set.id, expire_after_ms, is_recovering, is_copied: false });
    rig.commit_routes();
}

/// Pushes messages that may be refused, and returns the verdicts.
fn offer(rig: &mut Rig, slots: &[Envelope]) -> Vec<Envelope> {
    rig.push_until(slots, "the messages", |total| total.in_flight() == 0);
    rig.egress()
}

#[test]
fn a_shard_grows_under_messages_and_broadcasts_and_moves_to_any_device() {
    let keys = keys(6_000);
    // Each broadcast reaches the actors before it, while the table changes for those behind it.
    let chunks = || keys.chunks(1_500).zip(0_u64..);
    let told = |(chunk, at): (&[u64], u64)| {
        let expected = digest([1, 2].into_iter().chain(10 + at..14));
        chunk.iter().map(|&key| (key, expected)).collect::<Vec<_>>()
    };
    let (expected, mut image): (BTreeMap<u64, u64>, _) = (chunks().flat_map(told).collect(), None);
    for mut rig in rigs() {
        let set = rig.deploy("test.tally", KeySpace::Hashed, 1, UNLIMITED);
        rig.counts("an empty shard", |total| total.actor_bytes_now < SMALL_SHARD_BYTES);
        let step = |(chunk, at): (&[u64], u64)| {
            [set.tell_each(chunk, &mark(1)), set.tell_each(chunk, &mark(2)), set.broadcast(&mark(10 + at))].concat()
        };
        let copies = 1_500 * (1 + 2 + 3 + 4);
        assert_eq!(rig.run(&chunks().flat_map(step).collect::<Vec<_>>(), 2 * 6_000 + 4 + copies), []);
        assert!(rig.digests(set) == expected);
        rig.counts("memory in proportion", |total| (6_000 * 64..6_000 * 400).contains(&total.actor_bytes_now));

        // Into a new shard, from the device before this one.
        let (own, shard, worker) =
            (rig.capture(set.shard(0)), set.shard(0), rig.device.ingress_worker(&set.tell(0, &mark(0))[0]));
        let (moved, epoch) = (image.replace(own.clone()).unwrap_or(own), Epoch(2));
        rig.submit(Control::Release { shard, epoch: Epoch(1) });
        rig.until("the release", |rig| rig.statuses.contains(&Status::Released { shard, epoch: Epoch(1) }));
        rig.counts("its memory", |total| total.actor_bytes_now == 0);
        rig.submit(Control::Assign { shard, epoch, worker });
        rig.until("the assignment", |rig| rig.statuses.contains(&Status::Assigned { shard, epoch, worker }));
        rig.epoch = epoch;
        rig.restore(shard, &moved);
        assert!(rig.digests(set) == expected);
        rig.run(&set.tell_each(&(10_000..20_000).collect::<Vec<_>>(), &mark(1)), 10_000);
        rig.counts("all actors", |total| (total.actors_now, total.dead_total(), total.refused) == (16_000, 0, 0));
    }
}

#[test]
fn messages_between_actors_wait_for_room_and_keep_their_order() {
    let (targets, left) = (1_000..1_600, 3);
    for mut rig in rigs() {
        let set = rig.deploy("test.scribe", KeySpace::Hashed, 2, UNLIMITED);
        let streams: Vec<_> = targets.clone().flat_map(|to| set.tell(to % 8, &Stream { to, left })).collect();
        assert_eq!(rig.run(&streams, 600 * left * (1 + STREAM_SLOTS)), []);
        let expected = (0..8).map(|key| (key, 0)).chain(targets.clone().map(|to| (to, digest(streamed(left)))));
        assert!(rig.digests(set) == expected.collect::<BTreeMap<_, _>>());
    }
}

#[test]
fn a_shard_at_its_limit_refuses_new_keys_alone_unless_it_recovers() {
    for mut rig in rigs() {
        let set = rig.deploy("test.tally", KeySpace::Hashed, 1, 100);
        rig.run(&set.tell_each(&keys(100), &mark(1)), 100);
        let base = rig.pushed;
        let out = rig.run(&set.tell_each(&[500, 7, 501, 500, 7], &mark(2)), 2);
        assert_eq!(verdicts(&out, base), [0, 2, 3].map(|at| (Verdict::ShardFull, at)));
        rig.counts("dead letters", |total| (total.dead[DeadReason::ShardFull as usize], total.refused) == (3, 0));
        assert_eq!(rig.digests(set)[&7], digest([1, 2, 2]));

        configure(&mut rig, set, 0, true);
        assert_eq!(rig.run(&set.tell_each(&(1_000..2_000).collect::<Vec<_>>(), &mark(1)), 1_000), []);
    }
}

#[test]
fn a_full_device_refuses_new_keys_holds_a_recovery_back_and_takes_them_when_memory_is_freed() {
    const ROOM_BYTES: u64 = 256 << 10;
    let keys: Vec<u64> = (0..12_000).collect();
    for mut rig in rigs() {
        // It leaves that much of a GPU's arena, and takes nothing on a CPU.
        let ballast = KeySpace::Dense { count: (every_device::ARENA_BYTES - ROOM_BYTES) / 64 };
        let ballast = rig.deploy("test.tally", ballast, 1, UNLIMITED).shard(0);
        rig.submit(Control::ActorMemory { bytes: ROOM_BYTES, restore_bytes: ROOM_BYTES });
        let set = rig.deploy("test.scribe", KeySpace::Hashed, 1, UNLIMITED);
        let refused = verdicts(&offer(&mut rig, &set.tell_each(&keys, &mark(1))), 0);
        assert!(refused.iter().all(|(verdict, _)| *verdict == Verdict::ShardFull), "{:?}", refused.first());
        let kept: Vec<u64> = rig.digests(set).into_keys().collect();
        // On a GPU: three quarters of 2,048 places, the largest table that fits beside the one before it, and up to a batch more.
        assert!((1_536..8_000).contains(&kept.len()), "{} actors", kept.len());
        assert_eq!(kept.len() + refused.len(), keys.len());
        assert!(refused.iter().all(|(_, key)| kept.binary_search(key).is_err()));
        rig.reload(set);
        assert_eq!(rig.run(&set.tell_each(&kept, &mark(2)), kept.len() as u64), []);

        // The journal waits in order, and the host hears of a message that was dropped.
        configure(&mut rig, set, 0, true);
        let (base, new, old) = (rig.pushed, refused[0].1, kept[0]);
        let blob = |key| set.tell(key, &Blob { words: [9; 64] });
        let behind = [blob(old), set.broadcast(&note(3)), set.operation(old, OPERATION_INSPECT)].concat();
        let (refusals, out) =
            ([0, 16, 32, 34].map(|at| (Verdict::Busy, at)), rig.run(&[blob(new), behind].concat(), 0));
        assert_eq!(verdicts(&out, base), refusals);
        rig.counts("35 refused slots", |total| total.refused == 35);
        // A gate marker behind a broadcast does not open the gate before it.
        let (base, marker) = (rig.pushed, vec![Envelope::gate_marker(set.shard(0))]);
        let slots = [set.broadcast(&note(3)), marker, set.broadcast(&note(4))].concat();
        assert_eq!(verdicts(&rig.run(&slots, 2 * (1 + kept.len() as u64)), base), [(Verdict::Busy, 0)]);
        let of_actor = mark(3).to_envelope(ActorId::new(set.id, old), ActorId::new(set.id, new), Flags::NONE);
        let out = rig.run(&[of_actor], 0);
        let notices: Vec<_> = out.iter().map(|it| (it.as_verdict().map(|it| it.0), it.to(), it.from().set)).collect();
        assert_eq!(notices, [(Some(Verdict::ShardFull), ActorId::new(SetId::CLIENT, 0), set.id)]);
        configure(&mut rig, set, 0, false);

        // An image that is too large is refused, and kept.
        let (shard, epoch) = (set.shard(0), rig.epoch);
        let own = rig.capture(shard);
        let large = grown(&own, set, &keys);
        rig.device.images().put(shard, large.clone());
        rig.submit(Control::Restore { shard, epoch, digest: large.digest() });
        let failed = Status::TransferFailed { shard, epoch, why: TransferError::NoRoom };
        rig.until("the refusal", |rig| rig.statuses.contains(&failed));
        rig.restore(shard, &own);
        assert_eq!(offer(&mut rig, &set.tell(new, &mark(1))).len(), 1);

        let handled = rig.device.total().handled;
        rig.submit(Control::Release { shard: ballast, epoch });
        rig.submit(Control::ActorMemory { bytes: every_device::ARENA_BYTES, restore_bytes: every_device::ARENA_BYTES });
        rig.until("room", |rig| offer(rig, &set.tell(new, &mark(1))).is_empty());
        // A GPU acknowledges a message before the copy of its counters shows it.
        rig.counts("the new actor's message", |total| total.handled == handled + 1);
        assert_eq!(rig.run(&set.tell_each(&keys, &mark(1)), 12_000), []);
    }
}

/// An image of the only shard of a set of scribes, in which each key has the first actor of `own`.
fn grown(own: &Image, set: Set, keys: &[u64]) -> Image {
    let (contents, ty) = (own.clone().read().expect("whole"), Scribe::TYPE_DESCRIPTOR);
    let (actor, state) = contents.actor(0);
    let tag = ringfleet_abi::hash::fnv1a32(ty.name.as_bytes());
    let mut image = Builder::new(Schema::new(tag, set.keys, 1, set.shard(0).index, ty.layout_hash, ty.state_bytes));
    keys.iter().for_each(|&key| image.push(Actor { key, ..actor }, state));
    image.finish(&[])
}

#[test]
fn idle_actors_expire_by_the_timestamps_in_their_image_and_their_memory_is_returned() {
    let dense = (KeySpace::Dense { count: 20_000 }, (0..20_000).step_by(4).collect());
    for (space, keys) in [(KeySpace::Hashed, keys(5_000)), dense] {
        let (busy, failed, timed, last) = (keys[10], keys[11], keys[12], keys[keys.len() - 1]);
        for mut rig in rigs() {
            let set = rig.deploy("test.tally", space, 1, UNLIMITED);
            let more = [set.tell(failed, &Divide { by: 0 }), set.tell(timed, &Later { delay_ms: HOUR_MS as u32 })];
            rig.run(&[set.tell_each(&keys, &mark(1)), more.concat()].concat(), 5_001);
            let earlier = Hlc::from_wall_ms(SystemClock.wall_ms() - 2 * HOUR_MS);
            let image = rig.capture(set.shard(0)).with_stamps_up_to(earlier);
            rig.restore(set.shard(0), &image);
            rig.run(&set.tell(busy, &mark(2)), 1);

            configure(&mut rig, set, HOUR_MS, false);
            rig.counts("the expiry", |total| (total.expired, total.actors_now) == (4_999, 1));
            rig.until("the set's count", |rig| rig.device.actors_by_set().get(&set.id) == Some(&1));
            if space == KeySpace::Hashed {
                rig.counts("the memory", |total| total.actor_bytes_now < SMALL_SHARD_BYTES);
            }
            assert_eq!(rig.digests(set), [(busy, digest([1, 2]))].into());

            // They begin anew, and no timer of their former life reaches them.
            rig.run(&set.tell_each(&[failed, timed, last], &mark(5)), 3);
            let image = rig.capture(set.shard(0));
            assert!(image.clone().read().expect("whole").floor() >= earlier.0, "C6");
            rig.restore(set.shard(0), &image.with_timer_delays(|_| 0));
            rig.counts("the old timer", |total| total.dead[DeadReason::ActorGone as usize] == 1);
            assert_eq!(rig.digests(set), [(busy, digest([1, 2])), (failed, 5), (timed, 5), (last, 5)].into());
        }
    }
}

#[test]
fn timers_that_are_due_fire_before_their_actors_expire() {
    let (keys, marked) = (keys(3_000), digest([99]));
    for mut rig in rigs() {
        let set = rig.deploy("test.tally", KeySpace::Hashed, 1, UNLIMITED);
        let timers = set.tell_each(&keys[1..], &Later { delay_ms: HOUR_MS as u32 });
        rig.run(&[set.tell(keys[0], &mark(1)), timers].concat(), 3_000);
        let earlier = Hlc::from_wall_ms(SystemClock.wall_ms() - 2 * HOUR_MS);
        let image = rig.capture(set.shard(0)).with_stamps_up_to(earlier).with_timer_delays(|_| 0);

        // The search is due while the timers wait, and has every chance to come first.
        let budget = |pause_timers| Control::Budget { messages: 1 << 16, timers: 1 << 16, pause_timers };
        rig.submit(budget(true));
        rig.restore(set.shard(0), &image);
        configure(&mut rig, set, HOUR_MS, false);
        rig.commit_routes();
        rig.submit(budget(false));
        rig.counts("the timers", |total| total.in_flight() == 0 && total.expired > 0);
        rig.counts("one idle actor", |total| (total.expired, total.dead_total()) == (1, 0));
        assert!(rig.digests(set) == keys[1..].iter().map(|&key| (key, marked)).collect());
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_shards_grow_fill_and_expire_on_one_and_two_gpus() {
    let tests = [
        "a_shard_grows_under_messages_and_broadcasts_and_moves_to_any_device",
        "messages_between_actors_wait_for_room_and_keep_their_order",
        "a_shard_at_its_limit_refuses_new_keys_alone_unless_it_recovers",
        "a_full_device_refuses_new_keys_holds_a_recovery_back_and_takes_them_when_memory_is_freed",
        "idle_actors_expire_by_the_timestamps_in_their_image_and_their_memory_is_returned",
        "timers_that_are_due_fire_before_their_actors_expire",
    ];
    for gpus in [1, 2] {
        emulated::run(gpus, module_path!(), &tests);
    }
}
