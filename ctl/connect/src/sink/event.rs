//! A published message with the description of its fields.

use std::collections::HashMap;
use std::sync::Arc;

use ringfleet_client::topics::Record;
use ringfleet_client::{KeyType, Session};
use ringfleet_config::by_name::{LookupError, NamedSet, undecoded};
use ringfleet_config::error::chain;
use ringfleet_records::{Key, Layout};
use serde_json::{Value, json};

use crate::failure::{Failure, Outcome};
use crate::run::Context;

pub(super) struct Event {
    pub record: Record,
    pub shape: Arc<Shape>,
}

/// What the messages of one kind from one set share.
pub(super) struct Shape {
    /// The name and fields; none if the set is gone or its type no longer has such a message.
    pub message: Option<(String, Layout)>,
    pub key_type: KeyType,
    /// The kind and the size.
    id: (u16, usize),
}

impl Shape {
    pub(super) fn has_columns_of(&self, other: &Self) -> bool {
        let columns = |shape: &Self| (shape.message.is_some().then_some(shape.id), shape.key_type.has_texts());
        columns(self) == columns(other)
    }
}

impl Event {
    pub(super) fn key(&self) -> Key {
        Key::new(self.shape.key_type, self.record.key, self.record.key_text.as_deref().map(str::to_owned))
    }

    /// As the gateway's event stream has it, with the topic and the offset.
    pub(super) fn to_json(&self, topic: &str) -> Value {
        let (Record { offset, set, timestamp, kind, message: payload, .. }, key) = (&self.record, self.key());
        let decoded =
            self.shape.message.as_ref().and_then(|(name, layout)| Some((name.clone(), layout.decode(payload).ok()?)));
        let (message, fields) = decoded.unwrap_or_else(|| undecoded(*kind, payload));
        json!({
            "topic": topic,
            "offset": offset,
            "set": &**set,
            "key": key.to_json(),
            "key_hex": key.hex(),
            "timestamp": timestamp.0,
            "timestamp_hex": format!("{:#018x}", timestamp.0),
            "unix_ms": timestamp.wall_ms(),
            "message": message,
            "fields": fields,
        })
    }
}

/// The shapes that one attempt has met, by set, kind and size.
#[derive(Default)]
pub(super) struct Shapes {
    session: Option<Session>,
    known: HashMap<(Arc<str>, u16, usize), Arc<Shape>>,
}

impl Shapes {
    pub(super) async fn resolve(&mut self, context: &Context<'_>, records: Vec<Record>) -> Outcome<Vec<Event>> {
        let mut events = Vec::with_capacity(records.len());
        for record in records {
            let name = (record.set.clone(), record.kind, record.message.len());
            let shape = match self.known.get(&name) {
                Some(shape) => shape.clone(),
                None => {
                    let shape = Arc::new(self.look_up(context, &record).await?);
                    self.known.insert(name, shape.clone());
                    shape
                }
            };
            events.push(Event { record, shape });
        }
        Ok(events)
    }

    async fn look_up(&mut self, context: &Context<'_>, record: &Record) -> Outcome<Shape> {
        let (client, timeout) = (&context.options.client, context.options.timeout);
        let attempt = || format!("looking up the messages of set {}", record.set);
        let session = match self.session.take() {
            Some(session) => session,
            None => client.session(timeout).await.map_err(|error| Failure::transient(attempt(), chain(&error)))?,
        };
        let set = match NamedSet::find(client, &session, &record.set, timeout).await {
            Ok(set) => Some(set),
            Err(LookupError::UnknownSet(_)) => None,
            Err(error) => return Err(Failure::transient(attempt(), error)),
        };
        self.session = Some(session);
        let message = set.and_then(|set| {
            let report = set.sent(record.kind).filter(|it| usize::from(it.payload_bytes) == record.message.len())?;
            Some(((report.name.clone(), Layout::of_message(&set.ty, report)), set.key_type))
        });
        if message.is_none() {
            tracing::warn!(
                connector = context.name,
                set = &*record.set,
                record.kind,
                "unknown message; it is written as bytes"
            );
        }
        let (message, key_type) = message.unzip();
        let stored_key_type = if record.key_text.is_some() { KeyType::Text } else { KeyType::Number };
        Ok(Shape { message, key_type: key_type.unwrap_or(stored_key_type), id: (record.kind, record.message.len()) })
    }
}
