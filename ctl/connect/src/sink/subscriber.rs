//! A sink's hold on its subscriber's name, while its topic is deleted, declared again or restored.

use std::cell::Cell;

use ringfleet_client::topics::{self, TopicError, TopicInfo, TopicReader};

use super::failure;
use crate::failure::Outcome;
use crate::manifest::{Sink, Start};
use crate::run::Context;

/// It outlives the attempts: to open the name again would take it back from a newer process.
#[derive(Default)]
pub(super) struct Subscriber {
    reader: Option<TopicReader>,
    /// Whether this process has found no topic of that name.
    has_waited: bool,
}

impl Subscriber {
    /// The reader, at the offset that is known to be stored, and still the holder of its name.
    pub(super) async fn hold(
        &mut self,
        context: &Context<'_>,
        spec: &Sink,
        stored: &Cell<Option<u64>>,
    ) -> Outcome<&mut TopicReader> {
        let (client, timeout) = (&context.options.client, context.options.timeout);
        let topic = client.topic(&spec.topic, timeout).await;
        self.has_waited |= matches!(topic, Err(TopicError::Unknown { .. }));
        let topic = topic.map_err(|error| failure(spec, &error))?;
        let before = self.reader.as_ref().map(TopicReader::info).filter(|before| before.id == topic.id);
        let reached = before.zip(stored.get()).and_then(|(before, offset)| topic.resume_at(before.timeline, offset));
        if before.is_none_or(|before| before.timeline != topic.timeline) {
            let start = match reached {
                Some(offset) => topics::Start::Offset(offset),
                None => first_start(spec.start, &topic, self.has_waited || self.reader.is_some()),
            };
            let name = format!("connector.{}", context.name);
            let reader = client.open_subscriber(&spec.topic, &name, start, timeout).await;
            let reader = self.reader.insert(reader.map_err(|error| failure(spec, &error))?);
            // A restore takes the subscriber back to its checkpoint.
            let reached = reached.filter(|_| is_same_history(reader.info(), &topic));
            stored.set(Some(reader.offset().max(reached.unwrap_or(0))));
            if stored.get() == Some(reader.offset()) {
                return Ok(self.reader.as_mut().expect("it was just opened"));
            }
        }
        let (reader, offset) = self.reader.as_mut().zip(stored.get()).expect("both are set with the first opening");
        reader.seek(offset);
        // A fenced process ends here, before it could fence its successor in Kafka.
        match reader.commit(offset).await {
            Ok(()) => Ok(reader),
            Err(error @ TopicError::Fenced { .. }) => {
                let now = client.topic(&spec.topic, timeout).await;
                let is_taken = now.is_ok_and(|now| is_same_history(&now, reader.info()));
                let mut failure = failure(spec, &error);
                failure.is_fatal |= is_taken;
                Err(failure)
            }
            Err(error) => Err(failure(spec, &error)),
        }
    }
}

/// Whether each offset means the same message in both.
pub(super) fn is_same_history(one: &TopicInfo, other: &TopicInfo) -> bool {
    (one.id, one.timeline) == (other.id, other.timeline)
}

/// The end that the topic had in the checkpoint of its last restore.
fn restored_end(topic: &TopicInfo) -> Option<u64> {
    topic.restored_from.last().map(|(_, end)| *end)
}

/// Where a sink begins that the topic does not know. A topic that `is_younger` than the process has nothing to skip, except what a
/// restore has brought.
fn first_start(start: Start, topic: &TopicInfo, is_younger: bool) -> topics::Start {
    match (start, is_younger, restored_end(topic)) {
        (_, true, None) => topics::Start::Offset(0),
        (Start::Earliest, ..) => topics::Start::Earliest,
        (Start::Latest, true, Some(end)) => topics::Start::Offset(end),
        (Start::Latest, false, _) => topics::Start::Latest,
    }
}

/// Where to read on, given the subscriber's offset and the end of what the destination has `written`.
pub(super) fn resume_offset(start: Start, topic: &TopicInfo, subscriber: u64, written: u64) -> u64 {
    // The checkpoint may be older than the sink. The subscriber has then begun anew, after messages that were published since.
    let may_have_skipped = start == Start::Latest
        && restored_end(topic).is_some_and(|end| (1..=end).contains(&written) && subscriber > end);
    if may_have_skipped { written } else { subscriber.max(written) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restored_at(end: u64) -> TopicInfo {
        let mut topic = TopicInfo::default();
        (topic.timeline, topic.restored_from) = (9, vec![(0, end)]);
        topic
    }

    #[test]
    fn latest_skips_only_what_was_published_before_the_sink_ran() {
        let (new, restored) = (TopicInfo::default(), restored_at(5));
        assert_eq!(first_start(Start::Latest, &new, false), topics::Start::Latest);
        assert_eq!(first_start(Start::Latest, &new, true), topics::Start::Offset(0));
        assert_eq!(first_start(Start::Latest, &restored, true), topics::Start::Offset(5));
        assert_eq!(first_start(Start::Earliest, &restored, true), topics::Start::Earliest);

        let resumed = |topic, written| resume_offset(Start::Latest, topic, 8, written);
        assert_eq!([0, 5, 6, 9].map(|written| resumed(&restored, written)), [8, 5, 8, 9]);
        assert_eq!(resumed(&new, 5), 8);
        // An operator has passed messages of the checkpoint.
        assert_eq!(resume_offset(Start::Latest, &restored, 5, 3), 5);
    }
}
