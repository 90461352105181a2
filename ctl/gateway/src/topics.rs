//! Topics as server-sent events.

use std::convert::Infallible;
use std::time::Duration;

use axum::extract::{FromRequest, FromRequestParts, Path, Request, State};
use axum::response::IntoResponse;
use axum::response::sse::{self, KeepAlive, Sse};
use futures_util::{StreamExt, stream};
use serde::Deserialize;
use serde_json::json;

use crate::error::{ApiError, ApiResult, Code};
use crate::feed::{Event, Feed, Message};
use crate::json::about;
use crate::request::HttpCall;
use crate::routes::Shared;

/// A browser reconnects after this long, and up to as long again, so that not all come at once.
const RETRY_MS: u64 = 1000;

/// The parameters that matter before the request is authenticated. [`HttpCall`] checks the whole query.
#[derive(Default, Deserialize)]
struct BrowserQuery {
    ticket: Option<String>,
    on_error: Option<String>,
}

pub async fn subscribe(State(shared): State<Shared>, request: Request) -> ApiResult {
    let query: BrowserQuery = serde_urlencoded::from_str(request.uri().query().unwrap_or_default()).unwrap_or_default();
    let opening = async { open(authenticate(&shared, request, query.ticket.as_deref()).await?).await };
    match opening.await {
        // `EventSource` gives up for good on any status but 200, and reconnects when a stream ends.
        Err(error)
            if query.on_error.as_deref() == Some("event") && matches!(error.code, Code::Busy | Code::Unavailable) =>
        {
            let retry = Duration::from_millis(RETRY_MS + shared.env.random_below(RETRY_MS));
            let event = error_event(&error).id("0").retry(retry);
            let mut response = Sse::new(stream::iter([Ok::<_, Infallible>(event)])).into_response();
            response.extensions_mut().insert(error.code);
            Ok(response)
        }
        response => response,
    }
}

/// No other route accepts a ticket.
async fn authenticate(shared: &Shared, request: Request, ticket: Option<&str>) -> ApiResult<HttpCall> {
    let (mut parts, body) = request.into_parts();
    if let Some(ticket) = ticket.filter(|_| shared.options.needs_credentials()) {
        let topic = Path::<String>::from_request_parts(&mut parts, shared).await;
        let Path(topic) = topic.map_err(|rejection| Code::BadRequest.because(rejection.body_text()))?;
        let holder = shared.credentials.borrow().redeem(ticket, &topic, shared.env.wall_ms());
        let holder = holder.map_err(|error| shared.deny(error.into(), "subscribe", &topic))?;
        parts.extensions.insert(holder);
    }
    HttpCall::from_request(Request::from_parts(parts, body), shared).await
}

/// The response starts once the subscription is in effect on every node.
async fn open(HttpCall { call, path, when_slow, .. }: HttpCall) -> ApiResult {
    let feed = Feed::open(&call, path.named("topic"), when_slow).await?;
    // Topics have no replay, so a reader that reconnects may have missed messages. The ID makes browsers say so.
    let first = if call.parts.headers.contains_key("last-event-id") {
        call.shared.metrics.gaps.inc();
        encode(Event::Gap { reason: "disconnected", missed: None }).id("0")
    } else {
        sse::Event::default().id("0").comment("subscribed")
    };
    let events = stream::unfold(Some(feed), |feed| async move {
        let mut feed = feed?;
        Some(match feed.read().await {
            Ok(event) => (encode(event), Some(feed)),
            Err(error) => (error_event(&error), None),
        })
    });
    let events = stream::iter([first]).chain(events).map(Ok::<_, Infallible>);
    // The header stops nginx from buffering the stream.
    Ok(([("x-accel-buffering", "no")], Sse::new(events).keep_alive(KeepAlive::new())).into_response())
}

fn error_event(error: &ApiError) -> sse::Event {
    sse::Event::default().event("error").data(error.body().to_string())
}

fn encode(event: Event) -> sse::Event {
    match event {
        Event::Message(Message { id, set, key, timestamp, message, fields }) => {
            let mut data = about(&set, &key, timestamp);
            (data["message"], data["fields"], data["id"]) = (message.into(), fields, id.as_str().into());
            sse::Event::default().id(id).data(data.to_string())
        }
        Event::Gap { reason, missed } => {
            sse::Event::default().event("gap").data(json!({ "reason": reason, "missed": missed }).to_string())
        }
    }
}
