//! Listening, TLS, connection limits and shutdown.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use futures_util::{FutureExt, TryFutureExt};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use ringfleet_client::{CallError, Client};
use ringfleet_config::connect::call_error;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::{BoundedTcp, Env, HTTP_REQUEST_LIMIT};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio_rustls::TlsAcceptor;
use tower_service::Service;

use crate::connections::{Busy, Connection, Connections};
use crate::credentials::{self, ClientCertificate, Credentials};
use crate::metrics::Metrics;
use crate::readiness::{self, Readiness};
use crate::routes::{self, GatewayState, Shared};
use crate::sessions::Sessions;
use crate::{Options, browser, health};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const HEADER_BYTES_MAX: usize = 32 << 10;
/// A peer that takes no data for this long is disconnected.
const WRITE_TIMEOUT_MS: u32 = 60_000;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// How long requests in progress may take after a signal.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// A gateway that is bound to its address.
pub struct Gateway {
    shared: Shared,
    listener: TcpListener,
    address: SocketAddr,
    health: Option<(SocketAddr, BoundedTcp)>,
}

impl Gateway {
    /// Checks the options, binds the address and opens a session. An unreachable cluster is not an error: requests retry it.
    pub async fn start(env: &Env, client: Client, options: Options) -> CtlResult<Self> {
        let attempt = "starting the gateway";
        check(&options).map_err(|cause| CtlError::usage(attempt, cause))?;
        let credentials = watch::Sender::new(Arc::new(Credentials::load(&*env.disk(), &options)?));
        let listen = || {
            let listener = env.listen_tcp(options.listen)?;
            listener.set_nonblocking(true)?;
            Ok::<_, std::io::Error>((listener.local_addr()?, TcpListener::from_std(listener)?))
        };
        let (address, listener) = listen().map_err(|error| CtlError::failed(attempt, error))?;
        let metrics = Metrics::new().map_err(|error| CtlError::failed(attempt, error))?;
        let health = options.health.map(|address| {
            let listen = || {
                let (listener, refused) = (env.listen_tcp(address)?, metrics.health_refused.clone());
                Ok::<_, std::io::Error>((
                    listener.local_addr()?,
                    BoundedTcp::new(env, listener, HTTP_REQUEST_LIMIT, refused)?,
                ))
            };
            listen().map_err(|error| CtlError::failed(format!("{attempt} with --http {address}"), error))
        });
        let health = health.transpose()?;
        let (sessions, readiness) = (Sessions::new(client.clone()), Readiness::default());
        match client.session(options.timeout).await {
            Ok(session) => {
                // If there is no node, the monitor logs that.
                let _ = readiness.confirm_session(env.now(), &session);
                sessions.adopt(session).await;
            }
            Err(error @ (CallError::Refused(_) | CallError::Identity(_))) => return Err(call_error(attempt, &error)),
            Err(error) => tracing::warn!(%error, "the cluster is not reachable yet"),
        }
        let state = GatewayState {
            env: env.clone(),
            client,
            sessions,
            credentials,
            requests: Arc::new(Semaphore::new(options.requests_max)),
            subscriptions: Arc::new(Semaphore::new(options.subscriptions_max)),
            connections: Connections::new(options.connections_max, metrics.evicted.clone()),
            readiness,
            metrics,
            stopping: watch::Sender::new(false),
            options,
        };
        Ok(Self { shared: Arc::new(state), listener, address, health })
    }

    /// The base URL, with the port that was bound.
    #[must_use]
    pub fn url(&self) -> String {
        let scheme = if self.shared.options.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.address)
    }

    /// The base URL of probes and metrics, if they have a port.
    #[must_use]
    pub fn health_url(&self) -> Option<String> {
        self.health.as_ref().map(|(address, _)| format!("http://{address}"))
    }

    /// Serves until `stop` completes. Then it ends event streams and lets requests in progress finish.
    pub async fn serve(self, stop: impl Future<Output = ()>) {
        let Self { shared, listener, health, .. } = self;
        let (env, options) = (&shared.env, &shared.options);
        let _reload = env.spawn("gateway credentials", credentials::reload(shared.clone())).abort_on_drop();
        let _monitor = env.spawn("gateway readiness", readiness::monitor(shared.clone())).abort_on_drop();
        let _health =
            health.map(|(_, port)| env.spawn("gateway health", health::serve(shared.clone(), port)).abort_on_drop());
        let router = routes::router(&shared);
        let mut stop = pin!(stop);
        loop {
            let accepted = tokio::select! {
                biased;
                () = &mut stop => break,
                accepted = listener.accept() => accepted,
            };
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection");
                    env.sleep(ACCEPT_BACKOFF).await;
                    continue;
                }
            };
            let Some(slot) = shared.connections.admit(env).await else {
                shared.metrics.refused.inc();
                tracing::debug!(%peer, "refused a connection beyond the limit");
                continue;
            };
            let (shared, router) = (shared.clone(), router.clone());
            let serving = async move {
                if let Err(error) = connection(&shared, router, stream, slot).await {
                    tracing::debug!(%peer, error, "a connection failed");
                }
            };
            env.spawn("gateway connection", serving).detach();
        }
        drop(listener);
        shared.stopping.send_replace(true);
        let closed = shared.connections.slots.acquire_many(u32::try_from(options.connections_max).unwrap_or(u32::MAX));
        if env.timeout(SHUTDOWN_TIMEOUT, closed).await.is_err() {
            tracing::warn!("closing connections that are still in use");
        }
    }
}

