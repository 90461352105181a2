//! What a large cluster asks of a device: more sets than a worker caches, the largest set, and the rings of a group of eight GPUs.

use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::limits::SET_SHARDS_MAX;
use ringfleet_abi::{Epoch, RestartMode, SetId, WorkerIndex};
use ringfleet_env::SystemClock;
use ringfleet_gpu::cuda::look::look;
use ringfleet_gpu::process::{GpuConfig, GroupPlace, ProcessDevice, Wanted};

use super::rig::Set;
use super::*;
use crate::common::processes::launch;

const PARENT: &str = "on_gpu::conformance";
const TALLY: u16 = 0;
const SCRIBE: u16 = 1;

fn add(rig: &mut Rig, id: u16, name: &str, type_index: Option<u16>, count: u64, shards: u16) -> Set {
    let (set, tag, keys) = (SetId(id), fnv1a32(name.as_bytes()), KeySpace::Dense { count });
    let restart = RestartMode::Stop;
    rig.submit(Control::AddSet { set, tag, type_index, keys, shards, actors_per_shard: 1, restart });
    Set { id: set, keys, shards }
}

/// `peer` is the worker's number in its group.
fn place(rig: &mut Rig, set: Set, index: u16, worker: u16, peer: u16) {
    let shard = set.shard(index);
    rig.submit(Control::Assign { shard, epoch: Epoch(1), worker: WorkerIndex(worker) });
    rig.submit(Control::Route { shard, target: RouteTarget::Worker(WorkerIndex(peer)) });
}

fn await_assignments(rig: &mut Rig, count: usize) {
    let is_assigned = |status: &&Status| matches!(status, Status::Assigned { .. });
    rig.until("assignments", |rig| rig.statuses.iter().filter(is_assigned).count() == count);
    rig.commit_routes();
}

#[test]
fn actors_reach_sets_that_their_worker_has_no_room_to_cache() {
    for mut rig in rigs() {
        let last = rig.device.workers() - 1;
        let senders = (1..=48).map(|id| add(&mut rig, id, &format!("sender-{id}"), Some(SCRIBE), 1, 1));
        let senders: Vec<Set> = senders.collect();
        for id in 49..=509 {
            add(&mut rig, id, &format!("elsewhere-{id}"), None, 1, 1);
        }
        // The table is full with these three, whose ids collide with those of senders.
        let scribes = add(&mut rig, 513, "test.scribe", Some(SCRIBE), 1, 1);
        let wide = add(&mut rig, 1030, "test.wide", None, SET_SHARDS_MAX.into(), SET_SHARDS_MAX);
        let tallies = add(&mut rig, 1540, "test.tally", Some(TALLY), 1, 1);
        senders.iter().for_each(|&set| place(&mut rig, set, 0, 0, 0));
        [scribes, tallies].into_iter().for_each(|set| place(&mut rig, set, 0, last, last));
        rig.submit(Control::Route { shard: wide.shard(SET_SHARDS_MAX - 1), target: RouteTarget::Egress });
        await_assignments(&mut rig, 50);

        rig.run(&[scribes, tallies].map(|set| set.tell(0, &Mark { number: 9 })).concat(), 2);
        let shouts: Vec<_> = senders.iter().flat_map(|set| set.tell(0, &Shout { to: 0 })).collect();
        let dead = |rig: &Rig, reason: DeadReason| rig.device.total().dead[reason as usize];
        for shout in shouts {
            let handled = rig.device.total().handled;
            rig.push(&[shout]);
            rig.counts("a shout", |total| total.handled > handled && total.in_flight() == 0);
        }
        let folded = |each: &[u64]| digest([9].into_iter().chain(each.repeat(48)));
        assert_eq!((rig.digests(scribes)[&0], rig.digests(tallies)[&0]), (folded(&[1, 2, 7, 3]), folded(&[4])), "C3");
        assert_eq!(rig.device.total().dead_total(), 0);

        // The fan-out of a broadcast to the largest set is known, too.
        let out = rig.run(&senders[0].tell(0, &Flag { on: false }), 0);
        assert_eq!(out[0].as_verdict().map(|(_, body)| body.fault), Some(Fault::TooManySends.code()));

        // A set that exists elsewhere is told apart from one that does not exist.
        rig.push(&[wide, Set { id: SetId(1025), ..wide }].map(|set| set.tell(0, &Mark { number: 1 })).concat());
        rig.counts("two dead letters", |total| total.dead_total() == 3);
        assert_eq!([DeadReason::NotResident, DeadReason::NoSuchSet].map(|reason| dead(&rig, reason)), [1, 1]);
    }
}

