//! What the clients of wide actors share: a manifest, and asks that outlast a recovery.

use std::time::Duration;

use ringfleet_actor::{Accepts, ActorRef, AnyMessage};
use ringfleet_client::AskError;
use ringfleet_config::error::{CtlError, CtlResult, chain};

use super::Stage;
use super::stream::STALL_PATIENCE;

/// Between two asks of one actor.
const POLL: Duration = Duration::from_millis(2);
const POLL_MAX: Duration = Duration::from_millis(32);

/// The manifest of a set that is named like its type, with the keys `0..actors` in at most so many shards.
pub(crate) fn dense_set(name: &str, actors: u64, shards_max: u64) -> String {
    let shards = actors.div_ceil(actors.div_ceil(shards_max));
    format!(
        "apiVersion: ringfleet.io/v1alpha1\nkind: ActorSet\nmetadata:\n  name: {name}\nspec:\n  type: {name}\n  \
         keys: {{dense: {{count: {actors}}}}}\n  shards: {shards}\n  restart: stop\n"
    )
}

/// Tells one actor. Waits for room, not for the handler.
pub(crate) async fn tell<A: Accepts<M>, M: AnyMessage>(stage: &Stage<'_>, key: u64, message: &M) -> CtlResult {
    let attempt = || format!("telling {} {key}", A::TYPE_NAME);
    let told = stage.env.timeout(STALL_PATIENCE, stage.session.tell_to(ActorRef::<A>::at(key), message)).await;
    let told = told.map_err(|elapsed| CtlError::unreachable(attempt(), format!("no room for messages: {elapsed}")))?;
    told.map_err(|error| CtlError::failed(attempt(), chain(&error)))
}

/// Asks until the answer's `count` is `wanted`. Asking twice must be harmless: an ask whose fate is unknown is repeated.
///
/// # Errors
/// The actor has failed, is beyond `wanted`, or has not changed its count for too long.
pub(crate) async fn ask_until<A: Accepts<M>, M: AnyMessage, R: AnyMessage>(
    stage: &Stage<'_>,
    key: u64,
    question: &M,
    wanted: u64,
    count: fn(&R) -> u64,
) -> CtlResult<Box<R>> {
    let attempt = || format!("asking {} {key}", A::TYPE_NAME);
    let (mut last, mut since, mut pause) = (None, stage.env.now(), POLL);
    loop {
        let asked = stage.session.ask_of::<A, M, R>(ActorRef::at(key), question, STALL_PATIENCE).await.map(Box::new);
        let cause = match asked.map(|answer| (count(&answer), answer)) {
            Ok((found, answer)) if found == wanted => return Ok(answer),
            Ok((found, _)) if found > wanted => {
                return Err(CtlError::failed(attempt(), format!("it is at {found} instead of {wanted}")));
            }
            Ok((found, _)) => {
                if last.replace(found) != Some(found) {
                    since = stage.env.now();
                }
                format!("it is at {found} of {wanted}")
            }
            Err(error @ AskError::Failed { .. }) => return Err(CtlError::failed(attempt(), chain(&error))),
            Err(error) => chain(&error),
        };
        if stage.env.now() - since >= STALL_PATIENCE {
            let cause = format!("no progress for {} s: {cause}", STALL_PATIENCE.as_secs());
            return Err(CtlError::unreachable(attempt(), cause));
        }
        stage.env.sleep(pause).await;
        pause = POLL_MAX.min(2 * pause);
    }
}

/// Where two lists of floats first differ in their bits.
pub(crate) fn difference(ours: &[f32], reference: &[f32]) -> Option<String> {
    if ours.len() != reference.len() {
        return Some(format!("there are {} values instead of {}", ours.len(), reference.len()));
    }
    let at = ours.iter().zip(reference).position(|(a, b)| a.to_bits() != b.to_bits())?;
    Some(format!("value {at} is {:e} instead of {:e}", ours[at], reference[at]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_or_a_missing_value_is_a_difference() {
        assert_eq!(difference(&[1.0, 0.0], &[1.0, 0.0]), None);
        assert_eq!(difference(&[1.0, -0.0], &[1.0, 0.0]).as_deref(), Some("value 1 is -0e0 instead of 0e0"));
        assert_eq!(difference(&[1.0], &[1.0, 0.0]).as_deref(), Some("there are 1 values instead of 2"));
    }
}
