//! A source on a set that `warm` has given a history: the two meet without gap or overlap, or the source refuses.

use ringfleet_client::event_time::{WARM_PRODUCER, Watermarker, Writer};
use ringfleet_client::{Producer, ProducerError, ProducerInfo};
use ringfleet_config::by_name::NamedSet;

use super::probe::{Extent, Survey};
use super::producer_name;
use crate::failure::{Failure, Outcome};
use crate::manifest::{EventTime, Source, Start, WhenExpired};
use crate::run::Context;

/// What `accept` says to let a source without event time repeat a history.
const OVERLAP: &str = "overlap";

async fn producers(context: &Context<'_>, spec: &Source) -> Outcome<Vec<ProducerInfo>> {
    Ok(context.options.client.producers(&spec.set, context.options.timeout).await?)
}

fn refusal(cause: String) -> Failure {
    Failure::fatal("taking over from the history", cause)
}

/// A new source without event time cannot tell which records the history has had.
pub(super) async fn check_untimed(context: &Context<'_>, spec: &Source, producer: &Producer) -> Outcome {
    if !producer.partitions().is_empty() || spec.start == Start::Latest || spec.accept.as_deref() == Some(OVERLAP) {
        return Ok(());
    }
    let producers = producers(context, spec).await?;
    let is_followed = producers.iter().any(|it| it.owns_watermark && it.name != WARM_PRODUCER);
    let is_warmed = |message: &&str| producers.iter().any(|it| it.has_warmed_with(message));
    let Some(message) = spec.messages().into_iter().find(is_warmed).filter(|_| !is_followed) else { return Ok(()) };
    Err(refusal(format!(
        "`warm` has given set {} messages {message}, which the topic may repeat; set `event_time` to skip those, or `accept: {OVERLAP}`",
        spec.set
    )))
}

/// Makes the source the owner of the set's watermark. It waits for a history that is announced or under way.
pub(super) async fn claim(
    context: &Context<'_>,
    (spec, event_time): (&Source, &EventTime),
    set: &NamedSet,
    producer: &mut Producer,
) -> Outcome<Watermarker> {
    let (options, writer) = (context.options, Writer::Producer(producer_name(context.name, spec)));
    let waiting =
        || Failure::retry(format_args!("waiting until `warm` has given set {} its history, with `until`", spec.set));
    let watermarker = match Watermarker::open(&options.client, (&set.view, &set.ty), writer, options.timeout).await {
        Ok(watermarker) => watermarker,
        Err(error @ ProducerError::NotOwner { .. }) => {
            let producers = producers(context, spec).await?;
            let is_warm = |it: &ProducerInfo| it.name == WARM_PRODUCER && it.owns_watermark;
            return Err(if producers.iter().any(is_warm) { waiting() } else { error.into() });
        }
        Err(error) => return Err(error.into()),
    };
    match watermarker.history_end_ms() {
        None if event_time.after_warm => return Err(waiting()),
        Some(_) if spec.start == Start::Latest && producer.partitions().is_empty() => {
            return Err(refusal("`start: latest` would leave a gap behind the warmed history".to_owned()));
        }
        _ => {}
    }
    context.monitor.blocked_on("the cluster", watermarker.claim(producer)).await?;
    Ok(watermarker)
}

/// A partition whose beginning Kafka has deleted. Its first row must show that the history has all that was deleted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gap {
    partition: u32,
    /// The offset at which the partition ended when the source started.
    end: i64,
    /// A row from this time on may have followed one that is later than the history.
    refused_from_ms: u64,
}

impl Gap {
    /// Whether a source must prove that it leaves no gap, given the highest watermark that it has sent.
    pub(super) fn is_feared(spec: &Source, history_end_ms: u64, watermark_ms: u64) -> bool {
        history_end_ms > watermark_ms && spec.when_expired == WhenExpired::Fail
    }

    /// That of a partition which is read from the offset `next`, if it may have one.
    pub(super) fn of(survey: &Survey, (partition, next): (u32, i64), refused_from_ms: u64) -> Outcome<Option<Self>> {
        let Some(Extent { start, end, .. }) = survey.extents.get(&partition).copied().flatten() else {
            return Err(Failure::retry(format_args!("partition {partition} has no leader to say where it begins")));
        };
        if start == 0 || start != next {
            return Ok(None);
        }
        Self { partition, end, refused_from_ms }.after(None, next)
    }

    /// What is left of the doubt once the partition is read up to `next`, and has given this first row or none.
    pub(super) fn after(self, first_ms: Option<u64>, next: i64) -> Outcome<Option<Self>> {
        let left = match first_ms {
            Some(first_ms) if first_ms < self.refused_from_ms => return Ok(None),
            None if next < self.end => return Ok(Some(self)),
            Some(_) => "what is left begins too late to show",
            None => "no row is left to show",
        };
        Err(refusal(format!(
            "Kafka has deleted the beginning of partition {}, and {left} that the warmed history has it all; warm the set with more, or \
             set `when_expired: skip`",
            self.partition
        )))
    }
}
