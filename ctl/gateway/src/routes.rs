//! The routes and the state that they share.

use std::sync::Arc;

use axum::http::request::Parts;
use axum::routing::{get, post};
use axum::{Router, middleware};
use ringfleet_client::Client;
use ringfleet_env::Env;
use ringfleet_proto::control::Role;
use tokio::sync::{Semaphore, watch};

use crate::connections::Connections;
use crate::credentials::Credentials;
use crate::error::{ApiResult, Code};
use crate::metrics::{self, Metrics};
use crate::readiness::Readiness;
use crate::sessions::Sessions;
use crate::{Options, actors, batch, browser, health, openapi, tickets, topics};

pub type Shared = Arc<GatewayState>;

pub struct GatewayState {
    pub env: Env,
    pub options: Options,
    pub client: Client,
    pub sessions: Sessions,
    pub credentials: watch::Sender<Arc<Credentials>>,
    pub requests: Arc<Semaphore>,
    pub subscriptions: Arc<Semaphore>,
    pub connections: Arc<Connections>,
    pub readiness: Readiness,
    pub metrics: Metrics,
    pub stopping: watch::Sender<bool>,
}

impl GatewayState {
    pub fn role(&self, request: &Parts) -> ApiResult<Role> {
        self.credentials.borrow().role(&self.options, request)
    }

    pub fn is_ready(&self) -> bool {
        !*self.stopping.borrow() && self.readiness.holds(self.env.now())
    }

    pub async fn stopped(&self) {
        // The sender is in `self`, so the wait cannot fail.
        let _ = self.stopping.subscribe().wait_for(|stopping| *stopping).await;
    }
}

pub fn router(shared: &Shared) -> Router {
    health::probes()
        .route("/v1/sets/{set}/actors/{key}", get(actors::state))
        .route("/v1/sets/{set}/actors/{key}/tell/{message}", post(actors::tell))
        .route("/v1/sets/{set}/actors/{key}/ask/{message}", post(actors::ask))
        .route("/v1/sets/{set}/tell/{message}", post(batch::tell))
        .route("/v1/topics/{topic}", get(topics::subscribe))
        .route("/v1/topics/{topic}/tickets", post(tickets::issue))
        .route("/openapi.json", get(openapi::serve))
        .fallback(async || Code::NotFound.because("no such route; /openapi.json lists them"))
        .method_not_allowed_fallback(async || Code::MethodNotAllowed.because("this route takes another method"))
        .layer(middleware::from_fn_with_state(shared.clone(), browser::guard))
        .layer(middleware::from_fn_with_state(shared.clone(), metrics::observe))
        .with_state(shared.clone())
}
