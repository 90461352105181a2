//! What stands for `node/device/src/sync.rs` and `node/src/sync.rs`.

use std::sync::Arc;
pub(crate) use std::sync::PoisonError;
use std::task::{Wake, Waker};

pub(crate) use shuttle::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering, fence};
pub(crate) use shuttle::sync::{Condvar, Mutex, MutexGuard};

pub(crate) mod thread {
    use std::io;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    #[derive(Debug, Default)]
    pub(crate) struct Builder(shuttle::thread::Builder);

    /// Of a thread whose result nobody wants.
    #[derive(Debug)]
    pub(crate) struct JoinHandle<T>(Arc<AtomicBool>, std::marker::PhantomData<fn() -> T>);

    impl Builder {
        pub(crate) fn new() -> Self {
            Self::default()
        }

        pub(crate) fn name(self, name: String) -> Self {
            Self(self.0.name(name))
        }

        pub(crate) fn spawn(self, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
            let finished = Arc::new(AtomicBool::new(false));
            let told = finished.clone();
            drop(self.0.spawn(move || {
                run();
                told.store(true, Ordering::Release);
            })?);
            Ok(JoinHandle(finished, std::marker::PhantomData))
        }
    }

    impl<T> JoinHandle<T> {
        pub(crate) fn is_finished(&self) -> bool {
            self.0.load(Ordering::Acquire)
        }
    }

    /// Sleeps at least this long are only a bound: whoever sleeps so is to be woken. In a model such a sleep has no end, so that a lost
    /// wake-up is seen. A shorter one is a look from time to time, and ends by itself.
    const BOUND: Duration = Duration::from_micros(1500);

    pub(crate) fn park_timeout(limit: Duration) {
        if limit < BOUND {
            shuttle::thread::yield_now();
            super::own_token().take();
        } else {
            park();
        }
    }

    /// Sleeps until this thread is woken.
    pub(crate) fn park() {
        super::own_token().wait();
    }
}

/// The token by which a thread is woken. Shuttle's own parking ends for no reason while any other thread can go on, so a wake-up that is lost
/// would be found only where at once nobody can.
#[derive(Default)]
struct Token {
    given: Mutex<bool>,
    changed: Condvar,
}

impl Token {
    fn wait(&self) {
        let mut given = self.given.lock().expect("no panic");
        while !std::mem::take(&mut *given) {
            given = self.changed.wait(given).expect("no panic");
        }
    }

    fn take(&self) {
        *self.given.lock().expect("no panic") = false;
    }
}

impl Wake for Token {
    fn wake(self: Arc<Self>) {
        *self.given.lock().expect("no panic") = true;
        self.changed.notify_one();
    }
}

shuttle::thread_local! {
    static TOKEN: Arc<Token> = Arc::default();
}

fn own_token() -> Arc<Token> {
    TOKEN.with(Arc::clone)
}

pub(crate) fn thread_waker() -> Waker {
    own_token().into()
}
