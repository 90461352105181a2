//! Traces: the gateway continues a caller's W3C `traceparent`, and has routes that read spans.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ringfleet_client::{Client, Session, Trace};
use ringfleet_config::traces::Traces;
use ringfleet_control::spans::{CALL_ITEMS_MAX, SpanCall, TraceContext, TraceParent};
use serde_json::json;
use tokio::sync::mpsc;

use crate::access::Action;
use crate::call::Call;
use crate::error::{ApiResult, Code, json_response};
use crate::request::HttpCall;

pub const LIST_MAX: u32 = 1000;
const LIST_DEFAULT: u32 = 20;
/// Contexts that wait for a node. Beyond it a message is still traced, but under an id of its own.
const CONTEXTS_MAX: usize = 4 * CALL_ITEMS_MAX;
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Nodes that are offered the same contexts.
const ATTEMPTS_MAX: usize = 3;

pub struct Tracing {
    traces: Arc<Traces>,
    /// To the task that hands them to a node. The first context starts it, and it ends with this.
    contexts: OnceLock<mpsc::Sender<(Session, TraceContext)>>,
}

impl Tracing {
    pub fn new(client: &Client) -> Self {
        Self { traces: Arc::new(Traces::new(client)), contexts: OnceLock::new() }
    }
}

/// Begins a trace if the request has one valid `traceparent` that is sampled. The standard says to ignore any other.
pub fn continued<'a>(call: &Call, session: &'a Session, set: &str) -> Option<Trace<'a>> {
    let mut headers = call.parts.headers.get_all("traceparent").iter();
    let parent = TraceParent::sampled(headers.next().filter(|_| headers.next().is_none())?.to_str().ok()?)?;
    let (trace, shared) = (session.begin_trace(), &call.shared);
    let contexts = call.tenant.tracing.contexts.get_or_init(|| {
        let (sender, receiver) = mpsc::channel(CONTEXTS_MAX);
        let task = hand_over(call.tenant.tracing.traces.clone(), receiver, shared.metrics.contexts_lost.clone());
        shared.env.spawn("trace-contexts", task).detach();
        sender
    });
    let context = TraceContext { set: set.to_owned(), origin: trace.id().origin()?, parent };
    if contexts.try_send((session.clone(), context)).is_err() {
        shared.metrics.contexts_lost.inc();
    }
    Some(trace)
}

/// Any node will do, because readers ask all of them.
async fn hand_over(
    traces: Arc<Traces>,
    mut contexts: mpsc::Receiver<(Session, TraceContext)>,
    lost: prometheus::IntCounter,
) {
    let (mut turn, mut taken) = (traces.reader.client().env().random_u64() as u32 as usize, Vec::new());
    while contexts.recv_many(&mut taken, CALL_ITEMS_MAX).await > 0 {
        let (directory, count) = (taken[0].0.directory(), taken.len() as u64);
        let (call, mut is_kept) = (SpanCall::Continue(taken.drain(..).map(|(_, context)| context).collect()), false);
        for _ in 0..directory.members.len().min(ATTEMPTS_MAX) {
            is_kept = traces
                .reader
                .call(&directory.members[turn % directory.members.len()], &call, CALL_TIMEOUT)
                .await
                .is_ok();
            if is_kept {
                break;
            }
            turn += 1;
        }
        lost.inc_by(if is_kept { 0 } else { count });
    }
}

/// A trace, as far as the caller may read the states of its sets.
pub async fn show(HttpCall { call, path, .. }: HttpCall) -> ApiResult {
    call.authorize_role(Action::Read)?;
    let id = path.named("id").parse().map_err(|error| Code::BadRequest.because(error))?;
    let (shared, session) = (&call.shared, call.session().await?);
    call.spend(1)?;
    // A large trace takes as much memory as a batch.
    let _place = call.tenant.sessions.place(call.time_left()).await?;
    let grant = shared.principal(&call.parts)?.grant;
    let trace =
        call.tenant.tracing.traces.read(&session, id, &|set| grant.covers(Action::Read, set), call.time_left()).await;
    match trace.gaps.first().filter(|_| trace.spans.is_empty()) {
        Some(gap) => Err(Code::Unavailable.because(gap)),
        None if trace.spans.is_empty() => {
            Err(Code::NotFound.because(format!("no node has a span of trace {id} that you may read")))
        }
        None => Ok(json_response(&json!(trace))),
    }
}

/// The first spans of a set's latest traces.
pub async fn list(HttpCall { call, path, limit, .. }: HttpCall) -> ApiResult {
    call.authorize(Action::Read, path.named("set"))?;
    let limit =
        limit.map_or(Some(LIST_DEFAULT), |text| text.parse().ok()).filter(|limit| (1..=LIST_MAX).contains(limit));
    let limit = limit.ok_or_else(|| Code::BadRequest.because(format!("limit must be from 1 to {LIST_MAX}")))?;
    let session = call.session().await?;
    let set = call.set(&session, path.named("set")).await?.readable()?;
    call.spend(1)?;
    let (spans, gaps) =
        call.tenant.tracing.traces.latest(&session, Some(&set.view.name), limit, call.time_left()).await;
    Ok(json_response(&json!({ "traces": spans, "gaps": gaps })))
}
