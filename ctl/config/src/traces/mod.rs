//! Traces by name, with JSON fields: what the command line and the gateway make of the nodes' records.

mod span;
mod tree;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ringfleet_client::spans::SpanReader;
use ringfleet_client::{Client, Session};
use ringfleet_control::spans::{SpanBatch, SpanCall, SpanFailure};
use ringfleet_control::{KeyType, MemberView};
use ringfleet_env::Instant;

pub use self::span::{Actor, How, Message, Outcome, Sender, Sent, Span};
pub use self::tree::{SPANS_MAX, Trace};
use crate::error::{CtlError, CtlResult};
use crate::keys;

/// Has every client of a process trace one in so many messages.
const SAMPLING_VARIABLE: &str = "RINGFLEET_TRACE_ONE_IN";
/// How long spans wait for the texts of their keys. Without them a key shows as its hash.
const KEY_TEXTS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long one node may take to answer from its memory.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// One in how many messages the environment wants traced; 0: none.
pub fn sampling() -> CtlResult<u32> {
    let Some(text) = std::env::var_os(SAMPLING_VARIABLE).filter(|text| !text.is_empty()) else { return Ok(0) };
    text.to_str().and_then(|text| text.parse().ok()).ok_or_else(|| {
        let cause = format!("expected a whole number of messages, or 0 for none, not {text:?}");
        CtlError::usage(format!("reading {SAMPLING_VARIABLE}"), cause)
    })
}

/// The text of a failure.
pub fn reason(failure: SpanFailure) -> String {
    let (SpanFailure::Refused(reason) | SpanFailure::Failed(reason)) = failure;
    reason
}

/// The nodes of a cluster, as the holders of its spans.
#[derive(Debug)]
pub struct Traces {
    pub reader: SpanReader,
}

/// One question to all nodes, which may take several calls. A node that fails is not called again.
struct Inquiry<'a> {
    traces: &'a Traces,
    nodes: Vec<MemberView>,
    deadline: Instant,
    gaps: Vec<String>,
}

impl Inquiry<'_> {
    fn time_left(&self) -> Duration {
        self.deadline.saturating_since(self.traces.reader.client().env().now())
    }

    async fn call(&mut self, call: &SpanCall) -> Vec<SpanBatch> {
        let timeout = self.time_left().min(CALL_TIMEOUT);
        let calls: Vec<_> = self.nodes.iter().map(|node| self.traces.reader.call(node, call, timeout)).collect();
        let (replies, mut batches) = (join_all(calls).await, Vec::new());
        for (node, reply) in std::mem::take(&mut self.nodes).into_iter().zip(replies) {
            match reply {
                Ok(batch) => {
                    self.nodes.push(node);
                    batches.push(batch);
                }
                Err(failure) => self.gaps.push(reason(failure)),
            }
        }
        batches
    }
}

impl Traces {
    pub fn new(client: &Client) -> Self {
        Self { reader: SpanReader::new(client) }
    }

    fn inquiry(&self, session: &Session, timeout: Duration) -> Inquiry<'_> {
        let deadline = self.reader.client().env().now() + timeout;
        Inquiry { traces: self, nodes: session.directory().members.clone(), deadline, gaps: Vec::new() }
    }

    /// Calls every node. Returns the batches, and why the other nodes gave none.
    pub async fn call_all(
        &self,
        session: &Session,
        call: &SpanCall,
        timeout: Duration,
    ) -> (Vec<SpanBatch>, Vec<String>) {
        let mut inquiry = self.inquiry(session, timeout);
        (inquiry.call(call).await, inquiry.gaps)
    }

    /// The first spans of the latest traces, newest first, and why nodes did not answer.
    pub async fn latest(
        &self,
        session: &Session,
        set: Option<&str>,
        limit: u32,
        timeout: Duration,
    ) -> (Vec<Span>, Vec<String>) {
        let (batches, gaps) =
            self.call_all(session, &SpanCall::Roots { set: set.map(str::to_owned), limit }, timeout).await;
        let mut spans: Vec<_> = batches.iter().flat_map(Span::all).collect();
        spans.sort_by_key(|span| std::cmp::Reverse(span.hlc));
        spans.truncate(limit as usize);
        name_keys(session, &mut spans).await;
        (spans, gaps)
    }
}

/// Gives the keys of sets with text keys their texts.
pub async fn name_keys(session: &Session, spans: &mut [Span]) {
    let mut by_set = BTreeMap::<String, Vec<&mut Actor>>::new();
    for actor in spans.iter_mut().flat_map(Span::actors_mut) {
        if let Some(set) = actor.set.clone() {
            by_set.entry(set).or_default().push(actor);
        }
    }
    let directory = session.directory();
    for (name, actors) in by_set {
        let Some(set) = directory.sets.iter().find(|set| set.name == name).map(|set| set.set_id()) else { continue };
        if !session.key_type(set, KEY_TEXTS_TIMEOUT).await.is_ok_and(KeyType::has_texts) {
            continue;
        }
        let hashes: Vec<u64> = actors.iter().map(|actor| actor.key.hash).collect();
        let shown = keys::shown(session, set, &hashes, KEY_TEXTS_TIMEOUT).await.unwrap_or_default();
        actors.into_iter().zip(shown).for_each(|(actor, key)| actor.key = key);
    }
}
