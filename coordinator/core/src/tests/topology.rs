//! What nodes report of their GPUs, and what placement makes of it.

use super::helpers::{Cluster, assert_balanced, both_types, document, join_body, refusal};
use super::helpers::{TYPES, report};
use crate::Residence;
use crate::placement::planner::{Slot, islands, place, releases};
use crate::{CommandBody, Outcome};
use ringfleet_abi::control::GPU_SETS_MAX;
use ringfleet_abi::{SetId, ShardId, ShardIndex};
use ringfleet_control::{DeviceKind, DeviceReport, GpuReport, Keys, LinkReport, RefusalCode, ShardState, TypeReport};
use std::collections::{BTreeMap, BTreeSet};

/// Devices of one GPU each; `links` are pairs of devices with NVLinks between them.
pub fn gpus(workers: &[u16], memory_bytes: u64, links: &[(u16, u16)]) -> Vec<DeviceReport> {
    let device = |(at, workers): (usize, &u16)| {
        let at = at as u16;
        let ends = links.iter().filter_map(|&(a, b)| if a == at { Some(b) } else { (b == at).then_some(a) });
        let links = ends.map(|device| LinkReport { device, gpu: 0, nvlinks: Some(18) }).collect();
        let gpu = GpuReport {
            name: "NVIDIA H200".into(),
            uuid: format!("GPU-{at}"),
            architecture: 90,
            multiprocessors: 132,
            memory_bytes: 141 << 30,
            links,
        };
        DeviceReport { index: at, kind: DeviceKind::Gpu, workers: *workers, memory_bytes, gpus: vec![gpu] }
    };
    workers.iter().enumerate().map(device).collect()
}

fn join(cluster: &mut Cluster, name: &str, devices: Vec<DeviceReport>) -> Outcome {
    join_with(cluster, name, devices, both_types())
}

fn join_with(cluster: &mut Cluster, name: &str, devices: Vec<DeviceReport>, types: Vec<TypeReport>) -> Outcome {
    let mut body = join_body(name, u128::from(cluster.index), &[1], types);
    if let CommandBody::Join { devices: place, .. } = &mut body {
        *place = devices;
    }
    cluster.plain(body)
}

fn small(name: &str, workers: u32) -> ringfleet_control::ActorSet {
    let mut set = document(name, TYPES[0], 8);
    set.spec.workers = Some(workers);
    set
}

/// The devices, by node and index, that a set occupies.
fn occupied(cluster: &Cluster, set: SetId) -> BTreeSet<(u32, u16)> {
    cluster.counts(set).keys().map(|&(node, device, _)| (node, device)).collect()
}

#[test]
fn devices_that_nvlinks_join_are_one_island_over_whatever_others() {
    assert_eq!(islands(&gpus(&[1, 1, 1, 1, 1], 0, &[(3, 1), (0, 3), (2, 4)])), [0, 0, 2, 0, 2]);
    assert_eq!(islands(&gpus(&[1, 1], 0, &[])), [0, 1]);
    let mut reached = gpus(&[1, 1], 0, &[(0, 1)]);
    reached.iter_mut().for_each(|device| device.gpus[0].links[0].nvlinks = Some(0));
    assert_eq!(islands(&reached), [0, 1], "over PCIe");
    reached.iter_mut().for_each(|device| device.gpus[0].links[0].nvlinks = None);
    assert_eq!(islands(&reached), [0, 1], "nobody knows");
}

#[test]
fn a_small_set_spreads_over_nodes_and_islands_and_stays_together_within_one() {
    let with = |links: &[(u16, u16)]| {
        let mut cluster = Cluster::new();
        join(&mut cluster, "n1", gpus(&[4, 4, 4, 4], 0, links));
        join(&mut cluster, "n2", gpus(&[4, 4, 4, 4], 0, links));
        cluster
    };
    let mut apart = with(&[]);
    let set = apart.create(small("a", 4));
    assert_eq!(occupied(&apart, set), BTreeSet::from([(1, 0), (1, 1), (2, 0), (2, 1)]), "without NVLinks");
    let mut joined = with(&[(0, 1), (2, 3)]);
    let set = joined.create(small("a", 4));
    assert_eq!(occupied(&joined, set), BTreeSet::from([(1, 0), (1, 2), (2, 0), (2, 2)]), "each island is opened once");
    let mut one = with(&[(0, 1), (1, 2), (2, 3)]);
    let set = one.create(small("a", 4));
    assert_eq!(occupied(&one, set), BTreeSet::from([(1, 0), (2, 0)]), "in one device of each node");
    assert_balanced(&one.counts(set), 4, 8);
    // What is more than a device has workers goes to its neighbours.
    let set = one.create(small("b", 16));
    assert_balanced(&one.counts(set), 8, 8);
    let mut wide = document("c", TYPES[0], 64);
    wide.spec.workers = None;
    let set = one.create(wide);
    assert_balanced(&one.counts(set), 32, 64);
    // Scaling down keeps what is together.
    let mut set = small("d", 8);
    set.spec.shards = 32;
    let set = one.create(set);
    let before = occupied(&one, set);
    assert_eq!(before.len(), 2, "{before:?}");
    assert!(matches!(one.scale("d", 4, true), Outcome::Set { .. }));
    one.release_all();
    assert_eq!(occupied(&one, set), before);
    assert_balanced(&one.counts(set), 4, 32);
}

