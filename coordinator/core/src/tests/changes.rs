//! Who follows the view by what changed has the same view as who fetches it whole (C1).

use super::helpers::*;
use super::histories::{Step, step, take};
use crate::ClusterState;
use crate::limits::CHANGES_KEPT;
use proptest::prelude::*;
use ringfleet_control::{CoordinatorView, NodeView};
use std::collections::BTreeMap;

/// Asks a coordinator with this state, as nodes and clients do.
fn follow(state: &ClusterState, have: &NodeView) -> NodeView {
    let whole = state.node_view();
    match state.view_change(have.index, whole.digest()) {
        Some(change) => have.changed(change).expect("it leads to the view"),
        None => whole,
    }
}

proptest! {
    #![proptest_config(ringfleet_seed::cases!(200))]

    #[test]
    fn whoever_follows_what_changed_has_the_whole_view(
        steps in prop::collection::vec((step(), any::<u8>(), any::<bool>()), 1..60),
    ) {
        let mut cluster = Cluster::new();
        let mut watchers = vec![cluster.state.node_view(); 8];
        for (step, asking, restarts) in &steps {
            take(&mut cluster, step);
            if let Step::KeepSession { session } = step {
                let view = CoordinatorView { name: format!("c{session}"), addr: "c:1".into() };
                cluster.index += 1;
                cluster.state.set_coordinators(cluster.index, BTreeMap::from([(1, view)]));
            }
            // Whoever answers next may have begun with a snapshot.
            if *restarts {
                cluster.state = ClusterState::from_snapshot(&cluster.state.to_snapshot().unwrap()).unwrap();
            }
            for (at, watcher) in watchers.iter_mut().enumerate().filter(|(at, _)| asking >> at & 1 == 1) {
                *watcher = follow(&cluster.state, watcher);
                prop_assert_eq!(&*watcher, &cluster.state.node_view(), "watcher {}", at);
            }
        }
    }
}

#[test]
fn what_changed_is_all_that_is_sent() {
    let mut cluster = Cluster::new();
    cluster.join("n1", &[2]);
    let second = cluster.join("n2", &[2]);
    cluster.create(document("a", TYPES[0], 8));
    let from_index = cluster.state.view_index();
    cluster.lose(second);
    let change = cluster.state.view_change(from_index, 0).unwrap();
    assert_eq!((change.members.len(), change.members_gone.as_slice()), (0, &[2][..]));
    assert_eq!((change.sets.len(), change.shards.len(), change.coordinators), (0, 4, None));
}

#[test]
fn a_view_of_another_past_is_noticed() {
    let history = |name: &str| {
        let mut cluster = Cluster::new();
        cluster.join(name, &[1]);
        cluster
    };
    let (mut cluster, other) = (history("n1"), history("n9"));
    let have = other.state.node_view();
    assert_eq!(have.index, cluster.state.view_index());
    cluster.join("n2", &[1]);
    let digest = cluster.state.node_view().digest();
    let change = cluster.state.view_change(have.index, digest).unwrap();
    assert_eq!(have.changed(change), None);
}

#[test]
fn what_is_too_long_ago_is_forgotten() {
    let mut cluster = Cluster::new();
    cluster.join("n1", &[2]);
    let old = cluster.state.node_view();
    let half = CHANGES_KEPT as u16 / 2;
    cluster.create(document("a", TYPES[0], half));
    let young = cluster.state.node_view();
    assert!(cluster.state.view_change(old.index, 0).is_some());
    cluster.create(document("b", TYPES[0], half));
    assert!(cluster.state.view_change(old.index, 0).is_none(), "more has changed than is remembered");
    assert_eq!(follow(&cluster.state, &young), cluster.state.node_view());
    assert!(cluster.state.view_change(0, 0).is_none(), "who has nothing is sent everything");
}

#[test]
fn the_checker_sees_a_change_that_was_not_noted() {
    let mut cluster = Cluster::new();
    cluster.join("n1", &[2]);
    let good = cluster.state.clone();
    let mut silent = good.clone();
    silent.placement_mut().first_member_mut().data_addr = "elsewhere:1".into();
    silent.skip_view();
    assert!(silent.check_since(&good).unwrap_err().contains("does not lead to view"));
}
