//! Keeps our threads out of the interpreter once it finalises. A thread that attaches then, or is still attached, crashes the process.
//!
//! Two kinds of work attach: delivering a result to an event loop, and reading an Arrow stream whose producer or buffers are Python objects.
//! An exit handler waits for both, and admits no more.

use std::sync::{Mutex, OnceLock};
use std::thread::{self, ThreadId};
use std::time::Duration;

use pyo3::prelude::*;
use pyo3_async_runtimes::tokio::get_runtime;
use tokio::sync::{RwLock, RwLockReadGuard};

use crate::arrow::ReadingThread;
use crate::pending::{env, is_forked, lock};

/// How long the exit waits for deliveries. Then it goes on without them.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for streams. It is shorter, because a producer that blocks on an empty queue uses all of it.
const STREAM_TIMEOUT: Duration = Duration::from_secs(2);

/// The thread that has run the exit handlers, and goes on to the finalisers.
static EXITING: OnceLock<ThreadId> = OnceLock::new();
/// Read by each thread that delivers a result.
static DELIVERIES: RwLock<()> = RwLock::const_new(());
/// Read by each open stream.
static STREAMS: RwLock<()> = RwLock::const_new(());
/// The threads that are in a producer.
static READERS: Mutex<Vec<ReadingThread>> = Mutex::new(Vec::new());

/// From then on an awaitable would never end, so a finaliser that still makes a call has to block.
pub fn has_stopped() -> bool {
    EXITING.get().is_some()
}

/// Calls `deliver` unless the program is exiting.
pub fn admit_delivery(deliver: impl FnOnce()) {
    let _delivering = DELIVERIES.blocking_read();
    if !has_stopped() {
        deliver();
    }
}

/// Makes the exit wait until it is dropped. It is empty for a finaliser's stream, which is opened after that wait.
pub struct OpenStream(Option<RwLockReadGuard<'static, ()>>);

impl OpenStream {
    /// `None` if another thread is ending the program.
    pub fn admit() -> Option<Self> {
        let guard = STREAMS.try_read().ok();
        match EXITING.get() {
            None => Some(Self(guard)),
            Some(exiting) => (*exiting == thread::current().id()).then_some(Self(None)),
        }
    }

    /// Calls the producer unless the program is exiting. The exit interrupts a call with `SystemExit`.
    pub fn read<T>(&self, producer: impl FnOnce() -> T) -> Option<T> {
        let thread = ReadingThread::current();
        lock(&READERS).push(thread);
        let may_read = || self.0.is_none() || !has_stopped();
        // A generator that catches the exception seems to have ended, though rows are missing.
        let read = may_read().then(producer).filter(|_| may_read());
        lock(&READERS).retain(|other| *other != thread);
        read
    }
}

pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.py().import("atexit")?.call_method1("register", (ExitHandler { is_exiting: false },)).map(drop)
}

/// Acts when it is dropped. `atexit` drops its handlers after the last has run and before finalisation, so all of them can await.
#[pyclass]
struct ExitHandler {
    /// `multiprocessing` drops the handlers of a child without calling them.
    is_exiting: bool,
}

#[pymethods]
impl ExitHandler {
    fn __call__(&mut self) {
        self.is_exiting = true;
    }
}

impl Drop for ExitHandler {
    fn drop(&mut self) {
        if !self.is_exiting {
            return;
        }
        EXITING.get_or_init(|| thread::current().id());
        // A child may have inherited a lock from a thread that it does not have.
        if !is_forked() {
            Python::attach(|py| {
                // A generator that polls an idle source would never return by itself.
                lock(&READERS).iter().for_each(|thread| thread.interrupt(py));
                wait_for(py, &STREAMS, STREAM_TIMEOUT);
                wait_for(py, &DELIVERIES, DELIVERY_TIMEOUT);
            });
        }
    }
}

fn wait_for(py: Python<'_>, users: &RwLock<()>, timeout: Duration) {
    if users.try_write().is_err() {
        py.detach(|| get_runtime().block_on(async { drop(env().timeout(timeout, users.write()).await) }));
    }
}
