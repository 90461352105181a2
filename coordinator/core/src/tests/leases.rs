use super::helpers::Cluster;
use crate::leases::{IN_TOUCH_NS, LeaseTable, MARGIN_MS, Renewal};
use crate::query::Liveness;
use ringfleet_control::Load;

const MS: u64 = 1_000_000;

#[test]
fn a_starved_member_gets_thirty_seconds_more_and_may_renew_in_them() {
    let mut table = LeaseTable::elected(3000, 0, [1, 2, 3].into_iter());
    let patience = (3000 + 300 + MARGIN_MS) * MS;
    assert_eq!(table.doom_sparing(patience, |_| unreachable!("nobody is overdue")), [] as [u64; 0]);
    assert_eq!(table.doom_sparing(patience + 1, |incarnation| incarnation != 1), [1]);
    assert!(table.grant(2, patience + 2, Renewal::default()));
    assert_eq!(table.doom_sparing(patience + 30_000 * MS, |_| true), [1], "a doomed member stays doomed");
    assert_eq!(table.doom_sparing(patience + 30_000 * MS + 1, |_| true), [1, 3]);
}

#[test]
fn a_member_is_doomed_a_lease_and_its_margin_after_the_last_grant() {
    let mut table = LeaseTable::elected(3000, 0, [1, 2].into_iter());
    let patience = (3000 + 300 + MARGIN_MS) * MS;
    assert!(table.grant(1, 1000 * MS, Renewal::default()));
    assert_eq!(table.doom(patience), [] as [u64; 0]);
    assert_eq!(table.doom(patience + 1), [2]);
    assert!(!table.grant(2, patience + 2, Renewal::default()), "no grant overlaps the record");
    assert_eq!(table.doom(patience + 3), [2], "until the state has it");
    table.follow(patience + 4, [1].into_iter());
    assert_eq!(table.doom(patience + 5), [] as [u64; 0]);
    assert_eq!(table.doom(1000 * MS + patience), [] as [u64; 0]);
    assert_eq!(table.doom(1000 * MS + patience + 1), [1]);
}

#[test]
fn a_new_leader_counts_every_lease_as_renewed_at_its_election() {
    let mut old = LeaseTable::elected(3000, 0, [1].into_iter());
    let late = 3000 * MS;
    assert!(old.grant(1, 10, Renewal::default()));
    let mut new = LeaseTable::elected(3000, late, [1].into_iter());
    assert_eq!(old.doom(late + 2000 * MS), [1]);
    assert_eq!(new.doom(late + 2000 * MS), [] as [u64; 0]);
}

#[test]
fn a_grant_is_counted_from_the_receipt_and_never_goes_back() {
    let mut table = LeaseTable::elected(3000, 500, [1].into_iter());
    assert!(table.grant(1, 100, Renewal { applied_index: 9, ..Renewal::default() }));
    assert_eq!(table.node(1).unwrap().renewed_ns, 500);
    assert!(table.grant(1, 700, Renewal { applied_index: 4, ..Renewal::default() }));
    assert_eq!((table.node(1).unwrap().renewed_ns, table.node(1).unwrap().applied_index), (700, 9));
    assert!(!table.grant(7, 900, Renewal::default()), "who is not alive gets nothing");
}

/// Found by stopping all coordinators for 6 s: the leader that went on declared every node lost for its own silence.
#[test]
fn time_in_which_the_leader_was_out_of_touch_does_not_count() {
    let patience = (3000 + 300 + MARGIN_MS) * MS;
    let mut table = LeaseTable::elected(3000, 0, [1, 2].into_iter());
    assert!(table.grant(1, 1000 * MS, Renewal::default()));
    let now = 7000 * MS;
    let mut counted = table.clone();
    let gap = table.touch(now).as_nanos() as u64;
    assert_eq!(table.doom(now), [] as [u64; 0]);
    assert_eq!(counted.doom(now), [1, 2], "contrast: without it both were lost");
    assert_eq!(table.node(1).unwrap().renewed_ns, now, "never later than now");
    assert_eq!(table.doom(gap + patience), [] as [u64; 0]);
    assert_eq!(table.doom(gap + patience + 1), [2], "what was left before the gap is left after it");
}

#[test]
fn a_confirmation_that_is_seen_late_dates_nothing_back() {
    let mut table = LeaseTable::elected(3000, 0, [1].into_iter());
    assert!(table.grant(1, 2050 * MS, Renewal::default()));
    assert!(!table.touch(2000 * MS).is_zero());
    assert_eq!(table.node(1).unwrap().renewed_ns, 2050 * MS);
    assert!(table.touch(1900 * MS).is_zero());
    assert!(table.touch(2000 * MS + IN_TOUCH_NS).is_zero());
}

/// Regression: a leader whose confirmations took half a second each never declared anybody lost, as none of that time counted.
#[test]
fn a_leader_that_is_slow_declares_the_dead_lost_all_the_same() {
    let mut table = LeaseTable::elected(3000, 0, [1].into_iter());
    let tick = IN_TOUCH_NS + 100 * MS;
    let ticks = (1..100).find(|at| {
        table.touch(at * tick);
        table.doom(at * tick) == [1]
    });
    assert_eq!(ticks, Some((3000 + 300 + MARGIN_MS) / 500 + 1));
}

#[test]
fn the_status_of_the_cluster_has_the_shards_that_no_device_could_take() {
    let mut cluster = Cluster::new();
    let nodes = [cluster.join("n1", &[1]), cluster.join("n2", &[1])];
    let mut leases = LeaseTable::elected(3000, 0, nodes.into_iter());
    for (node, shards_failed) in nodes.into_iter().zip([3, 4]) {
        let load = Load { shards_failed, ..Load::default() };
        assert!(leases.grant(node, 0, Renewal { load, ..Renewal::default() }));
    }
    let failed = |cluster: &Cluster| cluster.state.status(&Liveness { leases: &leases, now_ns: 0 }).shards_failed;
    assert_eq!(failed(&cluster), 7);
    cluster.lose(nodes[0]);
    assert_eq!(failed(&cluster), 4);
}
