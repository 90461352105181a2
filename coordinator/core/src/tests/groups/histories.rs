//! Random histories of writes, checkpoints, migrations and losses, against a model of what the store holds.

use super::{Durability, Fleet, GROUP, GroupEvent, Outcome, durable};
use crate::{ClusterState, CommandBody};
use proptest::prelude::*;
use ringfleet_abi::ShardId;
use ringfleet_control::CordonMode;
use std::collections::{BTreeMap, BTreeSet};

/// A stream's id and writer, and a segment of it.
type Segment = (u64, u64, u64);

#[derive(Default)]
struct Store {
    /// Every acknowledged segment.
    written: BTreeSet<Segment>,
    /// Those whose effects each checkpoint holds.
    covered: BTreeMap<u64, BTreeSet<Segment>>,
    /// Where each stream ended at the last cut.
    ends: BTreeMap<u64, u64>,
    /// The shards that each segment's writer owned then.
    shards: BTreeMap<Segment, Vec<ShardId>>,
}

impl Store {
    fn end(&self, id: u64, writer: u64) -> u64 {
        self.written.range((id, writer, 0)..=(id, writer, u64::MAX)).count() as u64
    }

    /// C5: a recovery finds every acknowledged segment, in the checkpoint or in the journal and never in both.
    fn follow(&mut self, fleet: &Fleet) {
        let group = fleet.group();
        if group.cutting && !self.covered.contains_key(&group.cut) {
            self.covered.insert(group.cut, self.written.clone());
            let end = |stream: &ringfleet_control::durability::StreamRef| {
                (stream.incarnation, self.end(stream.id, stream.incarnation))
            };
            self.ends = group.writers.iter().map(end).collect();
        }
        let Some(plan) = group.plan else { return };
        let covered = plan.checkpoint.map(|checkpoint| self.covered[&checkpoint.id].clone()).unwrap_or_default();
        for segment @ &(id, writer, number) in &self.written {
            let replayed = plan.streams.iter().any(|s| (s.id, s.incarnation) == (id, writer) && s.from <= number);
            assert_ne!(covered.contains(segment), replayed, "{segment:?} in {:?}", plan.streams);
            let state = &fleet.cluster.state;
            for reader in
                self.shards[segment].iter().filter_map(|&shard| state.shard(shard)?.owner).filter(|_| replayed)
            {
                let sources =
                    state.group_progress(reader.incarnation, GROUP, &GroupEvent::Poll).details.unwrap().sources;
                assert!(sources.is_none_or(|sources| sources.owners.contains(&writer)), "{reader:?} skips {segment:?}");
            }
        }
    }
}

fn upload(fleet: &mut Fleet, store: &mut Store, owner: u64) {
    // The previous upload may have ended one cut and begun the next.
    store.follow(fleet);
    let checkpoint = fleet.group().cut;
    if fleet.upload(owner, checkpoint, store.ends.get(&owner).copied().unwrap_or(0)).is_some() {
        fleet.tell(owner, GroupEvent::Completed { checkpoint, digest: 1, firsts: Vec::new() });
    }
}

