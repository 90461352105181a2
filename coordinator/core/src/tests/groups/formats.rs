//! A group's journal changes to format 2 only when every node reads it.

use super::*;

impl Fleet {
    pub(super) fn join_reading(&mut self, node: u32, reads_packed: bool) {
        let mut body = join_body(&format!("n{node}"), self.cluster.index.into(), &[1, 1], both_types());
        if let CommandBody::Join { store: reported, packed_journal, .. } = &mut body {
            (*reported, *packed_journal) = (Some(store("a")), reads_packed);
        }
        self.cluster.plain(body);
        self.cluster.end_gathering();
    }

    fn lose_node(&mut self, node: u32) {
        self.cluster.plain(CommandBody::MembersLost { incarnations: vec![self.incarnation(node)] });
    }

    fn packs_after_a_checkpoint(&mut self) -> bool {
        if !self.group().cutting {
            self.ask_for_checkpoint();
        }
        self.finish_cut(0);
        self.details(self.incarnation(1)).packed_journal
    }
}

#[test]
fn an_older_node_keeps_the_journal_plain_and_gets_no_shards_of_a_packed_one() {
    let mut fleet = Fleet::of([]).upgraded();
    fleet.join_reading(1, true);
    fleet.join_reading(2, false);
    fleet.cluster.create(durable("s", Durability::Journal));
    assert!((0..5).all(|_| !fleet.packs_after_a_checkpoint()));

    fleet.lose_node(2);
    fleet.finish_recovery();
    let packs = [(); 3].map(|()| fleet.packs_after_a_checkpoint());
    assert_eq!(packs, [false, false, true], "it counts while a checkpoint of its time is retained");

    fleet.join_reading(2, false);
    fleet.lose_node(1);
    assert_eq!(fleet.holders(), BTreeMap::new());
    fleet.join_reading(1, true);
    assert!(fleet.holders().into_keys().eq([fleet.incarnation(1)]));
}

#[test]
fn the_journal_stays_plain_while_a_coordinator_is_older() {
    let mut fleet = Fleet::of([]);
    fleet.join_reading(1, true);
    fleet.cluster.create(durable("s", Durability::Journal));
    assert!((0..5).all(|_| !fleet.packs_after_a_checkpoint()));
}

#[test]
fn text_keys_need_upgraded_coordinators_and_nodes_and_never_reach_an_older_node() {
    use ringfleet_control::{KeyType, Keys, PlacementPolicy};

    let apply = |durability, keys, key_type| {
        let (mut document, mut policy) = (durable("s", durability), PlacementPolicy::default());
        (document.spec.keys, policy.key_type) = (keys, key_type);
        CommandBody::ApplySetWithPolicy { document, policy }
    };
    for durability in [Durability::Volatile, Durability::Snapshot] {
        let text = || apply(durability, Keys::Hashed, KeyType::Text);
        assert!(!text().exists_under(crate::Rules::V2) && text().exists_under(crate::Rules::V3));
        let mut fleet = Fleet::of([]).upgraded();
        fleet.join_reading(1, true);
        fleet.join_reading(2, false);
        let (code, message) = refusal(fleet.cluster.plain(text()));
        assert!(code == RefusalCode::UpgradeRequired && message.ends_with("waiting for n2"), "{message}");

        fleet.lose_node(2);
        let dense = apply(durability, Keys::Dense { count: 1000 }, KeyType::Uuid);
        assert_eq!(refusal(fleet.cluster.plain(dense)).0, RefusalCode::BadRequest);
        fleet.cluster.plain(text());
        assert_eq!(fleet.cluster.state.key_types(), [(1, KeyType::Text)]);
        let changed = apply(durability, Keys::Hashed, KeyType::Number);
        assert_eq!(refusal(fleet.cluster.plain(changed)).0, RefusalCode::FieldFixed);
        assert!(durability == Durability::Volatile || fleet.details(fleet.incarnation(1)).packed_journal);

        fleet.join_reading(2, false);
        fleet.lose_node(1);
        assert!(fleet.cluster.state.placement().shards().resident(ringfleet_abi::SetId(1)).next().is_none());
    }
}