fn check(options: &Options) -> Result<(), String> {
    if !options.listen.ip().is_loopback() && (options.tls.is_none() || !options.needs_credentials()) {
        let needs = "--tls-cert and --tls-key, and --tokens or --client-certificates";
        return Err(format!("{} is not a loopback address, so it needs {needs}", options.listen.ip()));
    }
    if options.client_ca.is_some() && options.tls.is_none() {
        return Err("--client-certificates needs --tls-cert and --tls-key".to_owned());
    }
    let busy_max = options.requests_max + options.subscriptions_max;
    if options.connections_max <= busy_max {
        return Err(format!(
            "--max-connections must exceed --max-requests plus --max-subscriptions, which is {busy_max}"
        ));
    }
    match options.allowed_origins.iter().find(|origin| !browser::is_origin(origin)) {
        Some(origin) => Err(format!("`{origin}` is not an origin such as https://app.example.com")),
        None => Ok(()),
    }
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

async fn connection(shared: &Shared, router: Router, stream: TcpStream, slot: Arc<Connection>) -> Result<(), BoxError> {
    stream.set_nodelay(true)?;
    // Some sandboxed kernels lack this option. The connection limit still holds there.
    let _ = rustix::net::sockopt::set_tcp_user_timeout(&stream, WRITE_TIMEOUT_MS);
    let tls = shared.credentials.borrow().tls.clone();
    let Some(tls) = tls else { return http(shared, router, stream, None, slot).await };
    let handshake = async {
        Ok::<_, BoxError>(shared.env.timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(tls).accept(stream)).await??)
    };
    let stream = tokio::select! {
        biased;
        () = slot.evicted() => return Ok(()),
        stream = handshake => stream.inspect_err(|_| shared.metrics.handshake_failed.inc())?,
    };
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned().map(ClientCertificate);
    http(shared, router, stream, certificate, slot).await
}

async fn http(
    shared: &Shared,
    router: Router,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    certificate: Option<ClientCertificate>,
    slot: Arc<Connection>,
) -> Result<(), BoxError> {
    let serving = slot.clone();
    let service = hyper::service::service_fn(move |mut request: hyper::Request<Incoming>| {
        if let Some(certificate) = &certificate {
            request.extensions_mut().insert(certificate.clone());
        }
        let busy = serving.begin_request();
        router.clone().call(request).map_ok(move |response| response.map(|body| holding(body, busy)))
    });
    let mut builder = http1::Builder::new();
    // This timer starts when the previous response ends, so it is also the idle timeout.
    builder.timer(TokioTimer::new()).header_read_timeout(shared.options.idle_timeout).max_buf_size(HEADER_BYTES_MAX);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let is_evicted = tokio::select! {
        biased;
        done = &mut connection => return Ok(done?),
        () = slot.evicted() => true,
        () = shared.stopped() => false,
    };
    connection.as_mut().graceful_shutdown();
    if is_evicted {
        // One poll closes a quiet connection in good order. One that has sent half a request is not waited for.
        match connection.as_mut().now_or_never() {
            Some(done) => return Ok(done?),
            None if slot.is_idle() => return Ok(()),
            None => {}
        }
    }
    Ok(connection.await?)
}

/// A body that keeps its connection busy until it has been sent, which for an event stream may take days.
fn holding(body: Body, busy: Busy) -> Body {
    Body::new(body.map_err(move |error| {
        let _owned = &busy;
        error
    }))
}
