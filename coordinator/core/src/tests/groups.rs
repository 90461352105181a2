//! Recovery groups (C5).

mod backup;
mod deletion;
mod formats;
mod histories;
mod moves;
mod packages;
mod tables;
mod topics;
mod traps;

use super::fleet::{Fleet, SECOND_NS};
use super::helpers::{TYPES, both_types, document, join_body, refusal};
use crate::groups::{GroupCommand, Scheduler, Shutdown};
use crate::placement::PlacementCommand;
use crate::{CommandBody, Outcome};
use ringfleet_abi::hash::fnv1a32;
use ringfleet_control::durability::{
    CheckpointManifest, GroupDetails, GroupEvent, GroupInfo, GroupProgress, GroupView, PartRef, RestoreRequest,
    StoreReport,
};
use ringfleet_control::{ActorSet, Durability, Manifest, MigrationPhase, NodeProfile, RefusalCode, Released};
use std::collections::BTreeMap;

const GROUP: &str = "default";

fn store(id: &str) -> StoreReport {
    StoreReport { id: id.into(), location: format!("/stores/{id}") }
}

fn durable(name: &str, durability: Durability) -> ActorSet {
    let mut document = document(name, TYPES[0], 6);
    document.spec.durability = durability;
    document
}

impl Fleet {
    fn sharing(nodes: u32) -> Self {
        let mut fleet = Self::of([]);
        (1..=nodes).for_each(|node| fleet.join_with_store(node, Some("a")));
        fleet
    }

    /// Three nodes and the journaled set `s`, after its first checkpoint.
    fn journaling() -> Self {
        let mut fleet = Self::sharing(3);
        fleet.cluster.create(durable("s", Durability::Journal));
        fleet.finish_cut(0);
        fleet
    }

    fn join_with_store(&mut self, node: u32, id: Option<&str>) {
        let mut body = join_body(&format!("n{node}"), self.cluster.index.into(), &[1, 1], both_types());
        if let CommandBody::Join { store: reported, .. } = &mut body {
            *reported = id.map(store);
        }
        self.cluster.plain(body);
        let sends = vec![(TYPES[0].to_owned(), vec![fnv1a32(b"audit")])];
        let profile = NodeProfile { can_migrate: true, sends, ..NodeProfile::default() };
        self.run(PlacementCommand::Profile { incarnation: self.incarnation(node), profile });
        self.cluster.end_gathering();
    }

    fn apply_edited(&mut self, document: ActorSet, edit: fn(&mut Manifest)) -> Outcome {
        let mut manifest = document.with_policy(Default::default());
        edit(&mut manifest);
        let (document, policy) = manifest.split();
        self.cluster.plain(CommandBody::ApplySetWithPolicy { document, policy })
    }

    fn group(&self) -> GroupView {
        self.cluster.state.group_views().remove(0)
    }

    fn info(&self) -> GroupInfo {
        self.cluster.state.group_infos().remove(0)
    }

    fn command(&mut self, command: GroupCommand) -> Outcome {
        self.cluster.plain(CommandBody::Group(command))
    }

    fn ask_for_checkpoint(&mut self) {
        self.command(GroupCommand::Checkpoint { group: GROUP.into() });
    }

    /// Reports as the service does.
    fn tell(&mut self, incarnation: u64, event: GroupEvent) -> GroupProgress {
        if self.cluster.state.is_group_news(incarnation, GROUP, &event) {
            self.command(GroupCommand::Reported { incarnation, group: GROUP.into(), event: event.clone() });
        }
        self.cluster.state.group_progress(incarnation, GROUP, &event)
    }

    fn details(&self, incarnation: u64) -> GroupDetails {
        *self.cluster.state.group_progress(incarnation, GROUP, &GroupEvent::Poll).details.unwrap()
    }

    /// Shards of the group by incarnation.
    fn holders(&self) -> BTreeMap<u64, u32> {
        let (sets, mut holders) = (self.group().sets, BTreeMap::new());
        for (_, shard) in self.cluster.state.shards().filter(|(shard, _)| sets.contains(&shard.set.0)) {
            shard.owner.into_iter().for_each(|owner| *holders.entry(owner.incarnation).or_default() += 1);
        }
        holders
    }

