//! A node that keeps failing waits for shards.

use super::fleet::Fleet;
use super::helpers::{TYPES, devices, document, refusal};
use crate::CommandBody;
use crate::placement::PlacementCommand;
use ringfleet_control::Keys;

fn three_nodes() -> Fleet {
    let mut fleet = Fleet::of([1, 2, 3].map(|_| devices(&[1])));
    fleet.apply("s", 6, "");
    fleet.settle(3);
    fleet
}

impl Fleet {
    /// Returns how many shards node 3 has 8 s after it was lost and has come back.
    fn crash(&mut self) -> usize {
        self.lose(3);
        self.join(3, devices(&[1]));
        self.after(8)
    }

    /// Returns how many shards node 3 has after so many seconds.
    fn after(&mut self, seconds: u64) -> usize {
        (0..seconds).for_each(|_| _ = self.settle(1));
        self.spread("s")[2]
    }
}

#[test]
fn a_node_waits_twice_as_long_after_each_loss_until_it_has_run_for_ten_minutes() {
    let mut fleet = three_nodes().upgraded();
    assert_eq!(fleet.crash(), 2, "one loss is no pattern");
    assert_eq!([fleet.crash(), fleet.after(21), fleet.after(5)], [0, 0, 2]);
    assert_eq!([fleet.crash(), fleet.after(51), fleet.after(5)], [0, 0, 2]);
    fleet.settle(600);
    assert_eq!(fleet.crash(), 2);

    let mut released = three_nodes();
    assert_eq!([released.crash(), released.crash()], [2, 2], "rules 2 stay as they were");
}

#[test]
fn a_held_node_gets_no_new_set_and_an_operator_or_an_orderly_restart_ends_the_hold() {
    let mut fleet = three_nodes().upgraded();
    assert_eq!([fleet.crash(), fleet.crash()], [2, 0]);
    fleet.apply("new", 6, "");
    assert_eq!(fleet.spread("new"), [3, 3, 0]);
    assert!(refusal(fleet.move_shard("s", 0, 3)).1.contains("n3 was lost 2 times in a row"));
    fleet.cordon(3, None);
    assert_eq!([fleet.after(4), fleet.crash()], [2, 0]);
    fleet.cluster.plain(CommandBody::Leave { incarnation: fleet.incarnation(3) });
    fleet.join(3, devices(&[1]));
    assert_eq!(fleet.after(4), 2);
}

#[test]
fn a_hold_yields_when_the_other_nodes_stop_are_lost_or_are_full() {
    type Need = fn(&mut Fleet);
    let needs: [(Need, &str, usize); 3] = [
        (
            |fleet| {
                (1..=2)
                    .for_each(|node| _ = fleet.run(PlacementCommand::Stopping { incarnation: fleet.incarnation(node) }))
            },
            "s",
            6,
        ),
        (|fleet| (1..=2).for_each(|node| fleet.lose(node)), "s", 6),
        (
            |fleet| {
                // One shard fills a device.
                let mut large = document("large", TYPES[0], 3);
                large.spec.keys = Keys::Dense { count: 3 * (48 << 20) };
                fleet.cluster.create(large);
            },
            "large",
            1,
        ),
    ];
    for (need, set, shards) in needs {
        let mut fleet = three_nodes().upgraded();
        assert_eq!([fleet.crash(), fleet.crash()], [2, 0]);
        need(&mut fleet);
        fleet.settle(0);
        assert_eq!(fleet.spread(set)[2], shards, "{set}");
    }
}
