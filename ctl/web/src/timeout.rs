//! A deadline for a whole stack of layers.

use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ringfleet_client::{AskError, UnknownReason};
use ringfleet_env::Env;
use tower::{Layer, Service};

/// Ends a call after a time, with [`AskError::Unknown`], because the ask may be under way.
///
/// Unlike tower's own layer it keeps the error type, so the layers around it still see whether an ask was executed.
#[derive(Clone, Debug)]
pub struct TimeoutLayer {
    env: Env,
    timeout: Duration,
}

impl TimeoutLayer {
    /// The time counts from the call, and not while the service is not ready.
    #[must_use]
    pub fn new(timeout: Duration) -> Self {
        Self { env: Env::tokio(), timeout }
    }
}

impl<S> Layer<S> for TimeoutLayer {
    type Service = Timeout<S>;

    fn layer(&self, inner: S) -> Timeout<S> {
        Timeout { inner, layer: self.clone() }
    }
}

/// The service of [`TimeoutLayer`].
#[derive(Clone, Debug)]
pub struct Timeout<S> {
    inner: S,
    layer: TimeoutLayer,
}

impl<R, S> Service<R> for Timeout<S>
where
    S: Service<R, Error = AskError, Future: Send + 'static>,
{
    type Response = S::Response;
    type Error = AskError;
    type Future = BoxFuture<'static, Result<S::Response, AskError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), AskError>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, ask: R) -> Self::Future {
        let (env, asking) = (self.layer.env.clone(), self.inner.call(ask));
        let deadline = env.now() + self.layer.timeout;
        Box::pin(async move {
            env.timeout_at(deadline, asking).await.unwrap_or(Err(AskError::Unknown(UnknownReason::Deadline)))
        })
    }
}
