//! Whose offsets a source's positions are: those of one topic in one cluster, as its leaders wrote them.
//!
//! The producer's note has checksums of the two IDs, and for each partition the highest leader epoch that was read. An epoch is noted
//! before any of its records is sent. Positions of release 5e14d803 have no note, and get that of the topic which they meet.

use std::collections::BTreeMap;

use ringfleet_abi::hash::{fnv1a32, fnv1a64};

use ringfleet_client::{Note, Producer, ProducerError};

use super::reader::Batch;
use super::{how_to_start_anew, position};
use crate::failure::{Failure, Outcome};
use crate::manifest::Source;
use crate::run::Context;

/// A topic of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    cluster: u32,
    /// 0 if the brokers are too old to have one.
    topic: u64,
}

impl Identity {
    pub(super) fn new(cluster_id: &str, topic_id: u128) -> Self {
        Self {
            cluster: fnv1a32(cluster_id.as_bytes()),
            topic: if topic_id == 0 { 0 } else { fnv1a64(&topic_id.to_be_bytes()) },
        }
    }

    /// Another topic of the same cluster.
    pub(super) fn with_topic(self, topic_id: u128) -> Self {
        Self { cluster: self.cluster, ..Self::new("", topic_id) }
    }

    fn words(self) -> [u32; 3] {
        [self.cluster, (self.topic >> 32) as u32, self.topic as u32]
    }

    fn of_words([cluster, high, low]: [u32; 3]) -> Self {
        Self { cluster, topic: u64::from(high) << 32 | u64::from(low) }
    }

    /// How it differs from the one that the positions belong to.
    pub(super) fn change_from(self, known: Self) -> Option<&'static str> {
        if self.cluster != known.cluster {
            return Some("the brokers are of another cluster than the stored offsets");
        }
        (self.topic != known.topic && self.topic != 0 && known.topic != 0)
            .then_some("the topic was deleted and created again, so the stored offsets are not its own")
    }
}

pub(super) struct History {
    /// Absent if the set has no room for its name.
    note: Option<Note>,
    pub identity: Identity,
    epochs: BTreeMap<u32, u32>,
    /// For a partition without an epoch, the offset below which the set has records. Only an epoch from there on covers them all.
    unknown_below: BTreeMap<u32, i64>,
}

impl History {
    fn new(note: Option<Note>, identity: Identity, epochs: BTreeMap<u32, u32>) -> Self {
        Self { note, identity, epochs, unknown_below: BTreeMap::new() }
    }

    /// Fails for good if the positions are those of another topic.
    pub(super) async fn open(
        context: &Context<'_>,
        spec: &Source,
        producer: &Producer,
        present: Identity,
    ) -> Outcome<Self> {
        let note = match producer.note(context.options.timeout).await {
            Ok(note) => note,
            Err(error @ ProducerError::Limit { .. }) => {
                tracing::warn!(connector = context.name, %error, "a topic that is replaced between two starts goes unnoticed");
                return Ok(Self::new(None, present, BTreeMap::new()));
            }
            Err(error) => return Err(error.into()),
        };
        let (stored, epochs) = (note.read().map(Identity::of_words), note.by_partition().clone());
        let mut history = Self::new(Some(note), stored.unwrap_or(present), epochs);
        let has_read = producer.partitions().iter().any(|it| producer.end_position(*it) > position::of(0, 0));
        let is_accepted = spec.accept.as_ref() == Some(&history.token());
        if is_accepted {
            tracing::warn!(connector = context.name, "going on at the stored offsets, as `accept` says");
        }
        if is_accepted || !has_read {
            history.epochs.clear();
        } else if let Some(change) = present.change_from(history.identity) {
            return Err(history.refusal(context, spec, change));
        }
        history.identity = present;
        history.store(context).await.map(|()| history)
    }

    /// What `accept` must say in order to give this history up. No later one has the same.
    fn token(&self) -> String {
        let words = self.identity.words().into_iter().chain(self.epochs.iter().flat_map(|(a, b)| [*a, *b]));
        format!("h{:08x}", fnv1a32(&Vec::from_iter(words.flat_map(u32::to_le_bytes))))
    }

    /// Says what has happened to the topic, and the two ways to go on.
    pub(super) fn refusal(&self, context: &Context<'_>, spec: &Source, what: &str) -> Failure {
        let (advice, token) = (how_to_start_anew(context, spec), self.token());
        let cause = format!("{what}; {advice}; to go on at the stored offsets all the same, set `accept: {token}`");
        Failure::fatal(format_args!("resuming Kafka topic {}", spec.kafka.topic), cause)
    }

    /// Takes note that the set has records below `end`, and returns that with their highest epoch, if it is known.
    pub(super) fn read(&mut self, partition: u32, end: i64) -> Option<(i64, u32)> {
        let epoch = self.epochs.get(&partition).copied();
        if epoch.is_none() {
            self.unknown_below.insert(partition, end);
        }
        Some((end, epoch?))
    }

    /// Returns once the set has the epochs of a batch, or higher ones.
    pub(super) async fn raise(&mut self, context: &Context<'_>, batch: &Batch) -> Outcome {
        if self.learn(batch) { self.store(context).await } else { Ok(()) }
    }

    /// Returns whether an epoch has risen.
    fn learn(&mut self, batch: &Batch) -> bool {
        let mut is_news = false;
        for (partition, epoch) in &batch.epochs {
            let covers_all = batch.next.get(partition) >= self.unknown_below.get(partition);
            if covers_all && self.epochs.get(partition).is_none_or(|known| known < epoch) {
                self.epochs.insert(*partition, *epoch);
                is_news = true;
            }
        }
        is_news
    }

    /// Before a position jumps to an offset whose epoch is unknown.
    pub(super) async fn forget_epoch(&mut self, context: &Context<'_>, partition: u32) -> Outcome {
        if self.epochs.remove(&partition).is_some() { self.store(context).await } else { Ok(()) }
    }

    async fn store(&mut self, context: &Context<'_>) -> Outcome {
        let words = self.identity.words();
        let Some(note) = self.note.as_mut().filter(|it| it.read() != Some(words) || *it.by_partition() != self.epochs)
        else {
            return Ok(());
        };
        Ok(context.monitor.blocked_on("the cluster", note.write_with(words, self.epochs.clone())).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adopted_positions_get_no_epoch_that_is_below_those_of_their_records() {
        let mut history = History::new(None, Identity::new("a", 7), BTreeMap::new());
        assert_eq!(history.read(0, 100), None);
        for (next, epoch, known) in [(70, 0, None), (99, 1, None), (100, 1, Some((100, 1)))] {
            let mut batch = Batch::default();
            (batch.next, batch.epochs) = ([(0, next)].into(), [(0, epoch)].into());
            assert_eq!((history.learn(&batch), history.read(0, 100)), (known.is_some(), known));
        }
    }

    #[test]
    fn stored_identities_keep_their_words_and_an_unknown_topic_id_matches_any() {
        let known = Identity::new("a", 7);
        assert_eq!(known.words()[0], 694_300_864);
        assert_eq!(Identity::of_words(known.words()), known);
        let differs =
            [("a", 7), ("a", 0), ("a", 8), ("b", 7)].map(|(cluster, id)| Identity::new(cluster, id).change_from(known));
        assert_eq!(differs.map(|it| it.is_some()), [false, false, true, true]);
    }
}
