//! Shared tables: switches, placement, pins and expiry.

mod transfers;

use super::*;
use crate::tables::TableCommand;
use ringfleet_control::ShardState;
use ringfleet_control::tables::{
    SwitchPhase, TableInfo, TableReport, TableSchema, TableShape, TableVerb, TableVersion, TypeTables,
};

const NAME: &str = "rules";

fn version(content: u64, bytes: u64, upload: u64) -> TableVersion {
    let mut version = TableVersion::default();
    version.digest = format!("{content:064x}");
    (version.folder, version.bytes, version.layout_hash) = (format!("{}/{upload:016x}", version.digest), bytes, 5);
    version
}

impl Fleet {
    fn reading(nodes: u32) -> Self {
        let mut fleet = Self::of([]);
        fleet.cluster.plain(CommandBody::SetRules { rules: crate::Rules::V3 });
        (1..=nodes).for_each(|node| fleet.join_reader(node));
        fleet
    }

    fn join_reader(&mut self, node: u32) {
        let mut body = join_body(&format!("n{node}"), self.cluster.index.into(), &[1], both_types());
        if let CommandBody::Join { store: reported, tables, .. } = &mut body {
            let schema = TableSchema::new(NAME.into(), 5, TableShape::Rows { row_bytes: 8, fields: Vec::new() });
            *reported = Some(store("a"));
            tables.push(TypeTables { actor_type: TYPES[0].into(), tables: vec![schema] });
        }
        self.cluster.plain(body);
        let profile = NodeProfile { can_migrate: true, ..NodeProfile::default() };
        self.run(PlacementCommand::Profile { incarnation: self.incarnation(node), profile });
        self.cluster.end_gathering();
    }

    fn ask(&mut self, verb: TableVerb) -> Outcome {
        self.cluster.plain(CommandBody::Table(TableCommand::Requested(verb)))
    }

    fn table(&self) -> TableInfo {
        self.cluster.state.table_infos(Some(NAME)).remove(0)
    }

    fn phase(&self) -> (u32, Option<SwitchPhase>) {
        (self.table().version, self.table().switch.and_then(|switch| switch.phase))
    }

    /// Returns the ticket.
    fn publish(&mut self, content: u64, bytes: u64) -> u64 {
        self.ask(TableVerb::Begin { name: NAME.into(), version: version(content, bytes, self.cluster.index) });
        let published =
            self.ask(TableVerb::Publish { name: NAME.into(), upload: self.cluster.index, store: "a".into() });
        assert_eq!(published, Outcome::Requested { index: self.cluster.index });
        self.cluster.index
    }

    fn report_tables(&mut self, node: u32, report: TableReport) {
        let incarnation = self.incarnation(node);
        if self.cluster.state.is_table_news(incarnation, &report) {
            self.cluster.plain(CommandBody::Table(TableCommand::Reported { incarnation, report }));
        }
    }

    /// These nodes load what they are told to, and bind the current version.
    fn follow_tables(&mut self, nodes: &[u32]) {
        let mut report = TableReport::default();
        for held in self.cluster.state.table_view().held {
            let entries = held.sets.iter().map(|&set| (set, held.ticket));
            report.loaded.extend(entries.clone());
            report.bound.extend(entries.filter(|_| held.is_current));
        }
        nodes.iter().for_each(|&node| self.report_tables(node, report.clone()));
    }

    fn put(&mut self, content: u64, nodes: &[u32]) {
        let ticket = self.publish(content, 8);
        for _ in 0..4 {
            self.follow_tables(nodes);
            if self.cluster.state.group_views().iter().any(|group| group.cutting) {
                self.finish_cut(0);
            }
        }
        assert_eq!(self.table().finished, ticket);
    }

    fn retained(&self) -> Vec<u32> {
        self.table().versions.iter().map(|version| version.version).collect()
    }

    fn nodes_of(&self, set: &str) -> Vec<u32> {
        self.cluster.counts(self.set(set)).keys().map(|(node, ..)| *node).collect()
    }
}

#[test]
fn a_durable_switch_is_checkpoint_switch_checkpoint() {
    let mut fleet = Fleet::reading(2);
    fleet.cluster.create(durable("s", Durability::Journal));
    fleet.finish_cut(0);
    fleet.put(1, &[1, 2]);
    // A cut that began before the request does not count.
    fleet.ask_for_checkpoint();
    let ticket = fleet.publish(2, 8);
    fleet.follow_tables(&[1]);
    assert_eq!(fleet.phase(), (1, Some(SwitchPhase::Loading)));
    assert_eq!(fleet.table().switch.unwrap().waiting_for, ["node n2"]);
    fleet.follow_tables(&[2]);
    fleet.finish_cut(0);
    assert_eq!(fleet.phase(), (1, Some(SwitchPhase::CheckpointBefore)));

    let index = fleet.cluster.state.view_index();
    assert_eq!(fleet.finish_cut(0).tables[0].version.version, 1);
    assert!(fleet.cluster.state.view_index() > index);
    fleet.follow_tables(&[2]);
    assert_eq!((fleet.phase(), fleet.group().cutting), ((2, Some(SwitchPhase::Switching)), false));
    fleet.follow_tables(&[1]);
    assert_eq!(fleet.phase(), (2, Some(SwitchPhase::CheckpointAfter)));
    assert_eq!(fleet.finish_cut(0).tables[0].version.version, 2);
    assert_eq!((fleet.phase(), fleet.table().finished), ((2, None), ticket));
}

