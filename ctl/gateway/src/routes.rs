//! The routes and the state that they share.

use std::sync::Arc;

use axum::routing::{get, post};
use axum::{Router, middleware};
use ringfleet_client::Client;
use ringfleet_env::Env;
use tokio::sync::{Semaphore, watch};

use crate::connections::Connections;
use crate::credentials::Credentials;
use crate::error::Code;
use crate::metrics::{self, Metrics};
use crate::readiness::Readiness;
use crate::sessions::Sessions;
use crate::{Options, browser, health, json, openapi, tickets, topics};

/// A handle to the gateway's state.
pub type Shared = Arc<GatewayState>;

/// What all requests of a gateway share.
pub struct GatewayState {
    /// Time and tasks.
    pub env: Env,
    /// The limits.
    pub options: Options,
    /// Whether callers have a permit from the program around the routes, instead of a role.
    pub(crate) is_mounted: bool,
    pub(crate) client: Client,
    pub(crate) sessions: Sessions,
    pub(crate) credentials: watch::Sender<Arc<Credentials>>,
    pub(crate) requests: Arc<Semaphore>,
    pub(crate) subscriptions: Arc<Semaphore>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) readiness: Readiness,
    pub(crate) metrics: Metrics,
    pub(crate) stopping: watch::Sender<bool>,
}

impl GatewayState {
    pub(crate) fn new(client: Client, options: Options, credentials: Credentials) -> prometheus::Result<Self> {
        let metrics = Metrics::new(options.grpc.as_ref().map_or(&[][..], |grpc| &grpc.routes))?;
        Ok(Self {
            env: client.env().clone(),
            is_mounted: false,
            sessions: Sessions::new(client.clone()),
            client,
            credentials: watch::Sender::new(Arc::new(credentials)),
            requests: Arc::new(Semaphore::new(options.requests_max)),
            subscriptions: Arc::new(Semaphore::new(options.subscriptions_max)),
            connections: Connections::new(options.connections_max, metrics.evicted.clone()),
            readiness: Readiness::default(),
            metrics,
            stopping: watch::Sender::new(false),
            options,
        })
    }

    pub(crate) fn is_ready(&self) -> bool {
        !*self.stopping.borrow() && self.readiness.holds(self.env.now())
    }

    /// Completes when the gateway begins to shut down.
    pub async fn stopped(&self) {
        // The sender is in `self`, so the wait cannot fail.
        let _ = self.stopping.subscribe().wait_for(|stopping| *stopping).await;
    }
}

fn operations() -> Router<Shared> {
    Router::new()
        .route("/v1/sets/{set}/actors/{key}", get(json::state))
        .route("/v1/sets/{set}/actors/{key}/tell/{message}", post(json::tell))
        .route("/v1/sets/{set}/actors/{key}/ask/{message}", post(json::ask))
        .route("/v1/sets/{set}/tell/{message}", post(json::batch))
        .route("/v1/topics/{topic}", get(topics::subscribe))
}

fn with_fallbacks(router: Router<Shared>, not_found: &'static str) -> Router<Shared> {
    router
        .fallback(async move || Code::NotFound.because(not_found))
        .method_not_allowed_fallback(async || Code::MethodNotAllowed.because("this route takes another method"))
}

fn observed(router: Router<Shared>, shared: &Shared) -> Router<Shared> {
    router
        .layer(middleware::map_response(browser::mark_as_data))
        .layer(middleware::from_fn_with_state(shared.clone(), metrics::observe))
}

/// The routes of `ringfleet gateway`.
pub fn router(shared: &Shared) -> Router {
    let router = operations()
        .merge(health::probes())
        .route("/v1/topics/{topic}/tickets", post(tickets::issue))
        .route("/openapi.json", get(openapi::serve));
    let router = with_fallbacks(router, "no such route; /openapi.json lists them")
        .layer(middleware::from_fn_with_state(shared.clone(), browser::guard));
    observed(router, shared).with_state(shared.clone())
}

/// Those for another program's server, which has its own probes, credentials and policy for web pages.
pub fn mounted(shared: &Shared) -> Router<Shared> {
    observed(with_fallbacks(operations(), "no such route"), shared)
}
