//! Bulk messages and large states: every kind of device gives the same results and counts (C3, C4, C5, C7, C9).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::limits::BULK_BYTES_MAX;
use ringfleet_abi::operation::OPERATION_INSPECT;
use ringfleet_abi::slots::{join, slots_for_payload};
use ringfleet_abi::{
    ActorId, Control, DeadReason, Envelope, Epoch, Flags, RestartMode, RouteTarget, SessionId, SetId, ShadowStep,
    Verdict, WorkerIndex,
};
use ringfleet_actor::{AnyMessage, Message, TypeDescriptor};
use ringfleet_actors::parcel::{Fetch, Label, Load, Parcel, Ship, WORDS, folded, labelled, load, shipped};
use ringfleet_env::Clock;
use ringfleet_gpu::{CpuDevice, CpuDeviceConfig, Device, SteppedDevice};

use super::actors::{Mark, Tally};
use super::hand_back::{return_and_repeat, skip_and_repeat};
use super::rig::{Rig, Set};
use super::{EIGHT, messages, verdicts};
use crate::{emulated, every_device};

const FULL: u32 = WORDS as u32;

fn types() -> Vec<&'static TypeDescriptor> {
    ringfleet_actor::types![Parcel, Tally]
}

#[test]
#[ignore = "entry point of child processes"]
fn as_a_started_process() {
    every_device::serve_if_started(&types());
}

fn rigs() -> impl Iterator<Item = Rig> {
    let devices = every_device::start(module_path!(), &types(), CpuDeviceConfig::DEFAULT);
    devices.into_iter().map(|device| Rig::with_types(device, types()))
}

/// Slots that a `Ship` sends its target for each number.
fn sent(used: u32) -> u64 {
    1 + load(1, used).with_payload(slots_for_payload) as u64
}

/// A client's tell.
fn slots_of(set: Set, key: u64, payload: &[u8]) -> Vec<Envelope> {
    let (from, to) = (ActorId::client(SessionId(7), 0), ActorId::new(set.id, key));
    Envelope::new(from, to, Load::KIND, Flags::NONE, &[]).expect("empty").split(payload).collect()
}

fn load_in(message: &[Envelope]) -> Load {
    Load::from_payload(join(message, &mut vec![0; BULK_BYTES_MAX]).expect("whole")).expect("a load")
}

#[test]
fn bulk_messages_keep_their_order_and_contents_on_every_path() {
    for mut rig in rigs() {
        let set = rig.deploy("parcel", EIGHT, 2, 8);
        let mut expected: BTreeMap<u64, u64> = (0..8).map(|key| (key, 0)).collect();
        let mut ship = |pairs: &[(u64, u64)], left: u32, used: u32| {
            for (_, to) in pairs {
                expected.insert(*to, shipped(expected[to], (1..=left).rev(), used));
            }
            pairs.iter().flat_map(|&(from, to)| set.tell(from, &Ship { to, left, used })).collect::<Vec<_>>()
        };
        // Within a worker, and in both directions between two. On a GPU the last two are cut by a ring, and longer than one.
        for (left, used) in [(3, 0), (3, 118), (4, 3_001), (3, FULL)] {
            let ships = ship(&[(0, 1), (2, 4), (5, 3)], left, used);
            assert_eq!(rig.run(&ships, 3 * u64::from(left) * (1 + sent(used))), []);
        }
        rig.reload(set);

        // Out to the host, from both workers, and in again.
        rig.submit(Control::Route { shard: set.shard(1), target: RouteTarget::Egress });
        rig.commit_routes();
        for used in [300, FULL] {
            let out = rig.run(&ship(&[(0, 6), (5, 7)], 1, used), 2);
            rig.run(&out, 2 * sent(used));
        }

        // Held for a route, and sent on.
        rig.submit(Control::Route { shard: set.shard(1), target: RouteTarget::Hold });
        rig.commit_routes();
        rig.push(&ship(&[(2, 4)], 3, FULL));
        rig.counts("held slots", |total| total.spill_now == 3 * sent(FULL));
        let worker = rig.device.ingress_worker(&set.tell(4, &Fetch {})[0]);
        rig.submit(Control::Route { shard: set.shard(1), target: RouteTarget::Worker(worker) });
        rig.commit_routes();
        rig.counts("their release", |total| total.in_flight() == 0);

        assert_eq!(rig.digests(set), expected);
        let total = rig.device.total();
        assert_eq!((total.dead_total(), total.bulk_in), (0, 3 * 13 + 4 + 3));
    }
}

