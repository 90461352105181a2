//! A Kafka topic into a durable set, exactly once.
//!
//! ```text
//! Kafka --> reader thread --> batches --> feed --> named producer --> shards, which drop repeats
//!   ^                                      |
//!   +-- probe: extents, lag, group offsets +-- dead letters, before the position passes them
//! ```

mod dead_letters;
mod decode;
mod deliveries;
mod feed;
mod position;
mod probe;
mod reader;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::hash::fnv1a64;
use ringfleet_client::{Producer, ProducerError};
use ringfleet_config::by_name::NamedSet;
use ringfleet_proto::control::credentials::{SecurityAnswer, SecurityVerb};

use self::dead_letters::DeadLetters;
use self::decode::Decoder;
use self::deliveries::Deliveries;
use self::feed::Feed;
use self::probe::{Extents, Probe};
use crate::failure::{Failure, Outcome};
use crate::kafka::Settings;
use crate::manifest::{Source, Start, WhenExpired};
use crate::run::{Context, TICK};

/// After so long without an answer from Kafka, the clients are made anew, with the secrets as they are then.
const RECONNECT_AFTER: Duration = Duration::from_secs(30);
/// A longer name of a topic is hashed in the producer's name, which has 128 bytes at most.
const TOPIC_BYTES_MAX: usize = 80;

pub(crate) async fn run(context: &Context<'_>, spec: &Source) -> Outcome {
    // It outlives the attempts: to open the name again would take it back from a newer process.
    let mut held = None;
    let mut deliveries = Deliveries::default();
    context.keep_trying(async || attempt(context, spec, &mut held, &mut deliveries).await).await
}

async fn attempt(
    context: &Context<'_>,
    spec: &Source,
    held: &mut Option<Producer>,
    deliveries: &mut Deliveries,
) -> Outcome {
    let settings = Arc::new(Settings::read(context, &spec.kafka, group(context, spec).await?)?);
    let probe = Arc::new(Probe::new(&settings, spec.partitions.clone())?);
    // A process that cannot reach Kafka must not fence one that can.
    look(context, &probe).await?;
    let producer = hold(context, spec, held).await?;
    // Only now has the previous holder stopped moving the positions that the extents are compared with.
    let extents = look(context, &probe).await?;

    let (client, timeout) = (&context.options.client, context.options.timeout);
    let set = NamedSet::find(client, producer.session(), &spec.set, timeout).await;
    let set = set.map_err(|error| Failure::Transient(error.to_string()))?;
    let (kind, layout) = set.handled(&spec.message).map_err(|error| Failure::Fatal(error.to_string()))?;
    let decoder = Decoder::new(spec, &layout, set.keys(spec.key_form))?;
    let dead_letters = spec.dead_letter_topic.as_ref().map(|topic| DeadLetters::new(&settings, topic)).transpose()?;

    let starts = starts(context, spec, producer, &extents).await?;
    let batches = reader::start(&settings, decoder, &starts, dead_letters.is_some())?;
    // After a failure, it has to last until the next look.
    if !context.monitor.is_failing() {
        context.monitor.works();
    }
    deliveries.start(producer.set(), &starts);
    let durable = RefCell::new(starts);
    let feed = Feed::new(context, producer, kind, dead_letters, &durable, deliveries);
    tokio::select! {
        fed = feed.run(batches) => fed,
        failure = watch(context, &probe, extents, &durable) => Err(failure),
    }
}

/// The default consumer group.
async fn group(context: &Context<'_>, spec: &Source) -> Outcome<String> {
    let names = context.names();
    if names.is_default() || spec.kafka.group.is_some() {
        return Ok(names.source_group(1));
    }
    let asked = context.options.client.security(SecurityVerb::View { have_version: None }, context.options.timeout);
    let generation = match asked.await.map_err(|error| Failure::transient("looking up the tenant", error))? {
        SecurityAnswer::View(Some(view)) => view.deleted_tenant(names.tenant).map(|deleted| deleted.generation()),
        _ => None,
    };
    Ok(names.source_group(generation.unwrap_or(1)))
}

async fn look(context: &Context<'_>, probe: &Arc<Probe>) -> Outcome<Extents> {
    let probe = probe.clone();
    context.env.run_blocking(move || probe.extents()).await
}

