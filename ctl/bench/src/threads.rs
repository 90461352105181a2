//! Load generators on threads of their own, and the sum of their work.

use std::time::Duration;

use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::{Env, Instant};
use tokio::sync::oneshot;

/// Runs `work` on a new runtime with so many threads, as a separate program would.
pub(crate) async fn on_own_runtime<T: Send + 'static>(
    env: &Env,
    threads: usize,
    work: impl AsyncFnOnce(Env) -> CtlResult<T> + Send + 'static,
) -> CtlResult<T> {
    let failed = |error| CtlError::failed("starting a load generator", error);
    let (done, outcome) = oneshot::channel();
    let run = move || _ = done.send(Env::run_tokio(threads, |env| async move { work(env).await }));
    env.spawn_thread("bench", run).map_err(failed)?;
    outcome.await.map_err(|_| CtlError::failed("generating load", "the thread panicked"))?.map_err(failed)?
}

/// What one load generator completed, and when.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Work {
    pub(crate) count: u64,
    pub(crate) started: Instant,
    pub(crate) ended: Instant,
}

impl Work {
    /// The total count, and the time from the first start to the last end.
    pub(crate) fn total(all: &[Self]) -> (u64, Duration) {
        let (started, ended) = (all.iter().map(|work| work.started).min(), all.iter().map(|work| work.ended).max());
        let time = started.zip(ended).map_or(Duration::ZERO, |(started, ended)| ended - started);
        (all.iter().map(|work| work.count).sum(), time)
    }
}