#[test]
fn unread_bulk_messages_go_back_whole() {
    for mut rig in rigs() {
        let (set, mut digests) = (rig.deploy("parcel", EIGHT, 2, 8), [0; 2]);
        for used in [300, FULL] {
            let told = load(used, used);
            let slots = told.with_payload(|bytes| slots_of(set, 6, bytes)).repeat(2);
            for ahead in [0, 3, slots.len() / 2 + 9, slots.len()] {
                assert!(skip_and_repeat(&mut rig, &slots, ahead) >= slots.len() - ahead);
                digests[0] = folded(folded(digests[0], &told), &told);
            }
            let ships = [(0, 1), (2, 4), (5, 3)].map(|(from, to)| set.tell(from, &Ship { to, left: 3, used })).concat();
            let round = 3 * (sent(used) + 1);
            assert_eq!(return_and_repeat(&mut rig, set, &ships, 3 * round, true) as u64, round);
            return_and_repeat(&mut rig, set, &ships, 3 * round, false);
            digests[1] = shipped(digests[1], [3, 2, 1, 3, 2, 1], used);
        }
        let found = rig.digests(set);
        assert_eq!([6, 1, 4, 3].map(|key| found[&key]), [0, 1, 1, 1].map(|at| digests[at]));
        assert_eq!(rig.device.total().dead_total(), 0);
    }
}

#[test]
fn a_clients_bulk_message_is_handled_answered_and_rejected_as_a_whole() {
    for mut rig in rigs() {
        let set = rig.deploy("parcel", EIGHT, 2, 8);
        let mut digest = 0;
        for used in [FULL, 5, 9_000] {
            let (told, label) = (load(used, used), set.tell(1, &Label { number: 8 }));
            let slots = [told.with_payload(|bytes| slots_of(set, 1, bytes)), label, set.ask(1, 3, &Fetch {})].concat();
            let reply = rig.run(&slots, slots.len() as u64);
            assert_eq!((reply.len(), reply[0].flags()), (slots.len() - 2, Flags::REPLY));
            assert!(load_in(&reply).words == told.words);
            digest = labelled(folded(digest, &told), 8);
        }
        let (state, _) = rig.operate(set, 1, OPERATION_INSPECT);
        assert_eq!((&state[..3], state.len() * 8), (&[digest, 3, 9_000][..], size_of::<Parcel>()));

        // Of a size that no handler takes, both in a batch and gathered; for a lane type; and for no actor.
        let tallies = rig.deploy("test.tally", EIGHT, 1, 8);
        let bad = [(set, 1, 600), (set, 1, BULK_BYTES_MAX), (tallies, 0, 40_000), (set, 8, 65_544)];
        for (to, key, bytes) in bad {
            let (base, dead) = (rig.pushed, rig.device.total().dead_total());
            let slots = slots_of(to, key, &vec![1; bytes]);
            let position = rig.device.ingress_done(rig.device.ingress_worker(&slots[0]));
            assert_eq!(verdicts(&rig.run(&slots, 0), position), [(Verdict::BadMessage, 0)], "{bytes} bytes");
            assert_eq!(rig.device.total().dead_total() - dead, rig.pushed - base);
        }
        assert_eq!(rig.digests(set), [(1, digest)].into());

        // A fault leaves zeroes, however far the loop had come.
        rig.run(&set.tell(1, &Ship { to: 0, left: 1, used: FULL + 1 }), 0);
        let (state, report) = rig.operate(set, 1, OPERATION_INSPECT);
        assert!(report.failed == 1 && state.iter().all(|word| *word == 0));
    }
}

#[test]
fn a_shadow_has_each_bulk_message_whole_or_handled() {
    let (first, streams) = (24, [(0, 1), (2, 4), (5, 3)]);
    let expected: Vec<u64> =
        (1..=first).rev().scan(0, |it, n| Some(std::mem::replace(it, shipped(*it, [n], FULL)))).collect();
    let last = shipped(expected[first as usize - 1], [1], FULL);
    for mut rig in rigs() {
        let set = rig.deploy("parcel", EIGHT, 2, 8);
        rig.push(&streams.map(|(from, to)| set.tell(from, &Ship { to, left: first, used: FULL })).concat());
        rig.until("the first steps", |rig| rig.acknowledged() == 3);
        for ticket in 1.. {
            assert!(rig.shadow(ticket, set));
            let mut digests = BTreeMap::<u64, u64>::new();
            for shard in [0, 1].map(|index| rig.read_shard(ticket, set.shard(index))) {
                digests.extend(
                    shard.actors().map(|(it, state)| (it.key, bytemuck::pod_read_unaligned::<u64>(&state[..8]))),
                );
            }
            let bytes = rig.read(ticket, None).expect("it is kept");
            let slots: Vec<Envelope> = bytes.bytes().chunks(64).map(bytemuck::pod_read_unaligned).collect();
            let mut left = BTreeMap::new();
            for message in messages(&slots) {
                let digest = digests.entry(message[0].to_key).or_default();
                if let Some(ship) = Ship::from_slots(message) {
                    left.insert(ship.to, ship.left);
                } else if let Some(label) = Label::from_slots(message) {
                    *digest = labelled(*digest, label.number);
                } else {
                    *digest = folded(*digest, &load_in(message));
                }
            }
            for (_, to) in streams {
                let wanted = left.get(&to).map_or(last, |left| expected[(first - left) as usize]);
                assert_eq!(digests[&to], wanted, "shadow {ticket}, actor {to}");
            }
            rig.submit(Control::Shadow { ticket, step: ShadowStep::Drop });
            if slots.is_empty() {
                break;
            }
        }
        rig.counts("the end", |total| total.in_flight() == 0);
        assert_eq!(rig.device.total().dead_total(), 0);
    }
}

