//! Listening, TLS, connection limits and shutdown.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use ringfleet_client::{CallError, Client};
use ringfleet_config::connect::call_error;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::Env;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio_rustls::TlsAcceptor;
use tower_service::Service;

use crate::credentials::{self, ClientCertificate, Credentials};
use crate::routes::{self, GatewayState, Shared};
use crate::sessions::Sessions;
use crate::{Options, browser};

/// Connections beyond those that the request and subscription limits could keep busy. One more is closed at once.
const SPARE_CONNECTIONS: usize = 256;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// For a request's headers, and so also for an idle connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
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
        let sessions = Sessions::new(client.clone());
        match client.session(options.timeout).await {
            Ok(session) => sessions.adopt(session).await,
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
            stopping: watch::Sender::new(false),
            options,
        };
        Ok(Self { shared: Arc::new(state), listener, address })
    }

    /// The base URL, with the port that was bound.
    #[must_use]
    pub fn url(&self) -> String {
        let scheme = if self.shared.options.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.address)
    }

    /// Serves until `stop` completes. Then it ends event streams and lets requests in progress finish.
    pub async fn serve(self, stop: impl Future<Output = ()>) {
        let Self { shared, listener, .. } = self;
        let (env, options) = (&shared.env, &shared.options);
        let reload = credentials::reload(env.clone(), options.clone(), shared.credentials.clone());
        let _reload = env.spawn("gateway credentials", reload).abort_on_drop();
        let router = routes::router(&shared);
        let connections_max = options.requests_max + options.subscriptions_max + SPARE_CONNECTIONS;
        let connections = Arc::new(Semaphore::new(connections_max));
        let mut stop = pin!(stop);
        loop {
            let accepted = tokio::select! {
                biased;
                () = &mut stop => break,
                accepted = listener.accept() => accepted,
            };
            match (accepted, connections.clone().try_acquire_owned()) {
                (Ok((stream, peer)), Ok(slot)) => {
                    let (shared, router) = (shared.clone(), router.clone());
                    let serving = async move {
                        if let Err(error) = connection(&shared, router, stream).await {
                            tracing::debug!(%peer, error, "a connection failed");
                        }
                        drop(slot);
                    };
                    env.spawn("gateway connection", serving).detach();
                }
                (Ok((_, peer)), Err(_)) => tracing::debug!(%peer, "refused a connection beyond the limit"),
                (Err(error), _) => {
                    tracing::debug!(%error, "cannot accept a connection");
                    env.sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
        drop(listener);
        shared.stopping.send_replace(true);
        let closed = connections.acquire_many(u32::try_from(connections_max).unwrap_or(u32::MAX));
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
    match options.allowed_origins.iter().find(|origin| !browser::is_origin(origin)) {
        Some(origin) => Err(format!("`{origin}` is not an origin such as https://app.example.com")),
        None => Ok(()),
    }
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

async fn connection(shared: &Shared, router: Router, stream: TcpStream) -> Result<(), BoxError> {
    stream.set_nodelay(true)?;
    // Some sandboxed kernels lack this option. The connection limit still holds there.
    let _ = rustix::net::sockopt::set_tcp_user_timeout(&stream, WRITE_TIMEOUT_MS);
    let tls = shared.credentials.borrow().tls.clone();
    let Some(tls) = tls else { return http(shared, router, stream, None).await };
    let stream = shared.env.timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(tls).accept(stream)).await??;
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned().map(ClientCertificate);
    http(shared, router, stream, certificate).await
}

async fn http(
    shared: &Shared,
    router: Router,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    certificate: Option<ClientCertificate>,
) -> Result<(), BoxError> {
    let service = hyper::service::service_fn(move |mut request: hyper::Request<Incoming>| {
        if let Some(certificate) = &certificate {
            request.extensions_mut().insert(certificate.clone());
        }
        router.clone().call(request)
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_buf_size(HEADER_BYTES_MAX);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        done = &mut connection => return Ok(done?),
        () = shared.stopped() => connection.as_mut().graceful_shutdown(),
    }
    Ok(connection.await?)
}
