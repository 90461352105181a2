//! A durable set is deleted after a final checkpoint, unless that is forced.

use super::*;
use crate::{ClusterState, Rules};
use ringfleet_control::{SetChange, SetState};

impl Fleet {
    fn with_rules_4(mut self) -> Self {
        self.cluster.plain(CommandBody::SetRules { rules: Rules::V4 });
        self
    }

    fn commit_and_delete(&mut self, set: &str) {
        let outcome = self.command(GroupCommand::Delete { set: set.into() });
        assert!(matches!(outcome, Outcome::Set { change: SetChange::Deleting, .. }), "{outcome:?}");
    }

    /// Whether the nodes still run the set.
    fn runs(&self, set: &str) -> bool {
        self.cluster.state.set_named(set).is_some_and(|record| record.state == SetState::Active)
    }

    fn retained_ids(&self) -> Vec<u64> {
        self.info().checkpoints.iter().map(|info| info.checkpoint.id).collect()
    }
}

#[test]
fn a_deletion_commits_the_publishes_first_and_a_forced_one_drops_them() {
    for (is_forced, end) in [(false, 5), (true, 0)] {
        let mut fleet = Fleet::publishing().with_rules_4();
        fleet.stage(1, fleet.group().cut, 5);
        fleet.commit_and_delete("s");
        assert!(fleet.runs("s") && fleet.group().open.is_empty() && fleet.group().cutting);
        if is_forced {
            fleet.cluster.delete("s");
        } else {
            fleet.finish_cut(0);
        }
        assert!(!fleet.runs("s") && fleet.cluster.state.group_views().is_empty());
        assert_eq!(fleet.topic().end, end);
    }
}

#[test]
fn neither_an_earlier_nor_a_failed_checkpoint_is_the_final_one() {
    let mut fleet = Fleet::journaling().with_rules_4();
    fleet.ask_for_checkpoint();
    fleet.commit_and_delete("s");
    fleet.finish_cut(0);
    fleet.tell(fleet.incarnation(1), GroupEvent::Failed { checkpoint: fleet.group().cut, reason: "full".into() });
    let problem = fleet.problem("s");
    assert!(fleet.runs("s") && problem.contains("final checkpoint") && problem.contains("n1: full"), "{problem}");
    assert_eq!(refusal(fleet.cluster.apply(durable("s", Durability::Journal))).0, RefusalCode::SetDeleting);
    let restarted = ClusterState::from_snapshot(&fleet.cluster.state.to_snapshot().unwrap()).unwrap();
    assert_eq!(restarted, fleet.cluster.state);

    fleet.ask_for_checkpoint();
    fleet.commit_and_delete("s");
    fleet.finish_cut(0);
    assert!(!fleet.runs("s"), "a repeated request needs no further checkpoint");
}

#[test]
fn the_other_sets_serve_on_and_no_retained_checkpoint_expires_until_the_next_periodic_one() {
    let mut fleet = Fleet::journaling().with_rules_4();
    let other = fleet.cluster.create(durable("t", Durability::Snapshot)).0;
    fleet.finish_cut(0);
    fleet.checkpoint();
    let before = fleet.retained_ids();
    fleet.commit_and_delete("s");
    assert_eq!(fleet.group().open, [other]);
    assert_eq!([fleet.finish_cut(0).sets.len(), fleet.finish_cut(0).sets.len()], [2, 1]);
    assert!(fleet.info().serving && fleet.retained_ids().starts_with(&before) && before.len() == 3);
    fleet.command(GroupCommand::Due { group: GROUP.into(), after: fleet.group().cut });
    assert_eq!(fleet.retained_ids().len(), 3);
}

#[test]
fn a_deletion_waits_for_a_recovery_only_if_the_replay_has_a_receiver() {
    let mut alone = Fleet::journaling().with_rules_4();
    alone.commit_and_delete("s");
    alone.lose(2);
    assert!(!alone.runs("s"), "the store has all that was acknowledged");

    let mut pair = Fleet::journaling().with_rules_4();
    pair.cluster.create(durable("t", Durability::Journal));
    pair.finish_cut(0);
    pair.lose(2);
    pair.commit_and_delete("s");
    assert!(pair.runs("s"), "its replay sends to `t`");
    pair.commit_and_delete("t");
    assert!(!pair.runs("s") && !pair.runs("t"));

    let mut fleet = Fleet::publishing().with_rules_4();
    fleet.commit_and_delete("s");
    fleet.lose(2);
    fleet.stage(1, fleet.cluster.index, 4);
    fleet.finish_recovery();
    assert!(fleet.runs("s") && fleet.group().open.is_empty());
    fleet.finish_cut(0);
    assert!(!fleet.runs("s") && fleet.topic().end == 4);
}

#[test]
fn a_set_with_nothing_to_commit_is_deleted_at_once() {
    let mut fleet = Fleet::sharing(2).with_rules_4();
    fleet.cluster.create(durable("new", Durability::Journal));
    fleet.cluster.create(durable("volatile", Durability::Volatile));
    for set in ["new", "volatile"] {
        fleet.commit_and_delete(set);
        assert!(!fleet.runs(set), "{set}");
    }
    assert_eq!(refusal(fleet.command(GroupCommand::Delete { set: "none".into() })).0, RefusalCode::UnknownSet);
}
