//! An [`Env`] on one thread, whose clock jumps to the next timer when no task can run.
//!
//! Computing and disk access take no time in it, so a test may assert how long something took, and a lease ends only when the
//! protocol lets it. Datagrams go through memory, without delay, and by default without loss. There are no threads and no TCP; the disk is real.
//! The simulator (`tests/sim`) does the same for whole clusters, with faults.

mod net;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::{AbortHandle, Shared, abortable};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use ringfleet_env::{
    BoxFuture, Clock, Env, EnvParts, Executor, Instant, ManualClock, OsDisk, SeededRandom, Task, TaskEnd, ThreadHandle,
    Timer,
};

/// Neither clock starts at zero, which code may take for "never".
const START_NS: u64 = 1_000_000_000_000;
const START_WALL_MS: u64 = 1_800_000_000_000;
/// A test that has not ended after so much virtual time fails.
const TIME_MAX: Duration = Duration::from_secs(24 * 3600);
/// A test fails after so many rounds at one instant: a task spins, and keeps the clock from moving.
const ROUNDS_MAX: u32 = 1_000_000;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Clone)]
struct Spawned {
    end: Shared<BoxFuture<'static, TaskEnd>>,
    abort: AbortHandle,
}

impl fmt::Debug for Spawned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.abort.fmt(f)
    }
}

impl Task for Spawned {
    fn abort(&self) {
        self.abort.abort();
    }
    fn is_finished(&self) -> bool {
        self.end.peek().is_some()
    }
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<TaskEnd> {
        self.end.poll_unpin(cx)
    }
}

#[derive(Debug)]
struct State {
    clock: Arc<ManualClock>,
    timers: Mutex<BTreeMap<Instant, Vec<Waker>>>,
    spawned: Mutex<Vec<Spawned>>,
    is_woken: AtomicBool,
}

impl Wake for State {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Relaxed);
    }
}

#[derive(Debug)]
struct Sleep {
    state: Arc<State>,
    deadline: Instant,
    /// The waker that is registered for `deadline`.
    waker: Option<Waker>,
}

impl Sleep {
    fn register(&mut self, waker: Waker) {
        lock(&self.state.timers).entry(self.deadline).or_default().push(waker.clone());
        self.waker = Some(waker);
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.state.clock.now() >= self.deadline {
            self.waker = None;
            return Poll::Ready(());
        }
        if !self.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            self.register(cx.waker().clone());
        }
        Poll::Pending
    }
}

impl Timer for Sleep {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        self.deadline = deadline;
        if let Some(waker) = self.waker.take() {
            self.register(waker);
        }
    }
}

#[derive(Debug)]
struct Virtual(Arc<State>);

impl Executor for Virtual {
    fn spawn(&self, _: &'static str, future: BoxFuture<'static, ()>) -> Box<dyn Task> {
        let (future, abort) = abortable(AssertUnwindSafe(future).catch_unwind());
        let end = future.map(|ended| match ended {
            Ok(Ok(())) => TaskEnd::Completed,
            Ok(Err(_)) => TaskEnd::Panicked,
            Err(_) => TaskEnd::Aborted,
        });
        let task = Spawned { end: end.boxed().shared(), abort };
        lock(&self.0.spawned).push(task.clone());
        self.0.is_woken.store(true, Relaxed);
        Box::new(task)
    }
    fn spawn_on_own_thread(&self, _: &str, future: BoxFuture<'static, ()>) -> io::Result<Box<dyn Task>> {
        Ok(self.spawn("", future))
    }
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
    fn spawn_thread(&self, _: &str, _: Box<dyn FnOnce() + Send>) -> io::Result<ThreadHandle> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn has_threads(&self) -> bool {
        false
    }
    fn timer(&self, deadline: Instant) -> Pin<Box<dyn Timer>> {
        Box::pin(Sleep { state: self.0.clone(), deadline, waker: None })
    }
}

