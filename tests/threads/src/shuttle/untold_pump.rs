//! The pump, where an agent that hands something over believes that the pump has been told.

#[path = "../../../../node/src/pump/mod.rs"]
#[allow(clippy::module_inception)]
mod pump;
#[path = "pump_scenarios.rs"]
pub mod scenarios;

mod sync {
    use std::sync::atomic::Ordering;

    pub(crate) use crate::shuttle::sync::{Mutex, MutexGuard, thread, thread_waker};

    /// The flag that work waits.
    #[derive(Debug)]
    pub(crate) struct AtomicBool(shuttle::sync::atomic::AtomicBool);

    impl AtomicBool {
        pub(crate) fn new(value: bool) -> Self {
            Self(shuttle::sync::atomic::AtomicBool::new(value))
        }

        pub(crate) fn load(&self, order: Ordering) -> bool {
            self.0.load(order)
        }

        pub(crate) fn store(&self, value: bool, order: Ordering) {
            self.0.store(value, order);
        }

        pub(crate) fn swap(&self, value: bool, order: Ordering) -> bool {
            self.0.swap(value, order) || value
        }
    }
}
