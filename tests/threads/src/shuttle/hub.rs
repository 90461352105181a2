//! The meeting place as it is.

#[path = "../../../../node/process/src/hub.rs"]
#[allow(clippy::module_inception)]
mod hub;
#[path = "hub_scenarios.rs"]
pub mod scenarios;

pub(super) mod child {
    pub(crate) use ringfleet_gpu::process::LaunchError;
}

/// Of what a process says first only what the meeting place looks at.
pub(super) mod handshake {
    #[derive(Clone, Debug)]
    pub(crate) struct Hello {
        pub(crate) facts: Facts,
    }

    #[derive(Clone, Debug)]
    pub(crate) struct Facts {
        pub(crate) uuid: String,
        pub(crate) peers: Vec<String>,
    }
}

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
            self.0.notify_all();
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
