//! The migration state machine, drains and refusals.

use super::fleet::{Fleet, LOADED, SECOND_NS, SHARD_BYTES, SOURCE_DONE, TARGET_DONE};
use super::helpers::{TYPES, devices, refusal, report};
use super::topology::gpus;
use crate::placement::{Balancer, PlacementCommand};
use crate::{ClusterState, CommandBody, Outcome, Rules};
use proptest::prelude::*;
use ringfleet_control::MigrationPhase::{Aborted, Committed, Preparing, Transferring};
use ringfleet_control::{CordonMode, MigrationEvent, MigrationInfo, RefusalCode};

/// Migration 1 takes the only shard from `n1` to `n2`, and has finished `phases` phases.
fn moving(phases: usize) -> Fleet {
    let mut fleet = Fleet::of([devices(&[1]), devices(&[1])]);
    fleet.apply("a", 1, "");
    assert_eq!(fleet.move_shard("a", 0, 2), Outcome::Migration { id: 1 });
    for _ in 0..phases {
        fleet.advance(fleet.cluster.state.migration_views()[0]);
    }
    fleet
}

fn first(fleet: &Fleet) -> MigrationInfo {
    fleet.cluster.state.migration_infos(Some(1)).unwrap().remove(0)
}

fn failed(no_room: bool) -> MigrationEvent {
    MigrationEvent::Failed { reason: "no\u{1b} room".into(), no_room }
}

#[test]
fn only_the_right_end_in_the_right_phase_advances_a_migration() {
    let mut fleet = moving(0);
    let steps = [
        (2, LOADED, Preparing),
        (1, MigrationEvent::Prepared, Preparing),
        (2, MigrationEvent::Prepared, Transferring),
        (1, LOADED, Transferring),
        (1, SOURCE_DONE, Transferring),
        (2, LOADED, Committed),
        (2, LOADED, Committed),
        (1, failed(false), Committed),
        (2, TARGET_DONE, Committed),
        (2, TARGET_DONE, Committed),
    ];
    for (node, event, phase) in steps {
        fleet.report(node, 1, event);
        assert_eq!((first(&fleet).phase, first(&fleet).finished), (phase, false));
        assert_eq!(fleet.spread("a"), if phase == Committed { [0, 1] } else { [1, 0] });
    }
    fleet.report(1, 1, SOURCE_DONE);
    let MigrationInfo { finished, stats, .. } = first(&fleet);
    assert_eq!((finished, stats.bytes, stats.pause_us), (true, 4096, 25));
    assert!(fleet.kept_state() && fleet.cluster.epoch(fleet.set("a"), 0) == 2);
}

#[test]
fn a_loss_aborts_before_the_commit_and_rolls_forward_after_it() {
    for (phases, lost) in (0..3).flat_map(|phases| [(phases, 1), (phases, 2)]) {
        let mut fleet = moving(phases);
        fleet.lose(lost);
        assert_eq!(fleet.settle(0), 1);
        let (phase, owner) = if phases == 2 { (Committed, 2) } else { (Aborted, 1) };
        assert_eq!((first(&fleet).phase, fleet.kept_state()), (phase, lost != owner), "{phases} {lost}");
        assert_eq!(fleet.cluster.state.shards_lost(), u64::from(lost == owner));
    }
}

#[test]
fn a_late_image_does_not_commit_an_aborted_migration() {
    type Abort = fn(&mut Fleet);
    let aborts: [(&str, Abort); 4] = [
        ("no room", |fleet| fleet.report(2, 1, failed(true))),
        ("n2 is cordoned", |fleet| _ = fleet.cordon(2, Some(CordonMode::Cordon))),
        ("released", |fleet| _ = fleet.cluster.delete("a")),
        ("timed out", |fleet| {
            fleet.leader.captured(1, 1 << 30);
            for (seconds, acts) in [(0, false), (120, false), (125, true)] {
                fleet.now_ns = seconds * SECOND_NS;
                assert_eq!(fleet.lead(), acts);
            }
        }),
    ];
    for (why, abort) in aborts {
        let mut fleet = moving(1);
        abort(&mut fleet);
        fleet.report(2, 1, LOADED);
        assert!(first(&fleet).error.unwrap().contains(why), "{:?}", first(&fleet));
        assert_eq!((first(&fleet).phase, fleet.cluster.epoch(fleet.set("a"), 0)), (Aborted, 1));
    }
}

