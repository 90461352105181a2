//! A published message with its ID and the description of its fields.

use std::fmt::Display;
use std::sync::Arc;

use ringfleet_client::KeyType;
use ringfleet_client::topics::{Record, TopicInfo};
use ringfleet_config::error::chain;
use ringfleet_config::schemas::{Schema, Schemas};
use ringfleet_records::Key;
use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::failure::{Failure, Outcome};
use crate::run::Context;

pub(super) struct Event {
    pub record: Record,
    /// No other message has it.
    pub id: String,
    /// The timeline in which it was published.
    pub timeline: u64,
    pub schema: Arc<Schema>,
    pub key_type: KeyType,
}

impl Event {
    /// `topic` is as the reader knew it when it gave the record.
    ///
    /// Fails for a message that nothing describes: its bytes would be committed, and its fields lost for good.
    pub(super) async fn new(
        context: &Context<'_>,
        schemas: &mut Schemas,
        topic: &TopicInfo,
        record: Record,
    ) -> Outcome<Self> {
        let client = &context.options.client;
        let Record { offset, set, kind, message, .. } = &record;
        let failure = |cause| Failure::transient(format_args!("decoding offset {offset} of set {set}"), cause);
        let schema = schemas.of_record(client, &record).await.map_err(|error| failure(chain(&error)))?;
        let schema = schema.ok_or_else(|| {
            failure(format!(
                "its schema is not stored, and the live nodes have no single one for message {kind:#06x} of {} bytes; \
                 run a node of the build that published it, or stop this sink and skip the message with `ringfleet subscribe {} --name connector.{} --count 1`",
                message.len(),
                topic.spec.name,
                context.name,
            ))
        })?;
        let key_type = schemas.key_type(client, topic, &record).await.map_err(|error| failure(chain(&error)))?;
        Ok(Self { id: topic.event_id(*offset), timeline: topic.timeline_of(*offset), record, schema, key_type })
    }

    pub(super) fn key(&self) -> Key {
        Key::new(self.key_type, self.record.key, self.record.key_text.as_deref().map(str::to_owned))
    }

    pub(super) fn fields(&self) -> Outcome<Value> {
        let Record { offset, message, .. } = &self.record;
        self.schema
            .layout
            .decode(message)
            .map_err(|error| Failure::fatal(format_args!("decoding offset {offset}"), error))
    }

    /// Appends it as the gateway's event stream has it, with the topic and the offset.
    pub(super) fn write_json(&self, topic: &str, text: &mut Vec<u8>) -> Outcome {
        let (Record { offset, set, timestamp, message, .. }, key) = (&self.record, self.key());
        let failure = |error: &dyn Display| Failure::fatal(format_args!("decoding offset {offset}"), error);
        let object = Object {
            fields: self.schema.layout.to_object(message).map_err(|error| failure(&error))?,
            id: &self.id,
            key: key.to_json(),
            key_hex: Hex(key.hash),
            message: &self.schema.name,
            offset: *offset,
            set,
            timestamp: timestamp.0,
            timestamp_hex: Hex(timestamp.0),
            topic,
            unix_ms: timestamp.wall_ms(),
        };
        serde_json::to_writer(text, &object).map_err(|error| failure(&error))
    }
}

#[derive(Serialize)]
struct Object<'a, F> {
    fields: F,
    id: &'a str,
    key: Value,
    key_hex: Hex,
    message: &'a str,
    offset: u64,
    set: &'a str,
    timestamp: u64,
    timestamp_hex: Hex,
    topic: &'a str,
    unix_ms: u64,
}

/// `0x` and 16 digits. `format!` would take as long as the rest of the object.
struct Hex(u64);

impl Serialize for Hex {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut text = *b"0x0000000000000000";
        for (place, digit) in text[2..].iter_mut().rev().enumerate() {
            *digit = b"0123456789abcdef"[(self.0 >> (4 * place)) as usize & 15];
        }
        serializer.serialize_str(str::from_utf8(&text).map_err(serde::ser::Error::custom)?)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn hexadecimal_has_sixteen_digits() {
        assert_eq!(serde_json::to_string(&super::Hex(0x0123_4567_89ab_cdef)).unwrap(), r#""0x0123456789abcdef""#);
    }
}
