//! Hands results to an asyncio event loop.
//!
//! A thread of the runtime does that, attached to the interpreter. The loop may take the result and end the program before that thread has
//! detached, so the exit waits for it.

use std::pin::Pin;

use pyo3::prelude::*;
use pyo3_async_runtimes::TaskLocals;
use pyo3_async_runtimes::generic::{ContextExt, Runtime, future_into_py};
use pyo3_async_runtimes::tokio::get_runtime;
use tokio::task::{JoinError, JoinHandle};

use crate::exit;
use crate::pending::Output;

/// An `asyncio.Future` of the running loop. Cancelling it drops `future`.
pub fn awaitable(py: Python<'_>, future: impl Future<Output = Output> + Send + 'static) -> PyResult<Bound<'_, PyAny>> {
    future_into_py::<Guarded, _, _>(py, async { Ok(future.await) })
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
        get_runtime().spawn_blocking(|| exit::admit_delivery(deliver))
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
