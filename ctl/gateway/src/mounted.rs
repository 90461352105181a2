//! The routes of actors and topics inside another program's server, which brings its own sockets, TLS and authentication.

use std::sync::{Arc, Mutex};

use axum::{Extension, Router};
use ringfleet_client::{Client, Session};
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::TaskHandle;

use crate::credentials::Credentials;
use crate::error::ApiResult;
use crate::routes::{self, GatewayState, Shared};
use crate::{Options, metrics, readiness};

/// A gateway without a port. It watches the cluster until its last clone and router are dropped.
#[derive(Clone)]
pub struct Mounted {
    shared: Shared,
    monitor: Arc<Mutex<TaskHandle>>,
}

impl Mounted {
    /// Only the timeout and the limits on bodies, requests and subscriptions of `options` apply.
    pub fn new(client: &Client, options: Options) -> CtlResult<Self> {
        let state = GatewayState::new(client.clone(), options, Credentials::default());
        let state = state.map_err(|error| CtlError::failed("making the routes", error))?;
        let shared = Arc::new(GatewayState { is_mounted: true, ..state });
        let monitor = shared.env.spawn("gateway readiness", readiness::monitor(shared.clone())).abort_on_drop();
        Ok(Self { shared, monitor: Arc::new(Mutex::new(monitor)) })
    }

    /// The routes. Each request needs a [`Permit`](crate::Permit).
    pub fn router<S>(&self) -> Router<S> {
        routes::mounted(&self.shared).layer(Extension(self.monitor.clone())).with_state(self.shared.clone())
    }

    /// The session that asks share. One that has ended is replaced.
    pub async fn session(&self) -> ApiResult<Session> {
        self.shared.tenants.own.sessions.shared(self.shared.options.timeout).await
    }

    /// What `/readyz` of a gateway says.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.shared.is_ready()
    }

    /// What `/metrics` of a gateway says.
    pub fn metrics(&self) -> CtlResult<String> {
        metrics::render(&self.shared).map_err(|error| CtlError::failed("writing the metrics", error))
    }

    /// Ends the event streams, now and from now on.
    pub fn stop(&self) {
        self.shared.stopping.send_replace(true);
    }
}
