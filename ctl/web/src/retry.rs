//! Retries that never repeat a message which may have been handled (C4).

use std::time::Duration;

use futures_util::future::BoxFuture;
use ringfleet_abi::Verdict;
use ringfleet_client::{AskError, RefusedReason, TellError};
use ringfleet_env::Env;
use tower::Layer;
use tower::retry::{Policy, Retry};

const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Repeats an ask that was certainly not executed, if its cause may pass: overload, a shard without a node, or no session.
///
/// [`AskError::Unknown`] and [`AskError::Failed`] are never retried. After the last attempt, its error is the result.
#[derive(Clone, Debug)]
pub struct RetryLayer(Backoff);

impl RetryLayer {
    /// Up to `retries` attempts after the first. The pause starts at 50 ms and doubles up to 2 s.
    #[must_use]
    pub fn new(retries: u32) -> Self {
        Self(Backoff { env: Env::tokio(), retries, pause: PAUSE_FIRST, pause_max: PAUSE_MAX })
    }

    /// With another first and longest pause. Each is shortened by up to half at random, so that callers spread out.
    #[must_use]
    pub fn with_backoff(self, first: Duration, longest: Duration) -> Self {
        Self(Backoff { pause: first.min(longest), pause_max: longest, ..self.0 })
    }
}

impl<S> Layer<S> for RetryLayer {
    type Service = Retry<Backoff, S>;

    fn layer(&self, inner: S) -> Self::Service {
        Retry::new(self.0.clone(), inner)
    }
}

/// The policy of [`RetryLayer`]. Each call counts down a copy of its own.
#[derive(Clone, Debug)]
pub struct Backoff {
    env: Env,
    retries: u32,
    pause: Duration,
    pause_max: Duration,
}

fn is_worth_repeating(error: &AskError) -> bool {
    let AskError::Refused(reason) = error else {
        return false;
    };
    matches!(
        reason,
        RefusedReason::Deadline
            | RefusedReason::Verdict(Verdict::Busy | Verdict::NotResident)
            | RefusedReason::NotSent(TellError::Ended { .. })
    )
}

impl<R: Clone, T> Policy<R, T, AskError> for Backoff {
    type Future = BoxFuture<'static, ()>;

    fn retry(&mut self, _: &mut R, outcome: &mut Result<T, AskError>) -> Option<Self::Future> {
        outcome.as_ref().err().filter(|error| is_worth_repeating(error))?;
        self.retries = self.retries.checked_sub(1)?;
        let env = self.env.clone();
        let pause = self.pause - self.pause / 1000 * env.random_below(500) as u32;
        self.pause = self.pause.saturating_mul(2).min(self.pause_max);
        Some(Box::pin(async move { env.sleep(pause).await }))
    }

    fn clone_request(&mut self, ask: &R) -> Option<R> {
        Some(ask.clone())
    }
}
