//! A full store, and a node that cannot write to it.

use super::{Durability, Fleet, GroupCommand, GroupEvent, SECOND_NS, Scheduler, durable};
use crate::{ClusterState, Command, CommandBody, Rules};
use ringfleet_control::{CordonMode, ShardState};

impl Fleet {
    pub(super) fn fail_writes(&mut self, node: u32, reason: &str) {
        self.tell(self.incarnation(node), GroupEvent::Problem { reason: Some(reason.into()) });
    }

    /// What a leader that has watched this state for so long does about a drain.
    pub(super) fn evacuation_after(&self, ms: u64) -> Option<GroupCommand> {
        let mut leader = Scheduler::default();
        leader.next(&self.cluster.state, SECOND_NS);
        let commands = leader.next(&self.cluster.state, SECOND_NS + ms * 1_000_000);
        commands.into_iter().find(|command| matches!(command, GroupCommand::Evacuate { .. }))
    }

    /// Node 2 cannot write, and is drained.
    fn stuck(mut self) -> Self {
        self.fail_writes(2, "Read-only file system");
        self.cordon(2, Some(CordonMode::Drain));
        self
    }
}

#[test]
fn a_drained_node_that_cannot_write_releases_its_shards_in_a_rollback() {
    let mut fleet = Fleet::journaling().upgraded().stuck();
    let (set, before) = (fleet.set("s"), fleet.group());
    assert!(fleet.info().warnings[0].ends_with("run `ringfleet drain node n2`"), "{:?}", fleet.info());
    assert_eq!(fleet.evacuation_after(4_900), None);
    let evacuate = fleet.evacuation_after(5_000).expect("the drain is stuck");
    assert!(!CommandBody::Group(evacuate.clone()).exists_under(Rules::V2));
    fleet.command(evacuate);
    fleet.finish_recovery();
    assert!(fleet.cluster.in_state(set, ShardState::Releasing) == 2 && fleet.group().plan.is_some());
    fleet.cluster.release_all();
    assert_eq!((fleet.spread("s")[1], fleet.cluster.in_state(set, ShardState::Resident)), (0, 6));
    assert_eq!(fleet.group().plan.unwrap().streams, before.writers);
    fleet.finish_recovery();
    assert!(fleet.info().serving && fleet.info().problems.is_empty());
    assert_eq!(fleet.group().recovery.unwrap().cause, "node n2 was drained and could not write to the store");
}

#[test]
fn no_drain_rolls_back_a_snapshot_set_or_a_group_whose_store_has_failed() {
    let mut outage = Fleet::journaling().upgraded().stuck();
    let late = outage.evacuation_after(5_000).unwrap();
    outage.fail_writes(1, "Read-only file system");
    assert_eq!(outage.evacuation_after(60_000), None);
    outage.command(late);
    assert_eq!(outage.group().recovery, None);

    let mut mixed = Fleet::journaling().upgraded();
    mixed.cluster.create(durable("t", Durability::Snapshot));
    let mixed = mixed.stuck();
    assert_eq!(mixed.evacuation_after(60_000), None);
    assert!(mixed.info().warnings[0].contains("stop it; the group's snapshot sets"), "{:?}", mixed.info());
    assert_eq!(Fleet::journaling().stuck().evacuation_after(60_000), None, "rules 2 stay as they were");
}

#[test]
fn a_lower_keep_expires_checkpoints_without_a_commit() {
    for (mut fleet, kept) in [(Fleet::journaling().upgraded(), 1), (Fleet::journaling(), 3)] {
        for _ in 0..2 {
            fleet.ask_for_checkpoint();
            fleet.finish_cut(0);
        }
        fleet.fail_writes(1, "No space left on device (os error 28)");
        assert!(fleet.info().warnings[0].contains("lower spec.recovery.keep"), "{:?}", fleet.info());
        fleet.apply_edited(durable("s", Durability::Journal), |set| set.spec.recovery.keep = Some(1));
        let ids: Vec<u64> = fleet.info().checkpoints.iter().map(|info| info.checkpoint.id).collect();
        assert_eq!((ids.len(), ids.last()), (kept, Some(&fleet.group().committed)));
    }
}

#[test]
fn a_checkpoint_is_settled_once_it_has_failed_and_polling_writes_no_record() {
    let mut fleet = Fleet::journaling();
    let node = fleet.incarnation(1);
    fleet.ask_for_checkpoint();
    let (checkpoint, index) = (fleet.group().cut, fleet.cluster.index);
    let settled_below = |fleet: &mut Fleet| fleet.tell(node, GroupEvent::Poll).details.unwrap().settled_below;
    assert_eq!(settled_below(&mut fleet), checkpoint);
    assert_eq!(fleet.cluster.index, index);
    fleet.tell(node, GroupEvent::Failed { checkpoint, reason: "full".into() });
    assert_eq!(settled_below(&mut fleet), checkpoint + 1);
}

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/rules-3");

#[test]
fn the_records_of_rules_3_replay_to_the_stored_snapshot() {
    let mut state = ClusterState::default();
    for (index, line) in (1..).zip(std::fs::read_to_string(format!("{FIXTURE}/log.txt")).unwrap().lines()) {
        let bytes = (0..line.len()).step_by(2).map(|at| u8::from_str_radix(&line[at..at + 2], 16).unwrap());
        state.apply(index, &Command::from_bytes(&bytes.collect::<Vec<_>>()).unwrap());
    }
    assert_eq!(state, ClusterState::from_snapshot(&std::fs::read(format!("{FIXTURE}/snapshot.bin")).unwrap()).unwrap());
    assert_eq!(Vec::from_iter(state.members().map(crate::Member::held_after)), [None, None, None, Some(2)]);
    assert_eq!(state.group_views()[0].store, "b");
    assert!(state.group_views()[0].recovery.as_ref().unwrap().cause.starts_with("node n2 was drained"));
}
