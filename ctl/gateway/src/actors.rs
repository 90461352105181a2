//! Requests to one actor: tell, ask and state.

use ringfleet_abi::Hlc;
use ringfleet_client::{AskError, BulkReply, Session};
use ringfleet_config::by_name::{NamedSet, explain};
use ringfleet_config::keys;
use ringfleet_proto::control::Verb;
use ringfleet_records::Key;
use serde_json::{Value, json};

use crate::error::{ApiError, ApiResult, Code, json_response};
use crate::request::{Call, text};
use crate::routes::Shared;

/// Sent as an ask, so that the caller learns whether its own message was handled.
pub async fn tell(call: Call) -> ApiResult {
    call.authorize(Verb::Tell)?;
    match send(call).await {
        Ok(_) | Err(ApiError { code: Code::NoReply, .. }) => Ok(json_response(&json!({ "handled": true }))),
        Err(error) => Err(error),
    }
}

pub async fn ask(call: Call) -> ApiResult {
    call.authorize(Verb::Ask)?;
    let (set, reply) = send(call).await?;
    let (message, fields) = set.decode(reply.kind, reply.payload());
    Ok(json_response(&json!({ "message": message, "fields": fields })))
}

pub async fn state(mut call: Call) -> ApiResult {
    call.authorize(Verb::Ask)?;
    let session = call.session().await?;
    let set = call.set(&session).await?;
    let (key, timeout) = (call.key(&set)?, call.time_left());
    let key = keys::find(&session, set.id(), key, timeout).await?;
    let inspecting = session.inspect(set.id(), key.hash, call.time_left());
    let actor = outcome(&call.shared, &session, inspecting).await?;
    let actor =
        actor.ok_or_else(|| Code::NotActive.because(format!("actor {key} of `{}` is not active", set.view.name)))?;
    let mut body = about(&set.view.name, &key, actor.timestamp);
    body["fields"] = set.decode_state(&actor.state).map_err(|error| Code::Unavailable.because(error))?;
    body["failure"] = actor.failure.map(|failure| set.describe_failure(failure)).into();
    Ok(json_response(&body))
}

/// Names an actor and an instant. 64-bit numbers are repeated as strings, because JavaScript rounds them.
pub fn about(set: &str, key: &Key, timestamp: Hlc) -> Value {
    json!({
        "set": set,
        "key": key.to_json(),
        "key_hex": key.hex(),
        "timestamp": timestamp.0,
        "timestamp_hex": format!("{:#018x}", timestamp.0),
        "unix_ms": timestamp.wall_ms(),
    })
}

async fn send(mut call: Call) -> ApiResult<(NamedSet, BulkReply)> {
    let body = call.json_body().await?;
    let session = call.session().await?;
    let set = call.set(&session).await?;
    let (kind, layout) = set.handled(call.parameter("message"))?;
    let key = call.key(&set)?;
    let text = text(&body)?;
    let payload = layout.encode_text(if text.is_empty() { "{}" } else { text });
    let payload = payload.map_err(|error| Code::BadRequest.because(error))?;
    let timeout = call.time_left();
    let key = keys::name(&session, set.id(), &key, timeout).await?;
    let asking = session.ask_bulk(set.id(), key, kind, &payload, call.time_left());
    let reply = outcome(&call.shared, &session, asking).await?;
    Ok((set, reply))
}

/// The client retries `Busy` until the deadline, and reports only that the deadline passed. Its counter says why.
async fn outcome<T>(
    shared: &Shared,
    session: &Session,
    asking: impl Future<Output = Result<T, AskError>>,
) -> ApiResult<T> {
    let busy_before = session.counters().busy_retries;
    match asking.await {
        Ok(answer) => {
            shared.readiness.confirm(shared.env.now());
            Ok(answer)
        }
        Err(error) => {
            let code = Code::of_ask(&error, session.counters().busy_retries > busy_before);
            if matches!(error, AskError::Failed { .. }) {
                shared.readiness.confirm(shared.env.now());
            }
            Err(code.because(explain(&shared.client, session, &error).await))
        }
    }
}