/// The last GPU of eight, with the others absent. With 132 multiprocessors a worker has 1,049 rings: more than threads, and than 10 bits hold.
#[test]
#[ignore = "needs a GPU"]
fn every_multiprocessor_of_a_gpu_works_in_a_group_of_eight() {
    let gpu = &look().gpus[0];
    let geometry = ringfleet_kernels::Geometry::for_group(gpu.multiprocessors, 8).for_capability(gpu.capability);
    let workers = geometry.workers as u16;
    let returns_to = Some(GroupPlace { member: 7, members: 8, workers });
    let wanted = Wanted::Gpu(GpuConfig { arena_bytes: Some(64 << 20), returns_to, ..GpuConfig::DEFAULT });
    let mut launch = launch(PARENT, "0", Duration::from_secs(90));
    launch.env.push(("CUDA_MODULE_LOADING".into(), "EAGER".into()));
    let device = ProcessDevice::start(launch, &wanted, &types(), Arc::new(SystemClock)).expect("a device");
    let mut rig = Rig::new(Box::new(device));
    let (each, left) = (64, 2);
    let set = add(&mut rig, 1, "test.scribe", Some(SCRIBE), u64::from(workers) * each, workers);
    (0..workers).for_each(|worker| place(&mut rig, set, worker, worker, 7 * workers + worker));
    await_assignments(&mut rig, workers.into());

    // Each worker's actors stream to the next worker's, more at once than the ring between the two holds.
    let keys = u64::from(workers) * each;
    let streams: Vec<_> = (0..keys).flat_map(|key| set.tell(key, &Stream { to: (key + each) % keys, left })).collect();
    rig.run(&streams, keys * left * (STREAM_SLOTS + 1));
    let total = rig.device.total();
    assert!(total.spilled > 0 && total.dead_total() == 0, "{total:?}");
    assert!((0..workers).all(|worker| rig.device.counters(WorkerIndex(worker)).handled > 0));
    // One message to each worker takes the path of a lone warp, and its reply the ring with the highest number.
    let firsts: Vec<u64> = (0..keys).step_by(each as usize).collect();
    let asks: Vec<_> = firsts.iter().flat_map(|&key| set.ask(key, 1, &Wait {})).collect();
    rig.run(&asks, firsts.len() as u64);
    let out = rig.run(&set.tell_each(&firsts, &Wake {}), firsts.len() as u64);
    let replies = out.iter().filter(|slot| slot.kind == Note::KIND && !slot.is_continuation());
    let digests: Vec<u64> = replies.map(|slot| bytemuck::pod_read_unaligned(&slot.payload[..8])).collect();
    assert_eq!(digests, vec![digest(streamed(left)); firsts.len()], "C3");
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_gpu_knows_512_sets() {
    emulated::run(1, module_path!(), &["actors_reach_sets_that_their_worker_has_no_room_to_cache"]);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_group_of_eight_h200_has_1048_workers() {
    // The start check would only reach its deadline with so many emulated workers.
    let variables = [("RINGFLEET_GPU_START_CHECK", "off")];
    emulated::run_with(
        1,
        132,
        &variables,
        module_path!(),
        &["every_multiprocessor_of_a_gpu_works_in_a_group_of_eight"],
    );
}
