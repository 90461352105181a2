//! Placement of large sets, and against the rule as it reads: every worker is asked for every shard.

use super::helpers::{Cluster, TYPES, both_types, document, join_body};
use crate::planner::{Slot, place};
use crate::shards::Residence;
use crate::{ClusterState, Command, CommandBody, Outcome};
use proptest::prelude::*;
use ringfleet_abi::SetId;
use ringfleet_control::ShardState;
use ringfleet_control::limits::SETS_AT_ONCE_MAX;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Nobody reads the state while a record is applied, and nobody's lease is renewed: a set of this size once took 40 s, and a lease lasts 3.
#[test]
#[allow(clippy::disallowed_methods, reason = "what it takes on this machine is measured")]
fn a_large_set_on_a_large_cluster_is_placed_well_within_a_lease() {
    let mut cluster = Cluster::new();
    let mut step = |body| {
        cluster.index += 1;
        let begin = Instant::now();
        let outcome = cluster.state.apply(cluster.index, &Command::plain(body));
        let took = begin.elapsed();
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome}");
        assert!(took < Duration::from_secs(1), "C10: {took:?}");
        took
    };
    for at in 0..32 {
        step(join_body(&format!("n{at}"), at, &[64; 8], both_types()));
    }
    let created = step(CommandBody::ApplySet { document: document("a", TYPES[0], 4096) });
    let scaled = step(CommandBody::ScaleSet { set: "a".into(), workers: 2000, discard_state: true });
    println!("4,096 shards on 16,384 workers: created in {created:?}, scaled in {scaled:?}");
    assert_eq!(cluster.in_state(SetId(1), ShardState::Releasing), 2096);
}

/// Every set has lost a shard, and is placed by the same record: that once took 9 s.
#[test]
#[allow(clippy::disallowed_methods, reason = "what it takes on this machine is measured")]
#[ignore = "full tier: load"]
fn full_load_a_lost_node_with_shards_of_every_set_is_replaced_well_within_a_lease() {
    let mut state = ClusterState::default();
    let mut index = 0;
    let mut step = |body| {
        index += 1;
        let begin = Instant::now();
        let outcome = state.apply(index, &Command::plain(body));
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome}");
        begin.elapsed()
    };
    for at in 0..32 {
        step(join_body(&format!("n{at}"), at, &[64; 8], both_types()));
    }
    for at in 0..SETS_AT_ONCE_MAX {
        step(CommandBody::ApplySet { document: document(&format!("s{at}"), TYPES[0], 28) });
    }
    let took = step(CommandBody::MembersLost { incarnations: vec![7] });
    println!("a node of 32 with shards of {SETS_AT_ONCE_MAX} sets: {took:?}");
    assert!(state.shards().all(|(_, shard)| shard.state == ShardState::Resident));
    assert!(took < Duration::from_secs(1), "C10: {took:?}");
}

fn device(worker: &Residence) -> (u32, u16) {
    (worker.node, worker.device)
}

/// [`place`] as its module doc says it, without any structure that makes it fast.
fn model(
    slots: &[Slot],
    resident: &BTreeMap<Residence, u32>,
    bound: u32,
    pending: usize,
    coming: usize,
) -> Vec<Residence> {
    let mut counts = resident.clone();
    let mut rooms: BTreeMap<_, u32> = slots.iter().map(|slot| (device(&slot.worker), slot.room)).collect();
    let island_of: BTreeMap<_, u16> = slots.iter().map(|slot| (device(&slot.worker), slot.island)).collect();
    let island = |worker: &Residence| (worker.node, island_of.get(&device(worker)).copied().unwrap_or(worker.device));
    let mut placed = Vec::new();
    for left in (1..=pending).rev() {
        let may_open = (bound as usize).saturating_sub(counts.len());
        let part = u32::try_from((left + coming).div_ceil(may_open.max(1))).unwrap_or(u32::MAX);
        let rank = |slot: &Slot| {
            let opened = |same: &dyn Fn(&Residence) -> bool| counts.keys().filter(|worker| same(worker)).count();
            let neighbours = slots.iter().filter(|other| device(&other.worker) == device(&slot.worker));
            let others: u64 = neighbours.clone().map(|other| u64::from(other.others)).sum();
            (
                opened(&|worker| worker.node == slot.worker.node),
                opened(&|worker| island(worker) == island(&slot.worker)),
                Reverse(opened(&|worker| device(worker) == device(&slot.worker))),
                (others << 16) / neighbours.count() as u64,
            )
        };
        let count = |slot: &Slot| counts.get(&slot.worker).copied().unwrap_or(0);
        let best = slots
            .iter()
            .filter(|slot| (may_open > 0 || count(slot) > 0) && rooms[&device(&slot.worker)] > 0)
            .min_by_key(|slot| {
                let opened = (count(slot) == 0).then(|| (Reverse(rooms[&device(&slot.worker)].min(part)), rank(slot)));
                (count(slot), opened, slot.others, slot.worker)
            });
        let Some(slot) = best else { break };
        *counts.entry(slot.worker).or_default() += 1;
        rooms.entry(device(&slot.worker)).and_modify(|room| *room -= u32::from(*room < u32::MAX));
        placed.push(slot.worker);
    }
    placed
}

/// A device: its node, its island, its room, and for each worker the shards of other sets and those of the set.
type Device = (u32, u16, Option<u32>, Vec<(u32, u32)>);

fn devices() -> impl Strategy<Value = Vec<Device>> {
    let workers = prop::collection::vec((0u32..3, prop_oneof![2 => Just(0u32), 1 => 1u32..4]), 1..5);
    prop::collection::vec((1u32..4, 0u16..3, prop::option::of(0u32..12), workers), 1..8)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, ..ProptestConfig::default() })]

    #[test]
    fn the_fast_way_chooses_the_workers_that_the_rule_says(
        devices in devices(),
        closed in prop::collection::btree_set(1u32..4, 0..2),
        bound in prop_oneof![1u32..12, Just(u32::MAX)],
        pending in 0usize..40,
        coming in 0usize..9,
    ) {
        let (mut slots, mut resident) = (Vec::new(), BTreeMap::new());
        for (at, (node, island, room, workers)) in devices.iter().enumerate() {
            let crowd = workers.iter().map(|(others, _)| u64::from(*others) << 16).sum::<u64>() / workers.len() as u64;
            for (worker, &(others, count)) in (0..).zip(workers) {
                let worker = Residence { node: *node, device: at as u16, worker, incarnation: 1 };
                if count > 0 {
                    resident.insert(worker, count);
                }
                let closed = closed.contains(node);
                let (island, room) = (*island, room.unwrap_or(u32::MAX));
                slots.push(Slot { worker, others, crowd, island, room, most: u32::MAX, closed });
            }
        }
        let placed = place(&slots, &resident, bound, pending, coming);
        slots.retain(|slot| !slot.closed);
        prop_assert_eq!(placed, model(&slots, &resident, bound, pending, coming));
    }
}