    fn upload(&mut self, incarnation: u64, checkpoint: u64, segment: u64) -> Option<CheckpointManifest> {
        let part = PartRef { incarnation, digest: 1, actors: 10, bytes: 100, written_bytes: 7 };
        let is_moved = self.details(incarnation).moving_cut == Some(checkpoint);
        self.tell(
            incarnation,
            GroupEvent::Uploaded {
                checkpoint,
                part,
                time_ms: 5000 - incarnation,
                segment,
                is_quiet: incarnation != self.incarnation(1),
                is_moved,
            },
        )
        .manifest
    }

    fn finish_cut(&mut self, segment: u64) -> CheckpointManifest {
        let (checkpoint, holders) = (self.group().cut, self.holders());
        let stored = |owner| self.upload(owner, checkpoint, segment).map(|manifest| (owner, manifest));
        let (owner, manifest) = holders.into_keys().find_map(stored).expect("a cut is in progress");
        self.tell(owner, GroupEvent::Completed { checkpoint, digest: 9, firsts: Vec::new() });
        manifest
    }

    fn recover(&mut self, incarnation: u64) {
        let (recovery, shards) = (self.group().recovery.unwrap().id, self.holders()[&incarnation]);
        self.tell(incarnation, GroupEvent::Recovered { recovery, shards, replayed: 2, time_ms: 9000 });
    }

    fn finish_recovery(&mut self) {
        self.holders().into_keys().for_each(|owner| self.recover(owner));
    }

    fn phases(&self) -> Vec<MigrationPhase> {
        self.cluster.state.migration_views().iter().map(|view| view.phase).collect()
    }

    /// Starts to move a shard of `s` away from node 1, and prepares its target.
    fn prepare_move(&mut self, to: u32) {
        let set = self.set("s");
        let (shard, _) =
            self.cluster.state.placement().shards().resident(set).find(|(_, owner)| owner.node == 1).unwrap();
        assert!(matches!(self.move_shard("s", shard.index.0, to), Outcome::Migration { .. }));
        self.advance(self.cluster.state.migration_views()[0]);
    }

    fn finish_moves(&mut self) {
        while let Some(&view) = self.cluster.state.migration_views().first() {
            self.advance(view);
        }
    }
}

#[test]
fn a_set_opens_when_the_manifest_of_a_checkpoint_with_all_parts_is_stored() {
    let mut fleet = Fleet::sharing(2);
    let set = fleet.cluster.create(durable("s", Durability::Journal)).0;
    let (GroupView { cut, cutting, open, writers, .. }, [one, two]) =
        (fleet.group(), [1, 2].map(|n| fleet.incarnation(n)));
    assert!(cutting && open.is_empty() && writers.len() == 2);
    assert_eq!(fleet.upload(one, cut, 3), None);
    assert_eq!(fleet.upload(two, cut - 1, 4), None, "a part of another checkpoint");
    fleet.tell(one, GroupEvent::Completed { checkpoint: cut, digest: 9, firsts: Vec::new() });
    assert_eq!(fleet.group().committed, 0, "a part is missing");

    let manifest = fleet.upload(two, cut, 4).unwrap();
    assert_eq!(fleet.upload(one, cut, 8), Some(manifest.clone()), "a repeat changes nothing");
    assert_eq!(manifest.streams.iter().map(|stream| stream.from).collect::<Vec<_>>(), [3, 4]);
    assert!(manifest.time_ms == 5000 - two && fleet.group().open.is_empty());
    let retained = fleet.tell(two, GroupEvent::Completed { checkpoint: cut, digest: 9, firsts: Vec::new() }).retained;
    assert_eq!((retained[0].id, retained[0].digest, fleet.info().checkpoints[0].actors), (cut, 9, 20));
    assert_eq!((fleet.group().open, fleet.group().writers), (vec![set], manifest.streams));

    fleet.cluster.create(durable("later", Durability::Snapshot));
    assert!(fleet.group().open == [set] && !fleet.info().serving);
    assert_eq!([fleet.problem("s"), fleet.problem("later")], ["", "it waits for its first checkpoint"]);
    assert_eq!(fleet.finish_cut(0).sets.len(), 2);
    assert!(fleet.info().serving);
}

#[test]
fn a_group_keeps_the_most_checkpoints_that_one_of_its_sets_asks_for() {
    let mut fleet = Fleet::journaling();
    fleet.apply_edited(durable("longer", Durability::Snapshot), |set| set.spec.recovery.keep = Some(5));
    let mut take = || (fleet.finish_cut(0).id, fleet.ask_for_checkpoint()).0;
    let ids: Vec<u64> = (0..8).map(|_| take()).collect();
    assert_eq!(fleet.info().checkpoints.iter().map(|info| info.checkpoint.id).collect::<Vec<_>>(), ids[3..]);
}