#[test]
fn a_new_leader_finishes_a_drain_from_a_snapshot_and_the_cordon_outlasts_a_restart() {
    let mut fleet = Fleet::of(vec![devices(&[2]); 3]);
    fleet.apply("a", 48, "");
    fleet.cordon(1, Some(CordonMode::Drain));
    assert!(fleet.lead());
    fleet.cluster.state = ClusterState::from_snapshot(&fleet.cluster.state.to_snapshot().unwrap()).unwrap();
    fleet.leader = Balancer::default();
    assert_eq!((fleet.settle(0), fleet.peak, fleet.spread("a")), (16, 8, vec![0, 24, 24]));
    fleet.lose(1);
    fleet.join(1, devices(&[2]));
    assert_eq!(fleet.settle(5), 0);
    fleet.cordon(1, None);
    assert_eq!((fleet.settle(5), fleet.spread("a")), (16, vec![16; 3]));
    assert!(fleet.kept_state());
}

#[test]
fn a_drain_waits_for_room_for_a_batch_but_not_for_moves_that_are_preparing() {
    let running = |are_prepared: bool| {
        let mut fleet = Fleet::of(vec![devices(&[2]); 2]);
        fleet.cluster.plain(CommandBody::SetRules { rules: Rules::V4 });
        fleet.apply("a", 48, "");
        fleet.cordon(1, Some(CordonMode::Drain));
        [(); 6].map(|()| {
            fleet.lead();
            let views = fleet.cluster.state.migration_views();
            views.iter().filter(|view| are_prepared && view.phase == Preparing).for_each(|&view| fleet.advance(view));
            while fleet.cluster.state.migration_views().len() == views.len() {
                fleet.advance(fleet.cluster.state.migration_views()[0]);
            }
            views.len()
        })
    };
    assert_eq!([true, false].map(running), [[8, 7, 6, 5, 8, 7], [8; 6]]);
}

#[test]
fn a_drain_avoids_a_target_that_is_full_and_tries_it_again_later() {
    let mut fleet = moving(0);
    fleet.cordon(1, Some(CordonMode::Drain));
    fleet.report(2, 1, failed(true));
    fleet.settle(29);
    assert!(fleet.problem("a").contains("n2/0 failed to take a shard: no room"), "{}", fleet.problem("a"));
    assert_eq!((fleet.settle(1), fleet.spread("a")), (1, vec![0, 1]));
}

#[test]
fn a_shard_without_an_owner_does_not_wait_30_s_for_the_only_device_that_is_left() {
    let mut fleet = moving(0);
    fleet.report(2, 1, failed(true));
    fleet.settle(1);
    fleet.lose(1);
    let owned = |fleet: &Fleet| fleet.cluster.state.shards().all(|(_, shard)| shard.owner.is_some());
    fleet.settle(0);
    assert!(!owned(&fleet), "n2 is still excluded");
    fleet.settle(1);
    assert!(owned(&fleet));
}

#[test]
fn nodes_that_stop_together_learn_that_there_is_no_target() {
    let mut fleet = Fleet::of(vec![devices(&[1]); 2]);
    fleet.apply("a", 4, "");
    for node in [1, 2] {
        fleet.run(PlacementCommand::Stopping { incarnation: fleet.incarnation(node) });
        fleet.lead();
    }
    fleet.settle(0);
    let status = fleet.cluster.state.drain_status("n1", None).unwrap();
    assert!(
        status.is_settled() && status.reason.starts_with("no target for 2 shards of set `a`: n2 is stopping"),
        "{status:?}"
    );
}

#[test]
fn bad_requests_are_refused_with_reason_and_remedy() {
    let mut fleet = Fleet::of([devices(&[1])]);
    fleet.apply("a", 2, "");
    let refused = |outcome, code, text: &str| {
        let (found, message) = refusal(outcome);
        assert!(found == code && message.contains(text), "{found}: {message}");
    };
    refused(fleet.cordon(1, Some(CordonMode::Drain)), RefusalCode::NoTarget, "no other device is running (add a node)");
    assert!(fleet.cluster.state.placement().members()[1].placement.cordons.is_empty());
    fleet.join(2, gpus(&[1], SHARD_BYTES, &[]));
    fleet.join(3, devices(&[1]));
    fleet.cordon(3, Some(CordonMode::Cordon));
    fleet.cluster.join_with("n4", &[1], vec![report(TYPES[1], 7, 8)]);
    fleet.cluster.join("n5", &[1]);
    fleet.move_shard("a", 1, 2);
    for (index, node, code, text) in [
        (0, 1, RefusalCode::BadRequest, "on n1 already"),
        (0, 2, RefusalCode::TargetFull, "0 KiB free and a shard needs 20481 KiB"),
        (0, 3, RefusalCode::TargetClosed, "ringfleet uncordon n3"),
        (0, 4, RefusalCode::TargetIncompatible, "no compatible build"),
        (0, 5, RefusalCode::TargetIncompatible, "upgrade it"),
        (0, 6, RefusalCode::UnknownNode, "live nodes: n1, n2"),
        (1, 3, RefusalCode::ShardMoving, "wait for migration 1"),
        (2, 3, RefusalCode::BadRequest, "shards 0 to 1"),
    ] {
        refused(fleet.move_shard("a", index, node), code, text);
    }
    refused(fleet.apply("a", 2, "device: gpu"), RefusalCode::LimitExceeded, "n2/0 has 0 KiB free");
    refused(fleet.apply("b", 2, "colocate_with: c"), RefusalCode::UnknownSet, "known sets: a");
    fleet.apply("b", 2, "colocate_with: a");
    refused(fleet.apply("a", 2, "colocate_with: b"), RefusalCode::BadRequest, "itself follows `a`");
}

