//! An executor on one thread whose clock jumps to the next timer when no task can run.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::{fmt, io};

use futures_util::FutureExt;
use futures_util::future::{AbortHandle, Shared, abortable};
use ringfleet_env::{
    BoxFuture, Clock, Env, EnvParts, Executor, Instant, ManualClock, SeededRandom, Task, TaskEnd, ThreadHandle, Timer,
};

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
struct Sleep(Arc<State>, Instant);

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.0.clock.now() >= self.1 {
            return Poll::Ready(());
        }
        self.0.timers.lock().unwrap().entry(self.1).or_default().push(cx.waker().clone());
        Poll::Pending
    }
}

impl Timer for Sleep {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        self.1 = deadline;
    }
}

#[derive(Debug)]
struct Virtual(Arc<State>);

impl Executor for Virtual {
    fn spawn(&self, _: &'static str, future: BoxFuture<'static, ()>) -> Box<dyn Task> {
        let (future, abort) = abortable(future);
        let end = future.map(|ended| ended.map_or(TaskEnd::Aborted, |()| TaskEnd::Completed));
        let task = Spawned { end: end.boxed().shared(), abort };
        self.0.spawned.lock().unwrap().push(task.clone());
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
    fn timer(&self, deadline: Instant) -> Pin<Box<dyn Timer>> {
        Box::pin(Sleep(self.0.clone(), deadline))
    }
}

pub(super) fn run(test: impl AsyncFnOnce(Env)) {
    let clock = Arc::new(ManualClock::new(0, 0));
    let state = Arc::new(State {
        clock: clock.clone(),
        timers: Mutex::default(),
        spawned: Mutex::default(),
        is_woken: AtomicBool::new(false),
    });
    let (executor, random) = (Arc::new(Virtual(state.clone())), Arc::new(SeededRandom::new(1)));
    let env = Env::new(EnvParts { clock, random, executor, ..Env::tokio().parts().clone() });
    let (mut test, mut tasks, waker) = (pin!(test(env)), Vec::new(), Waker::from(state.clone()));
    let cx = &mut Context::from_waker(&waker);
    while test.as_mut().poll(cx).is_pending() {
        tasks.append(&mut state.spawned.lock().unwrap());
        tasks.retain_mut(|task| task.poll_end(cx).is_pending());
        if !state.is_woken.swap(false, Relaxed) {
            let (due, wakers) = state.timers.lock().unwrap().pop_first().expect("the test waits for nothing");
            state.clock.set_monotonic_ns(due.as_ns());
            wakers.into_iter().for_each(Waker::wake);
        }
    }
}