#[test]
fn only_nodes_with_the_current_version_get_shards() {
    let mut fleet = Fleet::reading(3);
    fleet.put(1, &[]);
    let set = fleet.cluster.create(document("s", TYPES[0], 6));
    fleet.follow_tables(&[1, 2]);
    assert_eq!(fleet.cluster.in_state(set, ShardState::Pending), 6, "a new set waits for every node");
    let ticket = fleet.cluster.state.table_view().held[0].ticket;
    fleet.report_tables(3, TableReport { failed: vec![(ticket, "no room".into())], ..TableReport::default() });
    assert_eq!(fleet.nodes_of("s"), [1, 2]);
    assert_eq!(fleet.table().problems, ["node n3 cannot load version 1: no room"]);
    assert!(refusal(fleet.move_shard("s", 0, 3)).1.contains("n3 cannot load table rules: no room"));

    // Node 3 runs no reader, so a switch does not wait for it, and its late report is about an old ticket.
    fleet.put(2, &[1, 2]);
    fleet.report_tables(3, TableReport { loaded: vec![(set.0, ticket)], ..TableReport::default() });
    fleet.cluster.lose(fleet.incarnation(2));
    assert_eq!((fleet.nodes_of("s"), fleet.cluster.in_state(set, ShardState::Pending)), (vec![1], 0));
}

#[test]
fn a_failover_does_not_wait_for_a_node_that_is_loading() {
    let mut fleet = Fleet::reading(1);
    fleet.cluster.create(document("s", TYPES[0], 2));
    fleet.join_reader(2);
    fleet.put(1, &[1, 2]);
    fleet.join_reader(3);
    fleet.cluster.lose(fleet.incarnation(1));
    assert_eq!(fleet.nodes_of("s"), [2]);
}

#[test]
fn a_node_that_has_joined_under_older_rules_takes_part_after_its_twin_is_gone() {
    let mut fleet = Fleet::of([]);
    fleet.join_reader(1);
    fleet.cluster.create(document("s", TYPES[0], 2));
    fleet.cluster.plain(CommandBody::SetRules { rules: crate::Rules::V3 });
    fleet.join_reader(2);
    fleet.cluster.lose(fleet.incarnation(2));
    let ticket = fleet.publish(1, 8);
    assert_eq!(fleet.table().switch.unwrap().waiting_for, ["node n1"]);

    fleet.follow_tables(&[1]);
    fleet.report_tables(1, TableReport { failed: vec![(ticket, "no room".into())], ..TableReport::default() });
    assert_eq!(fleet.table().problems, ["node n1 cannot load version 1: no room"], "after a restart of its device");
}

#[test]
fn the_target_of_a_migration_takes_part_in_a_switch() {
    let mut fleet = Fleet::reading(1);
    fleet.cluster.create(document("s", TYPES[0], 2));
    fleet.join_reader(2);
    fleet.put(1, &[1, 2]);
    assert!(matches!(fleet.move_shard("s", 0, 2), Outcome::Migration { .. }));
    fleet.publish(2, 8);
    fleet.follow_tables(&[1]);
    assert_eq!(fleet.phase(), (1, Some(SwitchPhase::Loading)));
    fleet.follow_tables(&[2]);
    assert_eq!(fleet.phase(), (2, Some(SwitchPhase::Switching)));
}

#[test]
fn a_version_that_is_wrong_or_cannot_be_loaded_leaves_the_old_one() {
    let mut fleet = Fleet::reading(2);
    fleet.cluster.create(document("s", TYPES[0], 2));
    fleet.put(1, &[1, 2]);
    type Edit = fn(&mut TableVersion);
    let wrong: [(Edit, &str); 4] = [
        (|it| it.layout_hash = 6, "has another type"),
        (|it| it.bytes = 12, "not a whole number"),
        (|it| it.bytes = 1 << 40, "too many"),
        (|it| it.folder = format!("{}/../../manifests/", it.digest), "folder"),
    ];
    for (edit, text) in wrong {
        let mut version = version(2, 8, 0);
        edit(&mut version);
        assert!(refusal(fleet.ask(TableVerb::Begin { name: NAME.into(), version })).1.contains(text), "{text}");
    }
    let ticket = fleet.publish(2, 8);
    fleet.follow_tables(&[1]);
    fleet.report_tables(2, TableReport { failed: vec![(ticket, "row 0 is invalid".into())], ..TableReport::default() });
    assert_eq!(fleet.table().refused, Some((ticket, "node n2 cannot load it: row 0 is invalid".into())));
    assert_eq!((fleet.phase(), fleet.retained()), ((1, None), vec![1]));

    let view = fleet.cluster.state.table_view();
    assert_eq!((view.held.len(), view.garbage.len()), (1, 1));
    fleet.report_tables(1, TableReport { collected: vec![view.garbage[0].1.clone()], ..TableReport::default() });
    assert_eq!(fleet.cluster.state.table_view().garbage, []);
}

