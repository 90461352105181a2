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
use super::values::Values;
use crate::failure::{Failure, Outcome};
use crate::kafka::{Consumer, Producer, Settings};
use crate::manifest::{Kafka, Sink};
use crate::run::Context;

/// A transaction ends once its records are this large.
const TRANSACTION_BYTES: usize = 8 << 20;

pub(super) struct Transactions {
    clients: Arc<Clients>,
    values: Values,
    stored: u64,
}

struct Clients {
    settings: Settings,
    producer: Producer,
    consumer: Consumer,
    /// The Ringfleet topic. Its ID is stored with the offset, and so is the timeline of the last message.
    source: TopicInfo,
}

/// The records of a transaction, in one buffer.
#[derive(Default)]
struct Outputs {
    bytes: Vec<u8>,
    /// For each record, where its value, key, ID and offset end.
    ends: Vec<[usize; 4]>,
}

impl Outputs {
    /// Ends the record whose value has been appended to `bytes`.
    fn finish(&mut self, key: &str, id: &str, offset: u64) {
        let ends = ["", key, id, itoa::Buffer::new().format(offset)].map(|text| {
            self.bytes.extend_from_slice(text.as_bytes());
            self.bytes.len()
        });
        self.ends.push(ends);
    }

    fn iter(&self) -> impl Iterator<Item = [&[u8]; 4]> {
        let mut start = 0;
        self.ends.iter().map(move |ends| ends.map(|end| &self.bytes[std::mem::replace(&mut start, end)..end]))
    }
}

impl Destination for Transactions {
    type Spec = (Kafka, Sink);
    const NAME: &'static str = "Kafka";

    async fn open(context: &Context<'_>, (spec, sink): &Self::Spec, topic: &TopicInfo) -> Outcome<Self> {
        let values = Values::new(context, sink, &spec.topic)?;
        let settings = Settings::read(context, spec, context.names().sink_group(topic.id)).await?;
        let released = context.names().released().filter(|_| spec.group.is_none());
        let released_group = released.map(|names| names.sink_group(topic.id));
        let (producer, consumer) =
            (settings.producer(&[("transactional.id", settings.group.as_str())])?, settings.consumer()?);
        let clients = Arc::new(Clients { settings, producer, consumer, source: topic.clone() });
        let opening = clients.clone();
        Ok(Self {
            stored: context.env.run_blocking(move || opening.resume(released_group.as_deref())).await?,
            clients,
            values,
        })
    }

    fn stored(&self) -> u64 {
        self.stored
    }

    async fn write(&mut self, events: &[Event]) -> Outcome<usize> {
        let (mut outputs, mut digits) = (Outputs::default(), itoa::Buffer::new());
        for event in events {
            self.values.write(event, &self.clients.source.spec.name, &mut outputs.bytes).await?;
            let key = event.key();
            let key = key.text.as_deref().unwrap_or_else(|| digits.format(key.hash));
            outputs.finish(key, &event.id, event.record.offset);
            if outputs.bytes.len() >= TRANSACTION_BYTES {
                break;
            }
        }
        let (clients, count) = (self.clients.clone(), outputs.ends.len());
        let (timeline, next) = (events[count - 1].timeline, events[count - 1].record.offset + 1);
        let commit = move || {
            let attempt = format!("writing to Kafka topic {}", clients.settings.topic);
            clients.commit(&outputs, timeline, next).map_err(|error| clients.failure(&attempt, &error))
        };
        self.clients.settings.env.run_blocking(commit).await?;
        self.stored = next;
        Ok(count)
    }
}

impl Clients {
    /// Fences earlier producers and ends their transaction. Only after that is the group's offset final.
    ///
    /// Until its first transaction, a tenant's sink has its offset in the `released_group`, which it shared with other tenants. That
    /// transactional ID is left alone. The read waits for an open transaction of it.
    fn resume(&self, released_group: Option<&str>) -> Outcome<u64> {
        const ATTEMPT: &str = "reading the offset in Kafka";
        let begun = self.producer.init_transactions(self.settings.timeout);
        begun.map_err(|error| self.failure("starting Kafka transactions", &error))?;
        let own = self.committed(&self.consumer).map_err(|error| self.consumer.failure(ATTEMPT, error))?;
        let Some(group) = released_group.filter(|_| own.is_none()) else { return Ok(own.unwrap_or(0)) };
        let consumer = self.settings.consumer_in(group)?;
        match self.committed(&consumer) {
            Err(error) if error.rdkafka_error_code() == Some(RDKafkaErrorCode::GroupAuthorizationFailed) => {
                tracing::warn!(
                    group,
                    "cannot read the group that earlier releases used; if this sink ran there, its last batch may repeat"
                );
                Ok(0)
            }
            read => read.map(Option::unwrap_or_default).map_err(|error| consumer.failure(ATTEMPT, error)),
        }
    }

    /// Where to go on according to a consumer's group; `None` unless its offset is one of this topic.
    fn committed(&self, consumer: &Consumer) -> Result<Option<u64>, KafkaError> {
        let Settings { topic, timeout, .. } = &self.settings;
        let mut asked = TopicPartitionList::new();
        asked.add_partition(topic, 0);
        let committed = consumer.committed_offsets(asked, *timeout)?;
        let item = committed.find_partition(topic, 0).ok_or(KafkaError::OffsetFetch(RDKafkaErrorCode::NoOffset))?;
        item.error()?;
        let timeline = item.metadata().strip_prefix(&format!("{}/", self.source.id)).and_then(|it| it.parse().ok());
        Ok(match (item.offset(), timeline) {
            (Offset::Offset(offset), Some(timeline)) => {
                Some(self.source.resume_at(timeline, offset as u64).unwrap_or(0))
            }
            _ => None,
        })
    }