#[test]
fn a_device_gets_no_shard_that_its_memory_has_certainly_no_room_for() {
    let types = || vec![TypeReport { state_bytes: 64, ..report(TYPES[0], 7, 8) }, report(TYPES[1], 7, 8)];
    let dense = |name: &str| {
        let mut set = document(name, TYPES[0], 12);
        set.spec.keys = Keys::Dense { count: 12 * 1000 };
        set
    };
    let mut cluster = Cluster::new();
    // A shard takes 64,000 bytes: the first has room for three, the second for five.
    join_with(&mut cluster, "n1", gpus(&[2], 3 * 64_000 + 63_999, &[]), types());
    join_with(&mut cluster, "n2", gpus(&[2], 5 * 64_000, &[]), types());
    let set = cluster.create(dense("a"));
    let on = |cluster: &Cluster, set, node| -> u32 {
        cluster.counts(set).iter().filter(|(worker, _)| worker.0 == node).map(|(_, count)| count).sum()
    };
    assert_eq!([on(&cluster, set, 1), on(&cluster, set, 2)], [3, 5]);
    assert_eq!(cluster.in_state(set, ShardState::Pending), 4);
    // Others count, too; sets whose actors nobody knows the number of do not.
    let other = cluster.create(dense("b"));
    assert_eq!(cluster.in_state(other, ShardState::Pending), 12);
    let hashed = cluster.create(document("c", TYPES[0], 12));
    assert_eq!(cluster.in_state(hashed, ShardState::Pending), 0);
    // What waits goes where there is room as soon as there is, by age.
    join_with(&mut cluster, "n3", gpus(&[2], 6 * 64_000, &[]), types());
    assert_eq!((cluster.in_state(set, ShardState::Pending), cluster.in_state(other, ShardState::Pending)), (0, 10));
    // Memory that is not set aside has no bound.
    join_with(&mut cluster, "n4", gpus(&[2], 0, &[]), types());
    assert_eq!(cluster.in_state(other, ShardState::Pending), 0);
    assert_eq!(on(&cluster, other, 4), 10);
}

/// Regression: the shards of a set that no worker of a GPU could own were placed there all the same, and nobody ever reached them.
#[test]
fn a_worker_of_a_gpu_gets_no_more_shards_than_it_can_own() {
    let mut cluster = Cluster::new();
    join(&mut cluster, "n1", gpus(&[1], 0, &[]));
    let set = |name: &str, shards| {
        let mut set = document(name, TYPES[0], shards);
        set.spec.workers = Some(1);
        set
    };
    let first = cluster.create(set("a", 100));
    let second = cluster.create(set("b", 256));
    assert_eq!((cluster.in_state(first, ShardState::Pending), cluster.in_state(second, ShardState::Pending)), (0, 164));
    // They wait until there is a worker for them.
    join(&mut cluster, "n2", gpus(&[1], 0, &[]));
    assert!(matches!(cluster.scale("b", 2, false), Outcome::Set { .. }));
    assert_eq!(cluster.in_state(second, ShardState::Pending), 0);
    assert_eq!(cluster.counts(second).values().copied().max(), Some(164));
}

