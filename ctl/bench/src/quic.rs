//! The network baselines: bare QUIC streams on loopback, with the TLS and link settings of nodes and a thread at each end.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::try_join_all;
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_env::Env;
use ringfleet_link::{
    Alpn, ClusterCa, Endpoint, Expect, FrameReceiver, FrameSender, Identity, LinkConfig, Role, RoleSet, Validity,
};
use tokio::sync::{mpsc, oneshot};

use super::latency::Latencies;
use super::threads::{Work, on_own_runtime};

/// The size of an envelope.
pub(crate) const RECORD_BYTES: usize = 64;
const FRAME_BYTES: usize = 1024 * RECORD_BYTES;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const ATTEMPT: &str = "measuring bare QUIC";

fn failed(error: impl std::error::Error) -> CtlError {
    CtlError::failed(ATTEMPT, chain(&error))
}

/// Sends on so many connections, each until `enough` accepts its bytes and time. Returns the bytes, as the receivers counted them.
pub(crate) async fn streams(
    env: &Env,
    connections: usize,
    enough: impl Fn(u64, Duration) -> bool + Copy + Send + 'static,
) -> CtlResult<(u64, Duration)> {
    let send = async move |env: Env, mut sender: FrameSender, mut receiver: FrameReceiver| {
        let (frame, mut count, started) = (vec![7; FRAME_BYTES], 0, env.now());
        while count == 0 || !enough(count, env.now() - started) {
            sender.send(&frame).await.map_err(failed)?;
            count += FRAME_BYTES as u64;
        }
        sender.finish().await.map_err(failed)?;
        match receiver.recv().await.map_err(failed)? {
            Some(counted) if counted[..] == count.to_le_bytes() => Ok(Work { count, started, ended: env.now() }),
            _ => Err(CtlError::failed(ATTEMPT, format!("the receiver did not count {count} bytes"))),
        }
    };
    Ok(Work::total(&try_join_all((0..connections).map(|_| with_stream(env, 1, send))).await?))
}

/// Sends one record at a time and waits for its echo.
pub(crate) async fn round_trips(env: &Env, duration: Duration) -> CtlResult<(Latencies, Duration)> {
    with_stream(env, 1, async move |env: Env, mut sender: FrameSender, mut receiver: FrameReceiver| {
        let (mut latencies, started) = (Latencies::new(), env.now());
        loop {
            let (record, sent) = ([latencies.count() as u8; RECORD_BYTES], env.now());
            sender.send(&record).await.map_err(failed)?;
            if receiver.recv().await.map_err(failed)?.is_none_or(|echo| echo[..] != record) {
                return Err(CtlError::failed(ATTEMPT, "a record came back changed"));
            }
            latencies.record(env.now() - sent);
            if env.now() - started >= duration {
                return Ok((latencies, env.now() - started));
            }
        }
    })
    .await
}

/// A stream that many tasks share for their round trips.
#[derive(Clone)]
pub(crate) struct Echo(mpsc::UnboundedSender<(u64, oneshot::Sender<u64>)>);

impl Echo {
    /// Sends a record with this number, and waits until it is back.
    pub(crate) async fn round_trip(self, number: u64) -> CtlResult {
        let (echoed, echo) = oneshot::channel();
        self.0.send((number, echoed)).map_err(failed)?;
        match echo.await.map_err(failed)? {
            back if back == number => Ok(()),
            _ => Err(CtlError::failed(ATTEMPT, "a record came back changed")),
        }
    }
}

/// Runs `drive` on so many threads. The records that wait when the stream is free leave together, as a session's asks do.
pub(crate) async fn with_echo<T: Send + 'static>(
    env: &Env,
    threads: usize,
    drive: impl AsyncFnOnce(Env, Echo) -> CtlResult<T> + Send + 'static,
) -> CtlResult<T> {
    with_stream(env, threads, async move |env: Env, mut sender: FrameSender, mut receiver: FrameReceiver| {
        let ((echo, mut wanted), (sent, mut awaited)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let writing = async move {
            let mut batch: Vec<(u64, oneshot::Sender<u64>)> = Vec::new();
            while wanted.recv_many(&mut batch, usize::MAX).await > 0 {
                for (number, echoed) in batch.drain(..) {
                    sender.queue(&number.to_le_bytes().repeat(RECORD_BYTES / 8)).ok()?;
                    sent.send(echoed).ok()?;
                }
                sender.flush().await.ok()?;
            }
            Some(())
        };
        let reading = async move {
            while let Some(record) = receiver.recv().await.ok()? {
                _ = awaited.recv().await?.send(u64::from_le_bytes(*record.first_chunk()?));
            }
            Some(())
        };
        // A failure shows in the round trips that wait.
        let _task = env.spawn("echo", async move { _ = tokio::join!(writing, reading) }).abort_on_drop();
        drive(env, Echo(echo)).await
    })
    .await
}

/// Runs `drive` on so many threads, with a stream whose other end is [`serve`].
async fn with_stream<T: Send + 'static>(
    env: &Env,
    threads: usize,
    drive: impl AsyncFnOnce(Env, FrameSender, FrameReceiver) -> CtlResult<T> + Send + 'static,
) -> CtlResult<T> {
    let validity = Validity::from_now(env.wall_ms(), Duration::from_secs(24 * 3600));
    let ca = ClusterCa::create("bench", validity).map_err(failed)?;
    let issue = |name| ca.issue(Role::Node, name, validity).map_err(failed);
    let (from, to) = (issue("from")?, issue("to")?);
    let ((bound, address), (running, ended)) = (oneshot::channel(), oneshot::channel::<()>());
    let server = on_own_runtime(env, 1, async move |env| {
        let endpoint = bind(&env, to)?;
        let mut listener = endpoint.listen(&[(Alpn::Data, RoleSet::ALL)]).map_err(failed)?;
        _ = bound.send(endpoint.local_addr().map_err(failed)?);
        let serving = async {
            let Some(connection) = listener.accept().await else { return };
            if let Ok((mut sender, receiver)) = connection.accept_stream().await {
                // A failure shows at the other end.
                _ = serve(&mut sender, receiver).await;
                // Closing the connection could discard the count before it is read.
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = serving => Ok(()),
            _ = ended => Ok(()),
        }
    });
    let client = on_own_runtime(env, threads, async move |env| {
        let (_running, endpoint) = (running, bind(&env, from)?);
        let (address, expect) = (address.await.map_err(failed)?, Expect::named(Role::Node, "to"));
        let connection = endpoint.connect(address, Alpn::Data, expect, CONNECT_TIMEOUT).await.map_err(failed)?;
        let (sender, receiver) = connection.open_stream().await.map_err(failed)?;
        drive(env, sender, receiver).await
    });
    Ok(tokio::try_join!(server, client)?.1)
}

fn bind(env: &Env, identity: Identity) -> CtlResult<Endpoint> {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    Endpoint::bind(env, any, identity, LinkConfig::for_addr(any.ip())).map_err(failed)
}

/// Echoes frames of one record. At the end of the stream, answers with the number of bytes received.
async fn serve(sender: &mut FrameSender, mut receiver: FrameReceiver) -> CtlResult {
    let mut bytes = 0_u64;
    while let Some(frame) = receiver.recv().await.map_err(failed)? {
        bytes += frame.len() as u64;
        if frame.len() == RECORD_BYTES {
            sender.send(&frame).await.map_err(failed)?;
        }
    }
    sender.send(&bytes.to_le_bytes()).await.map_err(failed)
}
