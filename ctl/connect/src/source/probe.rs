//! Asks Kafka for the extent of the partitions. It has its own connections, so it works while the reader waits.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::Offset;
use rdkafka::consumer::{CommitMode, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use super::reader::offset_list;
use crate::failure::{Failure, Outcome};
use crate::kafka::{Consumer, Settings};

/// The offsets that each partition holds.
pub(super) type Extents = BTreeMap<u32, Range<i64>>;

pub(super) struct Probe {
    settings: Arc<Settings>,
    consumer: Consumer,
    partitions: Option<BTreeSet<u16>>,
}

impl Probe {
    pub(super) fn new(settings: &Arc<Settings>, partitions: Option<BTreeSet<u16>>) -> Outcome<Self> {
        Ok(Self { settings: settings.clone(), consumer: settings.consumer()?, partitions })
    }

    pub(super) fn extents(&self) -> Outcome<Extents> {
        let (topic, timeout) = (&self.settings.topic, self.settings.timeout);
        let attempt = format!("looking up Kafka topic {topic}");
        self.consumer.handle_events();
        let metadata = self.consumer.fetch_metadata(Some(topic), timeout);
        let metadata = metadata.map_err(|error| self.consumer.failure(&attempt, error))?;
        let found = metadata.topics().first().ok_or_else(|| Failure::transient(&attempt, "it does not exist"))?;
        if let Some(error) = found.error() {
            return Err(Failure::transient(attempt, RDKafkaErrorCode::from(error)));
        }
        let count = found.partitions().len() as u32;
        let partitions: Vec<u32> = match &self.partitions {
            Some(chosen) => chosen.iter().map(|&partition| partition.into()).collect(),
            None => (0..count).collect(),
        };
        if let Some(absent) = partitions.iter().find(|partition| **partition >= count) {
            return Err(Failure::transient(attempt, format_args!("it has no partition {absent}")));
        }
        let offsets = |edge| self.offsets(&partitions, edge, timeout).map_err(|it| self.consumer.failure(&attempt, it));
        let (starts, ends) = (offsets(Offset::Beginning)?, offsets(Offset::End)?);
        Ok(starts
            .into_iter()
            .zip(ends.into_values())
            .map(|((partition, start), end)| (partition, start..end))
            .collect())
    }

    /// One request for each broker, however many partitions it leads.
    fn offsets(&self, partitions: &[u32], edge: Offset, timeout: Duration) -> Result<BTreeMap<u32, i64>, KafkaError> {
        let asked = offset_list(&self.settings.topic, partitions.iter().map(|&partition| (partition, edge)))?;
        let mut offsets = BTreeMap::new();
        for item in self.consumer.offsets_for_times(asked, timeout)?.elements() {
            item.error()?;
            let Offset::Offset(offset) = item.offset() else {
                return Err(KafkaError::OffsetFetch(RDKafkaErrorCode::OffsetNotAvailable));
            };
            offsets.insert(item.partition() as u32, offset);
        }
        Ok(offsets)
    }

    /// Shows the progress to Kafka's own tools. Nothing resumes from it, so a failure does no harm.
    pub(super) fn commit(&self, offsets: &BTreeMap<u32, i64>) {
        let offsets = offsets.iter().map(|(&partition, &offset)| (partition, Offset::Offset(offset)));
        let list = offset_list(&self.settings.topic, offsets);
        if let Err(error) = list.and_then(|list| self.consumer.commit(&list, CommitMode::Async)) {
            tracing::debug!(%error, "cannot commit to the consumer group");
        }
    }
}