/// Regression: a GPU knows so many sets, and the shards of one more were placed there all the same.
#[test]
fn a_gpu_gets_shards_of_the_oldest_sets_only_and_others_when_one_of_these_is_gone() {
    let mut cluster = Cluster::new();
    join(&mut cluster, "n1", gpus(&[2, 2], 0, &[]));
    let create = |cluster: &mut Cluster, name: &str| cluster.create(document(name, TYPES[0], 4));
    for at in 0..GPU_SETS_MAX {
        let set = create(&mut cluster, &format!("old-{at}"));
        assert_eq!(cluster.in_state(set, ShardState::Resident), 4, "{at}");
    }
    let late = ["a", "b", "c"].map(|name| create(&mut cluster, name));
    let waiting = |cluster: &Cluster| late.map(|set| cluster.in_state(set, ShardState::Pending));
    assert_eq!(waiting(&cluster), [4; 3]);
    // Neither other GPUs nor scaling help.
    join(&mut cluster, "n2", gpus(&[2], 0, &[]));
    cluster.scale("a", 1, true);
    assert_eq!(waiting(&cluster), [4; 3]);
    // The place is taken until the last shard has left.
    cluster.delete("old-7");
    assert_eq!(waiting(&cluster), [4; 3]);
    cluster.release_all();
    assert_eq!(waiting(&cluster), [0, 4, 4]);
    // Whoever has no shard anywhere has a place, too.
    cluster.delete("b");
    cluster.delete("old-8");
    cluster.release_all();
    assert_eq!(waiting(&cluster), [0, 0, 0]);
    // CPUs know all sets.
    let last = create(&mut cluster, "d");
    assert_eq!(cluster.in_state(last, ShardState::Pending), 4);
    let cpu = cluster.join("n3", &[1]);
    assert_eq!(cluster.in_state(last, ShardState::Pending), 0);
    assert!(cluster.state.shards_of(last).all(|(_, shard)| shard.owner.unwrap().incarnation == cpu));
}

/// A set without any shard that is resident is gone at once.
#[test]
fn a_set_that_waits_for_a_gpu_gets_the_place_of_one_that_never_had_a_shard() {
    let mut cluster = Cluster::new();
    join(&mut cluster, "n1", gpus(&[1], 0, &[]));
    let mut nowhere = document("nowhere", TYPES[0], 1);
    join(&mut cluster, "n2", gpus(&[1], 0, &[]));
    nowhere.spec.placement.nodes = vec!["n2".into()];
    let incarnation = cluster.state.members().nth(1).unwrap().incarnation;
    cluster.lose(incarnation);
    cluster.create(nowhere);
    for at in 1..GPU_SETS_MAX {
        cluster.create(document(&format!("old-{at}"), TYPES[0], 1));
    }
    let late = cluster.create(document("late", TYPES[0], 1));
    assert_eq!(cluster.in_state(late, ShardState::Pending), 1);
    cluster.delete("nowhere");
    assert_eq!(cluster.in_state(late, ShardState::Pending), 0);
}

/// A device of a node, and how many shards it has room for.
fn slots(rooms: &[u32]) -> Vec<Slot> {
    let slot = |(device, room): (u16, u32)| Slot {
        worker: Residence { node: 1, device, worker: 0, incarnation: 1 },
        others: 0,
        crowd: 0,
        island: device,
        room,
        most: u32::MAX,
        closed: false,
    };
    (0..).zip(rooms.iter().copied()).map(slot).collect()
}

/// A set that may occupy one worker was once put on the first device, which had room for one of its shards, and the others waited for ever.
#[test]
fn a_worker_that_is_opened_under_a_bound_has_room_for_its_part() {
    let placed = |rooms: &[u32], bound, pending| {
        let mut counts = vec![0; rooms.len()];
        for worker in place(&slots(rooms), &BTreeMap::new(), bound, pending, 0) {
            counts[usize::from(worker.device)] += 1;
        }
        counts
    };
    assert_eq!(placed(&[1, 8], 1, 8), [0, 8]);
    assert_eq!(placed(&[1, 5, 9], 2, 10), [0, 5, 5]);
    assert_eq!(placed(&[3, 1, 2], 3, 6), [3, 1, 2]);
    assert_eq!(placed(&[1, 2], 1, 8), [0, 2], "as many as there is room for");
    assert_eq!(placed(&[u32::MAX; 3], 2, 4), [2, 2, 0], "room for all: the first ones");
}

