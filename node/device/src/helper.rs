//! A thread that runs one half of a [split](crate::Device::split) device while the driver runs the other.
//!
//! The halves borrow the device for microseconds at a time, which is too short to start a scoped thread for. So the thread stays, and
//! is lent a closure. A closure that it has not begun when the driver is done is taken back, so a sleeping helper delays nothing.
#![allow(unsafe_code)]

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, TryLockError};

use ringfleet_env::{Env, ThreadHandle};

/// Looks for the other side before a thread sleeps: in the order of 100 microseconds, the length of a batch.
const SPINS: u32 = 200;

type Job<'a> = &'a mut (dyn FnMut() + Send + 'a);

#[derive(Default)]
struct Shared {
    /// Locked by the helper for as long as it runs the job.
    job: Mutex<Option<Job<'static>>>,
    is_offered: AtomicBool,
    is_dropped: AtomicBool,
}

/// The driver's handle of the thread. Dropping it ends the thread.
pub struct Helper {
    shared: Arc<Shared>,
    thread: ThreadHandle,
}

impl Helper {
    /// Starts the thread.
    ///
    /// # Errors
    /// The system's.
    pub fn start(env: &Env, name: &str) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let own = shared.clone();
        Ok(Self { shared, thread: env.spawn_thread(name, move || serve(&own))? })
    }

    /// Runs `theirs` once, on the helper if that is ready in time, and `ours` here. Returns when both are done.
    ///
    /// # Panics
    /// If either of them does.
    pub fn join<T>(&mut self, theirs: Job<'_>, ours: impl FnOnce() -> T) -> T {
        // SAFETY: only the lifetime changes. The helper uses the reference only while it holds the lock, and `recall` takes that lock
        // and empties the slot before this function returns or unwinds. `&mut self` keeps a second job out meanwhile.
        let job = unsafe { std::mem::transmute::<Job<'_>, Job<'static>>(theirs) };
        let recall = Recall(&self.shared);
        *self.shared.job.lock().unwrap_or_else(PoisonError::into_inner) = Some(job);
        // Relaxed: the flag is a hint, and the lock hands the job over.
        self.shared.is_offered.store(true, Ordering::Relaxed);
        self.thread.unpark();
        let result = ours();
        if let Some(job) = recall.take() {
            job();
        }
        assert!(!self.shared.job.is_poisoned(), "thread {} has panicked", self.thread.name());
        result
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        // Relaxed: `unpark` orders it before the helper's next look.
        self.shared.is_dropped.store(true, Ordering::Relaxed);
        self.thread.unpark();
    }
}

/// Ends a loan, also when the lender panics.
struct Recall<'a>(&'a Shared);

impl Recall<'_> {
    /// Waits for a job that runs; returns one that has not begun.
    fn take(&self) -> Option<Job<'static>> {
        for _ in 0..SPINS {
            match self.0.job.try_lock() {
                Ok(mut job) => return job.take(),
                Err(TryLockError::WouldBlock) => std::thread::yield_now(),
                Err(TryLockError::Poisoned(_)) => break,
            }
        }
        self.0.job.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl Drop for Recall<'_> {
    fn drop(&mut self) {
        self.take();
    }
}

fn serve(shared: &Shared) {
    let mut idle = 0;
    while !shared.is_dropped.load(Ordering::Relaxed) {
        if shared.is_offered.swap(false, Ordering::Relaxed) {
            let mut slot = shared.job.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(job) = slot.take() {
                job();
            }
            drop(slot);
            idle = 0;
        } else if idle < SPINS {
            idle += 1;
            std::thread::yield_now();
        } else {
            std::thread::park();
        }
    }
}
