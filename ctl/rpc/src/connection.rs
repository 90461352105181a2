//! HTTP/2 on one connection of the gateway.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use ringfleet_env::Env;
use ringfleet_gateway::{Accepted, BoxError, Grpc};

use crate::dispatch;

const HEADER_BYTES_MAX: u32 = 32 << 10;
/// What an upload may send ahead of the cluster.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// Other calls on a connection go on while seven uploads wait for the cluster.
const CONNECTION_WINDOW_BYTES: u32 = 8 * STREAM_WINDOW_BYTES;
const FRAME_BYTES_MAX: u32 = 256 << 10;
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// A peer that does not answer a ping for this long is disconnected.
const PING_TIMEOUT: Duration = Duration::from_secs(60);
/// After GOAWAY, how long a connection without requests gets to take its last responses and close.
const LINGER: Duration = Duration::from_secs(2);
/// The same if another connection waits for its place.
const LINGER_EVICTED: Duration = Duration::from_millis(200);

/// The port to add to the gateway's options.
#[must_use]
pub fn port(listen: SocketAddr, flight_bytes_max: usize) -> Grpc {
    Grpc { listen, flight_bytes_max, routes: dispatch::routes(), serve: |accepted| serve(accepted).boxed() }
}

#[derive(Clone)]
struct Executor(Env);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, request: F) {
        self.0.spawn("gateway call", request).detach();
    }
}

async fn serve(Accepted { shared, stream, certificate, slot }: Accepted) -> Result<(), BoxError> {
    let (env, options) = (&shared.env, &shared.options);
    let (gateway, serving) = (shared.clone(), slot.clone());
    let service = hyper::service::service_fn(move |mut request: hyper::Request<Incoming>| {
        if let Some(certificate) = &certificate {
            request.extensions_mut().insert(certificate.clone());
        }
        dispatch::respond(gateway.clone(), serving.clone(), request).map(Ok::<_, Infallible>).boxed()
    });
    // One more than can be served, so that a caller at the limit gets an error instead of waiting.
    let streams_max = u32::try_from(options.requests_max + options.subscriptions_max + 1).unwrap_or(u32::MAX);
    let mut builder = http2::Builder::new(Executor(env.clone()));
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(streams_max)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_frame_size(FRAME_BYTES_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let linger = tokio::select! {
        biased;
        done = &mut connection => return Ok(done?),
        () = slot.evicted() => LINGER_EVICTED,
        () = shared.stopped() => LINGER,
        () = slot.idle_for(env, options.idle_timeout) => LINGER,
    };
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        biased;
        done = connection => Ok(done?),
        () = slot.idle_for(env, linger) => Ok(()),
    }
}
