//! A group's journal changes to format 2 or 3 only when every node reads it.

use super::*;

impl Fleet {
    pub(super) fn join_reading(&mut self, node: u32, reads_packed: bool) {
        self.join_with_formats(node, reads_packed, 0);
    }

    fn join_with_formats(&mut self, node: u32, reads_packed: bool, implemented: u16) {
        let mut body = join_body(&format!("n{node}"), self.cluster.index.into(), &[1, 1], both_types());
        if let CommandBody::Join { store: reported, packed_journal, rules, .. } = &mut body {
            (*reported, *packed_journal, *rules) = (Some(store("a")), reads_packed, implemented);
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
        assert!(self.group().cutting, "{:?}, held by {:?}", self.info(), self.holders());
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
fn long_runs_wait_for_rules_5_on_every_node_and_then_keep_older_nodes_from_the_group() {
    let start = |rules, implemented: [u16; 2]| {
        let mut fleet = Fleet::of([]);
        fleet.cluster.plain(CommandBody::SetRules { rules });
        (1..).zip(implemented).for_each(|(node, implemented)| fleet.join_with_formats(node, true, implemented));
        fleet.cluster.create(durable("s", Durability::Journal));
        if rules >= crate::Rules::V5 {
            fleet.run(PlacementCommand::Routed { up_to: 1 });
        }
        fleet
    };
    let has_long_runs =
        |fleet: &mut Fleet| fleet.packs_after_a_checkpoint() && fleet.details(fleet.incarnation(1)).long_runs;
    let fresh = start(crate::Rules::V5, [5, 5]);
    assert!(fresh.details(fresh.incarnation(1)).long_runs, "a new group waits for no checkpoint");
    assert!(!has_long_runs(&mut start(crate::Rules::V4, [5, 5])));

    let mut fleet = start(crate::Rules::V5, [5, 4]);
    assert!((0..5).all(|_| !has_long_runs(&mut fleet)));
    fleet.lose_node(2);
    fleet.finish_recovery();
    assert_eq!([(); 3].map(|()| has_long_runs(&mut fleet)), [false, false, true]);

    fleet.join_with_formats(2, true, 4);
    fleet.lose_node(1);
    assert_eq!(fleet.holders(), BTreeMap::new());
    fleet.join_with_formats(1, true, 5);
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
