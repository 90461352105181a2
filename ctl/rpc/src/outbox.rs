//! Streamed responses, made by a task of their own.
//!
//! HTTP/2 stops polling a response that its caller does not read, and keeps the connection. The task notices that, ends, and so frees its
//! slot and whatever it holds in the cluster.

use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use ringfleet_env::Env;
use ringfleet_gateway::{ApiResult, Code};
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

/// How long a stream waits for its caller to read or to write.
pub const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The producer's end of a response.
pub struct Outbox<T> {
    env: Env,
    items: mpsc::Sender<T>,
}

impl<T> Outbox<T> {
    pub async fn send(&self, item: T) -> ApiResult<()> {
        match self.env.timeout(SILENCE_MAX, self.items.send(item)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(Code::Lost.because("the caller has hung up")),
            Err(_) => Err(Code::RequestTimeout.because(format!("the caller has read nothing for {SILENCE_MAX:?}"))),
        }
    }

    /// Runs `work` until it ends, or the caller hangs up.
    pub async fn while_open<R>(&self, work: impl Future<Output = R>) -> Option<R> {
        tokio::select! {
            biased;
            () = self.items.closed() => None,
            done = work => Some(done),
        }
    }
}

/// The items that `produce` sends, of which `capacity` may wait, and then its error if it has one.
pub fn spawn<T, F>(
    env: &Env,
    capacity: usize,
    produce: impl FnOnce(Outbox<T>) -> F,
) -> BoxStream<'static, Result<T, Status>>
where
    T: Send + 'static,
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    let ((items, mut queue), (report, outcome)) = (mpsc::channel(capacity), oneshot::channel());
    let producing = produce(Outbox { env: env.clone(), items });
    env.spawn("gateway stream", async move { _ = report.send(producing.await) }).detach();
    // A task that has panicked must not look like a complete stream.
    let end = async { outcome.await.unwrap_or_else(|_| Err(Status::unknown("the gateway has dropped the call"))) };
    let end = stream::once(end).filter_map(|end| std::future::ready(end.err().map(Err)));
    stream::poll_fn(move |cx| queue.poll_recv(cx)).map(Ok).chain(end).boxed()
}
