//! Placement policies and automatic rebalancing.

use super::fleet::{Fleet, SHARD_BYTES};
use super::helpers::{assert_balanced, devices};
use super::topology::gpus;
use crate::placement::PlacementCommand;
use ringfleet_control::{CordonMode, Released, SetUsage, Usage};

fn measure(fleet: &mut Fleet, node: u32, busy_percent: u8, internal_per_s: u64) {
    let sets = vec![SetUsage { set: 1, handled_per_s: internal_per_s + 1000, internal_per_s }];
    let incarnation = fleet.incarnation(node);
    fleet.leader.measured(fleet.now_ns, incarnation, Usage { busy_percent: vec![vec![busy_percent]], sets });
}

#[test]
fn a_set_stays_on_gpus_while_it_fits_and_a_pending_shard_says_why() {
    let mut fleet = Fleet::of([devices(&[2]), gpus(&[4], 21 * SHARD_BYTES - 1, &[])]);
    for (name, placement, spread) in [
        ("cpu", "device: cpu", [16, 0]),
        ("fits", "", [0, 16]),
        ("spills", "", [12, 4]),
        ("waits", "device: gpu", [0, 0]),
    ] {
        fleet.apply(name, 16, placement);
        assert_eq!(fleet.spread(name), spread, "{name}");
    }
    assert!(fleet.problem("waits").contains("n2/0 has 20480 KiB free and a shard needs 20481 KiB"));
    fleet.join(3, devices(&[2]));
    fleet.settle(5);
    assert_eq!([fleet.spread("fits"), fleet.spread("spills")], [[0, 16, 0], [6, 4, 6]]);
    fleet.join(4, gpus(&[4], 100 * SHARD_BYTES, &[]));
    fleet.settle(5);
    assert_eq!([fleet.spread("spills")[0], fleet.spread("spills")[2], fleet.spread("cpu")[3]], [0; 3]);
}

#[test]
fn a_default_set_uses_all_gpus_of_a_node() {
    let links: Vec<_> = (1..8).map(|gpu| (0, gpu)).collect();
    let mut fleet = Fleet::of([gpus(&[64; 8], 39 << 30, &links)]);
    fleet.apply("a", 256, "");
    let on = |gpu| {
        fleet
            .cluster
            .state
            .placement()
            .shards()
            .resident(fleet.set("a"))
            .filter(|(_, owner)| owner.device == gpu)
            .count()
    };
    assert_eq!((0..8).map(on).collect::<Vec<_>>(), [32; 8]);
}

#[test]
fn a_shard_that_its_device_cannot_take_is_placed_elsewhere() {
    let mut fleet = Fleet::of([gpus(&[1], 1 << 30, &[]), devices(&[1])]);
    fleet.apply("a", 2, "");
    let shards = vec![Released { set: 1, index: 0, epoch: 1 }, Released { set: 1, index: 1, epoch: 7 }];
    for (node, spread) in [(2, [2, 0]), (1, [1, 1])] {
        fleet.run(PlacementCommand::ShardsFailed { incarnation: fleet.incarnation(node), shards: shards.clone() });
        assert_eq!(fleet.spread("a"), spread);
    }
}

/// A node that is offered a declined shard again fills nearly all its memory, and each offer restarts a recovery.
#[test]
fn a_shard_that_the_only_device_has_declined_is_offered_again_after_30_s() {
    let mut fleet = Fleet::of([devices(&[1])]);
    fleet.apply("a", 2, "");
    let shards = vec![Released { set: 1, index: 0, epoch: 1 }];
    fleet.run(PlacementCommand::ShardsFailed { incarnation: fleet.incarnation(1), shards });
    for (seconds, held) in [(1, 1), (28, 1), (1, 2)] {
        fleet.settle(seconds);
        assert_eq!(fleet.spread("a"), [held]);
    }
}

#[test]
fn packed_sets_take_a_node_each_and_a_colocated_set_follows_shard_by_shard() {
    let mut fleet = Fleet::of(vec![devices(&[2]); 3]);
    fleet.apply("a", 6, "strategy: pack");
    fleet.apply("b", 6, "strategy: pack");
    fleet.apply("c", 12, "colocate_with: a");
    assert_eq!(["a", "b", "c"].map(|set| fleet.spread(set)), [[6, 0, 0], [0, 6, 0], [12, 0, 0]]);
    fleet.apply("a", 6, "");
    assert_eq!(fleet.settle(0), 12);
    let owners = |set| fleet.cluster.state.placement().shards().resident(fleet.set(set)).map(|(_, owner)| owner);
    assert!(owners("a").flat_map(|owner| [owner; 2]).eq(owners("c")) && fleet.kept_state());
}