/// Runs steps, each a kind of command and its node, number and set, and then lets the cluster settle.
fn assert_settles(steps: &[(i32, u32, u16, &str)]) {
    let nodes =
        [devices(&[2]), devices(&[1, 1]), gpus(&[2], 7 * SHARD_BYTES, &[]), gpus(&[1, 3], 2 * SHARD_BYTES, &[])];
    let policies = ["", "strategy: pack", "device: cpu", "nodes: [n1, n3]", "colocate_with: a", "rebalance: manual"];
    let mut fleet = Fleet::of(nodes.clone());
    for set in ["a", "b", "c"] {
        fleet.apply(set, 6, "");
    }
    for &(kind, node, number, set) in steps {
        let views = fleet.cluster.state.migration_views();
        match (kind, views.get(usize::from(number) % views.len().max(1))) {
            (0, _) => _ = fleet.apply(set, 6, policies[usize::from(number)]),
            (1, _) => _ = fleet.cluster.scale(set, node, false),
            (2, _) => _ = fleet.move_shard(set, number, node),
            (3, _) => {
                _ = fleet
                    .cordon(node, [None, Some(CordonMode::Cordon), Some(CordonMode::Drain)][usize::from(number % 3)])
            }
            (4, _) => _ = fleet.run(PlacementCommand::Rebalance { set: None }),
            (5, _) if number < 2 => {
                fleet.lose(node);
                fleet.join(node, nodes[node as usize - 1].clone());
            }
            (6, Some(view)) => fleet.report(view.target.node, view.id, failed(node == 1)),
            (7..12, Some(&view)) => fleet.advance(view),
            _ => _ = fleet.lead(),
        }
        let owners = fleet.cluster.state.shards().filter_map(|(_, shard)| shard.owner);
        let spare = fleet.cluster.state.placement().migrations().active().map(|active| active.spare_end());
        assert!(owners.chain(spare).filter(|at| at.incarnation == fleet.incarnation(3)).count() <= 7);
    }
    fleet.settle(30);
    for node in 1..5 {
        fleet.cordon(node, None);
    }
    fleet.settle(5);
    assert!(fleet.kept_state() || fleet.cluster.state.shards_lost() > 0);
    for set in fleet.cluster.state.sets() {
        // After a loss, the workers that a limited set still has may be full.
        let waits = fleet.spread(set.name()).iter().sum::<usize>() < 6;
        let problem = fleet.problem(set.name());
        assert!(if waits { problem.contains("worker limit") } else { problem.is_empty() }, "{problem}");
        assert!(fleet.cluster.counts(fleet.set(set.name())).len() <= set.bound() as usize);
    }
}

#[test]
fn a_scale_ends_though_its_own_moves_fill_a_gpu() {
    let before = [(1, 3, 0, "a"), (6, 1, 0, "a"), (0, 1, 0, "a"), (5, 4, 0, "a"), (2, 1, 1, "b")];
    let limits = [(0, 1, 3, "c"), (5, 1, 2, "a"), (0, 1, 0, "a"), (1, 2, 0, "c")];
    assert_settles(&[&before[..], &limits].concat());
}

proptest! {
    #![proptest_config(ringfleet_seed::cases!())]

    #[test]
    fn any_history_settles_within_memory_and_loses_state_only_with_a_node(
        steps in prop::collection::vec((0..14, 1u32..5, 0u16..6, prop::sample::select(&["a", "b", "c"][..])), 0..40),
    ) {
        assert_settles(&steps);
    }
}
