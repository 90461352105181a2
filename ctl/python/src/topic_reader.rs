//! A reader of a durable topic. Python keeps the position and passes it to each read, so a cancelled one loses nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use pyo3::prelude::*;
use ringfleet_client::topics::{Record, Start, TopicError, TopicInfo};
use ringfleet_config::by_name::undecoded;
use ringfleet_proto::control::{AdminAnswer, AdminVerb, TypedField};
use ringfleet_records::Layout;

use crate::connection::Cluster;
use crate::error::{Error, Kind, Result};
use crate::pending::{Output, Pending, lock};
use crate::values::{Fields, ShownKey, seconds};

#[pyclass(frozen, module = "ringfleet._native")]
pub struct TopicReader(Arc<Inner>);

struct Inner {
    cluster: Arc<Cluster>,
    source: tokio::sync::Mutex<Source>,
    /// The topic's id, start, end and timeline after the last read.
    bounds: Mutex<(u64, u64, u64, u64)>,
}

struct Source {
    reader: ringfleet_client::topics::TopicReader,
    /// By kind and size; `None` if no live actor type describes such a message.
    messages: BTreeMap<(u16, usize), Option<Described>>,
}

struct Described {
    name: String,
    layout: Layout,
    shapes: Vec<TypedField>,
}

impl From<TopicError> for Error {
    fn from(error: TopicError) -> Self {
        match error {
            TopicError::Expired { .. } => Kind::Expired,
            TopicError::Fenced { .. } => Kind::Fenced,
            TopicError::Unknown { .. } | TopicError::Ahead { .. } | TopicError::Invalid(_) => Kind::Invalid,
            TopicError::Call(ringfleet_client::CallError::Unknown { .. }) => Kind::UnknownOutcome,
            TopicError::Call(_) | TopicError::Unavailable(_) => Kind::Refused,
            _ => Kind::Stream,
        }
        .because(error)
    }
}

fn bounds(topic: &TopicInfo) -> (u64, u64, u64, u64) {
    (topic.id, topic.start, topic.end, topic.timeline)
}

/// The reader and its offset.
pub async fn open(cluster: Arc<Cluster>, topic: String, name: Option<String>, start: String) -> Result<Output> {
    let (client, start) = (cluster.client()?, start.parse::<Start>()?);
    let reader = match name {
        Some(name) => client.open_subscriber(&topic, &name, start, cluster.timeout).await?,
        None => client.read_topic(&topic, start, cluster.timeout).await?,
    };
    let (offset, bounds) = (reader.offset(), bounds(reader.info()).into());
    let source = Source { reader, messages: BTreeMap::new() }.into();
    Ok(Output::of((TopicReader(Arc::new(Inner { cluster, source, bounds })), offset)))
}

#[pymethods]
impl TopicReader {
    fn read(&self, offset: u64, timeout: f64) -> PyResult<Pending> {
        let (inner, wait) = (self.0.clone(), seconds(timeout)?);
        Ok(Pending::new(async move {
            inner.cluster.client()?;
            let mut source = inner.source.lock().await;
            source.reader.seek(offset);
            let records = source.reader.read(wait).await;
            *lock(&inner.bounds) = bounds(source.reader.info());
            let mut decoded = Vec::new();
            for record in records? {
                decoded.push(source.decode(&inner.cluster, record).await?);
            }
            Ok(Output::of(decoded))
        }))
    }

    fn commit(&self, offset: u64) -> Pending {
        let inner = self.0.clone();
        Pending::new(async move {
            inner.cluster.client()?;
            inner.source.lock().await.reader.commit(offset).await?;
            Ok(Output::none())
        })
    }

    fn bounds(&self) -> (u64, u64, u64, u64) {
        *lock(&self.0.bounds)
    }
}

impl Source {
    async fn decode(&mut self, cluster: &Cluster, record: Record) -> Result<Output> {
        let Record { offset, set, key, key_text, timestamp, kind, message, .. } = record;
        let id = (kind, message.len());
        if !self.messages.contains_key(&id) {
            let described = describe(cluster, &self.reader.info().spec.name, id).await?;
            self.messages.insert(id, described);
        }
        let decoded = self.messages[&id].as_ref().and_then(|known| {
            Some((
                known.name.clone(),
                Fields { value: known.layout.decode(&message).ok()?, shapes: known.shapes.clone() },
            ))
        });
        let (name, fields) = decoded.unwrap_or_else(|| {
            let (name, value) = undecoded(kind, &message);
            (name, Fields { value, shapes: Vec::new() })
        });
        let key = key_text.map_or(ShownKey::Number(key), |text| ShownKey::Text(text.to_string()));
        Ok(Output::of((name, fields, set.to_string(), key, timestamp.0, offset, self.reader.info().event_id(offset))))
    }
}

/// The publisher's set may be gone, so any actor type with such a message describes it.
async fn describe(cluster: &Cluster, topic: &str, (kind, bytes): (u16, usize)) -> Result<Option<Described>> {
    let answer = cluster.client()?.call(AdminVerb::Types, cluster.timeout).await.map_err(TopicError::from)?;
    let AdminAnswer::Types(types) = answer else { return Ok(None) };
    Ok(types.iter().map(|ty| &ty.report).find_map(|ty| {
        let message = ty.published(topic, kind)?;
        let layout = Some(Layout::of_message(ty, message)).filter(|layout| layout.bytes() == bytes)?;
        Some(Described { name: message.name.clone(), layout, shapes: ty.message_fields(message) })
    }))
}
