//! `/livez` and `/readyz`, and the port that serves them and `/metrics` apart from callers' traffic.

use std::io;
use std::net::SocketAddr;

use axum::Router;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use ringfleet_env::{BoundedStream, BoundedTcp};

use crate::error::{ApiResult, Code};
use crate::routes::Shared;

pub fn probes() -> Router<Shared> {
    Router::new().route("/livez", get(async || "ok\n")).route("/readyz", get(ready))
}

/// Anybody may call this, so only the log says why the cluster is unreachable.
async fn ready(State(shared): State<Shared>) -> ApiResult<&'static str> {
    shared
        .is_ready()
        .then_some("ok\n")
        .ok_or_else(|| Code::Unavailable.because("the gateway is not ready; see its log"))
}

async fn metrics(State(shared): State<Shared>) -> ApiResult {
    let page = crate::metrics::render(&shared).map_err(|error| Code::Unavailable.because(error))?;
    Ok(([(CONTENT_TYPE, prometheus::TEXT_FORMAT)], page).into_response())
}

/// Serves until the task is dropped.
pub async fn serve(shared: Shared, listener: BoundedTcp) {
    let router = probes().route("/metrics", get(metrics)).with_state(shared);
    if let Err(error) = axum::serve(Listener(listener), router).await {
        tracing::error!(%error, "the port for probes and metrics has failed");
    }
}

struct Listener(BoundedTcp);

impl axum::serve::Listener for Listener {
    type Io = BoundedStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (BoundedStream, SocketAddr) {
        self.0.accept().await
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
