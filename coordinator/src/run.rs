//! A coordinator as a whole: folder, socket, group, services.
//!
//! Futures that contain the Raft group leave this crate in a box. The body of an `async fn` is compiled wherever it is awaited, and with it
//! all of openraft: half a minute and more for each crate and each test that starts a coordinator.

use crate::config::CoordinatorConfig;
use crate::http;
use crate::leader::{LeaderLoop, Leases};
use crate::link::LinkTransport;
use crate::metrics::Metrics;
use crate::raft::{Group, GroupError};
use crate::service::{Caller, Refusals, Service, Views};
use crate::standing::Standing;
use crate::store::{Owner, Store, StoreError};
use ringfleet_control::Role;
use ringfleet_control::tenants::{Claims, Scope};
use ringfleet_env::{BoxFuture, Env, TaskHandle};
use ringfleet_link::{Alpn, BindError, Connection, Endpoint, Listener, RoleSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Told to peers when this coordinator stops.
const STOPPING: &str = "coordinator shutting down";
/// How long the group may take to stop, and peers to hear that this coordinator stops.
const GOODBYE_LIMIT: Duration = Duration::from_millis(500);

/// How long the connection of a revoked certificate stays open, so that the refusal arrives.
const REVOKED_LINGER: Duration = Duration::from_millis(250);

/// Why a coordinator does not start, or stopped. One line each.
#[derive(Debug, thiserror::Error)]
pub enum CoordinatorError {
    /// A setting that cannot work.
    #[error("coordinator settings: {0}")]
    Config(String),
    /// The data folder cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The UDP port cannot be had, or the certificate not be used.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The TCP port cannot be had.
    #[error("opening tcp port {addr} for health and metrics")]
    Http {
        /// The address asked for.
        addr: SocketAddr,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The Raft group cannot start.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// It ran, and had to stop.
    #[error("coordinator stopped: {0}")]
    Stopped(String),
}

/// A running coordinator.
#[derive(Debug)]
pub struct Coordinator {
    env: Env,
    group: Arc<Group>,
    service: Arc<Service>,
    endpoint: Endpoint,
    addr: SocketAddr,
    http_addr: Option<SocketAddr>,
    fatal: watch::Receiver<Option<String>>,
    tasks: Vec<TaskHandle>,
}

/// Runs a coordinator until `stop` is ready or it has to stop. A planned stop first waits for nodes that stop too, and hands
/// leadership over; dropping the future does neither.
///
/// # Errors
/// [`CoordinatorError`], one line; a planned stop is none.
pub fn run_until(
    env: Env,
    config: CoordinatorConfig,
    stop: impl Future<Output = ()> + Send + 'static,
) -> BoxFuture<'static, Result<(), CoordinatorError>> {
    run_until_boxed(env, config, Box::pin(stop))
}

fn run_until_boxed(
    env: Env,
    config: CoordinatorConfig,
    stop: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<(), CoordinatorError>> {
    Box::pin(async move {
        let mut coordinator = Coordinator::start(env, config).await?;
        let (env, group) = (coordinator.env.clone(), coordinator.group.clone());
        let stop = async move {
            stop.await;
            crate::stopping::outlast_nodes(&env, &group).await;
        };
        let reason = tokio::select! {
            biased;
            reason = coordinator.failed() => Some(reason),
            () = stop => None,
        };
        if reason.is_none() {
            coordinator.group.hand_over().await;
        }
        coordinator.shutdown().await;
        reason.map_or(Ok(()), |reason| Err(CoordinatorError::Stopped(reason)))
    })
}

impl Coordinator {
    /// Starts a coordinator; it takes part in elections as soon as it is a member of the group.
    ///
    /// # Errors
    /// [`CoordinatorError`], one line.
    pub fn start(env: Env, config: CoordinatorConfig) -> BoxFuture<'static, Result<Self, CoordinatorError>> {
        Box::pin(async move {
            config.check().map_err(CoordinatorError::Config)?;
            let CoordinatorConfig {
                cluster,
                name,
                data_dir,
                listen,
                http,
                peers,
                identity,
                lease_ms,
                timing,
                link,
                rules_newest,
                node_processes,
            } = config;
            let endpoint = Endpoint::bind(&env, listen, identity, link)?;
            let listener = endpoint.listen(&[(Alpn::Control, RoleSet::ALL)])?;
            let addr = endpoint.local_addr().map_err(|e| CoordinatorError::Config(e.to_string()))?;
            let owner = Owner { cluster: cluster.clone(), name: name.clone() };
            let disk = env.disk();
            let new_id = new_id(&env);
            let opened = env.run_blocking(move || Store::open(&disk, &data_dir, &owner, new_id)).await?;
            let transport = Arc::new(LinkTransport::start(&env, &endpoint, &name, &peers));
            let group = Arc::new(Group::start(&env, &cluster, &name, &peers, timing, opened, transport).await?);
            group.hold_rules(rules_newest);
            let leases = Arc::new(Leases::default());
            let metrics = Arc::new(Metrics::new().map_err(|e| CoordinatorError::Config(e.to_string()))?);
            metrics.endpoint.get_or_init(|| endpoint.monitor());
            let service = Arc::new(Service {
                env: env.clone(),
                cluster: cluster.clone(),
                group: group.clone(),
                leases: leases.clone(),
                metrics,
                views: Views::default(),
                refusals: Refusals::default(),
                duties: Default::default(),
                connectors: Default::default(),
            });
            let mut tasks = vec![env.spawn("accept", accept(env.clone(), listener, service.clone())).abort_on_drop()];
            let http_addr = match http {
                Some(addr) => {
                    let (bound, task) = http::serve(&env, addr, service.clone())
                        .map_err(|source| CoordinatorError::Http { addr, source })?;
                    tasks.push(task);
                    Some(bound)
                }
                None => None,
            };
            let (fatal, failed) = watch::channel(None);
            let standing = Standing { env: env.clone(), group: group.clone(), fatal: fatal.clone() };
            tasks.push(env.spawn("standing", standing.run()).abort_on_drop());
            let first = (cluster, lease_ms);
            let leader_loop =
                LeaderLoop { env: env.clone(), group: group.clone(), leases, first, fatal, node_processes };
            tasks.push(env.spawn("steward", leader_loop.run()).abort_on_drop());
            tasks.push(env.spawn("succession", group.clone().succeed_silent_leader(timing)).abort_on_drop());
            tasks.push(env.spawn("balancer", service.clone().balance()).abort_on_drop());
            tasks.push(env.spawn("checkpoints", service.clone().schedule_checkpoints()).abort_on_drop());
            tasks.push(env.spawn("refusals", service.clone().report_refusals(name.clone())).abort_on_drop());
            tracing::info!(name, %addr, "coordinator started");
            Ok(Self { env, group, service, endpoint, addr, http_addr, fatal: failed, tasks })
        })
    }

    /// Where it listens for nodes, clients and other coordinators.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Where it serves health and metrics.
    #[must_use]
    pub fn http_addr(&self) -> Option<SocketAddr> {
        self.http_addr
    }

    /// What answers requests; for callers in the same process.
    #[must_use]
    pub fn service(&self) -> &Arc<Service> {
        &self.service
    }

    /// Waits until it has to stop, and says why.
    pub async fn failed(&mut self) -> String {
        loop {
            if let Some(reason) = self.fatal.borrow_and_update().clone() {
                return reason;
            }
            if self.fatal.changed().await.is_err() {
                return "its leader task ended".to_owned();
            }
        }
    }

    /// Stops it and closes its file.
    pub fn shutdown(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if self.env.timeout(GOODBYE_LIMIT, self.group.shutdown()).await.is_err() {
                tracing::warn!(limit = ?GOODBYE_LIMIT, "timed out waiting for Raft to stop");
            }
            self.endpoint.close(ringfleet_link::code::SHUTDOWN, STOPPING);
            for task in self.tasks.drain(..) {
                task.abort();
                // Its own end is all that is waited for; how it ended does not matter any more.
                let _ = task.await;
            }
            let _ = self.env.timeout(GOODBYE_LIMIT, self.endpoint.wait_idle()).await;
            let writer = self.group.take_writer();
            drop((self.service, self.group));
            if let Some(writer) = writer {
                // Requests under way may still hold the group; the process does not wait for them.
                let _ = self.env.timeout(GOODBYE_LIMIT, writer).await;
            }
        })
    }
}

