//! Topics as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequest, FromRequestParts, Path, Request, State};
use axum::http::request::Parts;
use axum::response::IntoResponse;
use axum::response::sse::{self, KeepAlive, Sse};
use futures_util::{StreamExt, stream};
use ringfleet_client::{Event, KeyType, Published, Session, Subscription};
use ringfleet_config::by_name::{NamedSet, check_topic, undecoded};
use ringfleet_config::keys;
use ringfleet_proto::control::{Verb, allowed};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, watch};

use crate::actors::about;
use crate::credentials::Credentials;
use crate::error::{ApiError, ApiResult, Code};
use crate::request::Call;
use crate::routes::Shared;

/// A browser reconnects after this long, and up to as long again, so that not all come at once.
const RETRY_MS: u64 = 1000;

/// The parameters that matter before the request is authenticated. [`Call`] checks the whole query.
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
async fn authenticate(shared: &Shared, request: Request, ticket: Option<&str>) -> ApiResult<Call> {
    let (mut parts, body) = request.into_parts();
    if let Some(ticket) = ticket.filter(|_| shared.options.needs_credentials()) {
        let topic = Path::<String>::from_request_parts(&mut parts, shared).await;
        let Path(topic) = topic.map_err(|rejection| Code::BadRequest.because(rejection.body_text()))?;
        let holder = shared.credentials.borrow().redeem(ticket, &topic, shared.env.wall_ms())?;
        parts.extensions.insert(holder);
    }
    Call::from_request(Request::from_parts(parts, body), shared).await
}

/// The response starts once the subscription is in effect on every node.
async fn open(mut call: Call) -> ApiResult {
    call.authorize(Verb::Ask)?;
    let shared = call.shared.clone();
    let mut credentials = shared.credentials.subscribe();
    // They may have changed since this request was authenticated.
    credentials.mark_changed();
    let slot = shared.subscriptions.clone().try_acquire_owned().map_err(|_| {
        Code::Busy.because(format!("the gateway has {} open subscriptions", shared.options.subscriptions_max))
    })?;
    let session = call.session().await?;
    let topic = call.parameter("topic").to_owned();
    check_topic(&shared.client, &topic, call.time_left() / 2).await?;
    let subscription = session.subscribe(&topic, call.when_slow, call.time_left()).await;
    let subscription = subscription.map_err(|error| Code::Unavailable.because(error))?;

    // Topics have no replay, so a reader that reconnects may have missed messages. The ID makes browsers say so.
    let first = match call.parts.headers.contains_key("last-event-id") {
        true => gap(&shared, "disconnected", None).id("0"),
        false => sse::Event::default().id("0").comment("subscribed"),
    };
    let feed = Feed { shared, request: call.parts, credentials, session, subscription, _slot: slot };
    let events = stream::unfold(Some(feed), |feed| async move {
        let mut feed = feed?;
        Some(match feed.next().await {
            Ok(event) => (event, Some(feed)),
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

fn gap(shared: &Shared, reason: &str, missed: Option<u64>) -> sse::Event {
    shared.metrics.gaps.inc();
    sse::Event::default().event("gap").data(json!({ "reason": reason, "missed": missed }).to_string())
}

struct Feed {
    shared: Shared,
    request: Parts,
    credentials: watch::Receiver<Arc<Credentials>>,
    session: Session,
    subscription: Subscription,
    _slot: OwnedSemaphorePermit,
}

impl Feed {
    async fn next(&mut self) -> ApiResult<sse::Event> {
        loop {
            let event = tokio::select! {
                biased;
                () = self.shared.stopped() => return Err(Code::Unavailable.because("the gateway is stopping")),
                Ok(()) = self.credentials.changed() => None,
                event = self.subscription.next() => Some(event.map_err(|error| Code::Unavailable.because(error))?),
            };
            match event {
                Some(Event::Message(published)) => {
                    return Ok(message(&self.shared, &self.session, &mut self.subscription, published).await);
                }
                Some(Event::Gap(lost)) => return Ok(gap(&self.shared, lost.reason.name(), lost.missed)),
                None if allowed(self.shared.role(&self.request)?, Verb::Ask) => {}
                None => return Err(Code::Forbidden.because("the token's role may no longer subscribe")),
            }
        }
    }
}

async fn message(
    shared: &Shared,
    session: &Session,
    subscription: &mut Subscription,
    published: Published,
) -> sse::Event {
    let Published { set, timestamp, kind, message: ref payload, .. } = published;
    // The set may have been deleted since it published.
    let (set, key_type, (message, fields)) = match NamedSet::with_id(session, set, shared.options.timeout).await {
        Ok(set) => (set.view.name.clone(), set.key_type, set.decode(kind, payload)),
        Err(_) => (set.to_string(), KeyType::Number, undecoded(kind, payload)),
    };
    shared.metrics.messages.inc();
    let key = keys::of_publisher(subscription, &published, key_type, shared.options.timeout).await;
    let mut data = about(&set, &key, timestamp);
    (data["message"], data["fields"]) = (message.into(), fields);
    sse::Event::default().id(timestamp.0.to_string()).data(data.to_string())
}
