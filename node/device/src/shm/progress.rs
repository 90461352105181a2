//! The words by which a GPU's device process shows progress to its agent (C9). `kernels/device/progress.cuh` writes those of the kernel.
//!
//! Nothing is ordered by them and any value is valid, so all accesses are relaxed.

use std::mem::offset_of;

use ringfleet_kernels::layout::HostPage;

use super::port::word32;
use super::sync::Ordering;
use crate::host_memory::HostMemory;

/// Changes whenever its owner makes progress. The lowest bit says that the owner is in a step that may take long.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp(pub u32);

impl Stamp {
    /// The stamp of step number `count`, which wraps.
    #[must_use]
    pub fn new(count: u32, is_long: bool) -> Self {
        Self(count << 1 | u32::from(is_long))
    }

    /// A worker runs a handler with long loops or changes its tables; the control thread changes the kernel's code or peers.
    #[must_use]
    pub fn is_long(self) -> bool {
        self.0 & 1 != 0
    }
}

fn load(memory: &impl HostMemory, offset: usize) -> u32 {
    word32(memory, offset).load(Ordering::Relaxed)
}

/// The stamps of the first `workers` workers.
pub fn workers(memory: &impl HostMemory, workers: u16) -> Vec<Stamp> {
    (0..usize::from(workers)).map(|at| Stamp(load(memory, offset_of!(HostPage, worker_progress) + at * 4))).collect()
}

/// The stamp of the router's warp that takes the ingress.
pub fn router(memory: &impl HostMemory) -> Stamp {
    Stamp(load(memory, offset_of!(HostPage, router_progress)))
}

/// The stamp of the control thread.
pub fn control(memory: &impl HostMemory) -> Stamp {
    Stamp(load(memory, offset_of!(HostPage, control_progress)))
}

/// Device process: called in every round of the control thread.
pub fn set_control(memory: &impl HostMemory, stamp: Stamp) {
    word32(memory, offset_of!(HostPage, control_progress)).store(stamp.0, Ordering::Relaxed);
}

/// Device process: called before a step that may block within the current round.
pub fn begin_long_control_step(memory: &impl HostMemory) {
    set_control(memory, Stamp(control(memory).0 | 1));
}

/// Whether stalls are only to be reported. Valid once the device process is ready.
pub fn only_reports(memory: &impl HostMemory) -> bool {
    load(memory, offset_of!(HostPage, watchdog_only_reports)) != 0
}

/// Device process: passes its setting on, before it is ready.
pub fn set_only_reports(memory: &impl HostMemory, only_reports: bool) {
    word32(memory, offset_of!(HostPage, watchdog_only_reports)).store(only_reports.into(), Ordering::Relaxed);
}
