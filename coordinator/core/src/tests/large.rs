//! Clusters beyond the limits of release d847c48. `coordinator/tests/coordinator/fleet.rs` fills one of 512 GPUs.

use super::fleet::Fleet;
use super::helpers::{Cluster, TYPES, both_types, document, join_body, refusal};
use super::topology::gpus;
use crate::{CommandBody, Outcome};
use ringfleet_control::{RefusalCode, ShardState};

fn pending(fleet: &Fleet, name: &str) -> usize {
    fleet.cluster.in_state(fleet.set(name), ShardState::Pending)
}

/// A node that reports no profile, as in release d847c48.
fn join_old(fleet: &mut Fleet, name: &str, workers: u16) {
    let mut body = join_body(name, 1, &[], both_types());
    if let CommandBody::Join { devices, .. } = &mut body {
        *devices = gpus(&[workers], 0, &[]);
    }
    assert!(matches!(fleet.cluster.plain(body), Outcome::Joined { .. }));
    fleet.cluster.end_gathering();
}

#[test]
fn gpus_run_48_sets_on_each_worker_and_one_more_waits_for_a_worker() {
    let mut fleet = Fleet::of([gpus(&[2], 0, &[]), gpus(&[1], 0, &[])]);
    for at in 0..3 * 48 {
        fleet.apply(&format!("s{at}"), 1, "");
        assert_eq!(pending(&fleet, &format!("s{at}")), 0, "set {at}");
    }
    fleet.apply("late", 3, "");
    assert_eq!(pending(&fleet, "late"), 3);
    assert!(fleet.problem("late").contains("holds at most 192 shards of 48 sets"), "{}", fleet.problem("late"));
    assert_eq!(refusal(fleet.move_shard("s0", 0, 2)).0, RefusalCode::TargetFull);
    fleet.cluster.delete("s7");
    fleet.cluster.release_all();
    assert_eq!(fleet.cluster.counts(fleet.set("late")).into_values().collect::<Vec<_>>(), [3]);
}

#[test]
fn a_set_goes_to_a_worker_with_many_shards_if_the_emptiest_has_too_many_sets() {
    let mut fleet = Fleet::of([gpus(&[2], 0, &[])]);
    let mut large = document("large", TYPES[0], 100);
    large.spec.workers = Some(1);
    fleet.cluster.create(large);
    for at in 0..50 {
        fleet.apply(&format!("s{at}"), 1, "");
        assert_eq!(pending(&fleet, &format!("s{at}")), 0, "set {at}");
    }
}

#[test]
fn an_old_node_gets_only_the_48_oldest_sets_until_it_is_upgraded() {
    let mut fleet = Fleet::of([]);
    join_old(&mut fleet, "n1", 4);
    (0..=48).for_each(|at| drop(fleet.apply(&format!("s{at}"), 1, "")));
    assert_eq!((pending(&fleet, "s47"), pending(&fleet, "s48")), (0, 1));
    assert!(fleet.problem("s48").contains("the GPUs of n1 hold only the 48 oldest sets"), "{}", fleet.problem("s48"));
    fleet.report_profile(1);
    assert_eq!(pending(&fleet, "s48"), 0);
}

#[test]
fn more_shards_than_the_first_release_supports_need_new_rules_and_new_nodes() {
    let mut released = Cluster::new();
    released.join("n1", &[1]);
    let (code, message) = refusal(released.apply(document("wide", TYPES[0], 4097)));
    assert_eq!((code, message.as_str()), (RefusalCode::LimitExceeded, "spec.shards is 4097; it must be 1 to 4096"));

    let mut fleet = Fleet::of([gpus(&[131], 0, &[])]);
    join_old(&mut fleet, "n2", 1);
    let (code, message) = refusal(fleet.apply("wide", 4097, ""));
    assert!(code == RefusalCode::UpgradeRequired && message.ends_with("waiting for n2"), "{message}");
    fleet.report_profile(2);
    assert!(!fleet.cluster.state.placement().is_large());
    assert!(matches!(fleet.apply("wide", 4097, ""), Outcome::Set { .. }));
    assert!(fleet.cluster.state.placement().is_large() && pending(&fleet, "wide") == 0);
    let mut join = join_body("n3", 1, &[1], both_types());
    assert!(refusal(fleet.cluster.plain(join.clone())).1.ends_with("than node `n3` supports; upgrade it"));
    if let CommandBody::Join { large_clusters, .. } = &mut join {
        *large_clusters = true;
    }
    assert!(matches!(fleet.cluster.plain(join), Outcome::Joined { .. }));
    assert!(matches!(fleet.apply("more", 4097, ""), Outcome::Set { .. }), "its join is enough, without a profile");
    assert_eq!(refusal(fleet.apply("wider", u16::MAX, "")).1, "spec.shards is 65535; it must be 1 to 65534");
}
