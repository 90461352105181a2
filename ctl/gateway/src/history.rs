//! A durable topic on behalf of a caller, from an offset on. The gateway stores nothing: the caller keeps its [`Position`].

use std::fmt;
use std::str::FromStr;
use std::time::Duration;
use std::vec::IntoIter;

use ringfleet_client::topics::{Record, Start, TopicError, TopicReader};
use ringfleet_config::by_name::LookupError;
use ringfleet_config::error::chain;
use ringfleet_config::schemas::{self, Schemas};
use ringfleet_records::Key;

use crate::call::Call;
use crate::error::{ApiError, ApiResult, Code};
use crate::feed::{Message, Subscriber};

/// How long one request waits for a new message.
const POLL: Duration = Duration::from_secs(10);

/// Where to go on. An offset alone means another message once its topic is declared anew, or restored from a checkpoint.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    topic_id: u64,
    timeline: u64,
    /// That of the next message.
    pub offset: u64,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.topic_id, self.timeline, self.offset)
    }
}

impl FromStr for Position {
    type Err = ApiError;

    fn from_str(text: &str) -> ApiResult<Self> {
        match text.splitn(4, '.').map(str::parse).collect::<Vec<_>>()[..] {
            [Ok(topic_id), Ok(timeline), Ok(offset)] => Ok(Self { topic_id, timeline, offset }),
            _ => Err(Code::BadRequest.because("the resume token is not one that the gateway has sent")),
        }
    }
}

/// Where a history begins.
#[derive(Clone, Copy, Debug)]
pub enum Beginning {
    /// At an edge or offset of the topic as it is now.
    At(Start),
    /// Where an earlier one ended.
    Resumed(Position),
}

/// The messages of a durable topic, in order and without holes.
pub struct History {
    /// After the last message that [`History::read`] has given.
    pub position: Position,
    subscriber: Subscriber,
    reader: TopicReader,
    records: IntoIter<Record>,
    schemas: Schemas,
}

impl History {
    /// Takes the place of a subscription, and holds no slot of a request.
    pub async fn open(call: &Call, topic: &str, beginning: Beginning) -> ApiResult<Self> {
        let subscriber = Subscriber::admit(call, topic)?;
        let mut reader = call.tenant.client.read_topic(topic, Start::Earliest, call.timeout).await?;
        let info = reader.info();
        let offset = match beginning {
            Beginning::At(start) => start.offset_in(info),
            Beginning::Resumed(Position { topic_id, timeline, offset }) => {
                let other =
                    || Code::OffsetOutOfRange.because("the resume token is of another topic, or another history of it");
                info.resume_at(timeline, offset).filter(|_| topic_id == info.id).ok_or_else(other)?
            }
        };
        if offset < info.start {
            return Err(TopicError::Expired { offset, start: info.start }.into());
        } else if offset > info.end {
            return Err(TopicError::Ahead { offset, end: info.end }.into());
        }
        let position = Position { topic_id: info.id, timeline: info.timeline, offset };
        reader.seek(offset);
        let schemas = Schemas::new(topic, subscriber.shared.options.timeout);
        Ok(Self { position, subscriber, reader, records: IntoIter::default(), schemas })
    }

    /// The next message and its offset. After an error the history has ended.
    pub async fn read(&mut self) -> ApiResult<(u64, Message)> {
        // A long backlog must not delay a revocation.
        self.subscriber.wait(std::future::ready(())).await?;
        let record = loop {
            if let Some(record) = self.records.next() {
                break record;
            }
            self.records = self.subscriber.wait(self.reader.read(POLL)).await??.into_iter();
            self.position.timeline = self.reader.info().timeline;
        };
        // A lookup that fails ends the history, so that the caller does not move past a message without its fields.
        let client = &self.subscriber.tenant.client;
        let schema = self.schemas.of_record(client, &record).await.map_err(LookupError::from)?;
        let key_type = self.schemas.key_type(client, self.reader.info(), &record).await.map_err(LookupError::from)?;
        let (name, key) =
            (record.set.to_string(), Key::new(key_type, record.key, record.key_text.as_deref().map(str::to_owned)));
        let (message, fields) = schemas::decode(schema.as_deref(), record.kind, &record.message);
        self.position.offset = record.offset + 1;
        self.subscriber.shared.metrics.messages.inc();
        let id = self.reader.info().event_id(record.offset);
        Ok((record.offset, Message { id, set: name, key, timestamp: record.timestamp, message, fields }))
    }
}

impl From<TopicError> for ApiError {
    fn from(error: TopicError) -> Self {
        let code = match error {
            TopicError::Call(error) => return error.into(),
            TopicError::Unknown { .. } => Code::NotFound,
            TopicError::Expired { .. } | TopicError::Ahead { .. } => Code::OffsetOutOfRange,
            TopicError::Damaged { .. } => Code::Damaged,
            TopicError::Invalid(_) => Code::BadRequest,
            _ => Code::Unavailable,
        };
        code.because(chain(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resume_token_is_refused_or_names_the_position_that_it_was_made_of() {
        let read = |text: &str| text.parse::<Position>().ok().map(|it| (it.topic_id, it.timeline, it.offset));
        let mut rng = ringfleet_seed::Rng::seeded();
        ringfleet_seed::fuzz!(inputs: 300, max_len: 64, |plan| {
            // Numbers of every width.
            let mut number = || rng.draw() >> rng.below(64);
            let (numbers, rest) = ((number(), number(), number()), &*String::from_utf8_lossy(plan));
            let token = Position { topic_id: numbers.0, timeline: numbers.1, offset: numbers.2 }.to_string();
            assert_eq!(read(&token), Some(numbers));
            assert_eq!(read(&format!("{token}.{rest}")), None);
            assert!(read(rest).is_none() || rest.matches('.').count() == 2);
        });
    }
}