#[test]
fn the_loss_of_a_node_or_device_rolls_back_the_whole_group_and_no_other_set() {
    for (whole_node, cause) in [(true, "node n2 was lost"), (false, "device n2/1 was lost")] {
        let mut fleet = Fleet::journaling();
        let mut other = document("other", TYPES[1], 2);
        other.spec.placement.nodes = vec!["n1".into()];
        let (other, set, before) = (fleet.cluster.create(other), fleet.set("s"), fleet.group());
        let homes: Vec<_> =
            fleet.cluster.state.placement().shards().resident(set).filter(|(_, owner)| owner.node != 2).collect();
        fleet.ask_for_checkpoint();
        let incarnation = fleet.incarnation(2);
        fleet.cluster.plain(if whole_node {
            CommandBody::MembersLost { incarnations: vec![incarnation] }
        } else {
            CommandBody::DeviceChanged { incarnation, device: 1, generation: 1, up: false }
        });
        let group = fleet.group();
        let (plan, recovery) = (group.plan.unwrap(), group.recovery.unwrap());
        assert!(group.open.is_empty() && group.writers.is_empty() && !group.cutting);
        assert_eq!((plan.checkpoint.unwrap().id, plan.streams), (before.committed, before.writers));
        assert_eq!((recovery.cause.as_str(), fleet.cluster.state.shards_lost()), (cause, 0));
        assert!((0..6).all(|shard| fleet.cluster.epoch(set, shard) == 2) && fleet.cluster.epoch(other, 0) == 1);
        assert!(homes.iter().all(|&(shard, owner)| fleet.cluster.state.shard(shard).unwrap().owner == Some(owner)));
        assert_eq!(refusal(fleet.move_shard("s", 0, 3)).0, RefusalCode::Recovering);

        for _ in 0..3 {
            fleet.recover(fleet.incarnation(1));
        }
        assert!(fleet.group().plan.is_some());
        fleet.finish_recovery();
        let group = fleet.group();
        assert!(group.open == [set.0] && group.cutting && group.writers.iter().all(|new| new.id > recovery.id));
        let recovery = group.recovery.unwrap();
        assert_eq!((recovery.finished_ms, recovery.replayed), (Some(9000), 2 * fleet.holders().len() as u64));
    }
}

#[test]
fn after_the_loss_of_everything_only_nodes_with_the_store_recover_the_group() {
    let mut fleet = Fleet::journaling();
    let committed = fleet.group().committed;
    (1..=3).for_each(|node| fleet.lose(node));
    fleet.join_with_store(4, Some("b"));
    fleet.join_with_store(5, None);
    assert!(fleet.holders().is_empty() && fleet.problem("s").contains("n4 uses another store, at /stores/b"));
    assert!(fleet.info().warnings[0].ends_with("get none of its shards: n4, n5"), "{:?}", fleet.info());
    fleet.join_with_store(6, Some("a"));
    assert_eq!(fleet.group().plan.unwrap().checkpoint.unwrap().id, committed);
    fleet.finish_recovery();
    assert!(fleet.info().serving && fleet.cluster.state.group_counts(GROUP).recoveries == 1);
    assert_eq!(refusal(fleet.move_shard("s", 0, 4)).0, RefusalCode::TargetIncompatible);
}

#[test]
fn a_durable_set_is_refused_unless_its_nodes_share_a_store() {
    for (odd, named) in [(Some("b"), "n3: store b at /stores/b"), (None, "n3: no store")] {
        let mut fleet = Fleet::sharing(2);
        fleet.join_with_store(3, odd);
        let mut set = durable("s", Durability::Snapshot);
        let (code, message) = refusal(fleet.cluster.apply(set.clone()));
        assert!(code == RefusalCode::StoreMismatch && message.contains(named), "{message}");
        assert!(message.contains("n1, n2: store a at /stores/a"), "{message}");
        set.spec.placement.nodes = vec!["n1".into(), "n2".into()];
        fleet.cluster.create(set);
        assert!(fleet.group().writers.is_empty(), "a snapshot set has no journal");
        let mut second = durable("t", Durability::Snapshot);
        second.spec.placement.nodes = vec!["n3".into()];
        assert!(refusal(fleet.cluster.apply(second)).1.contains("group `default`: store a"));
    }
}

