//! A group's journal changes to format 2 only when every node reads it.

use super::*;

impl Fleet {
    fn join_reading(&mut self, node: u32, reads_packed: bool) {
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
