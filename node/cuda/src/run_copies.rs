//! Brings the columns of packed runs into device memory with the copy engine, ahead of the router.
//!
//! The router reads a run from this copy if it is complete, and from host memory otherwise. So it never waits, and the copy engine
//! takes over as soon as the router has a backlog. A copy of bytes that the agent is already overwriting does no harm: the router has
//! passed their run, and the bytes of the next lap count as copied only after a later copy.

use std::mem::offset_of;
use std::sync::atomic::Ordering;

use ringfleet_device::profile::HostPhase;
use ringfleet_device::shm::port::word64;
use ringfleet_kernels::layout::{DevicePage, HostPage};

use super::engine::CudaEngine;
use super::error::CudaError;

const VARIABLE: &str = "RINGFLEET_GPU_RUN_READS";

/// Whether the environment asks for the copy engine.
pub(crate) fn is_wanted() -> Result<bool, CudaError> {
    match super::safe_mode::switch(VARIABLE) {
        None => Ok(false),
        Some(value) if value == "direct" || value == "copy" => Ok(value == "copy"),
        Some(value) => Err(CudaError::Setting {
            variable: VARIABLE,
            value: value.display().to_string(),
            allowed: "direct or copy",
        }),
    }
}

impl CudaEngine {
    /// Copies what the host has published since the last call. Says whether there was anything.
    pub fn copy_runs(&mut self) -> Result<bool, CudaError> {
        let (memory, stream) = (&self.resident.memory, &self.resident.copy);
        let Some(copies) = &memory.copied_runs else { return Ok(false) };
        // Acquire: pairs with the release in `RunPort::publish`.
        let tail = word64(memory, offset_of!(HostPage, runs_tail)).load(Ordering::Acquire);
        if tail <= self.runs_copied {
            return Ok(false);
        }
        let _phase = self.profiler.begin(HostPhase::Runs);
        let size = memory.host_runs.part().bytes() as u64;
        let mut from = self.runs_copied.max(tail.saturating_sub(size));
        while from < tail {
            let bytes = (tail - from).min(size - from % size);
            copies.mirror(memory.host_runs.part(), (from % size) as usize, bytes as usize, stream)?;
            from += bytes;
        }
        memory.device_page.write(offset_of!(DevicePage, runs_copied), &[tail], stream)?;
        self.runs_copied = tail;
        Ok(true)
    }
}
