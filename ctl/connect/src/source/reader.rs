//! The thread that polls Kafka and decodes its records into batches.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;
use rdkafka::{Message, Offset, TopicPartitionList};
use ringfleet_records::Rows;
use tokio::sync::mpsc;

use super::dead_letters::Letter;
use super::decode::Decoder;
use super::position::{self, OFFSET_MAX};
use crate::failure::{Failure, Outcome};
use crate::kafka::{Consumer, Settings};

/// A batch ends after so many rows or records, or bytes of values, or when no further record is at hand.
const BATCH_ROWS: usize = 4096;
const BATCH_BYTES: usize = 4 << 20;
/// Batches that wait to be sent. At the bound the thread waits, and so do librdkafka's fetches once its queue is full.
const QUEUED_BATCHES_MAX: usize = 4;
/// How soon an idle thread notices that nobody takes its batches.
const POLL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Batch {
    pub rows: Rows,
    /// The partition and position of each row.
    pub origins: Vec<(u32, u64)>,
    /// For the partitions that have moved, the offset after this batch.
    pub next: BTreeMap<u32, i64>,
    pub letters: Vec<Letter>,
    pub tombstones: u64,
    records: usize,
    bytes: usize,
}

struct Reader {
    consumer: Consumer,
    decoder: Decoder,
    topic: String,
    has_dead_letters: bool,
    /// Where the batches so far end.
    next: BTreeMap<u32, i64>,
}

/// Reads from these offsets until the receiver is dropped. A failure comes after the records before it.
pub(super) fn start(
    settings: &Settings,
    decoder: Decoder,
    starts: &BTreeMap<u32, i64>,
    has_dead_letters: bool,
) -> Outcome<mpsc::Receiver<Outcome<Batch>>> {
    let (consumer, topic) = (settings.consumer()?, settings.topic.clone());
    let assigned = offset_list(&topic, starts.iter().map(|(&partition, &start)| (partition, Offset::Offset(start))));
    let assigned = assigned.and_then(|list| consumer.assign(&list));
    assigned.map_err(|error| consumer.failure("assigning the partitions", error))?;
    let mut reader = Reader { consumer, decoder, topic, has_dead_letters, next: starts.clone() };
    let (queue, batches) = mpsc::channel(QUEUED_BATCHES_MAX);
    let read = move || {
        while !queue.is_closed() {
            let mut batch = Batch::default();
            let filled = reader.fill(&mut batch);
            reader.next.extend(&batch.next);
            if !batch.next.is_empty() {
                let _ = queue.blocking_send(Ok(batch));
            }
            if let Err(failure) = filled {
                let _ = queue.blocking_send(Err(failure));
                return;
            }
        }
    };
    let spawned = std::thread::Builder::new().name("kafka-reader".to_owned()).spawn(read);
    spawned.map_err(|error| Failure::transient("starting a thread", error))?;
    Ok(batches)
}

pub(super) fn offset_list(
    topic: &str,
    offsets: impl IntoIterator<Item = (u32, Offset)>,
) -> Result<TopicPartitionList, KafkaError> {
    let mut list = TopicPartitionList::new();
    for (partition, offset) in offsets {
        list.add_partition_offset(topic, partition as i32, offset)?;
    }
    Ok(list)
}

impl Reader {
    fn fill(&self, batch: &mut Batch) -> Outcome {
        while batch.rows.len().max(batch.records) < BATCH_ROWS && batch.bytes < BATCH_BYTES {
            match self.consumer.poll(if batch.records == 0 { POLL } else { Duration::ZERO }) {
                Some(Ok(record)) => self.add(&record, batch)?,
                Some(Err(KafkaError::MessageConsumption(code))) if is_handled_by_library(code) => break,
                Some(Err(error)) => {
                    return Err(self
                        .consumer
                        .context()
                        .failure(format_args!("reading Kafka topic {}", self.topic), error));
                }
                None if batch.records == 0 => {
                    self.pass_markers(batch);
                    break;
                }
                None => break,
            }
        }
        Ok(())
    }

    fn add(&self, record: &BorrowedMessage<'_>, batch: &mut Batch) -> Outcome {
        let (partition, offset) = (record.partition() as u32, record.offset());
        let fatal = |cause: &str| {
            Failure::fatal(
                format_args!("reading offset {offset} of Kafka topic {}, partition {partition}", self.topic),
                cause,
            )
        };
        if offset > OFFSET_MAX {
            return Err(fatal(&format!("offsets above {OFFSET_MAX} are not supported")));
        }
        let first = batch.rows.len();
        match record.payload().map(|value| self.decoder.decode(record.key(), value, &mut batch.rows)) {
            Some(Ok(())) => {
                batch.origins.extend((0..batch.rows.len() - first).map(|row| (partition, position::of(offset, row))))
            }
            Some(Err(error)) if self.has_dead_letters => {
                batch.letters.push(Letter { partition, offset, error, record: Some(record.detach()) });
            }
            Some(Err(error)) => {
                return Err(fatal(&format!("{error} (set dead_letter_topic to go on past such records)")));
            }
            None => batch.tombstones += 1,
        }
        batch.next.insert(partition, offset + 1);
        batch.records += 1;
        batch.bytes += record.payload_len();
        Ok(())
    }

    /// The markers of transactions take offsets and are not delivered. The lag would never reach zero behind one.
    fn pass_markers(&self, batch: &mut Batch) {
        let Ok(positions) = self.consumer.position() else { return };
        for item in positions.elements() {
            let partition = item.partition() as u32;
            if let Offset::Offset(next @ ..=OFFSET_MAX) = item.offset()
                && self.next.get(&partition).is_some_and(|known| *known < next)
            {
                batch.next.insert(partition, next);
            }
        }
    }
}

/// librdkafka replaces a lost connection by itself. Once it has lost all, a new client is surer to recover.
fn is_handled_by_library(code: RDKafkaErrorCode) -> bool {
    use RDKafkaErrorCode::{BrokerTransportFailure, OperationTimedOut, Resolve};
    matches!(code, BrokerTransportFailure | OperationTimedOut | Resolve)
}
