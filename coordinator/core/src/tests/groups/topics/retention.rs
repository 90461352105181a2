//! Topics without a group, and messages that expire unread.

use super::*;
use ringfleet_control::topics::{Entry, RETENTION_MS_DEFAULT};
use ringfleet_control::upkeep::{Job, UpkeepReport};

/// Later than the retention of every checkpoint here.
const LATE_MS: u64 = RETENTION_MS_DEFAULT + 10_000;

impl Fleet {
    /// Segments of 1, 2 and 4 messages, and the subscribers `slow` at 0 and `quick` at 7.
    fn with_messages(rules: Rules) -> Self {
        let mut fleet = Self::publishing();
        fleet.cluster.plain(CommandBody::SetRules { rules });
        [1, 2, 4].into_iter().for_each(|messages| fleet.stage(1, fleet.group().cut, messages));
        fleet.checkpoint();
        fleet.open("slow", 0);
        fleet.open("quick", 7);
        fleet
    }

    fn entry(&self, index: usize) -> Option<Entry> {
        self.cluster.state.topic_log(TOPIC).unwrap().1.tail.get(index).copied()
    }

    fn expired(&self) -> Vec<u64> {
        self.topic().subscribers.iter().map(|subscriber| subscriber.expired).collect()
    }

    fn trim_by_checkpoint(&mut self, first: usize) {
        self.ask_for_checkpoint();
        let (checkpoint, [one, two]) = (self.group().cut, [1, 2].map(|node| self.incarnation(node)));
        [one, two].into_iter().for_each(|node| _ = self.upload(node, checkpoint, 0));
        self.tell(
            two,
            GroupEvent::Completed { checkpoint, digest: 9, firsts: vec![(self.folder(), self.entry(first))] },
        );
    }

    /// Whether a topic is due, and whether it has objects to delete.
    fn retention_due(&self, now_ms: u64) -> Option<bool> {
        match self.cluster.state.upkeep_job(self.incarnation(1), now_ms, |_| true)? {
            Job::Retention { topics, .. } => Some(topics[0].1),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn messages_that_expire_ahead_of_a_subscriber_are_counted_once_and_stay_counted_when_it_goes_on() {
    for (rules, expected) in [(Rules::V3, [0, 0]), (Rules::V4, [0, 3])] {
        let mut fleet = Fleet::with_messages(rules);
        [1, 2, 2].into_iter().for_each(|first| fleet.trim_by_checkpoint(first));
        fleet.open("slow", 0);
        let (name, subscriber, epoch) = (TOPIC.to_owned(), "slow".to_owned(), fleet.cluster.index);
        fleet.request(TopicVerb::Commit { name, subscriber, epoch, sequence: 1, offset: 7 });
        assert_eq!((fleet.topic().start, fleet.topic().subscribers[1].offset), (3, 7));
        assert_eq!(fleet.expired(), expected);
    }
}

#[test]
fn retention_goes_on_without_the_group_and_stops_when_another_has_the_topic() {
    let mut fleet = Fleet::with_messages(Rules::V4);
    let home = fleet.cluster.state.topic_log(TOPIC).unwrap().1.home.unwrap();
    let trim = |fleet: &mut Fleet, first| {
        let first = fleet.entry(first);
        fleet.cluster.plain(CommandBody::Upkeep(UpkeepReport::Trimmed { home: home.clone(), first, time_ms: LATE_MS }));
        fleet.topic().start
    };
    assert_eq!((fleet.retention_due(LATE_MS), trim(&mut fleet, 1)), (None, 0), "its checkpoints do it");
    fleet.cluster.plain(CommandBody::DeleteSet { set: "s".into() });
    assert_eq!([fleet.retention_due(5_000), fleet.retention_due(LATE_MS)], [None, Some(false)]);
    assert_eq!([trim(&mut fleet, 2), trim(&mut fleet, 1)], [3, 3], "a late report takes nothing back");
    assert_eq!((fleet.retention_due(5_000), fleet.expired()), (Some(true), vec![0, 3]));
    fleet.cluster.plain(CommandBody::Upkeep(UpkeepReport::Swept { home: home.clone(), index: 2 }));
    assert_eq!(fleet.retention_due(5_000), None);

    fleet.cluster.create(durable("t", Durability::Journal));
    assert_eq!((fleet.retention_due(LATE_MS), trim(&mut fleet, 3)), (None, 3));
}
