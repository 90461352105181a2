//! The active actors of a set, as one JSON document.

use serde_json::json;

use crate::error::{ApiResult, Code, json_response};
use crate::export::States;
use crate::json::about;
use crate::request::HttpCall;

const LIMIT_DEFAULT: usize = 100;
/// The most actors in an answer. Arrow Flight and `ringfleet export` read more.
pub const LIMIT_MAX: usize = 10_000;
/// The most bytes of state in an answer, which ends early at this bound. As JSON values they take many times as much.
const STATE_BYTES_MAX: usize = 4 << 20;

pub async fn actors(HttpCall { call, path, limit, .. }: HttpCall) -> ApiResult {
    let limit = limit.map_or(Some(LIMIT_DEFAULT), |text| text.parse().ok());
    let limit = limit
        .filter(|limit| (1..=LIMIT_MAX).contains(limit))
        .ok_or_else(|| Code::BadRequest.because(format!("limit must be from 1 to {LIMIT_MAX}")))?;
    let (name, mut actors, mut bytes) = (path.named("set"), Vec::new(), 0);
    let mut states = States::open(&call, name).await?;
    while let Some((batch, texts)) = states.read().await? {
        for (at, row) in batch.iter().enumerate() {
            if actors.len() == limit || bytes >= STATE_BYTES_MAX {
                return Ok(json_response(&json!({ "actors": actors, "complete": false })));
            }
            let key = ringfleet_records::Key::new(states.set.key_type, row.key, texts.get(at).cloned().flatten());
            let mut actor = about(name, &key, row.timestamp);
            actor["fields"] = states.set.decode_state(row.state).map_err(|error| Code::Unavailable.because(error))?;
            actor["failure"] = row.failure.map(|failure| states.set.describe_failure(failure)).into();
            actors.push(actor);
            bytes += row.state.len();
        }
    }
    Ok(json_response(&json!({ "actors": actors, "complete": true })))
}
