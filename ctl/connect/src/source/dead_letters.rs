//! The topic for records that do not become messages.

use std::sync::Arc;

use rdkafka::Message;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedMessage};
use rdkafka::producer::BaseRecord;

use crate::failure::Outcome;
use crate::kafka::{Producer, Settings};

pub(super) struct Letter {
    pub partition: u32,
    pub offset: i64,
    pub error: String,
    /// Without it, the letter only points to its record.
    pub record: Option<OwnedMessage>,
}

pub(super) struct DeadLetters {
    settings: Arc<Settings>,
    producer: Producer,
    topic: String,
}

impl DeadLetters {
    pub(super) fn new(settings: &Arc<Settings>, topic: &str) -> Outcome<Self> {
        Ok(Self { settings: settings.clone(), producer: settings.producer(&[])?, topic: topic.to_owned() })
    }

    /// Returns once Kafka has them all. Only then may the position pass their records.
    pub(super) fn write(&self, letters: &[Letter]) -> Outcome {
        let write = || {
            let mut refused = Vec::new();
            for (number, letter) in letters.iter().enumerate() {
                refused.extend(self.send(number, letter, letter.record.as_ref()).err().map(|error| (number, error)));
            }
            refused.extend(self.producer.settle(&self.settings)?);
            for (number, error) in refused {
                // The headers can push a record over the topic's limit, and it must not block its partition for good.
                if error.rdkafka_error_code() != Some(RDKafkaErrorCode::MessageSizeTooLarge) {
                    return Err(error);
                }
                self.send(number, &letters[number], None)?;
            }
            self.producer.settle(&self.settings)?.pop().map_or(Ok(()), |(_, error)| Err(error))
        };
        write().map_err(|error| {
            self.producer.failure(format_args!("writing to the dead-letter topic {}", self.topic), error)
        })
    }

    fn send(&self, number: usize, letter: &Letter, original: Option<&OwnedMessage>) -> Result<(), KafkaError> {
        let mut headers = original.and_then(|it| it.headers().cloned()).unwrap_or_default();
        for (key, value) in [
            ("ringfleet.error", &letter.error),
            ("ringfleet.source.topic", &self.settings.topic),
            ("ringfleet.source.partition", &letter.partition.to_string()),
            ("ringfleet.source.offset", &letter.offset.to_string()),
        ] {
            headers = headers.insert(Header { key, value: Some(value) });
        }
        let mut record = BaseRecord::<[u8], [u8], usize>::with_opaque_to(&self.topic, number).headers(headers);
        (record.key, record.payload) = (original.and_then(Message::key), original.and_then(Message::payload));
        self.producer.send(record).map_err(|(error, _)| error)
    }
}
