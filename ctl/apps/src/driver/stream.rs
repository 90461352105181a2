//! Messages told in batches through one session.

use std::time::Duration;

use ringfleet_abi::SetId;
use ringfleet_actor::AnyMessage;
use ringfleet_client::{Session, Tell};
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_env::Env;

/// Messages told with one call.
pub(crate) const BATCH: usize = 512;
/// How long an application may stand still before it is given up.
pub(crate) const STALL_PATIENCE: Duration = Duration::from_secs(60);

/// Tells each actor its message, in order. Waits for room, not for their handling.
pub(crate) async fn tell_batch<M: AnyMessage>(
    env: &Env,
    session: &Session,
    attempt: &str,
    set: SetId,
    batch: &[(u64, M)],
) -> CtlResult {
    let payloads: Vec<_> = batch.iter().map(|(key, message)| (*key, message.with_payload(<[u8]>::to_vec))).collect();
    let tells: Vec<Tell<'_>> =
        payloads.iter().map(|(key, payload)| Tell { set, key: *key, kind: M::DESCRIPTOR.kind, payload }).collect();
    match env.timeout(STALL_PATIENCE, session.tell_many(&tells)).await {
        Ok(told) => told.map_err(|error| CtlError::failed(attempt, chain(&error))),
        Err(elapsed) => {
            let cause = format!("no room for more messages: {elapsed}; {:?}", session.counters());
            Err(CtlError::unreachable(attempt, cause))
        }
    }
}

/// Waits until all that was told has been handled, or lost, which is counted and checked at the end.
pub(crate) async fn flush(env: &Env, session: &Session, attempt: &str) -> CtlResult {
    match env.timeout(STALL_PATIENCE, session.flush()).await {
        Ok(_) => Ok(()),
        Err(elapsed) => {
            let cause = format!("waiting for the last acknowledgements: {elapsed}; {:?}", session.counters());
            Err(CtlError::unreachable(attempt, cause))
        }
    }
}
