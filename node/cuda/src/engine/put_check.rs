//! Checks that NVSHMEM's puts complete beside the running kernel (C9).
//!
//! A put is a copy on one of NVSHMEM's streams. If the driver maps that stream to the kernel's work queue, the put waits for the kernel to end.
//! The check before the launch cannot see that.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use super::CudaEngine;
use crate::error::CudaError;
use crate::memory_map::fabric_parts;
use crate::port;

/// How long the puts may take. Then the kernel is stopped, which lets them end.
const PUTS_LIMIT: Duration = Duration::from_secs(5);

impl CudaEngine {
    /// Puts a word to each peer, since each may have a stream of its own. If that is late, workers copy moving shards from now on, and this
    /// gives a warning. Call it before the agent drives the device: it uses the agent's stop word.
    ///
    /// # Errors
    /// The driver's or NVSHMEM's.
    pub fn check_puts(&mut self) -> Result<Option<String>, CudaError> {
        let resident = &self.resident;
        let Some(heap) = &resident.heap else { return Ok(None) };
        let (memory, at) = (&resident.memory, fabric_parts(&resident.geometry).bytes);
        resident.gpu.make_current()?;
        let (put, is_late) = std::thread::scope(|scope| {
            let (done, outcome) = mpsc::channel::<()>();
            let timer = scope.spawn(move || {
                let is_late = outcome.recv_timeout(PUTS_LIMIT) == Err(RecvTimeoutError::Timeout);
                // A plain store: the blocked put may hold a lock of the driver.
                port::set_stop(memory, is_late);
                is_late
            });
            let mut peers = (0..resident.geometry.devices).filter(|peer| *peer != memory.params.device);
            // A peer may still be in `Heap::check`, but is done with its first word.
            let put = peers.try_for_each(|peer| heap.put(peer, at, at + 8, 8)).and_then(|()| heap.quiet());
            drop(done);
            (put, timer.join().unwrap_or(true))
        });
        put?;
        if !is_late {
            return Ok(None);
        }
        self.await_kernel("stop", |engine| engine.has_ended() == Ok(true))?;
        port::set_stop(&self.resident.memory, false);
        self.resident.heap = None;
        self.resume()?;
        Ok(Some(format!(
            "warning: an NVSHMEM put beside the kernel took over {} s; shards move as with RINGFLEET_NVSHMEM_MOVES=stores",
            PUTS_LIMIT.as_secs()
        )))
    }
}
