//! What a move leaves behind follows it.

use super::*;
use ringfleet_control::upkeep::{Job, StoreInfo, TRANSFER_RETRY_MS, Transfer, TransferFailure, UpkeepReport};

impl Fleet {
    /// Two versions of a table that no set reads, and a group.
    fn with_versions() -> Self {
        let mut fleet = Self::reading(1);
        fleet.cluster.plain(CommandBody::SetRules { rules: crate::Rules::V4 });
        (1..=2).for_each(|content| _ = fleet.publish(content, 8));
        let mut set = document("s", TYPES[1], 1);
        set.spec.durability = Durability::Journal;
        fleet.cluster.create(set);
        fleet.finish_cut(0);
        fleet
    }

    fn finish_move(&mut self, store: &str) {
        self.move_to(store);
        self.open_store(1, store);
        self.finish_cut(0);
        self.finish_recovery();
        self.finish_cut(0);
    }

    fn transfer(&self, now_ms: u64) -> Option<Transfer> {
        match self.cluster.state.upkeep_job(self.incarnation(1), now_ms, |_| true)? {
            Job::Transfer(transfer) => Some(transfer),
            other => panic!("{other:?}"),
        }
    }

    fn transferred(&mut self, transfer: &Transfer, tables: usize, failure: Option<TransferFailure>) {
        let tables = transfer.tables[..tables].iter().map(|version| version.folder.clone()).collect();
        let report = UpkeepReport::Transferred { id: transfer.id, tables, topics: Vec::new(), failure };
        self.cluster.plain(CommandBody::Upkeep(report));
    }

    fn stores_of_versions(&self) -> Vec<String> {
        self.table().versions.into_iter().map(|version| version.store).collect()
    }

    fn first_store(&self) -> StoreInfo {
        self.cluster.state.store_infos().remove(0)
    }
}

#[test]
fn the_old_store_is_needed_until_every_version_is_copied_and_a_failure_is_tried_again() {
    let mut fleet = Fleet::with_versions();
    assert!(fleet.transfer(0).is_none() && fleet.cluster.state.backup("a").unwrap().moved_to.is_none());
    fleet.finish_move("b");
    assert_eq!(fleet.cluster.state.backup("a").unwrap().moved_to.as_deref(), Some("/stores/b"));
    let transfer = fleet.transfer(0).unwrap();
    assert!(transfer.tables.len() == 2 && transfer.sets.is_none() && fleet.first_store().is_transferring);

    fleet.transferred(&transfer, 1, Some(TransferFailure { time_ms: 0, reason: "full".into(), is_lost: false }));
    assert_eq!(fleet.stores_of_versions(), ["b", "a"]);
    assert_eq!(fleet.first_store().tables, [(NAME.to_owned(), 2, true)]);
    assert!(fleet.transfer(TRANSFER_RETRY_MS - 1).is_some() && fleet.transfer(TRANSFER_RETRY_MS).is_none());
    fleet.move_to("b");
    let again = fleet.transfer(TRANSFER_RETRY_MS).unwrap();
    fleet.transferred(&again, 1, None);
    let old = fleet.first_store();
    assert!(old.tables.is_empty() && !old.is_transferring && old.failure.is_none() && old.nodes == ["n1"], "{old:?}");

    // An upload that was under way.
    fleet.publish(3, 8);
    assert_eq!(fleet.transfer(0).unwrap().tables.len(), 1);
}

#[test]
fn a_transfer_follows_the_next_move_and_ends_with_a_move_back() {
    let mut fleet = Fleet::with_versions();
    fleet.finish_move("b");
    let outdated = fleet.transfer(0).unwrap();
    fleet.finish_move("c");
    fleet.transferred(&outdated, 2, None);
    let diverted = fleet.transfer(0).unwrap();
    assert!((&diverted.from.id[..], &diverted.to[..], diverted.tables.len()) == ("a", "c", 2), "{diverted:?}");

    fleet.finish_move("a");
    while let Some(transfer) = fleet.transfer(0) {
        assert!(transfer.to == "a" && transfer.tables.is_empty(), "{transfer:?}");
        fleet.transferred(&transfer, 0, None);
    }
    assert!(fleet.stores_of_versions() == ["a", "a"] && fleet.first_store().moved_to.is_none());
}