#[test]
fn old_versions_expire_unless_a_retained_checkpoint_pins_them() {
    let mut fleet = Fleet::reading(1);
    fleet.apply_edited(durable("s", Durability::Snapshot), |manifest| manifest.spec.recovery.keep = Some(20));
    fleet.finish_cut(0);
    (1..=12).for_each(|content| fleet.put(content, &[1]));
    assert_eq!(fleet.retained(), Vec::from_iter(2..=12));
    assert_eq!(fleet.table().pinned, fleet.retained());
    fleet.apply_edited(durable("s", Durability::Snapshot), |manifest| manifest.spec.recovery.keep = Some(1));
    fleet.ask_for_checkpoint();
    assert_eq!((fleet.retained(), fleet.table().pinned), (Vec::from_iter(5..=12), vec![12]));
    let gone = TableVerb::Rollback { name: NAME.into(), version: Some(4) };
    assert!(refusal(fleet.ask(gone)).1.contains("no version 4; retained versions: 5, 6"));
    assert!(refusal(fleet.ask(TableVerb::Delete { name: NAME.into() })).1.contains("is read by s"));
}

#[test]
fn a_rollback_keeps_numbers_and_the_same_bytes_keep_theirs() {
    let mut fleet = Fleet::reading(1);
    (1..=3).for_each(|content| fleet.put(content, &[]));
    fleet.ask(TableVerb::Rollback { name: NAME.into(), version: None });
    assert_eq!(fleet.phase(), (2, None));
    let folder = fleet.table().versions[1].folder.clone();
    fleet.put(2, &[]);
    assert_eq!((fleet.phase(), fleet.retained()), ((2, None), vec![1, 2, 3]));
    assert_eq!(fleet.cluster.state.table_view().garbage, [("a".to_owned(), folder)]);
    fleet.put(3, &[]);
    assert_eq!(fleet.phase(), (4, None));
    fleet.ask(TableVerb::Delete { name: NAME.into() });
    assert_eq!((fleet.retained(), fleet.cluster.state.table_view().garbage.len()), (vec![], 5));
}

#[test]
fn placement_counts_the_memory_of_tables() {
    let mut fleet = Fleet::reading(1);
    fleet.publish(1, (1 << 30) - 16 * 1024);
    let mut document = document("s", TYPES[0], 4);
    document.spec.keys = ringfleet_control::Keys::Dense { count: 2048 };
    let set = fleet.cluster.create(document);
    fleet.follow_tables(&[1]);
    assert_eq!(fleet.cluster.in_state(set, ShardState::Resident), 2);
}

#[test]
fn features_and_outputs_of_a_model_count_from_rules_4_and_outputs_only_if_all_nodes_take_them() {
    let model = |feature: &str, outputs: usize| {
        let schema = TableSchema::new(NAME.into(), 5, TableShape::Model { features: 1 });
        let schema = schema.declaring([(feature, None)].into_iter(), outputs);
        TypeTables { actor_type: TYPES[0].into(), tables: vec![schema] }
    };
    let join = |fleet: &mut Fleet, node: u32, feature: &str, outputs: usize| {
        let mut body = join_body(&format!("n{node}"), fleet.cluster.index.into(), &[1], both_types());
        if let CommandBody::Join { tables, .. } = &mut body {
            tables.push(model(feature, outputs));
        }
        fleet.cluster.plain(body)
    };
    let declared = |fleet: &Fleet| fleet.table().schema.map(|schema| (schema.features.len(), schema.outputs));
    let mut fleet = Fleet::reading(0);
    join(&mut fleet, 1, "amount", 3);
    assert_eq!(declared(&fleet), Some((0, None)));
    fleet.cluster.plain(CommandBody::SetRules { rules: crate::Rules::V4 });
    join(&mut fleet, 2, "amount", 3);
    assert_eq!(declared(&fleet), Some((1, None)));
    for (feature, outputs) in [("a".repeat(200_000), None), ("amount".to_owned(), Some(3))] {
        fleet.run(PlacementCommand::Upgraded { incarnation: fleet.incarnation(1), tables: vec![model(&feature, 3)] });
        assert_eq!(declared(&fleet), Some((1, outputs)));
    }

    let mut fleet = Fleet::reading(0);
    fleet.cluster.plain(CommandBody::SetRules { rules: crate::Rules::V4 });
    join(&mut fleet, 1, "amount", 3);
    assert_eq!(declared(&fleet), Some((1, Some(3))));
    assert!(refusal(join(&mut fleet, 2, &"a".repeat(200_000), 3)).1.contains("names of features"));
}
