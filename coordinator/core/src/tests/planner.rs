//! Placement of large sets, and against the rule as it reads: every worker is asked for every shard.

use super::helpers::{TYPES, both_types, document, join_body};
use crate::Residence;
use crate::placement::planner::{Slot, place};
use crate::{ClusterState, Command, CommandBody, Outcome, Rules, work};
use proptest::prelude::*;
use ringfleet_control::ShardState;
use ringfleet_control::limits::SETS_AT_ONCE_MAX;
use std::cmp::Reverse;
use std::collections::BTreeMap;

const WORKERS: usize = 32 * 8 * 64;

/// A cluster of 32 nodes with 8 devices of 64 workers. It checks no invariants, which would take longer than the placement.
struct Large(ClusterState);

impl Large {
    fn under(rules: Rules) -> Self {
        let mut cluster = Self(ClusterState::default());
        cluster.apply(CommandBody::SetRules { rules });
        for at in 0..32 {
            cluster.apply(join_body(&format!("n{at}"), at, &[64; 8], both_types()));
        }
        cluster
    }

    /// Returns how many workers and devices the record has examined.
    fn apply(&mut self, body: CommandBody) -> usize {
        let index = self.0.applied_index() + 1;
        let (outcome, examined) = work::counted(|| self.0.apply(index, &Command::plain(body)));
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome}");
        examined
    }

    fn in_state(&self, state: ShardState) -> usize {
        self.0.shards().filter(|(_, shard)| shard.state == state).count()
    }
}

/// No lease is renewed while a record is applied (C10). Examining every worker for every shard would outlast a lease many times.
#[test]
fn the_work_for_a_large_set_grows_with_the_sum_of_shards_and_workers_and_not_their_product() {
    const SHARDS: usize = 4096;
    for rules in [Rules::V1, Rules::NEWEST] {
        let mut cluster = Large::under(rules);
        let created = cluster.apply(CommandBody::ApplySet { document: document("a", TYPES[0], SHARDS as u16) });
        let scaled = cluster.apply(CommandBody::ScaleSet { set: "a".into(), workers: 2000, discard_state: true });
        assert_eq!(cluster.in_state(ShardState::Releasing), SHARDS - 2000);
        println!("{rules:?}: {created} examined to create, {scaled} to scale");
        for examined in [created, scaled] {
            assert!((SHARDS..16 * (SHARDS + WORKERS)).contains(&examined), "C10: {examined} under {rules:?}");
        }
    }
}

#[test]
fn placing_one_shard_at_a_time_exceeds_that_bound() {
    const SHARDS: usize = 64;
    let slot = |at: u16| {
        let worker = Residence { node: (at / 64).into(), device: 0, worker: at % 64, incarnation: 1 };
        Slot { worker, others: 0, crowd: 0, island: 0, room: u32::MAX, most: u32::MAX, closed: false }
    };
    let (slots, none) = (Vec::from_iter((0..1024).map(slot)), BTreeMap::new());
    let examined = |pending| work::counted(|| place(&slots, &none, u32::MAX, pending, 0)).1;
    let bound = 16 * (SHARDS + slots.len());
    assert!(examined(SHARDS) < bound && (0..SHARDS).map(|_| examined(1)).sum::<usize>() > bound);
}

/// Every set has lost a shard, and is placed by the same record. It must not examine every worker for every set.
#[test]
#[ignore = "full tier: load"]
fn full_load_the_work_for_a_lost_node_grows_with_its_sets_and_the_devices() {
    let mut cluster = Large::under(Rules::V1);
    for at in 0..SETS_AT_ONCE_MAX {
        cluster.apply(CommandBody::ApplySet { document: document(&format!("s{at}"), TYPES[0], 28) });
    }
    let incarnations = Vec::from_iter(cluster.0.alive().map(|member| member.incarnation).nth(6));
    let examined = cluster.apply(CommandBody::MembersLost { incarnations });
    println!("{examined} examined for a node of 32 with shards of {SETS_AT_ONCE_MAX} sets");
    assert_eq!(cluster.in_state(ShardState::Resident), SETS_AT_ONCE_MAX * 28);
    assert!((WORKERS..WORKERS + 4 * SETS_AT_ONCE_MAX * 32 * 8).contains(&examined), "C10: {examined}");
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
    #![proptest_config(ringfleet_seed::cases!(2000))]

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
