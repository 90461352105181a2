//! What coordinators make of the same records (C1, C2).

use super::helpers::{Cluster, TYPES, both_types, document, join_body};
use crate::snapshot::PREVIOUS_VERSION;
use crate::{ClusterState, CommandBody, Outcome};
use ringfleet_abi::control::{GPU_SETS_MAX, GPU_WORKER_SHARDS_MAX};
use ringfleet_abi::hash::fnv1a64;
use ringfleet_control::{GpuReport, Keys, LinkReport};

/// A node whose memory holds so many shards, 0: any number; with NVLinks between pairs of its devices, or without; of one build or another.
fn join(cluster: &mut Cluster, workers: &[u16], shards: u64, linked: bool, build: u64) {
    let mut types = both_types();
    types[0].state_bytes = 64;
    types[0].code_hash += build;
    let name = format!("n{}", cluster.index);
    let mut body = join_body(&name, 1, workers, types);
    if let CommandBody::Join { devices, .. } = &mut body {
        for device in devices {
            device.memory_bytes = shards * 64 * 1000;
            let link = LinkReport { device: device.index ^ 1, gpu: 0, nvlinks: Some(18) };
            let gpu = GpuReport {
                name: "GPU".into(),
                uuid: format!("{name}-{}", device.index),
                architecture: 90,
                multiprocessors: 132,
                memory_bytes: 1 << 30,
                links: vec![link; usize::from(usize::from(device.index ^ 1) < workers.len())],
            };
            device.gpus = if linked { vec![gpu] } else { vec![] };
        }
    }
    assert!(matches!(cluster.plain(body), Outcome::Joined { .. }));
    cluster.end_gathering();
}

fn incarnations(cluster: &Cluster) -> Vec<u64> {
    cluster.state.alive().map(|member| member.incarnation).collect()
}

/// Every coordinator applies the records by itself: two that decide differently have two directories, and a shard two owners in one epoch.
/// Nothing but their versions keeps them apart.
#[test]
fn coordinators_of_one_version_decide_the_same() {
    let mut cluster = Cluster::new();
    let mut random = 1u64;
    let mut below = |end: u64| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (random >> 33) % end
    };
    let mut digest = 0;
    for _ in 0..400 {
        let (set, incarnations) = (format!("s{}", below(6)), incarnations(&cluster));
        let incarnation = incarnations.get(below(8) as usize).copied();
        match (below(10), incarnation) {
            (0..2, None) => {
                let workers: Vec<u16> = (0..=below(4)).map(|_| 1 + below(4) as u16).collect();
                join(&mut cluster, &workers, below(12), below(2) == 0, below(6) / 5);
            }
            (0, Some(incarnation)) => cluster.lose(incarnation),
            (1, Some(incarnation)) => {
                let offset_ms = (below(3) == 0).then_some(300);
                cluster.plain(CommandBody::Quarantine { incarnation, offset_ms });
            }
            (2..5, _) => {
                let mut wanted = document(&set, TYPES[0], 1 + below(30) as u16);
                wanted.spec.workers = Some(1 + below(12) as u32);
                if below(3) > 0 {
                    wanted.spec.keys = Keys::Dense { count: u64::from(wanted.spec.shards) * 1000 };
                }
                cluster.apply(wanted);
            }
            (5..8, _) => drop(cluster.scale(&set, 1 + below(12) as u32, true)),
            (8, _) => drop(cluster.delete(&set)),
            _ => cluster.release_all(),
        }
        let snapshot = cluster.state.to_snapshot().unwrap();
        assert_eq!(
            ClusterState::from_snapshot(&snapshot).unwrap(),
            cluster.state,
            "newer fields stay at their defaults"
        );
        digest = fnv1a64(&[&u64::to_le_bytes(digest)[..], &snapshot].concat());
    }
    assert_eq!(
        (PREVIOUS_VERSION, GPU_SETS_MAX, GPU_WORKER_SHARDS_MAX, digest),
        (5, 48, 192, 3_104_234_802_989_436_888),
        "C1, C2: under released rules the same records lead to another state than before. Keep the old behaviour, and put the new one \
         behind a new version of `Rules` (docs/internals/formats.md)."
    );
}
