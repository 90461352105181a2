//! Sequentially consistent fences weakened to acquire and release.

#[path = "../../../../node/process/src/carrier.rs"]
mod carrier;
#[path = "../../../../node/cpu/src/counters.rs"]
mod counters;
#[path = "../../../../node/cpu/src/parker.rs"]
mod parker;
#[path = "../../../../node/device/src/shm/port.rs"]
mod port;
#[path = "../../../../node/device/src/shm/rings.rs"]
mod rings;
#[path = "scenarios.rs"]
pub mod scenarios;
#[path = "../../../../node/device/src/shm/shape.rs"]
mod shape;
#[path = "../../../../node/device/src/shm/shared.rs"]
mod shared;

use super::FewCounters as WorkerCounters;

mod sync {
    pub(crate) use std::sync::PoisonError;
    use std::sync::atomic::Ordering as Real;

    pub(crate) use loom::sync::Mutex;

    pub(crate) use crate::loom::memory::{AtomicU32, AtomicU64};

    /// Stands where the sources name `Ordering`.
    pub(crate) struct Ordering;

    #[allow(non_upper_case_globals)]
    impl Ordering {
        pub(crate) const Relaxed: Real = Real::Relaxed;
        pub(crate) const Acquire: Real = Real::Acquire;
        pub(crate) const Release: Real = Real::Release;
        pub(crate) const SeqCst: Real = Real::SeqCst;
    }

    pub(crate) fn fence(order: Real) {
        let order = if order == Real::SeqCst { Real::AcqRel } else { order };
        // A weakened one is none.
        if order != Real::Relaxed {
            loom::sync::atomic::fence(order);
        }
    }
}