/// A number for a new data folder. 53 bits, so that every reader of JSON has it exactly; never 0.
#[must_use]
pub fn new_id(env: &Env) -> u64 {
    1 + env.random_below((1 << 53) - 1)
}

async fn accept(env: Env, mut listener: Listener, service: Arc<Service>) {
    while let Some(connection) = listener.accept().await {
        env.spawn("control-connection", serve(connection, service.clone())).detach();
    }
}

async fn serve(connection: Connection, service: Arc<Service>) {
    let peer = connection.peer();
    let Some(role) = Role::from_name(peer.role().as_str()) else { return };
    let key = connection.peer_key().map(str::to_owned);
    let tenancy = peer.tenancy().clone();
    let scope = Scope { tenant: tenancy.tenant().to_owned(), sets: tenancy.sets, topics: tenancy.topics };
    let claims = Claims { scope, is_for_all: tenancy.is_for_all, issued_ms: connection.peer_issued_ms() };
    let caller = Arc::new(Caller { role, name: peer.full_name(), key, claims });
    let (env, revoked) = (service.env.clone(), Arc::new(Notify::new()));
    let refused = revoked.clone();
    let handler = move |request: bytes::Bytes| {
        let (caller, service, refused) = (caller.clone(), service.clone(), refused.clone());
        async move {
            let reply = service.handle(&caller, &request).await;
            if service.is_revoked(&caller) {
                refused.notify_one();
            }
            reply
        }
    };
    // The peer may have a new certificate by now, which only a new connection shows.
    let close = async {
        revoked.notified().await;
        env.sleep(REVOKED_LINGER).await;
        connection.close(ringfleet_link::code::REFUSED, "the certificate is revoked");
        connection.closed().await
    };
    let reason = tokio::select! {
        biased;
        reason = connection.serve_calls(handler) => reason,
        reason = close => reason,
    };
    tracing::debug!(peer = %connection.peer(), %reason, "a control connection ended");
}
