//! A worker's loop, in a thread or a task, and the driver's borrowing of a worker whose thread sleeps.
//!
//! Waking a thread and being woken by it takes longer than a few short handlers do. So the driver runs that round itself. The worker
//! counts as asleep meanwhile: whoever gives it something wakes its thread, which then waits for the lock. So no wake-up is lost.

use std::future::poll_fn;
use std::hint;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use ringfleet_abi::backoff::Backoff;
use ringfleet_env::{Clock, Env};

use crate::parker::{Parker, publish_fence};
use crate::sync::{Mutex, Ordering, PoisonError, thread, thread_waker};
use crate::worker::{DevicePage, Round, Worker, phase};

/// The longest sleep: the parking clock stands still in a suspended machine, the device's does not.
const PARK_NS_MAX: u64 = 100_000_000;
/// How long a worker waits for room in a ring before it looks again, first and at most.
const BLOCKED_NS_MIN: u64 = 20_000;
const BLOCKED_NS_MAX: u64 = 1_000_000;
/// Looks at the inputs between two looks at the clock while spinning.
const LOOKS_PER_SPIN: usize = 32;

/// A worker is borrowed while its rounds take less on average than waking a thread and being woken by it.
const QUICK_NS: u64 = 50_000;
/// The average is over about so many rounds. A new worker needs as many quick ones.
const MEAN_ROUNDS: u64 = 32;

/// When a worker's loop is to be called again.
enum Next {
    Now,
    /// When woken, or after so many ns. The worker has announced that it sleeps and has looked at its inputs since.
    Asleep(u64),
    Ended,
}

/// A worker with its loop, as a function that says when to be called again.
#[derive(Debug)]
pub(crate) struct Running {
    worker: Worker,
    page: Arc<DevicePage>,
    clock: Arc<dyn Clock>,
    spin_ns: u64,
    idle_since_ns: Option<u64>,
    blocked_ns: u64,
    /// The moving average of its rounds.
    round_ns: u64,
    /// When it wakes by itself, at the latest.
    wakes_ns: u64,
}

impl Running {
    pub(crate) fn new(worker: Worker, page: Arc<DevicePage>, clock: Arc<dyn Clock>, spin_ns: u64) -> Self {
        Self {
            worker,
            page,
            clock,
            spin_ns,
            idle_since_ns: None,
            blocked_ns: BLOCKED_NS_MIN,
            round_ns: 2 * QUICK_NS,
            wakes_ns: 0,
        }
    }

    fn parker(&self) -> &Parker {
        &self.page.workers[self.worker.index() as usize].parker
    }

    pub(crate) async fn run_in_task(mut self, env: Env) {
        let mut timer = env.timer(env.now());
        poll_fn(|cx| {
            self.parker().settle(cx.waker());
            self.parker().stay_up();
            match self.guarded(Self::step).unwrap_or(Next::Ended) {
                Next::Ended => return Poll::Ready(()),
                Next::Now => cx.waker().wake_by_ref(),
                Next::Asleep(limit_ns) => {
                    timer.as_mut().reset(env.now() + Duration::from_nanos(limit_ns));
                    if timer.as_mut().poll(cx).is_ready() {
                        cx.waker().wake_by_ref();
                    }
                }
            }
            Poll::Pending
        })
        .await;
    }

    /// A panic ends the worker and is reported by `poll_status`.
    fn guarded<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> Option<T> {
        let done = catch_unwind(AssertUnwindSafe(|| work(self))).ok();
        if done.is_none() {
            self.page.workers[self.worker.index() as usize].phase.store(phase::LOST, Ordering::Release);
            publish_fence();
            self.page.driver.wake();
        }
        done
    }

    fn round(&mut self) -> Round {
        let round = self.worker.round();
        if round == Round::Worked {
            self.round_ns = self.round_ns - self.round_ns / MEAN_ROUNDS + self.worker.round_ns() / MEAN_ROUNDS;
        }
        round
    }

    /// One round on another thread than its own. Returns whether that may sleep on.
    fn borrowed_round(&mut self) -> bool {
        self.round() == Round::Worked
            && !self.worker.has_news()
            && matches!(self.worker.resting(), Round::Idle { until_ns } if until_ns >= self.wakes_ns)
    }

    fn step(&mut self) -> Next {
        self.wakes_ns = u64::MAX;
        let limit_ns = match self.round() {
            Round::Ended => return Next::Ended,
            Round::Worked => {
                self.idle_since_ns = None;
                self.blocked_ns = BLOCKED_NS_MIN;
                return Next::Now;
            }
            Round::Blocked => {
                // Whoever makes room does not wake us, so the wait is short, and grows while nothing moves.
                let limit_ns = self.blocked_ns;
                self.blocked_ns = Backoff::new(BLOCKED_NS_MIN, BLOCKED_NS_MAX).after(self.blocked_ns);
                limit_ns
            }
            Round::Idle { until_ns } => {
                let now_ns = self.clock.monotonic_ns();
                if now_ns.saturating_sub(*self.idle_since_ns.get_or_insert(now_ns)) < self.spin_ns {
                    for _ in 0..LOOKS_PER_SPIN {
                        if self.worker.has_news() {
                            break;
                        }
                        hint::spin_loop();
                    }
                    return Next::Now;
                }
                self.wakes_ns = until_ns.min(now_ns.saturating_add(PARK_NS_MAX));
                self.wakes_ns.saturating_sub(now_ns)
            }
        };
        self.parker().lie_down();
        if self.worker.has_news() {
            self.parker().stay_up();
            return Next::Now;
        }
        Next::Asleep(limit_ns)
    }
}

/// A worker that has a thread. The thread holds the lock unless it sleeps; `None` once the worker has ended.
#[derive(Debug)]
pub(crate) struct Threaded(Mutex<Option<Running>>);

impl Threaded {
    pub(crate) fn new(running: Running) -> Self {
        Self(Mutex::new(Some(running)))
    }

    /// The body of its thread.
    pub(crate) fn run(&self) {
        let waker = thread_waker();
        loop {
            let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(running) = held.as_mut() else { return };
            running.parker().settle(&waker);
            running.parker().stay_up();
            let limit_ns = loop {
                match running.guarded(Running::step) {
                    Some(Next::Now) => {}
                    Some(Next::Asleep(limit_ns)) => break limit_ns,
                    Some(Next::Ended) | None => return *held = None,
                }
            };
            drop(held);
            thread::park_timeout(Duration::from_nanos(limit_ns));
        }
    }

    /// Runs a round on the caller's thread, if the worker sleeps and that round will be quick. Returns false if it must be woken.
    pub(crate) fn borrow_for_round(&self) -> bool {
        let Ok(mut held) = self.0.try_lock() else { return false };
        let Some(running) = held.as_mut() else { return false };
        let is_quick = running.round_ns < QUICK_NS && running.worker.has_only_short_work();
        if !is_quick || !running.parker().is_asleep() {
            return false;
        }
        running.guarded(Running::borrowed_round).unwrap_or_else(|| {
            *held = None;
            false
        })
    }
}