#[test]
fn shedding_drops_whole_bulk_messages() {
    // More than a GPU's spill, of which nothing is shed.
    let (senders, left) = ([0, 1, 2, 3], 24);
    for mut rig in rigs() {
        let set = rig.deploy("parcel", EIGHT, 2, 8);
        rig.submit(Control::Route { shard: set.shard(1), target: RouteTarget::Egress });
        rig.commit_routes();
        rig.drains = false;
        rig.push(&set.tell_each(&senders, &Ship { to: 4, left, used: FULL }));
        rig.counts("the backlog", |total| total.handled == 4 * u64::from(left));
        rig.submit(Control::Shed { set: set.id });
        rig.counts("shedding", |total| total.dead_total() != 0);
        rig.drains = true;
        rig.counts("the rest", |total| total.in_flight() == 0);
        let (out, dropped) = (rig.egress(), rig.device.total().dead[DeadReason::Overloaded as usize]);
        assert_eq!(out.len() as u64 + dropped, 4 * u64::from(left) * sent(FULL));
        let mut before = [u64::MAX; 4];
        for message in messages(&out).filter(|message| message[0].is_bulk()) {
            let got = load_in(message);
            assert!(got.words == load(got.number as u32, FULL).words);
            assert!(std::mem::replace(&mut before[message[0].from_key as usize], got.number) > got.number, "C3");
        }
    }
}

/// Goes on by its second number whenever it is read.
#[derive(Debug, Default)]
struct TickingClock(AtomicU64, AtomicU64);

impl Clock for TickingClock {
    fn monotonic_ns(&self) -> u64 {
        self.0.fetch_add(self.1.load(Relaxed), Relaxed)
    }

    fn wall_ms(&self) -> u64 {
        1_000
    }
}

#[test]
fn a_cpu_worker_ends_its_round_behind_a_slow_wide_handler_and_turns_to_another_ring() {
    let (clock, worker) = (Arc::new(TickingClock::default()), WorkerIndex(0));
    let config = CpuDeviceConfig { workers: 1, ..CpuDeviceConfig::DEFAULT };
    let mut device = CpuDevice::stepped(&config, &types(), clock.clone()).expect("a device");
    let [parcels, tallies] = [0, 1].map(|index| {
        let (set, tag) =
            (Set { id: SetId(index + 1), keys: EIGHT, shards: 1 }, fnv1a32(types()[index as usize].name.as_bytes()));
        let (shard, type_index, restart) = (set.shard(0), Some(index), RestartMode::Stop);
        for control in [
            Control::AddSet { set: set.id, tag, type_index, keys: EIGHT, shards: 1, actors_per_shard: 8, restart },
            Control::Assign { shard, epoch: Epoch(1), worker },
            Control::Route { shard, target: RouteTarget::Worker(worker) },
            Control::RouteCommit { version: set.id.0.into() },
            Control::Lease { deadline_ns: u64::MAX },
        ] {
            device.submit(control).expect("room");
        }
        assert!(device.settle(20));
        set
    });
    let handled = |device: &SteppedDevice, set: Set| device.handled_by_set().get(&set.id).copied().unwrap_or(0);
    device.push_ingress(&parcels.tell_each(&[1; 10], &Label { number: 1 }));
    device.step(worker);
    assert_eq!(handled(&device, parcels), 10, "fast handlers share a round");

    // Each takes 3 ms from now on, and the worker's own ring never runs empty.
    clock.1.store(3_000_000, Relaxed);
    device.push_ingress(&parcels.tell(0, &Ship { to: 1, left: 1_000, used: 1 }));
    for round in 1..=5 {
        device.step(worker);
        assert_eq!(handled(&device, parcels), 10 + round);
    }
    device.push_ingress(&tallies.tell(0, &Mark { number: 1 }));
    device.step(worker);
    assert_eq!((handled(&device, tallies), handled(&device, parcels)), (1, 16));
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_bulk_messages_conform_on_one_and_two_gpus() {
    let tests = [
        "bulk_messages_keep_their_order_and_contents_on_every_path",
        "a_clients_bulk_message_is_handled_answered_and_rejected_as_a_whole",
        "unread_bulk_messages_go_back_whole",
        "a_shadow_has_each_bulk_message_whole_or_handled",
        "shedding_drops_whole_bulk_messages",
    ];
    for gpus in [1, 2] {
        emulated::run(gpus, module_path!(), &tests);
    }
}