/// Scaling once emptied shards that came back to where they had been, as nobody else had room for them.
#[test]
fn no_shard_leaves_its_worker_for_one_without_room() {
    let on = |device| Residence { node: 1, device, worker: 0, incarnation: 1 };
    let resident = |counts: &[u16]| -> Vec<(ShardId, Residence)> {
        let owners = (0..).zip(counts).flat_map(|(device, count)| vec![on(device); usize::from(*count)]);
        owners.enumerate().map(|(at, owner)| (ShardId::new(SetId(1), ShardIndex(at as u16)), owner)).collect()
    };
    let leave = |rooms: &[u32], counts: &[u16], bound, total| {
        let resident = resident(counts);
        let mut left = vec![0; rooms.len()];
        for shard in releases(&slots(rooms), &resident, bound, total).unwrap() {
            let owner = resident.iter().find(|(known, _)| *known == shard).unwrap().1;
            left[usize::from(owner.device)] += 1;
        }
        left
    };
    assert_eq!(leave(&[9, 9], &[8, 0], 2, 8), [4, 0]);
    assert_eq!(leave(&[9, 1], &[8, 0], 2, 8), [1, 0]);
    assert_eq!(leave(&[0, 0], &[8, 0], 2, 8), [0, 0]);
    assert_eq!(leave(&[1, 9], &[5, 3], 1, 8), [5, 0], "only the second has room for all");
    assert_eq!(leave(&[1, 9], &[5, 3], 2, 8), [1, 0]);
    assert_eq!(leave(&[0, 9, 9], &[3, 5, 0], 2, 8), [0, 0, 0], "who has most stays, whoever else has more room");
    assert_eq!(leave(&[1, 1], &[5, 3], 2, 12), [0, 0], "there is no room for all: what there is stays");
    assert_eq!(releases(&slots(&[1, 2]), &resident(&[5, 3]), 1, 8), None, "neither has room for all");
    assert_eq!(leave(&[3, 9], &[5, 3], 1, 8), [0, 3]);
}

#[test]
fn a_small_set_goes_to_the_device_with_fewest_other_shards_whatever_one_of_its_workers_has() {
    let devices = |others: [[u32; 4]; 2]| -> Vec<u16> {
        let slots = others.iter().zip(0..).flat_map(|(others, device)| {
            let crowd = u64::from(others.iter().sum::<u32>() << 16) / 4;
            let slot = move |(worker, &others)| Slot {
                worker: Residence { node: 1, device, worker, incarnation: 1 },
                others,
                crowd,
                island: 0,
                room: u32::MAX,
                most: u32::MAX,
                closed: false,
            };
            (0..).zip(others).map(slot)
        });
        place(&slots.collect::<Vec<_>>(), &BTreeMap::new(), 4, 4, 0).iter().map(|worker| worker.device).collect()
    };
    assert_eq!(devices([[100, 100, 100, 0], [1, 1, 1, 1]]), [1, 1, 1, 1]);
    assert_eq!(devices([[0, 0, 0, 0], [1, 1, 1, 1]]), [0, 0, 0, 0]);
}

#[test]
fn a_report_of_gpus_that_cannot_be_is_refused() {
    let refused = |change: fn(&mut Vec<DeviceReport>)| {
        let mut devices = gpus(&[1, 1], 0, &[(0, 1)]);
        change(&mut devices);
        refusal(join(&mut Cluster::new(), "n1", devices))
    };
    let twice = refused(|devices| devices[1].gpus[0].uuid = "GPU-0".into());
    assert_eq!(twice, (RefusalCode::BadRequest, "node `n1` reports the GPU GPU-0 twice".into()));
    let (code, text) = refused(|devices| devices[0].gpus[0].links[0].gpu = 1);
    assert_eq!(code, RefusalCode::BadRequest);
    assert!(text.contains("a link to GPU 1 of device 1, which is not there"), "{text}");
    assert_eq!(refused(|devices| devices[0].gpus[0].links[0].device = 2).0, RefusalCode::BadRequest);
    assert_eq!(refused(|devices| devices[0].gpus[0].name = "x".repeat(97)).0, RefusalCode::LimitExceeded);
    let (code, text) = refused(|devices| devices[0].gpus[0].name = "a\u{1b}[2J".into());
    assert_eq!(code, RefusalCode::BadRequest);
    assert!(text.contains("`a\\u{1b}[2J`, contains unprintable characters"), "{text}");
    let many = refused(|devices| {
        let gpu = devices[0].gpus[0].clone();
        devices[0].gpus = (0..65).map(|at| GpuReport { uuid: format!("GPU-{at}"), ..gpu.clone() }).collect();
    });
    assert_eq!(many, (RefusalCode::LimitExceeded, "66 GPUs, at most 64".into()));
    assert!(matches!(join(&mut Cluster::new(), "n1", gpus(&[1, 1], 0, &[(0, 1)])), Outcome::Joined { .. }));
}
