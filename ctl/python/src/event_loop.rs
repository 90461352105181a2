//! Hands results to an asyncio event loop.
//!
//! A thread of the runtime does that, attached to the interpreter. The loop may take the result and end the program before that thread has
//! detached, and a thread that is attached during finalisation crashes the process. So an exit handler waits for these threads, and admits no more.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{PoisonError, RwLock};

use pyo3::prelude::*;
use pyo3_async_runtimes::TaskLocals;
use pyo3_async_runtimes::generic::{ContextExt, Runtime, future_into_py};
use pyo3_async_runtimes::tokio::get_runtime;
use tokio::task::{JoinError, JoinHandle};

use crate::pending::{Output, is_forked};

static HAS_STOPPED: AtomicBool = AtomicBool::new(false);
/// Read by each thread that may be attached.
static DELIVERIES: RwLock<()> = RwLock::new(());

/// An `asyncio.Future` of the running loop. Cancelling it drops `future`.
pub fn awaitable(py: Python<'_>, future: impl Future<Output = Output> + Send + 'static) -> PyResult<Bound<'_, PyAny>> {
    future_into_py::<Guarded, _, _>(py, async { Ok(future.await) })
}

/// From then on an awaitable would never end, so the exit handlers that still run have to block.
pub fn has_stopped() -> bool {
    HAS_STOPPED.load(Ordering::SeqCst)
}

pub fn stop_at_exit(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.py().import("atexit")?.call_method1("register", (wrap_pyfunction!(stop, module)?,)).map(drop)
}

#[pyfunction]
fn stop(py: Python<'_>) {
    HAS_STOPPED.store(true, Ordering::SeqCst);
    // A child may have inherited the lock from a thread that it does not have.
    if !is_forked() {
        py.detach(|| drop(DELIVERIES.write()));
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
            let _delivering = DELIVERIES.read().unwrap_or_else(PoisonError::into_inner);
            if !has_stopped() {
                deliver();
            }
        })
    }
}

/// Our futures never call Python, so they need no loop of their own.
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