#[test]
fn a_shard_does_not_flee_from_the_shards_that_follow_it() {
    for followers in [1, 3] {
        let mut fleet = Fleet::of([devices(&[1])]);
        fleet.apply("a", 1, "");
        fleet.apply("c", followers, "colocate_with: a");
        fleet.join(2, devices(&[1]));
        assert_eq!(fleet.settle(5), 0, "an empty worker is no better");

        fleet.cordon(2, Some(CordonMode::Cordon));
        fleet.apply("b", 1, "rebalance: manual");
        fleet.cordon(2, None);
        let followers = usize::from(followers);
        assert_eq!(fleet.settle(5), 1 + followers as u64, "it is better than one with another set");
        assert_eq!(["a", "b", "c"].map(|set| fleet.spread(set)), [[0, 1], [1, 0], [0, followers]]);
    }
}

#[test]
fn two_sets_with_followers_part_once() {
    let mut fleet = Fleet::of([devices(&[1])]);
    for (leader, follower) in [("a", "c"), ("b", "d")] {
        fleet.apply(leader, 1, "");
        fleet.apply(follower, 3, &format!("colocate_with: {leader}"));
    }
    fleet.join(2, devices(&[1]));
    assert_eq!(fleet.settle(5), 4);
    assert_eq!(["a", "c", "b", "d"].map(|set| fleet.spread(set)), [[0, 1], [0, 3], [1, 0], [3, 0]]);
}

#[test]
fn scale_migrates_as_few_shards_as_possible() {
    let mut fleet = Fleet::of(vec![devices(&[2]); 3]);
    fleet.apply("a", 48, "");
    for (workers, moves) in [(2, 32), (1, 24), (4, 36), (4, 0)] {
        fleet.cluster.scale("a", workers, false);
        assert_eq!(fleet.settle(0), moves);
        assert_balanced(&fleet.cluster.counts(fleet.set("a")), workers as usize, 48);
    }
    assert!(fleet.kept_state());
}

#[test]
fn a_new_node_gets_its_share_after_a_delay_except_of_chatty_and_manual_sets() {
    let mut fleet = Fleet::of([devices(&[1])]);
    for (name, placement) in [("chatty", ""), ("manual", "rebalance: manual"), ("plain", "")] {
        fleet.apply(name, 12, placement);
    }
    measure(&mut fleet, 1, 50, 30_000_000);
    fleet.join(2, devices(&[1]));
    assert_eq!([fleet.settle(2), fleet.settle(1), fleet.settle(3600)], [0, 6, 0]);
    assert_eq!((fleet.spread("plain"), fleet.peak), (vec![6, 6], 2));
    fleet.run(PlacementCommand::Rebalance { set: None });
    assert_eq!(fleet.settle(0), 12);
}

#[test]
fn a_chatty_set_is_drained_to_one_node_and_returns_to_its_gpu() {
    let mut fleet = Fleet::of([gpus(&[4], 1 << 30, &[]), devices(&[2]), devices(&[2])]);
    fleet.apply("a", 20, "");
    measure(&mut fleet, 1, 50, 30_000_000);
    for (mode, spread) in [(Some(CordonMode::Drain), [0, 20, 0]), (None, [20, 0, 0])] {
        fleet.cordon(1, mode);
        assert_eq!((fleet.settle(5), fleet.spread("a")), (20, spread.to_vec()));
    }
}

#[test]
fn a_set_that_fills_its_gpu_is_scaled_down_by_way_of_another_device() {
    let mut fleet = Fleet::of([gpus(&[4], 4 * SHARD_BYTES, &[]), devices(&[2])]);
    fleet.apply("a", 4, "");
    fleet.cluster.scale("a", 2, false);
    fleet.settle(0);
    assert_eq!(fleet.spread("a"), [4, 0]);
    assert_balanced(&fleet.cluster.counts(fleet.set("a")), 2, 4);
}

#[test]
fn sets_of_one_shard_are_balanced_against_each_other() {
    let mut fleet = Fleet::of([devices(&[1])]);
    for set in 0..7 {
        fleet.apply(&format!("s{set}"), 1, "");
    }
    fleet.join(2, devices(&[1]));
    assert_eq!(fleet.settle(5), 3);
}

#[test]
fn only_a_large_and_lasting_skew_moves_a_shard() {
    let moves = |placement, internal_per_s, busy: fn(u32) -> [u8; 2]| -> u64 {
        let mut fleet = Fleet::of(vec![devices(&[1]); 2]);
        fleet.apply("a", 8, placement);
        let second = |second| {
            (1..).zip(busy(second)).for_each(|(node, percent)| measure(&mut fleet, node, percent, internal_per_s));
            fleet.settle(1)
        };
        (0..30).map(second).sum()
    };
    assert_eq!(moves("", 0, |_| [90, 10]), 1);
    assert_eq!(moves("", 0, |_| [90, 50]), 0);
    assert_eq!(moves("", 0, |second| [if second == 15 { 20 } else { 90 }, 10]), 0);
    assert_eq!(moves("rebalance: manual", 0, |_| [90, 10]), 0);
    assert_eq!(moves("", 30_000_000, |_| [90, 10]), 0);
}
