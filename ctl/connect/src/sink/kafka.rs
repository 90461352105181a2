//! A Kafka topic as a destination. Each transaction holds a batch and the offset after it.
//!
//! That offset is committed for partition 0 in the connector's consumer group, so no further topic is needed. If Kafka expires it
//! while nothing is published, the subscriber's own commit has long caught up and takes its place.

use std::sync::Arc;

use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, Producer as _};
use rdkafka::{Offset, TopicPartitionList};
use ringfleet_client::topics::TopicInfo;

use super::Destination;
use super::event::Event;
use crate::failure::Outcome;
use crate::kafka::{Consumer, Producer, Settings};
use crate::manifest::Kafka;
use crate::run::Context;

/// A transaction ends once its values are this large.
const TRANSACTION_BYTES: usize = 8 << 20;

pub(super) struct Transactions {
    clients: Arc<Clients>,
    stored: u64,
}

struct Clients {
    settings: Settings,
    producer: Producer,
    consumer: Consumer,
    /// The Ringfleet topic. Its ID and timeline are stored with the offset.
    source: TopicInfo,
}

struct Output {
    offset: u64,
    key: String,
    value: String,
}

impl Destination for Transactions {
    type Spec = Kafka;
    const NAME: &'static str = "Kafka";

    async fn open(context: &Context<'_>, spec: &Kafka, topic: &TopicInfo) -> Outcome<Self> {
        let settings = Settings::read(context, spec)?;
        let (producer, consumer) =
            (settings.producer(&[("transactional.id", settings.group.as_str())])?, settings.consumer()?);
        let clients = Arc::new(Clients { settings, producer, consumer, source: topic.clone() });
        let opening = clients.clone();
        Ok(Self { stored: context.env.run_blocking(move || opening.resume()).await?, clients })
    }

    fn stored(&self) -> u64 {
        self.stored
    }

    async fn write(&mut self, events: &[Event]) -> Outcome<usize> {
        let (mut outputs, mut bytes) = (Vec::new(), 0);
        for event in events {
            let (key, value) = (event.key(), event.to_json(&self.clients.source.spec.name).to_string());
            bytes += value.len();
            outputs.push(Output {
                offset: event.record.offset,
                key: key.text.unwrap_or_else(|| key.hash.to_string()),
                value,
            });
            if bytes >= TRANSACTION_BYTES {
                break;
            }
        }
        let (clients, count) = (self.clients.clone(), outputs.len());
        let next = events[count - 1].record.offset + 1;
        let commit = move || {
            let attempt = format!("writing to Kafka topic {}", clients.settings.topic);
            clients.commit(&outputs, next).map_err(|error| clients.producer.failure(attempt, error))
        };
        self.clients.settings.env.run_blocking(commit).await?;
        self.stored = next;
        Ok(count)
    }
}

impl Clients {
    /// Fences earlier producers and ends their transaction. Only after that is the group's offset final.
    fn resume(&self) -> Outcome<u64> {
        let Settings { topic, timeout, .. } = &self.settings;
        let begun = self.producer.init_transactions(*timeout);
        begun.map_err(|error| self.producer.failure("starting Kafka transactions", error))?;
        let read = || {
            let mut asked = TopicPartitionList::new();
            asked.add_partition(topic, 0);
            let committed = self.consumer.committed_offsets(asked, *timeout)?;
            let item = committed.find_partition(topic, 0).ok_or(KafkaError::OffsetFetch(RDKafkaErrorCode::NoOffset))?;
            item.error()?;
            let timeline = item.metadata().strip_prefix(&format!("{}/", self.source.id)).and_then(|it| it.parse().ok());
            Ok(match (item.offset(), timeline) {
                (Offset::Offset(offset), Some(timeline)) => self.source.resume_at(timeline, offset as u64).unwrap_or(0),
                _ => 0,
            })
        };
        read().map_err(|error: KafkaError| self.consumer.failure("reading the offset in Kafka", error))
    }

    /// After an error the outcome is unknown. The next `resume` settles it, so nothing is aborted here.
    fn commit(&self, outputs: &[Output], next: u64) -> Result<(), KafkaError> {
        let Settings { topic, timeout, .. } = &self.settings;
        self.consumer.handle_events();
        self.producer.begin_transaction()?;
        for (number, Output { offset, key, value }) in outputs.iter().enumerate() {
            let headers = OwnedHeaders::new()
                .insert(Header { key: "ringfleet.topic", value: Some(&self.source.spec.name) })
                .insert(Header { key: "ringfleet.offset", value: Some(&offset.to_string()) });
            let record = BaseRecord::with_opaque_to(topic, number).key(key).payload(value).headers(headers);
            self.producer.send(record).map_err(|(error, _)| error)?;
        }
        if let Some((_, error)) = self.producer.settle(&self.settings)?.into_iter().next() {
            return Err(error);
        }
        let mut offsets = TopicPartitionList::new();
        let mut item = offsets.add_partition(topic, 0);
        item.set_offset(Offset::Offset(next as i64))?;
        item.set_metadata(format!("{}/{}", self.source.id, self.source.timeline));
        let group = self.consumer.group_metadata().ok_or(KafkaError::ConsumerCommit(RDKafkaErrorCode::UnknownGroup))?;
        self.producer.send_offsets_to_transaction(&offsets, &group, *timeout)?;
        self.producer.commit_transaction(*timeout)
    }
}