fn step(fleet: &mut Fleet, store: &mut Store, action: u8, choice: u16) {
    let (group, node) = (fleet.group(), u32::from(choice % 4) + 1);
    let (incarnation, is_alive) = (fleet.incarnation(node), fleet.cluster.state.placement().members()[node].is_alive());
    let stream = group.writers.iter().find(|stream| stream.incarnation == incarnation).map(|stream| stream.id);
    let owners = fleet.holders();
    match action {
        0..6 if !group.open.is_empty() && owners.contains_key(&incarnation) => {
            let id = stream.expect("an owner of an open set has a stream");
            let segment = (id, incarnation, store.end(id, incarnation));
            let own = fleet
                .cluster
                .state
                .placement()
                .shards()
                .resident(fleet.set("s"))
                .filter(|(_, owner)| owner.incarnation == incarnation);
            store.shards.insert(segment, own.map(|(shard, _)| shard).collect());
            store.written.insert(segment);
        }
        6..10 => fleet.ask_for_checkpoint(),
        10..13 => upload(fleet, store, incarnation),
        13..16 if group.cutting => owners.into_keys().for_each(|owner| upload(fleet, store, owner)),
        16 => drop(fleet.tell(incarnation, GroupEvent::Failed { checkpoint: group.cut, reason: "full".into() })),
        17..20 if group.plan.is_some() => fleet.finish_recovery(),
        20 if group.plan.is_some() && owners.contains_key(&incarnation) => fleet.recover(incarnation),
        21..24 => drop(fleet.move_shard("s", choice / 4 % 6, node)),
        24..30 => fleet.cluster.state.migration_views().into_iter().for_each(|view| fleet.advance(view)),
        30 => fleet.lose(node),
        31..33 if !is_alive => fleet.join_with_store(node, Some("a")),
        33 => {
            let state = fleet.cluster.state.placement().members()[node].device_states[0];
            let (generation, up) = (state.generation + u32::from(!state.up), !state.up);
            fleet.cluster.plain(CommandBody::DeviceChanged { incarnation, device: 0, generation, up });
        }
        34 => drop(fleet.tell(incarnation, GroupEvent::Sealed { stream: stream.unwrap_or(0) })),
        35 if fleet.tell(incarnation, GroupEvent::Stopping).may_stop => {
            fleet.cluster.plain(CommandBody::Leave { incarnation });
        }
        36 => {
            if !matches!(fleet.cluster.delete("t"), Outcome::Set { .. }) {
                fleet.cluster.apply(durable("t", Durability::Snapshot));
            }
            fleet.cluster.release_all();
        }
        37 => drop(fleet.cluster.scale("s", node * 2, false)),
        38 => drop(fleet.lead()),
        39 => {
            fleet.fail_writes(node, "Read-only file system");
            fleet.cordon(node, Some(CordonMode::Drain));
            fleet.evacuation_after(5_000).into_iter().for_each(|command| drop(fleet.command(command)));
        }
        40..43 => fleet.cluster.release_all(),
        43..45 => {
            fleet.tell(incarnation, GroupEvent::Problem { reason: None });
            fleet.cordon(node, None);
        }
        45 => drop(fleet.move_to(["a", "b"][usize::from(choice % 2)])),
        46..49 => (1..=4).for_each(|node| fleet.open_store(node, "b")),
        _ => {}
    }
}

proptest! {
    #![proptest_config(ringfleet_seed::cases!(48))]

    #[test]
    fn no_history_loses_or_repeats_a_segment_and_the_group_serves_again(
        steps in prop::collection::vec((0..49u8, any::<u16>()), 50..200),
        is_upgraded in prop::bool::weighted(0.75),
    ) {
        let (fleet, mut store) = (Fleet::sharing(4), Store::default());
        let mut fleet = if is_upgraded { fleet.upgraded() } else { fleet };
        fleet.cluster.create(durable("s", Durability::Journal));
        for (action, choice) in steps.into_iter().filter(|&(action, _)| is_upgraded || action < 45) {
            store.follow(&fleet);
            step(&mut fleet, &mut store, action, choice);
        }
        store.follow(&fleet);
        let restarted = ClusterState::from_snapshot(&fleet.cluster.state.to_snapshot().unwrap()).unwrap();
        prop_assert_eq!(&restarted, &fleet.cluster.state);

        (1..=4).for_each(|node| fleet.lose(node));
        if is_upgraded {
            fleet.move_to(&fleet.group().store);
        }
        fleet.join_with_store(5, Some(&fleet.group().store));
        store.follow(&fleet);
        fleet.finish_recovery();
        fleet.finish_cut(0);
        prop_assert!(fleet.info().serving, "{:?}", fleet.info());
    }
}
