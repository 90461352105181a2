//! The handle to a cluster that a web service shares among its handlers.

use std::fmt;
use std::ops::Deref;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::extract::{FromRef, FromRequestParts};
use axum::http::request::Parts;
use futures_util::future::BoxFuture;
use ringfleet_client::{AskError, Client, RefusedReason, Session, TellError};
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_gateway::{Mounted, Options};
use tower::Service;

use crate::Error;

/// The limits of the mounted routes. The defaults are those of `ringfleet gateway`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Limits {
    /// The timeout of a request that names none, and of opening a session.
    pub timeout: Duration,
    /// The largest request body. A larger one gets 413.
    pub body_bytes_max: usize,
    /// Requests in progress. One more gets 429.
    pub requests_max: u16,
    /// Open event streams. One more gets 429.
    pub subscriptions_max: u16,
}

impl Default for Limits {
    fn default() -> Self {
        let Options { timeout, body_bytes_max, requests_max, subscriptions_max, .. } = Options::default();
        Self { timeout, body_bytes_max, requests_max: requests_max as u16, subscriptions_max: subscriptions_max as u16 }
    }
}

/// A cluster, for a web service. Make one and clone it: clones share sessions and limits.
///
/// Like a [`Session`] it is a [`Service`] for asks, and it replaces a session that has ended.
#[derive(Clone)]
pub struct Api(Mounted);

impl Api {
    /// With the default [`Limits`]. Needs a Tokio runtime.
    pub fn new(client: &Client) -> CtlResult<Self> {
        Self::with_limits(client, &Limits::default())
    }

    /// Needs a Tokio runtime. Fails if the timeout is zero or `requests_max` is 0.
    pub fn with_limits(client: &Client, limits: &Limits) -> CtlResult<Self> {
        if limits.timeout.is_zero() || limits.requests_max == 0 {
            return Err(CtlError::usage("making the routes", "the timeout and requests_max must be above zero"));
        }
        let options = Options {
            timeout: limits.timeout,
            body_bytes_max: limits.body_bytes_max,
            requests_max: limits.requests_max.into(),
            subscriptions_max: limits.subscriptions_max.into(),
            ..Options::default()
        };
        Mounted::new(client, options).map(Self)
    }

    /// The gateway's routes below `/v1`, for [`Router::nest`]. They refuse every request that has no [`Permit`](crate::Permit).
    pub fn router<S>(&self) -> Router<S> {
        self.0.router()
    }

    /// The session that all handlers share. Fails with 503 if none is open and the cluster cannot be reached.
    pub async fn session(&self) -> Result<Session, Error> {
        self.0.session().await.map_err(Error)
    }

    /// Whether the cluster has answered in the last 5 s, and [`Api::stop`] was not called.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.0.is_ready()
    }

    /// The gateway's metrics for the mounted routes, in the text format of Prometheus.
    pub fn metrics(&self) -> CtlResult<String> {
        self.0.metrics()
    }

    /// Ends all event streams. Call it before a graceful shutdown, which would wait for them.
    pub fn stop(&self) {
        self.0.stop();
    }
}

impl fmt::Debug for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Api").field("is_ready", &self.is_ready()).finish_non_exhaustive()
    }
}

/// Always ready: an ask waits for room within its own timeout.
impl<R: Send + 'static> Service<R> for Api
where
    Session: Service<R, Error = AskError, Future: Send>,
{
    type Response = <Session as Service<R>>::Response;
    type Error = AskError;
    type Future = BoxFuture<'static, Result<Self::Response, AskError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), AskError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, ask: R) -> Self::Future {
        let api = self.clone();
        Box::pin(async move {
            let ended = |Error(error)| RefusedReason::NotSent(TellError::Ended { reason: error.message });
            api.session().await.map_err(|error| AskError::Refused(ended(error)))?.call(ask).await
        })
    }
}

/// Extracts the session of the [`Api`] in an axum router's state, or in an actix-web application's data.
///
/// It needs no [`Permit`](crate::Permit): the handler decides who may do what.
#[derive(Clone, Debug)]
pub struct Actors(pub(crate) Session);

impl Deref for Actors {
    type Target = Session;

    fn deref(&self) -> &Session {
        &self.0
    }
}

impl<S: Sync> FromRequestParts<S> for Actors
where
    Api: FromRef<S>,
{
    type Rejection = Error;

    async fn from_request_parts(_: &mut Parts, state: &S) -> Result<Self, Error> {
        Api::from_ref(state).session().await.map(Self)
    }
}
