//! A published message with its ID and the description of its fields.

use std::sync::Arc;

use ringfleet_client::KeyType;
use ringfleet_client::topics::{Record, TopicInfo};
use ringfleet_config::error::chain;
use ringfleet_config::schemas::{Schema, Schemas};
use ringfleet_records::Key;
use serde_json::{Value, json};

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

    /// As the gateway's event stream has it, with the topic and the offset.
    pub(super) fn to_json(&self, topic: &str) -> Outcome<Value> {
        let (Record { offset, set, timestamp, .. }, key, fields) = (&self.record, self.key(), self.fields()?);
        Ok(json!({
            "id": self.id,
            "topic": topic,
            "offset": offset,
            "set": &**set,
            "key": key.to_json(),
            "key_hex": key.hex(),
            "timestamp": timestamp.0,
            "timestamp_hex": format!("{:#018x}", timestamp.0),
            "unix_ms": timestamp.wall_ms(),
            "message": self.schema.name,
            "fields": fields,
        }))
    }
}
