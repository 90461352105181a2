//! Whose offsets a source's positions are: those of one topic in one cluster, as its leaders wrote them.
//!
//! The producer's note has checksums of the two IDs, and for each partition the highest leader epoch that was read. An epoch is noted
//! before any of its records is sent. Positions of release 5e14d803 have no note, and get that of the topic which they meet.

use std::collections::BTreeMap;

use ringfleet_abi::hash::{fnv1a32, fnv1a64};

use ringfleet_client::{Note, Producer, ProducerError};

use super::{position, producer_name};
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
    pub epochs: BTreeMap<u32, u32>,
}

impl History {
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
                return Ok(Self { note: None, identity: present, epochs: BTreeMap::new() });
            }
            Err(error) => return Err(error.into()),
        };
        let (stored, epochs) = (note.read().map(Identity::of_words), note.by_partition().clone());
        let mut history = Self { note: Some(note), identity: stored.unwrap_or(present), epochs };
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
        let (set, name, token) = (&spec.set, producer_name(context.name, spec), self.token());
        let cause = format!(
            "{what}; to read it from the start, run `ringfleet producer forget {set} {name}`; \
             to go on at the stored offsets all the same, set `accept: {token}`"
        );
        Failure::fatal(format_args!("resuming Kafka topic {}", spec.kafka.topic), cause)
    }

    /// Returns once the set has these epochs, or higher ones.
    pub(super) async fn raise(&mut self, context: &Context<'_>, epochs: &BTreeMap<u32, u32>) -> Outcome {
        let mut is_news = false;
        for (partition, epoch) in epochs {
            if self.epochs.get(partition).is_none_or(|known| known < epoch) {
                self.epochs.insert(*partition, *epoch);
                is_news = true;
            }
        }
        if is_news { self.store(context).await } else { Ok(()) }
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
    fn stored_identities_keep_their_words_and_an_unknown_topic_id_matches_any() {
        let known = Identity::new("a", 7);
        assert_eq!(known.words()[0], 694_300_864);
        assert_eq!(Identity::of_words(known.words()), known);
        let differs =
            [("a", 7), ("a", 0), ("a", 8), ("b", 7)].map(|(cluster, id)| Identity::new(cluster, id).change_from(known));
        assert_eq!(differs.map(|it| it.is_some()), [false, false, true, true]);
    }
}