    /// Being fenced is not final: a broker also fences the producer of a transaction that has timed out.
    fn failure(&self, attempted: &str, error: &KafkaError) -> Failure {
        use RDKafkaErrorCode::{Fenced, InvalidProducerEpoch, ProducerFenced};
        let codes = [error.rdkafka_error_code(), self.producer.client().fatal_error().map(|(code, _)| code)];
        if !codes.iter().any(|code| matches!(code, Some(Fenced | InvalidProducerEpoch | ProducerFenced))) {
            return self.producer.failure(attempted, error);
        }
        let cause = format!(
            "this producer is fenced: another has opened the transactional ID `{}`, or its transaction has timed out; \
             if this repeats, give each connector its own kafka.group",
            self.settings.group
        );
        Failure::transient(attempted, cause)
    }

    /// After an error the outcome is unknown. The next `resume` settles it, so nothing is aborted here.
    fn commit(&self, outputs: &Outputs, timeline: u64, next: u64) -> Result<(), KafkaError> {
        let Settings { topic, timeout, .. } = &self.settings;
        self.consumer.handle_events();
        self.producer.begin_transaction()?;
        for (number, [value, key, id, offset]) in outputs.iter().enumerate() {
            let headers = OwnedHeaders::new_with_capacity(3)
                .insert(Header { key: "ringfleet.id", value: Some(id) })
                .insert(Header { key: "ringfleet.topic", value: Some(&self.source.spec.name) })
                .insert(Header { key: "ringfleet.offset", value: Some(offset) });
            let record = BaseRecord::with_opaque_to(topic, number).key(key).payload(value).headers(headers);
            self.producer.send(record).map_err(|(error, _)| error)?;
        }
        if let Some((_, error)) = self.producer.settle(&self.settings)?.into_iter().next() {
            return Err(error);
        }
        let mut offsets = TopicPartitionList::new();
        let mut item = offsets.add_partition(topic, 0);
        item.set_offset(Offset::Offset(next as i64))?;
        item.set_metadata(format!("{}/{timeline}", self.source.id));
        let group = self.consumer.group_metadata().ok_or(KafkaError::ConsumerCommit(RDKafkaErrorCode::UnknownGroup))?;
        self.producer.send_offsets_to_transaction(&offsets, &group, *timeout)?;
        self.producer.commit_transaction(*timeout)
    }
}

#[cfg(test)]
mod tests {
    use rdkafka::consumer::CommitMode;
    use rdkafka::mocking::MockCluster;
    use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
    use ringfleet_env::Env;

    use super::*;

    #[test]
    fn a_tenant_resumes_at_its_own_offset_in_the_released_group_and_fencing_is_named() {
        let test = async |env: Env| {
            let broker = MockCluster::new(1).unwrap();
            broker.create_topic("out", 1, 1).unwrap();
            let open = |group: &str, topic_id| {
                let (settings, mut source) =
                    (Settings::plain(&env, broker.bootstrap_servers(), "out", group), TopicInfo::default());
                source.id = topic_id;
                let producer = settings.producer(&[("transactional.id", group)]).unwrap();
                Clients { consumer: settings.consumer().unwrap(), producer, settings, source }
            };
            // The mock forgets the offsets of transactions.
            let commit = |group, offset| {
                let mut offsets = TopicPartitionList::new();
                offsets.add_partition_offset("out", 0, Offset::Offset(offset)).unwrap();
                offsets.elements()[0].set_metadata("26/0");
                open(group, 26).consumer.commit(&offsets, CommitMode::Sync).unwrap();
            };
            commit("shared", 6);
            assert_eq!(open("shop", 26).resume(Some("shared")), Ok(6));
            assert_eq!(open("risk", 27).resume(Some("shared")), Ok(0));
            commit("shop", 4);
            let clients = open("shop", 26);
            assert_eq!(clients.resume(Some("shared")), Ok(4));

            let mut outputs = Outputs { bytes: "{}".into(), ends: Vec::new() };
            outputs.finish("ann", "1a-0-4", 4);
            clients.commit(&outputs, 0, 5).unwrap();
            for (request, error, is_fenced) in [
                (RDKafkaApiKey::EndTxn, RDKafkaRespErr::RD_KAFKA_RESP_ERR_PRODUCER_FENCED, true),
                (RDKafkaApiKey::AddPartitionsToTxn, RDKafkaRespErr::RD_KAFKA_RESP_ERR_PRODUCER_FENCED, true),
                (RDKafkaApiKey::Produce, RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_PRODUCER_EPOCH, true),
                (RDKafkaApiKey::TxnOffsetCommit, RDKafkaRespErr::RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED, false),
            ] {
                let clients = open("shop", 26);
                clients.resume(None).unwrap();
                broker.request_errors(request, &[error]);
                let said = clients.failure("writing", &clients.commit(&outputs, 0, 5).unwrap_err()).to_string();
                assert_eq!(
                    said.contains("fenced: another has opened the transactional ID `shop`"),
                    is_fenced,
                    "{said}"
                );
            }
        };
        Env::run_tokio(1, test).unwrap();
    }
}