#[test]
fn what_a_durable_set_cannot_do_is_refused() {
    type Edit = fn(&mut Manifest);
    let mut fleet = Fleet::journaling();
    let edits: [(Edit, &str); 7] = [
        (|set| set.spec.durability = Durability::Volatile, "spec.durability of set `s` is Journal"),
        (|set| set.spec.recovery.group = Some("other".into()), "spec.recovery.group of set `s` is"),
        (|set| set.spec.recovery.group = Some("../up".into()), "spec.recovery.group `../up` must be"),
        (|set| set.spec.recovery.interval_ms = Some(99), "must be at least 100"),
        (|set| set.spec.recovery.keep = Some(0), "must be 1 to 1000"),
        (|set| set.spec.recovery.keep = Some(1001), "must be 1 to 1000"),
        (
            |set| (set.spec.durability, set.spec.recovery.keep) = (Durability::Volatile, Some(1)),
            "needs spec.durability",
        ),
    ];
    for (edit, expected) in edits {
        let (_, message) = refusal(fleet.apply_edited(durable("s", Durability::Journal), edit));
        assert!(message.contains(expected), "{message}");
    }
    assert!(refusal(fleet.cluster.scale("s", 1, true)).1.contains("cannot discard its state"));
    assert_eq!(refusal(fleet.command(GroupCommand::Checkpoint { group: "x".into() })).0, RefusalCode::UnknownGroup);
}

#[test]
fn messages_that_cross_the_border_of_a_group_are_warned_of() {
    let mut fleet = Fleet::journaling();
    assert_eq!(fleet.info().warnings, [""; 0]);
    type Edit = fn(&mut Manifest);
    let cases: [(Edit, Option<&str>); 3] = [
        (
            |set| set.spec.durability = Durability::Volatile,
            Some("set `s` of group `default` sends to the volatile set `audit`"),
        ),
        (
            |set| set.spec.recovery.group = Some("other".into()),
            Some("set `s` of group `default` sends to set `audit` of group `other`"),
        ),
        (|_| {}, None),
    ];
    for (edit, expected) in cases {
        assert!(matches!(fleet.apply_edited(durable("audit", Durability::Snapshot), edit), Outcome::Set { .. }));
        assert_eq!(fleet.info().warnings.first().and_then(|warning| warning.split(';').next()), expected);
        fleet.cluster.delete("audit");
        fleet.cluster.release_all();
    }
    assert_eq!(fleet.finish_cut(0).sets.len(), 1);
    fleet.cluster.delete("s");
    assert_eq!(fleet.cluster.state.group_views(), []);
}

#[test]
fn cuts_and_migrations_take_turns() {
    let mut fleet = Fleet::journaling();
    fleet.join_with_store(4, Some("a"));
    fleet.ask_for_checkpoint();
    fleet.prepare_move(4);
    fleet.lead();
    fleet.now_ns += 100 * SECOND_NS;
    assert!(!matches!(fleet.leader.next(&fleet.cluster.state, fleet.now_ns), Some(PlacementCommand::TimedOut { .. })));
    fleet.ask_for_checkpoint();
    assert_eq!(fleet.phases(), [MigrationPhase::Preparing], "held for the cut");
    fleet.finish_cut(1);
    assert!(fleet.phases() == [MigrationPhase::Transferring] && !fleet.group().cutting, "the next cut waits");
    fleet.finish_moves();
    assert!(fleet.group().cutting && fleet.group().writers.len() == 4);
    fleet.finish_cut(2);

    fleet.prepare_move(2);
    fleet.finish_moves();
    let emptied = fleet.incarnation(1);
    assert!(!fleet.holders().contains_key(&emptied) && fleet.group().writers.len() == 4);
    fleet.cluster.plain(CommandBody::Leave { incarnation: emptied });
    assert_eq!(fleet.group().recovery, None, "it had no shard");
    fleet.lose(2);
    assert!(fleet.group().plan.unwrap().streams.iter().any(|stream| stream.incarnation == emptied));
}

