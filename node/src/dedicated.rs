//! Gives the agent's loop a thread of its own while it is busy.
//!
//! As a task, the loop runs on the thread that received a frame, which is the shortest path for one request. But the connections that
//! it wakes then encrypt on that same thread. Under load it therefore leaves the runtime's threads to them, and returns afterwards.

use std::{
    future::poll_fn,
    task::{Context, Poll},
    time::Duration,
};

use ringfleet_env::{BoxFuture, Env, Instant, thread_waker};

/// The load is measured over at least this long.
const WINDOW: Duration = Duration::from_millis(20);
/// The loop leaves the runtime when it has worked for this share of a window, in percent.
const BUSY_PERCENT: u32 = 30;
/// It returns below this share.
const IDLE_PERCENT: u32 = 10;

/// The share of the time that is spent in a future.
struct Load {
    since: Instant,
    worked: Duration,
    /// In the last whole window.
    percent: u32,
}

impl Load {
    fn new(env: &Env, percent: u32) -> Self {
        Self { since: env.now(), worked: Duration::ZERO, percent }
    }

    fn poll(&mut self, env: &Env, work: &mut BoxFuture<'static, ()>, cx: &mut Context<'_>) -> Poll<()> {
        let began = env.now();
        let polled = work.as_mut().poll(cx);
        let now = env.now();
        self.worked += now.saturating_since(began);
        let window = now.saturating_since(self.since);
        if window >= WINDOW {
            let percent = (self.worked.as_nanos() * 100 / window.as_nanos()) as u32;
            *self = Self { since: now, worked: Duration::ZERO, percent };
        }
        polled
    }
}

/// Runs `work` to its end. On its own thread it still spawns tasks on the runtime, and it goes on if this future is dropped.
pub(crate) async fn run(env: Env, mut work: BoxFuture<'static, ()>) {
    loop {
        let mut load = Load::new(&env, 0);
        let has_ended = poll_fn(|cx| match load.poll(&env, &mut work, cx) {
            Poll::Ready(()) => Poll::Ready(true),
            Poll::Pending if load.percent >= BUSY_PERCENT => Poll::Ready(false),
            Poll::Pending => Poll::Pending,
        });
        if has_ended.await {
            return;
        }
        let clock = env.clone();
        let Some(idle) = env.run_blocking(move || run_while_busy(&clock, work)).await else { return };
        work = idle;
    }
}

/// Returns the work if it has not ended.
fn run_while_busy(env: &Env, mut work: BoxFuture<'static, ()>) -> Option<BoxFuture<'static, ()>> {
    let (waker, mut load) = (thread_waker(), Load::new(env, BUSY_PERCENT));
    while load.poll(env, &mut work, &mut Context::from_waker(&waker)).is_pending() {
        if load.percent < IDLE_PERCENT {
            return Some(work);
        }
        std::thread::park();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_work_moves_to_another_thread_and_idle_work_comes_back() {
        let done = Env::run_tokio(1, |env| async move {
            let (home, clock) = (std::thread::current().id(), env.clone());
            let work = async move {
                while std::thread::current().id() == home {
                    let until = clock.now() + Duration::from_millis(1);
                    while clock.now() < until {}
                    tokio::task::yield_now().await;
                }
                while std::thread::current().id() != home {
                    clock.sleep(WINDOW).await;
                }
            };
            env.timeout(Duration::from_secs(20), run(env.clone(), Box::pin(work))).await
        });
        assert_eq!(done.unwrap(), Ok(()));
    }
}
