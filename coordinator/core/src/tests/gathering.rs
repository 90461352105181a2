use super::helpers::*;
use crate::{CommandBody, Gathering, Outcome};
use ringfleet_control::ShardState;

const MS: u64 = 1_000_000;
const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// A cluster all of whose nodes have been lost, with 12 shards.
fn stopped() -> (Cluster, ringfleet_abi::SetId) {
    let mut cluster = Cluster::new();
    let incarnations = NODES.map(|name| cluster.join(name, &[2])).to_vec();
    let set = cluster.create(document("a", TYPES[0], 12));
    assert_eq!(cluster.plain(CommandBody::MembersLost { incarnations }), Outcome::Done);
    assert_eq!(cluster.epoch(set, 0), 1, "nothing was placed on a node that was lost, too");
    (cluster, set)
}

fn joins(cluster: &mut Cluster, name: &str) {
    assert!(matches!(cluster.plain(join_body(name, 9, &[2], both_types())), Outcome::Joined { .. }));
}

#[test]
fn nodes_that_come_back_together_share_what_they_had() {
    let (mut cluster, set) = stopped();
    for name in NODES {
        assert_eq!(cluster.in_state(set, ShardState::Pending), 12);
        joins(&mut cluster, name);
    }
    assert_balanced(&cluster.counts(set), 6, 12);
    assert_eq!(cluster.state.gathering(), None);
}

#[test]
fn who_does_not_come_back_is_not_waited_for_for_ever() {
    let (mut cluster, set) = stopped();
    joins(&mut cluster, "n3");
    joins(&mut cluster, "n1");
    assert_eq!(cluster.in_state(set, ShardState::Pending), 12);
    cluster.end_gathering();
    assert_balanced(&cluster.counts(set), 4, 12);
    joins(&mut cluster, "n2");
    assert_eq!(cluster.state.gathering(), None, "nothing waits");
}

#[test]
fn a_wait_ends_half_a_second_after_the_last_join_and_a_second_after_the_first() {
    let mut gathering = Gathering::default();
    assert!(!gathering.is_over(0, None));
    assert!(!gathering.is_over(1000 * MS, Some(7)));
    assert!(!gathering.is_over(1499 * MS, Some(7)));
    assert!(gathering.is_over(1500 * MS, Some(7)));
    assert!(!gathering.is_over(1501 * MS, Some(8)), "another node has joined");
    assert!(!gathering.is_over(1999 * MS, Some(9)));
    assert!(gathering.is_over(2000 * MS, Some(10)));
    assert!(!gathering.is_over(2001 * MS, None));
    assert!(!gathering.is_over(2002 * MS, Some(11)), "the next wait begins anew");
}
