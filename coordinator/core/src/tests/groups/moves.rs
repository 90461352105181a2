//! A group moves to another store.

use super::{
    Durability, Fleet, GROUP, GroupCommand, GroupEvent, Outcome, PartRef, RefusalCode, durable, refusal, store,
};
use crate::{CommandBody, Rules};

impl Fleet {
    pub(super) fn move_to(&mut self, id: &str) -> Outcome {
        self.command(GroupCommand::Move { group: GROUP.into(), to: store(id) })
    }

    pub(super) fn open_store(&mut self, node: u32, id: &str) {
        self.tell(self.incarnation(node), GroupEvent::Opened { store: id.into() });
    }
}

#[test]
fn a_group_is_closed_until_it_has_recovered_from_a_checkpoint_in_the_new_store() {
    assert!(!CommandBody::Group(GroupCommand::Move { group: GROUP.into(), to: store("b") }).exists_under(Rules::V2));
    let mut fleet = Fleet::journaling().upgraded();
    let one = fleet.incarnation(1);
    fleet.join_with_store(4, Some("a"));
    fleet.move_to("b");
    (1..=2).for_each(|node| fleet.open_store(node, "b"));
    assert!(fleet.group().open.is_empty() && fleet.details(one).moving_cut.is_none());
    assert!(
        fleet.info().problems[0].starts_with("waiting for n3 to open the store at /stores/b"),
        "{:?}",
        fleet.info()
    );

    fleet.open_store(3, "b");
    assert_eq!(fleet.details(one).moving_cut, Some(fleet.group().cut));
    let manifest = fleet.finish_cut(7);
    let (group, info) = (fleet.group(), fleet.info());
    let plan = group.plan.unwrap();
    assert!(manifest.streams.is_empty() && plan.streams.is_empty() && group.open.is_empty());
    assert_eq!((group.store.as_str(), plan.checkpoint.unwrap().id, info.checkpoints.len()), ("b", manifest.id, 1));
    fleet.finish_recovery();
    assert!(fleet.info().serving && fleet.group().writers.iter().all(|stream| stream.id > manifest.id));

    assert!(refusal(fleet.move_shard("s", 0, 4)).1.contains("n4 uses another store"), "it has not switched");
    assert_eq!(fleet.details(one).former_stores, ["a"]);
    fleet.open_store(4, "b");
    assert!(matches!(fleet.move_shard("s", 0, 4), Outcome::Migration { .. }));
    fleet.cluster.create(durable("later", Durability::Journal));
}

#[test]
fn the_old_store_counts_until_the_commit() {
    let mut fleet = Fleet::journaling().upgraded();
    let (one, before) = (fleet.incarnation(1), fleet.group());
    fleet.move_to("b");
    (1..=3).for_each(|node| fleet.open_store(node, "b"));
    let (checkpoint, part) = (fleet.group().cut, PartRef::default());
    fleet.tell(one, GroupEvent::Uploaded { checkpoint, part, time_ms: 0, segment: 0, is_quiet: true, is_moved: false });
    assert_eq!(fleet.info().problems, ["the last checkpoint failed: n1: its part went to the wrong store"]);

    fleet.lose(3);
    let plan = fleet.group().plan.unwrap();
    assert_eq!(
        (fleet.group().store, plan.checkpoint.unwrap().id, plan.streams),
        (before.store, before.committed, before.writers)
    );
    assert_eq!(refusal(fleet.move_to("c")).0, RefusalCode::Recovering);
    fleet.finish_recovery();
    assert!(fleet.details(one).moving_cut.is_some(), "the move goes on");

    fleet.move_to("a");
    assert!(fleet.info().serving && fleet.details(one).moving_cut.is_none() && !fleet.finish_cut(0).streams.is_empty());
}
