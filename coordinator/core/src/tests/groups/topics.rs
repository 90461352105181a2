//! Durable topics: which segments a checkpoint commits, subscribers, and older nodes.

mod retention;

use super::*;
use crate::{ClusterState, Command, Rules};
use ringfleet_control::topics::{Folder, Segment, SegmentId, TopicInfo, TopicSpec, TopicVerb};

const TOPIC: &str = "alerts";
const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/rules-3-topics");

impl Fleet {
    /// Two nodes, the journaled set `s` and the topic, after their first checkpoint.
    pub(super) fn publishing() -> Self {
        let mut fleet = Self::of([]).upgraded();
        (1..=2).for_each(|node| fleet.join_reading(node, true));
        fleet.declare();
        fleet.cluster.create(durable("s", Durability::Journal));
        fleet.finish_cut(0);
        fleet
    }

    fn declare(&mut self) -> Outcome {
        self.request(TopicVerb::Apply(TopicSpec::new(TOPIC)))
    }

    fn request(&mut self, verb: TopicVerb) -> Outcome {
        self.cluster.plain(CommandBody::Topic(verb))
    }

    pub(super) fn topic(&self) -> TopicInfo {
        self.cluster.state.topic_infos().remove(0)
    }

    fn folder(&self) -> Folder {
        self.cluster.state.topic_views(0).unwrap().topics[0].folder
    }

    /// The report of a segment whose number is that of its messages.
    fn published(&self, node: u32, stamp: u64, messages: u32) -> GroupEvent {
        let id = SegmentId { era: 0, stamp, incarnation: self.incarnation(node), number: messages.into() };
        let (group, segments) = (self.group(), vec![(self.folder(), Segment { id, messages, bytes: 100, digest: 1 })]);
        let recovery = group.recovery.map_or(0, |recovery| recovery.id);
        GroupEvent::Published { prefix: group.prefix, recovery, moving_cut: None, segments }
    }

    pub(super) fn stage(&mut self, node: u32, stamp: u64, messages: u32) {
        self.tell(self.incarnation(node), self.published(node, stamp, messages));
    }

    /// The sizes of the segments in the log's tail.
    fn tail(&self) -> Vec<u32> {
        self.cluster.state.topic_log(TOPIC).unwrap().1.tail.iter().map(|entry| entry.segment.messages).collect()
    }

    pub(super) fn checkpoint(&mut self) -> CheckpointManifest {
        self.ask_for_checkpoint();
        self.finish_cut(0)
    }

    fn open(&mut self, subscriber: &str, offset: u64) -> Outcome {
        self.request(TopicVerb::Open { name: TOPIC.into(), id: self.topic().id, subscriber: subscriber.into(), offset })
    }
}

#[test]
fn a_checkpoint_commits_the_segments_from_before_its_cut_once_and_by_stamp() {
    let mut fleet = Fleet::publishing();
    let before = fleet.group().cut;
    fleet.stage(2, before, 1);
    fleet.ask_for_checkpoint();
    let cut = fleet.group().cut;
    for (node, stamp, messages) in [(1, cut, 4), (1, cut - 1, 2), (2, before, 1)] {
        fleet.stage(node, stamp, messages);
    }
    assert_eq!(fleet.topic().end, 0);
    assert_eq!(fleet.finish_cut(0).topics[0].log.end, 3);
    fleet.stage(1, cut - 1, 2);
    fleet.ask_for_checkpoint();
    fleet.tell(fleet.incarnation(1), GroupEvent::Failed { checkpoint: fleet.group().cut, reason: "full".into() });
    assert_eq!(fleet.tail(), [1, 2]);
    fleet.checkpoint();
    assert_eq!((fleet.tail(), fleet.topic().end, fleet.topic().bytes), (vec![1, 2, 4], 7, 300));
}

#[test]
fn a_rollback_drops_the_uncommitted_segments_and_their_late_reports() {
    let mut fleet = Fleet::publishing();
    let late = fleet.published(1, fleet.group().cut, 2);
    fleet.stage(1, fleet.group().cut, 1);
    fleet.lose(2);
    fleet.tell(fleet.incarnation(1), late);
    fleet.stage(1, fleet.cluster.index, 4);
    fleet.finish_recovery();
    fleet.finish_cut(0);
    assert_eq!(fleet.tail(), [4]);
}

#[test]
fn a_manifest_does_not_change_once_it_is_handed_out() {
    let mut fleet = Fleet::publishing();
    fleet.ask_for_checkpoint();
    let (cut, [one, two]) = (fleet.group().cut, [1, 2].map(|node| fleet.incarnation(node)));
    fleet.upload(one, cut, 0);
    let manifest = fleet.upload(two, cut, 0).unwrap();
    fleet.stage(1, cut - 1, 1);
    fleet.open("late", 0);
    let mut shorter = TopicSpec::new(TOPIC);
    shorter.retention_ms = 5_000;
    fleet.request(TopicVerb::Apply(shorter));
    assert_eq!(fleet.upload(one, cut, 0), Some(manifest));
}

#[test]
fn the_tail_stays_short_and_only_committed_entries_become_pages() {
    let mut fleet = Fleet::publishing();
    (1..=150).for_each(|messages| fleet.stage(1, fleet.group().cut, messages));
    assert!(fleet.checkpoint().topics[0].full_pages().is_empty());
    assert_eq!(fleet.checkpoint().topics[0].full_pages().len(), 128);
    assert_eq!(fleet.tail(), Vec::from_iter(129..=150));
}

