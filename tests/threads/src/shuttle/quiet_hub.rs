//! The meeting place, where a change wakes one that waits and not all.

#[path = "../../../../node/process/src/hub.rs"]
#[allow(clippy::module_inception)]
mod hub;
#[path = "hub_scenarios.rs"]
pub mod scenarios;

use super::hub::{child, handshake};

mod sync {
    use std::sync::LockResult;
    pub(crate) use std::sync::PoisonError;
    use std::time::Duration;

    pub(crate) use shuttle::sync::{Mutex, MutexGuard};

    /// Waits without a limit: whoever waits is to be woken.
    #[derive(Debug, Default)]
    pub(crate) struct Condvar(shuttle::sync::Condvar);

    impl Condvar {
        pub(crate) fn new() -> Self {
            Self::default()
        }

        pub(crate) fn notify_all(&self) {
            self.0.notify_one();
        }

        pub(crate) fn wait_timeout<'a, T>(
            &self,
            guard: MutexGuard<'a, T>,
            _: Duration,
        ) -> LockResult<(MutexGuard<'a, T>, ())> {
            self.0.wait(guard).map(|guard| (guard, ())).map_err(|error| PoisonError::new((error.into_inner(), ())))
        }
    }
}