/// The producer, with the positions that the cluster has now.
async fn hold<'a>(context: &Context<'_>, spec: &Source, held: &'a mut Option<Producer>) -> Outcome<&'a mut Producer> {
    let timeout = context.options.timeout;
    let Some(mut producer) = held.take() else {
        let opened = context.options.client.producer(&spec.set, &producer_name(context.name, spec), timeout).await;
        return Ok(held.insert(opened?));
    };
    // What was sent need not be read again. If this fails, it is.
    let _ = context.env.timeout(timeout, producer.flush()).await;
    match producer.rewind(timeout).await {
        Err(error @ ProducerError::NoSuchSet { .. }) => Err(error.into()),
        rewound => {
            let producer = held.insert(producer);
            Ok(rewound.map(|()| producer)?)
        }
    }
}

/// With the topic in it, so that a connector that is pointed at another topic does not drop its records as repeats.
fn producer_name(connector: &str, spec: &Source) -> String {
    match spec.kafka.topic.as_str() {
        topic if topic.len() <= TOPIC_BYTES_MAX => format!("kafka/{connector}/{topic}"),
        topic => format!("kafka/{connector}/{:016x}", fnv1a64(topic.as_bytes())),
    }
}

/// The offset at which to read each partition.
async fn starts(
    context: &Context<'_>,
    spec: &Source,
    producer: &mut Producer,
    extents: &Extents,
) -> Outcome<BTreeMap<u32, i64>> {
    // All that a partition holds is news if it was added after the connector's first start.
    let is_new = extents.keys().all(|&partition| producer.resume_position(partition).is_none());
    let takes_latest = is_new && spec.start == Start::Latest;
    let mut starts = BTreeMap::new();
    for (&partition, extent) in extents {
        let attempt = || format!("resuming Kafka topic {}, partition {partition}", spec.kafka.topic);
        let start = match producer.resume_position(partition).map(position::offset) {
            None if takes_latest => extent.end,
            None => extent.start,
            Some(offset) if offset > extent.end => {
                let (end, set, name) = (extent.end, &spec.set, producer_name(context.name, spec));
                let cause = format!(
                    "the set has its records below offset {offset}, but it ends at {end}; \
                     if the topic was created anew, run `ringfleet producer forget {set} {name}`"
                );
                return Err(Failure::fatal(attempt(), cause));
            }
            Some(offset) if offset < extent.start => {
                let gone = format!("Kafka has deleted offsets {offset} to {} unread", extent.start - 1);
                if spec.when_expired == WhenExpired::Fail {
                    return Err(Failure::fatal(attempt(), gone + "; set `when_expired: skip` to go on without them"));
                }
                tracing::warn!(connector = context.name, partition, "{gone}");
                context.monitor.skipped.add((extent.start - offset) as u64);
                extent.start
            }
            Some(offset) => {
                starts.insert(partition, offset);
                continue;
            }
        };
        producer.advance(partition, position::of(start.min(position::OFFSET_MAX), 0))?;
        starts.insert(partition, start);
    }
    if takes_latest {
        context.monitor.blocked_on("the cluster", producer.flush()).await?;
    }
    Ok(starts)
}

/// Keeps the lag and the state current, until the attempt has to end.
async fn watch(
    context: &Context<'_>,
    probe: &Arc<Probe>,
    mut extents: Extents,
    durable: &RefCell<BTreeMap<u32, i64>>,
) -> Failure {
    let (mut committed, mut answered) = (BTreeMap::new(), context.env.now());
    loop {
        let offsets = durable.borrow().clone();
        for (partition, extent) in &extents {
            let Some(offset) = offsets.get(partition) else {
                return Failure::Transient(format!("the topic has the new partition {partition}"));
            };
            context.monitor.set_lag(*partition, (extent.end - offset).max(0) as u64);
        }
        if !context.monitor.is_failing() && offsets != committed {
            probe.commit(&offsets);
            committed = offsets;
        }
        context.env.sleep(TICK).await;
        match look(context, probe).await {
            Ok(now) => {
                (extents, answered) = (now, context.env.now());
                context.monitor.works();
            }
            Err(failure) if context.env.now() - answered > RECONNECT_AFTER => return failure,
            Err(failure) => context.monitor.fails(failure.to_string()),
        }
    }
}

impl From<ProducerError> for Failure {
    fn from(error: ProducerError) -> Self {
        match error {
            ProducerError::Rewind { .. }
            | ProducerError::Full { .. }
            | ProducerError::Unavailable { .. }
            | ProducerError::NoSuchSet { .. } => Self::transient("sending to the cluster", error),
            _ => Self::fatal("sending to the cluster", error),
        }
    }
}