/// Runs `test` in virtual time.
///
/// # Panics
/// If the test cannot end.
pub fn run<T>(test: impl AsyncFnOnce(Env) -> T) -> T {
    let runtime = Runtime::new();
    runtime.block_on(test(runtime.env().clone()))
}

/// The two steps of [`run`], for a test that needs the environment outside of its future.
#[derive(Debug)]
pub struct Runtime {
    state: Arc<State>,
    env: Env,
}

impl Runtime {
    /// Its random numbers come from the seed of the run.
    #[must_use]
    #[allow(clippy::new_without_default, reason = "it reads and prints the seed")]
    pub fn new() -> Self {
        Self::with_loss(0)
    }

    /// A runtime whose network loses one of every `lose_every` datagrams, or none if that is 0.
    #[must_use]
    pub fn with_loss(lose_every: u64) -> Self {
        let clock = Arc::new(ManualClock::new(START_NS, START_WALL_MS));
        let (timers, spawned, is_woken) = Default::default();
        let state = Arc::new(State { clock: clock.clone(), timers, spawned, is_woken });
        let env = Env::new(EnvParts {
            clock,
            random: Arc::new(SeededRandom::new(ringfleet_seed::seed())),
            executor: Arc::new(Virtual(state.clone())),
            net: Arc::new(net::Loopback::new(lose_every)),
            disk: Arc::new(OsDisk),
        });
        Self { state, env }
    }

    /// The environment of its tasks.
    #[must_use]
    pub fn env(&self) -> &Env {
        &self.env
    }

    /// Runs `test` and the tasks that it spawns, until `test` ends. Panics as [`run`] does.
    pub fn block_on<T>(&self, test: impl Future<Output = T>) -> T {
        let (state, give_up) = (&self.state, self.env.now() + TIME_MAX);
        let (mut test, mut tasks, waker) = (pin!(test), FuturesUnordered::new(), Waker::from(state.clone()));
        let (cx, mut rounds) = (&mut Context::from_waker(&waker), 0);
        loop {
            if let Poll::Ready(output) = test.as_mut().poll(cx) {
                return output;
            }
            tasks.extend(lock(&state.spawned).drain(..).map(|task| task.end));
            while let Poll::Ready(Some(_)) = tasks.poll_next_unpin(cx) {}
            rounds += 1;
            assert!(rounds < ROUNDS_MAX, "a task spins without waiting for a timer");
            if !state.is_woken.swap(false, Relaxed) {
                let Some((due, wakers)) = lock(&state.timers).pop_first() else { panic!("the test waits for nothing") };
                assert!(due <= give_up, "the test has not ended after {TIME_MAX:?} of virtual time");
                state.clock.advance(due.saturating_since(state.clock.now()));
                wakers.into_iter().for_each(Waker::wake);
                rounds = 0;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn time_passes_only_in_timers_and_in_their_order() {
        run(async |env| {
            let (start, start_ms) = (env.now(), env.wall_ms());
            let woken = Arc::new(Mutex::new(Vec::new()));
            let tasks = [3, 1, 2].map(|hours| {
                let (env, woken) = (env.clone(), woken.clone());
                env.clone().spawn("sleeper", async move {
                    env.sleep(HOUR * hours).await;
                    lock(&woken).push(env.now() - start);
                })
            });
            futures_util::future::join_all(tasks).await;
            assert_eq!(*lock(&woken), [HOUR, 2 * HOUR, 3 * HOUR]);
            assert_eq!(env.wall_ms() - start_ms, 3 * 3_600_000);
        });
    }

    #[test]
    #[should_panic(expected = "the test waits for nothing")]
    fn a_deadlock_fails() {
        run(async |_| pending::<()>().await);
    }

    #[test]
    #[should_panic(expected = "has not ended after")]
    fn an_endless_wait_fails() {
        run(async |env| {
            loop {
                env.sleep(HOUR).await;
            }
        });
    }
}
