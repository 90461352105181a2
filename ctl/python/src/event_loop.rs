//! Hands results to an asyncio event loop.
//!
//! A thread of the runtime does that, attached to the interpreter. The loop may take the result and end the program before that thread has
//! detached, and a thread that is attached during finalisation crashes the process. So an exit handler waits for these threads, and admits no more.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pyo3::prelude::*;
use pyo3_async_runtimes::TaskLocals;
use pyo3_async_runtimes::generic::{ContextExt, Runtime, future_into_py};
use pyo3_async_runtimes::tokio::get_runtime;
use tokio::sync::RwLock;
use tokio::task::{JoinError, JoinHandle};

use crate::pending::{Output, env, is_forked};

/// How long the exit waits for deliveries. Then it goes on without them.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

static HAS_STOPPED: AtomicBool = AtomicBool::new(false);
/// Read by each thread that may be attached.
static DELIVERIES: RwLock<()> = RwLock::const_new(());

/// An `asyncio.Future` of the running loop. Cancelling it drops `future`.
pub fn awaitable(py: Python<'_>, future: impl Future<Output = Output> + Send + 'static) -> PyResult<Bound<'_, PyAny>> {
    future_into_py::<Guarded, _, _>(py, async { Ok(future.await) })
}

/// From then on an awaitable would never end, so a finaliser that still makes a call has to block.
pub fn has_stopped() -> bool {
    HAS_STOPPED.load(Ordering::SeqCst)
}

pub fn stop_at_exit(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.py().import("atexit")?.call_method1("register", (ExitHandler { is_exiting: false },)).map(drop)
}

/// Stops deliveries when it is dropped. `atexit` drops its handlers after the last has run and before finalisation, so all of them can await.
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
        HAS_STOPPED.store(true, Ordering::SeqCst);
        // A child may have inherited the lock from a thread that it does not have.
        if !is_forked() && DELIVERIES.try_write().is_err() {
            let wait = async { drop(env().timeout(EXIT_TIMEOUT, DELIVERIES.write()).await) };
            Python::attach(|py| py.detach(|| get_runtime().block_on(wait)));
        }
    }
}

/// The usual runtime. `future_into_py` attaches only in `spawn_blocking`.
struct Guarded;

impl Runtime for Guarded {
    type JoinError = JoinError;
    type JoinHandle = JoinHandle<()>;

    fn spawn<F: Future<Output = ()> + Send + 'static>(future: F) -> Self::JoinHandle {
        get_runtime().spawn(future)
    }

    fn spawn_blocking<F: FnOnce() + Send + 'static>(deliver: F) -> Self::JoinHandle {
        get_runtime().spawn_blocking(|| {
            let _delivering = DELIVERIES.blocking_read();
            if !has_stopped() {
                deliver();
            }
        })
    }
}

/// Our futures await nothing of Python, so they need no loop of their own.
impl ContextExt for Guarded {
    fn scope<F: Future<Output = R> + Send + 'static, R>(
        _: TaskLocals,
        future: F,
    ) -> Pin<Box<dyn Future<Output = R> + Send>> {
        Box::pin(future)
    }

    fn get_task_locals() -> Option<TaskLocals> {
        None
    }
}