#[test]
fn a_node_may_stop_after_a_checkpoint_that_began_when_clients_were_held_back() {
    let mut fleet = Fleet::journaling();
    let [one, two] = [1, 2].map(|node| fleet.incarnation(node));
    fleet.ask_for_checkpoint();
    assert!(!fleet.tell(one, GroupEvent::Stopping).may_stop && fleet.group().open.is_empty());
    fleet.finish_cut(1);
    assert!(!fleet.tell(one, GroupEvent::Stopping).may_stop, "clients were served after that cut");
    assert!(!fleet.tell(two, GroupEvent::Stopping).may_stop);
    fleet.finish_cut(2);
    assert!(fleet.tell(one, GroupEvent::Stopping).may_stop && !fleet.group().cutting);
    fleet.cluster.plain(CommandBody::Leave { incarnation: one });
    fleet.finish_recovery();
    assert!(fleet.tell(two, GroupEvent::Stopping).may_stop && fleet.group().open.is_empty());
    fleet.cluster.plain(CommandBody::Leave { incarnation: two });
    fleet.finish_recovery();
    assert!(fleet.info().serving && fleet.group().recovery.unwrap().cause == "node n2 stopped");
}

#[test]
fn a_new_set_that_a_device_cannot_take_does_not_roll_back_the_others() {
    let mut fleet = Fleet::journaling();
    for (name, rolls_back) in [("new", false), ("s", true)] {
        fleet.cluster.apply(durable(name, Durability::Journal));
        let (shard, owner) = fleet.cluster.state.placement().shards().resident(fleet.set(name)).next().unwrap();
        let shards = vec![Released { set: shard.set.0, index: shard.index.0, epoch: 1 }];
        fleet.run(PlacementCommand::ShardsFailed { incarnation: owner.incarnation, shards });
        assert_eq!(fleet.group().plan.is_some(), rolls_back);
    }
}

#[test]
fn the_leader_keeps_the_interval_retries_failures_and_a_new_one_continues() {
    let (mut fleet, mut leader) = (Fleet::journaling(), Scheduler::default());
    let mut cuts_at = |fleet: &mut Fleet, ms: u64| {
        leader.next(&fleet.cluster.state, ms * 1_000_000).into_iter().for_each(|command| drop(fleet.command(command)));
        leader.next(&fleet.cluster.state, ms * 1_000_000);
        fleet.group().cutting
    };
    assert!(cuts_at(&mut fleet, 0), "a new leader does not know how old the last one is");
    assert_eq!(Scheduler::default().next(&fleet.cluster.state, 0), []);
    fleet.finish_cut(0);
    assert!(!cuts_at(&mut fleet, 9_900) && cuts_at(&mut fleet, 10_000) && cuts_at(&mut fleet, 15_000));
    let failed = GroupEvent::Failed { checkpoint: fleet.group().cut, reason: "disk\nfull".into() };
    fleet.tell(fleet.incarnation(2), failed);
    assert_eq!(fleet.info().problems, ["the last checkpoint failed: n2: disk full"]);
    assert!(!cuts_at(&mut fleet, 19_900) && cuts_at(&mut fleet, 20_000), "the attempt took 5 s");
    let failed = GroupEvent::Failed { checkpoint: fleet.group().cut, reason: "at once".into() };
    fleet.tell(fleet.incarnation(2), failed);
    assert!(!cuts_at(&mut fleet, 20_900) && cuts_at(&mut fleet, 21_000));
    assert!(!cuts_at(&mut fleet, 621_000) && fleet.info().problems == ["the last checkpoint failed: it timed out"]);
    assert!(!cuts_at(&mut fleet, 630_900) && cuts_at(&mut fleet, 631_000) && cuts_at(&mut fleet, 639_000));
    fleet.finish_cut(0);
    assert_eq!(fleet.info().problems, [""; 0]);
    assert!(!cuts_at(&mut fleet, 646_900) && cuts_at(&mut fleet, 647_000), "it serves as long as it may have paused");
}

