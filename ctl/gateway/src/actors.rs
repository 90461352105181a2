//! Operations on one actor: tell, ask and state. Fields are a JSON object.

use ringfleet_abi::Hlc;
use ringfleet_client::{AskError, BulkReply, Session};
use ringfleet_config::by_name::{NamedSet, explain};
use ringfleet_config::keys;
use ringfleet_records::{Key, Layout};
use serde_json::Value;

use crate::access::Action;
use crate::call::Call;
use crate::error::{ApiError, ApiResult, Code};

/// An active actor.
#[derive(Debug)]
pub struct State {
    /// Its key.
    pub key: Key,
    /// The time of its last handler invocation.
    pub timestamp: Hlc,
    /// Its state.
    pub fields: Value,
    /// What made it fail, if it has.
    pub failure: Option<String>,
}

/// Sent as an ask, so that the caller learns whether its own message was handled.
pub async fn tell(call: &Call, set: &str, key: &str, message: &str, fields: &str) -> ApiResult<()> {
    call.authorize(Action::Tell, set)?;
    match send(call, set, key, message, fields).await {
        Ok(_) | Err(ApiError { code: Code::NoReply, .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// The name and fields of the reply.
pub async fn ask(call: &Call, set: &str, key: &str, message: &str, fields: &str) -> ApiResult<(String, Value)> {
    call.authorize(Action::Ask, set)?;
    let (set, reply) = send(call, set, key, message, fields).await?;
    Ok(set.decode(reply.kind, reply.payload()))
}

/// The bytes of the reply, as the actor laid them out.
pub(crate) async fn ask_bytes(call: &Call, set: &str, key: &str, message: &str, fields: &str) -> ApiResult<Vec<u8>> {
    call.authorize(Action::Ask, set)?;
    Ok(send(call, set, key, message, fields).await?.1.payload().to_vec())
}

/// Does not activate the actor.
pub async fn state(call: &Call, set: &str, key: &str) -> ApiResult<State> {
    call.authorize(Action::Read, set)?;
    call.spend(1)?;
    let session = call.session().await?;
    let set = call.set(&session, set).await?.readable()?;
    let key = keys::find(&session, set.id(), call.key(&set, key)?, call.time_left()).await?;
    let inspecting = session.inspect(set.id(), key.hash, call.time_left());
    let actor = outcome(call, &session, inspecting).await?;
    let actor =
        actor.ok_or_else(|| Code::NotActive.because(format!("actor {key} of `{}` is not active", set.view.name)))?;
    let fields = set.decode_state(&actor.state).map_err(|error| Code::Unavailable.because(error))?;
    let failure = actor.failure.map(|failure| set.describe_failure(failure));
    Ok(State { key, timestamp: actor.timestamp, fields, failure })
}

/// The payload of a message. One without fields may be given as empty text.
pub fn encode(layout: &Layout, fields: &str) -> Result<Vec<u8>, String> {
    layout.encode_text(if fields.is_empty() { "{}" } else { fields }).map_err(|error| error.to_string())
}

async fn send(call: &Call, set: &str, key: &str, message: &str, fields: &str) -> ApiResult<(NamedSet, BulkReply)> {
    let session = call.session().await?;
    let set = call.set(&session, set).await?;
    let (kind, layout) = set.handled(message)?;
    let key = call.key(&set, key)?;
    let payload = encode(&layout.with_removed_fields(&set.ty, message), fields)
        .map_err(|error| Code::BadRequest.because(error))?;
    call.spend(1)?;
    let key = keys::name(&session, set.id(), &key, call.time_left()).await?;
    let asking = async {
        match crate::traces::continued(call, &session, &set.view.name) {
            Some(trace) => trace.ask(set.id(), key, kind, &payload, call.time_left()).await,
            None => session.ask_bulk(set.id(), key, kind, &payload, call.time_left()).await,
        }
    };
    let reply = outcome(call, &session, asking).await?;
    Ok((set, reply))
}

/// The client retries `Busy` until the deadline, and reports only that the deadline passed. Its counter says why.
async fn outcome<T>(
    Call { shared, tenant, .. }: &Call,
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
            Err(code.because(explain(&tenant.client, session, &error).await))
        }
    }
}
