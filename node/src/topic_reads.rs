//! Serves clients' reads of durable topics, so that they need no access to the store.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfleet_abi::limits::ENVELOPE_BYTES;
use ringfleet_env::Env;
use ringfleet_link::{Connection, Role};
use ringfleet_proto::control::topics::{ReadCall, ReadReply, TopicObject, TopicViews};
use ringfleet_store::{Store, StoreError};
use tokio::sync::{Semaphore, watch};

use crate::tables::{Stores, Uploads};

/// Objects that a node reads at once, which bounds the memory for them. Further reads wait.
const READS_MAX: usize = 16;
/// How long a read waits for its turn before the client is sent elsewhere.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The listener admits only clients and operators to it (C11).
#[derive(Clone)]
pub(crate) struct TopicReads {
    env: Env,
    stores: Option<Stores>,
    topics: watch::Receiver<Arc<TopicViews>>,
    turns: Arc<Semaphore>,
}

impl TopicReads {
    pub(crate) fn new(env: Env, stores: Option<Stores>, topics: watch::Receiver<Arc<TopicViews>>) -> Self {
        Self { env, stores, topics, turns: Arc::new(Semaphore::new(READS_MAX)) }
    }

    /// Answers calls until the connection is closed. Those of an operator may also be uploads of tables.
    pub(crate) async fn serve(self, connection: Connection, uploads: Uploads) {
        let uploads = (connection.peer().role() == Role::Operator).then_some(uploads);
        let answer = move |request: Bytes| {
            let (reads, uploads) = (self.clone(), uploads.clone());
            async move {
                match uploads.filter(|_| !request.starts_with(ReadCall::MAGIC)) {
                    Some(uploads) => uploads.reply(request).await,
                    None => reads.answer(&request).await.into(),
                }
            }
        };
        connection.serve_calls(answer).await;
    }

    async fn answer(&self, request: &[u8]) -> Vec<u8> {
        let failed = |reason: &str| ReadReply::Failed(reason.to_owned()).encode();
        let Some(call) = ReadCall::decode(request) else { return failed("it does not understand the request") };
        // C11: the store may hold other clusters' topics.
        if !self.topics.borrow().topics.iter().any(|topic| topic.home.as_ref() == Some(&call.home)) {
            return failed("it knows no topic in that folder");
        }
        let store = self.stores.as_ref().and_then(|stores| stores.borrow().get(&call.home.store).cloned());
        let Some(store) = store else { return failed("it does not use the topic's store") };
        let Ok(_turn) = self.env.timeout(WAIT_MAX, self.turns.acquire()).await else {
            return failed("it is busy with other readers");
        };
        match self.read(&store.without_retries(), call).await {
            Ok(reply) => reply,
            Err(error @ (StoreError::Missing { .. } | StoreError::Corrupt { .. })) => {
                ReadReply::Damaged(error.to_string()).encode()
            }
            Err(error) => failed(&error.to_string()),
        }
    }

    async fn read(&self, store: &Store, ReadCall { home, object }: ReadCall) -> Result<Vec<u8>, StoreError> {
        let (publishers, messages) = match object {
            TopicObject::Page(page) => return Ok(ReadReply::Page(store.read_topic_page(&home, page).await?).encode()),
            TopicObject::Segment(segment) => store.read_topic_segment(&home, segment).await?,
        };
        let expand = move || {
            let mut reply = ReadReply::Segment(publishers).encode();
            reply.reserve(messages.len() * ENVELOPE_BYTES);
            messages.iter().for_each(|slot| reply.extend_from_slice(bytemuck::bytes_of(&slot)));
            reply
        };
        Ok(self.env.run_blocking(expand).await)
    }
}