#[test]
fn a_subscriber_of_a_deleted_topic_skips_nothing_of_the_next_one() {
    for (rules, returned) in [(Rules::V3, 10), (Rules::V4, 0)] {
        let mut fleet = Fleet::publishing();
        fleet.cluster.plain(CommandBody::SetRules { rules });
        ["away", "forgotten"].into_iter().for_each(|name| _ = fleet.open(name, 0));
        for _ in 0..2 {
            fleet.request(TopicVerb::Delete { name: TOPIC.into() });
            fleet.declare();
        }
        fleet.finish_cut(0);
        fleet.stage(1, fleet.group().cut, 10);
        fleet.checkpoint();
        assert_eq!(fleet.topic().subscribers, []);
        fleet.request(TopicVerb::Forget { name: TOPIC.into(), subscriber: "forgotten".into() });
        ["away", "forgotten", "new"].into_iter().for_each(|name| _ = fleet.open(name, 10));
        assert_eq!(Vec::from_iter(fleet.topic().subscribers.iter().map(|it| it.offset)), [returned, 10, 10]);
    }
}

#[test]
fn a_replay_brings_no_message_of_a_deleted_topic_into_the_next_one() {
    for (is_deleted, is_rolled_back, expected) in
        [(true, true, &[2][..]), (true, false, &[1, 2]), (false, true, &[1, 2])]
    {
        let mut fleet = Fleet::publishing();
        fleet.cluster.plain(CommandBody::SetRules { rules: Rules::V4 });
        if is_deleted {
            fleet.request(TopicVerb::Delete { name: TOPIC.into() });
            fleet.declare();
        }
        if is_rolled_back {
            fleet.lose(2);
            fleet.stage(1, fleet.cluster.index, 1);
            fleet.finish_recovery();
        } else {
            fleet.stage(1, fleet.group().cut - 1, 1);
        }
        fleet.finish_cut(0);
        assert!(fleet.topic().in_effect);
        fleet.stage(1, fleet.group().cut, 2);
        fleet.checkpoint();
        assert_eq!(fleet.tail(), expected, "deleted {is_deleted}, rolled back {is_rolled_back}");
    }
}

#[test]
fn only_the_last_holder_of_a_name_commits_and_a_late_copy_changes_nothing() {
    let mut fleet = Fleet::publishing();
    fleet.stage(1, fleet.group().cut, 10);
    fleet.checkpoint();
    let commit = |fleet: &mut Fleet, epoch, sequence, offset| {
        let (name, subscriber) = (TOPIC.to_owned(), "sink".to_owned());
        let outcome = fleet.request(TopicVerb::Commit { name, subscriber, epoch, sequence, offset });
        (matches!(outcome, Outcome::Requested { .. }), fleet.topic().subscribers[0].offset)
    };
    fleet.open("sink", 2);
    let old = fleet.cluster.index;
    let outcomes =
        [(2, 7), (1, 5), (3, 11), (4, 6)].map(|(sequence, offset)| commit(&mut fleet, old, sequence, offset));
    assert_eq!(outcomes, [(true, 7), (true, 7), (false, 7), (true, 6)]);
    fleet.open("sink", 0);
    let new = fleet.cluster.index;
    assert_eq!([commit(&mut fleet, old, 9, 8), commit(&mut fleet, new, 1, 9)], [(false, 6), (true, 9)]);
    assert_eq!(refusal(fleet.open("a b", 0)).0, RefusalCode::BadName);
    assert!(refusal(fleet.open("other", 11)).1.contains("which is 10"));
    (1..64).for_each(|at| drop(fleet.open(&format!("s{at}"), 0)));
    assert_eq!(refusal(fleet.open("more", 0)).0, RefusalCode::LimitExceeded);
}

#[test]
fn a_topic_needs_current_coordinators_and_nodes_and_keeps_older_nodes_from_its_group() {
    assert!(!CommandBody::Topic(TopicVerb::Apply(TopicSpec::new(TOPIC))).exists_under(Rules::V2));
    let mut fleet = Fleet::of([]).upgraded();
    [(1, true), (2, false)].into_iter().for_each(|(node, is_current)| fleet.join_reading(node, is_current));
    fleet.cluster.create(durable("s", Durability::Journal));
    fleet.finish_cut(0);
    let (code, message) = refusal(fleet.declare());
    assert!(code == RefusalCode::UpgradeRequired && message.ends_with("waiting for n2"), "{message}");
    fleet.lose(2);
    fleet.finish_recovery();
    fleet.declare();
    assert!(!fleet.topic().in_effect);
    fleet.finish_cut(0);
    assert!(fleet.topic().in_effect);
    fleet.join_reading(3, false);
    refusal(fleet.move_shard("s", 0, 3));
}

#[test]
fn the_stored_records_of_topics_replay_on_the_stored_snapshot() {
    let mut state = ClusterState::from_snapshot(&std::fs::read(format!("{FIXTURE}/snapshot.bin")).unwrap()).unwrap();
    for line in std::fs::read_to_string(format!("{FIXTURE}/log.txt")).unwrap().lines() {
        let bytes = (0..line.len()).step_by(2).map(|at| u8::from_str_radix(&line[at..at + 2], 16).unwrap());
        let outcome = state.apply(state.applied_index() + 1, &Command::from_bytes(&bytes.collect::<Vec<_>>()).unwrap());
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome}");
    }
    let [topic] = &state.topic_infos()[..] else { panic!("one topic is left") };
    let subscribers = Vec::from_iter(topic.subscribers.iter().map(|it| (it.name.as_str(), it.offset)));
    assert_eq!((topic.start, topic.end, subscribers), (1, 15, vec![("sink", 7), ("tail", 15)]));
}
