//! Many tells of one message type in one request. Nothing is sent unless every item is valid.

use std::time::Duration;

use ringfleet_abi::SetId;
use ringfleet_client::{Session, Tell, TryTellError};
use ringfleet_config::keys::mention;
use ringfleet_proto::control::Verb;
use ringfleet_records::Key;
use ringfleet_records::batch::Item;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::error::{ApiError, ApiResult, Code, json_response};
use crate::request::{Call, text};
use crate::routes::Shared;
use crate::sessions::Borrowed;

pub const ITEMS_MAX: usize = 10_000;
const FAILURES_LISTED_MAX: usize = 100;
/// How long a batch stays queued after its request timed out.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

pub async fn tell(mut call: Call) -> ApiResult {
    call.authorize(Verb::Tell)?;
    let items = Item::parse_all(text(&call.json_body().await?)?).map_err(|error| {
        Code::BadRequest.because(format!(r#"a batch is an array of {{"key": ..., "fields": {{...}}}}: {error}"#))
    })?;
    let count = items.len();
    if count > ITEMS_MAX {
        return Err(Code::TooLarge.because(format!("the batch has {count} items; the limit is {ITEMS_MAX}")));
    }
    let shared = call.shared.clone();
    let borrowed = shared.sessions.borrow(call.time_left()).await?;
    let refused_before = borrowed.session.counters().refused;
    let (set, keys) = match queue(&mut call, &borrowed.session, items).await {
        Ok(queued) => queued,
        Err(error) => {
            shared.sessions.give_back(borrowed);
            return Err(error);
        }
    };
    // In its own task, so that a caller who hangs up does not cut the batch short.
    let (report, outcome) = oneshot::channel();
    let batch = Queued { borrowed, set, keys, count, refused_before };
    shared.env.spawn("gateway batch", batch.finish(shared.clone(), call.time_left(), report)).detach();
    let outcome = outcome.await.map_err(|_| Code::Lost.because("the gateway is stopping"))?;
    Ok(json_response(&outcome?))
}

async fn queue(call: &mut Call, session: &Session, items: Vec<Item>) -> ApiResult<(SetId, Vec<Key>)> {
    let set = call.set(session).await?;
    let (kind, layout) = set.handled(call.parameter("message"))?;
    let keys = set.keys(call.key_form);
    let located = |(index, item): (usize, Item)| {
        item.encode(&keys, &layout).map_err(|cause| Code::BadRequest.because(format!("item {index}: {cause}")))
    };
    let rows: Vec<_> = items.into_iter().enumerate().map(located).collect::<ApiResult<_>>()?;
    if call.shared.sessions.is_overdue(set.id()) {
        return Err(Code::Busy.because(format!("set `{}` has not yet taken an earlier batch", set.view.name)));
    }
    if keys.has_texts() {
        let (texts, timeout): (Vec<&str>, _) =
            (rows.iter().filter_map(|(key, _)| key.text.as_deref()).collect(), call.time_left());
        session.name_keys(set.id(), &texts, timeout).await.map_err(|error| {
            let item = error.position().map(|index| format!("item {index}: ")).unwrap_or_default();
            let ApiError { code, message } = ApiError::from(error);
            code.because(item + &message)
        })?;
    }
    let tells: Vec<_> =
        rows.iter().map(|(key, payload)| Tell { set: set.id(), key: key.hash, kind, payload }).collect();
    session.try_tell_many(&tells).map_err(|error| match &error {
        TryTellError::Invalid(cause) => Code::of_tell(cause).because(cause),
        TryTellError::TooLarge { .. } => Code::TooLarge.because(error),
        _ => Code::Busy.because(error),
    })?;
    Ok((set.id(), rows.into_iter().map(|(key, _)| key).collect()))
}

struct Queued {
    borrowed: Borrowed,
    set: SetId,
    keys: Vec<Key>,
    count: usize,
    refused_before: u64,
}

impl Queued {
    async fn finish(self, shared: Shared, timeout: Duration, report: oneshot::Sender<ApiResult<Value>>) {
        let session = &self.borrowed.session;
        // A send fails only if the caller has hung up.
        match shared.env.timeout(timeout, session.flush()).await {
            Ok(Ok(())) => {
                if self.count > 0 {
                    shared.readiness.confirm(shared.env.now());
                }
                let summary = self.summary();
                shared.sessions.give_back(self.borrowed);
                let _ = report.send(Ok(summary));
            }
            Ok(Err(error)) => _ = report.send(Err(Code::Lost.because(error))),
            Err(_) => {
                let draining = async {
                    let (waiting, count) = (session.counters().outstanding(), self.count);
                    let cause = format!("{waiting} of {count} messages are not handled yet; they stay queued");
                    let _ = report.send(Err(Code::Timeout.because(cause)));
                    shared.env.timeout(DRAIN_TIMEOUT, session.flush()).await
                };
                if !matches!(shared.sessions.while_overdue(self.set, draining).await, Ok(Ok(()))) {
                    let counters = session.counters();
                    tracing::warn!(set = %self.set, counters.lost, outstanding = counters.outstanding(), "gave up on a batch");
                }
            }
        }
    }

    /// Also empties the session's list of failures for the next batch.
    fn summary(&self) -> Value {
        let session = &self.borrowed.session;
        let mut failures: Vec<_> = std::iter::from_fn(|| session.poll_failed()).collect();
        failures.truncate(FAILURES_LISTED_MAX);
        let failures = failures.iter().map(|failure| {
            let hash = failure.actor.key;
            let key = self.keys.iter().find(|key| key.hash == hash).cloned().unwrap_or(Key { hash, text: None });
            let (reason, message) = (failure.reason.to_string(), mention(&key, &failure.to_string()));
            json!({ "key": key.to_json(), "key_hex": key.hex(), "reason": reason, "message": message })
        });
        let failed = session.counters().refused - self.refused_before;
        let handled = (self.count as u64).saturating_sub(failed);
        json!({ "handled": handled, "failed": failed, "failures": failures.collect::<Vec<_>>() })
    }
}