#[test]
fn a_checkpoint_is_restored_as_a_new_group_in_another_cluster_or_not_at_all() {
    let mut old = Fleet::journaling();
    old.cluster.create(durable("t", Durability::Snapshot));
    let CheckpointManifest { mut sets, streams, .. } = old.finish_cut(5);
    sets[0].policy.colocate_with = Some("t".into());
    let checkpoint = old.info().checkpoints.pop().unwrap().checkpoint;
    let request = RestoreRequest { store: "a".into(), checkpoint, sets, streams };
    let restore = |fleet: &mut Fleet, edit: fn(&mut RestoreRequest)| {
        let mut request = Box::new(request.clone());
        edit(&mut request);
        fleet.command(GroupCommand::Restore(request))
    };
    assert_eq!(refusal(restore(&mut old, |_| {})).0, RefusalCode::GroupExists);

    let mut new = Fleet::sharing(1);
    new.cluster.create(document("first", TYPES[1], 1));
    assert_eq!(refusal(restore(&mut new, |r| r.store = "b".into())).0, RefusalCode::StoreMismatch);
    assert_eq!(
        refusal(restore(&mut new, |r| r.sets[0].document.spec.actor_type = "x".into())).0,
        RefusalCode::UnknownType
    );
    assert_eq!(refusal(restore(&mut new, |r| r.checkpoint.prefix = "../x".into())).0, RefusalCode::BadRequest);
    assert!(matches!(restore(&mut new, |_| {}), Outcome::Requested { .. }));
    let plan = new.group().plan.unwrap();
    assert_eq!((plan.sets, &plan.streams), (vec![(2, 2), (1, 3)], &request.streams));
    assert_ne!(new.group().prefix, request.checkpoint.prefix);
    new.finish_recovery();
    assert!(new.group().open.is_empty(), "its journal would depend on the other group's folder");
    let manifest = new.finish_cut(0);
    assert!(new.info().serving && manifest.streams.iter().all(|stream| stream.prefix == manifest.prefix));
}

#[test]
fn lost_messages_roll_the_group_back_once() {
    let mut fleet = Fleet::journaling();
    let reporter = fleet.incarnation(2);
    fleet.tell(reporter, GroupEvent::MessagesLost { recovery: 0 });
    let recovery = fleet.group().recovery.expect("a rollback");
    assert!(recovery.cause.contains("n2") && fleet.group().open.is_empty(), "{recovery:?}");
    fleet.finish_recovery();
    fleet.tell(reporter, GroupEvent::MessagesLost { recovery: 0 });
    assert_eq!((fleet.group().recovery.unwrap().id, fleet.group().plan), (recovery.id, None));
}

#[test]
fn a_coordinator_is_needed_until_every_stopping_owner_has_left() {
    assert_eq!(Fleet::sharing(1).cluster.state.shutdown(), Shutdown::NoDurableShards);
    let mut fleet = Fleet::journaling();
    let [one, two, three] = [1, 2, 3].map(|node| fleet.incarnation(node));
    assert_eq!(fleet.cluster.state.shutdown(), Shutdown::NoneStopping);
    // With a drain, and without one.
    fleet.run(PlacementCommand::Stopping { incarnation: one });
    fleet.tell(two, GroupEvent::Stopping);
    for (incarnation, name) in [(one, "n1"), (two, "n2")] {
        assert_eq!(fleet.cluster.state.shutdown(), Shutdown::Stopping(name.into()));
        fleet.cluster.plain(CommandBody::Leave { incarnation });
    }
    assert_eq!(fleet.cluster.state.shutdown(), Shutdown::NoneStopping);
    fleet.cluster.plain(CommandBody::Leave { incarnation: three });
    assert_eq!(fleet.cluster.state.shutdown(), Shutdown::NoDurableShards);
}

#[test]
fn a_recovering_node_needs_only_the_objects_of_its_shards_earlier_owners_and_of_senders() {
    let mut fleet = Fleet::sharing(6).upgraded();
    fleet.cluster.create(durable("s", Durability::Journal));
    fleet.finish_cut(0);
    fleet.prepare_move(2);
    fleet.finish_moves();
    fleet.lose(6);
    let [one, two, three, six] = [1, 2, 3, 6].map(|node| fleet.incarnation(node));
    let sources = |fleet: &mut Fleet, node| fleet.tell(node, GroupEvent::Poll).details.unwrap().sources;
    // Node 1, which was empty, has the lost shard.
    for (node, owners) in [(one, vec![one, six]), (two, vec![one, two]), (three, vec![three])] {
        let found = sources(&mut fleet, node).unwrap();
        assert_eq!(
            (found.recovery, found.owners, found.senders),
            (fleet.group().recovery.unwrap().id, owners, vec![one])
        );
    }

    let mut switched = Fleet::journaling().upgraded();
    switched.lose(2);
    assert_eq!(sources(&mut switched, one), None, "rules 2 kept no history");
}
