//! Scaling where memory is tight: no state is given up for nothing, and no shard ends without a home (C10).

use super::helpers::{Cluster, TYPES, document, join_body, refusal, report};
use crate::{CommandBody, Outcome};
use proptest::prelude::*;
use ringfleet_abi::{SetId, ShardId};
use ringfleet_control::node::Released;
use ringfleet_control::{Keys, RefusalCode, ShardState, TypeReport};
use std::collections::{BTreeMap, BTreeSet};

const KEYS_PER_SHARD: u64 = 1000;
const STATE_BYTES: u32 = 64;

/// A node of one device for each pair of workers and shards that its memory holds.
fn cluster(nodes: &[(u16, u64)]) -> Cluster {
    let mut cluster = Cluster::new();
    for (at, &(workers, room)) in nodes.iter().enumerate() {
        let types = vec![TypeReport { state_bytes: STATE_BYTES, ..report(TYPES[0], 7, 8) }];
        let mut body = join_body(&format!("n{}", at + 1), at as u128, &[workers], types);
        if let CommandBody::Join { devices, .. } = &mut body {
            // Without any memory that is set aside there would be no bound.
            devices[0].memory_bytes = room * KEYS_PER_SHARD * u64::from(STATE_BYTES) + 1;
        }
        assert!(matches!(cluster.plain(body), Outcome::Joined { .. }));
    }
    cluster
}

fn create(cluster: &mut Cluster, shards: u16, workers: u32) -> SetId {
    let mut dense = document("a", TYPES[0], shards);
    dense.spec.keys = Keys::Dense { count: u64::from(shards) * KEYS_PER_SHARD };
    dense.spec.workers = Some(workers);
    cluster.create(dense)
}

/// Shards of the set by node.
fn by_node(cluster: &Cluster, set: SetId) -> BTreeMap<u32, u32> {
    let mut nodes = BTreeMap::new();
    cluster.counts(set).iter().for_each(|(worker, count)| *nodes.entry(worker.0).or_default() += count);
    nodes
}

fn quarantine(cluster: &mut Cluster, node: usize) {
    let incarnation = cluster.state.members().nth(node).unwrap().incarnation;
    cluster.plain(CommandBody::Quarantine { incarnation, offset_ms: Some(500) });
}

#[test]
fn a_set_that_is_scaled_down_ends_where_all_its_shards_have_room() {
    let mut cluster = cluster(&[(2, 2), (1, 9)]);
    let set = create(&mut cluster, 3, 3);
    assert_eq!(by_node(&cluster, set), BTreeMap::from([(1, 2), (2, 1)]));
    assert!(matches!(cluster.scale("a", 1, true), Outcome::Set { .. }));
    cluster.release_all();
    assert_eq!(by_node(&cluster, set), BTreeMap::from([(2, 3)]));
}

#[test]
fn a_set_is_not_scaled_down_to_workers_that_have_no_room_for_it() {
    let mut cluster = cluster(&[(1, 4), (1, 4)]);
    let set = create(&mut cluster, 6, 2);
    let (code, message) = refusal(cluster.scale("a", 1, true));
    assert_eq!(code, RefusalCode::LimitExceeded);
    assert!(message.starts_with("no 1 workers have room for the 6 shards of set `a`"), "{message}");
    assert_eq!(cluster.in_state(set, ShardState::Resident), 6);
}

#[test]
fn a_set_that_is_scaled_down_leaves_quarantined_nodes_that_cannot_take_the_rest() {
    let mut cluster = cluster(&[(1, 9), (1, 9)]);
    let set = create(&mut cluster, 8, 2);
    quarantine(&mut cluster, 0);
    assert!(matches!(cluster.scale("a", 1, true), Outcome::Set { .. }));
    cluster.release_all();
    assert_eq!(by_node(&cluster, set), BTreeMap::from([(2, 8)]));
}

/// Owners report what they have flushed as it comes: the first shard was once put where there was room for it alone, and the bound was used up.
#[test]
fn a_worker_that_is_opened_for_the_first_released_shard_has_room_for_those_to_come() {
    let mut cluster = cluster(&[(1, 8), (1, 1), (1, 9)]);
    let set = create(&mut cluster, 8, 1);
    assert_eq!(by_node(&cluster, set), BTreeMap::from([(1, 8)]));
    assert!(matches!(cluster.scale("a", 2, true), Outcome::Set { .. }));
    let releasing: Vec<(ShardId, _)> = cluster
        .state
        .shards()
        .filter(|(_, record)| record.state == ShardState::Releasing)
        .map(|(shard, record)| (shard, *record))
        .collect();
    assert_eq!(releasing.len(), 4);
    for (shard, record) in releasing {
        let shards = vec![Released { set: shard.set.0, index: shard.index.0, epoch: record.epoch }];
        cluster.plain(CommandBody::ShardsReleased { incarnation: record.owner.unwrap().incarnation, shards });
    }
    assert_eq!(by_node(&cluster, set), BTreeMap::from([(1, 4), (3, 4)]));
}

proptest! {
    #![proptest_config(ringfleet_seed::cases!(4000))]

    #[test]
    fn what_gives_up_its_state_finds_another_worker(
        nodes in prop::collection::vec((1u16..4, 0u64..9), 1..5),
        shards in 1u16..16,
        before in 1u32..8,
        after in 1u32..8,
        off in prop::option::of(0usize..5),
    ) {
        let mut cluster = cluster(&nodes);
        let set = create(&mut cluster, shards, before);
        if let Some(off) = off.filter(|&off| off < nodes.len()) {
            quarantine(&mut cluster, off);
        }
        let was = cluster.state.clone();
        let homeless = cluster.in_state(set, ShardState::Pending);
        cluster.scale("a", after, true);
        // Where several nodes give up shards of a set, some are placed before the others have made room.
        let releasing = cluster.state.shards_of(set).filter(|(_, record)| record.state == ShardState::Releasing);
        let nodes: BTreeSet<_> = releasing.filter_map(|(_, record)| record.owner.map(|owner| owner.node)).collect();
        cluster.release_all();
        prop_assert!(cluster.in_state(set, ShardState::Pending) <= homeless, "C10: {:?}", cluster.counts(set));
        for (shard, record) in cluster.state.shards_of(set) {
            let old = was.shard(shard).unwrap();
            let came_back = old.owner.is_some() && record.owner == old.owner && record.epoch > old.epoch;
            prop_assert!(!came_back || nodes.len() > 1, "{shard} came back to its worker, empty");
        }
    }
}
