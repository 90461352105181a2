//! The primitives under what threads, and processes, share. Files name them through this module, so that `tests/threads` can compile the
//! very same text against those of loom and shuttle, and against deliberately weakened ones that must be found out.

pub use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering, fence};
pub use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
pub use std::thread;

pub use ringfleet_env::thread_waker;
