//! A GPU's [`Profile`]: what its workers have timed (`kernels/device/timing.cuh`), the phases of its host, and its copies.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ringfleet_device::profile::{Activity, HostPhase, Phase, Profile, Spent};
use ringfleet_env::Clock;
use ringfleet_kernels::layout::{DeviceTimes, TIMED_ROUNDS};

use super::error::CudaError;
use super::kernel::Resident;
use super::nvtx::Range;

const VARIABLE: &str = "RINGFLEET_GPU_TIMING";
const READ_EVERY_NS: u64 = 100_000_000;

/// Whether the environment leaves the timing of rounds and copies on.
pub(crate) fn wants_timing() -> Result<bool, CudaError> {
    match super::safe_mode::switch(VARIABLE) {
        None => Ok(true),
        Some(value) if value == "on" || value == "off" => Ok(value == "on"),
        Some(value) => {
            Err(CudaError::Setting { variable: VARIABLE, value: value.display().to_string(), allowed: "on or off" })
        }
    }
}

#[derive(Debug)]
struct HostTimes {
    clock: Arc<dyn Clock>,
    ns: [AtomicU64; HostPhase::ALL.len()],
}

/// A phase of the host, which is timed and is an NVTX range until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct RunningPhase {
    times: Arc<HostTimes>,
    phase: HostPhase,
    began_ns: u64,
    _range: Option<Range>,
}

impl Drop for RunningPhase {
    fn drop(&mut self) {
        let took_ns = self.times.clock.monotonic_ns().saturating_sub(self.began_ns);
        self.times.ns[self.phase as usize].fetch_add(took_ns, Ordering::Relaxed);
    }
}

/// Keeps the profile of one GPU.
#[derive(Debug)]
pub struct Profiler {
    host: Arc<HostTimes>,
    is_on: bool,
    began_ns: u64,
    read_ns: u64,
    profile: Option<Arc<Profile>>,
}

impl Profiler {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Result<Self, CudaError> {
        let now_ns = clock.monotonic_ns();
        let host = Arc::new(HostTimes { clock, ns: Default::default() });
        Ok(Self { host, is_on: wants_timing()?, began_ns: now_ns, read_ns: now_ns, profile: None })
    }

    /// Begins a phase of the host.
    pub fn begin(&self, phase: HostPhase) -> RunningPhase {
        let (times, began_ns) = (self.host.clone(), self.host.clock.monotonic_ns());
        RunningPhase { times, phase, began_ns, _range: Range::begin(phase.name()) }
    }

    /// The last that was read. `None` before the first, and with `RINGFLEET_GPU_TIMING=off`.
    #[must_use]
    pub fn profile(&self) -> Option<&Arc<Profile>> {
        self.profile.as_ref()
    }

    /// Reads the profile if that is due.
    pub(crate) fn step(&mut self, gpu: &Resident, now_ns: u64) -> Result<(), CudaError> {
        if !self.is_on || now_ns.saturating_sub(self.read_ns) < READ_EVERY_NS {
            return Ok(());
        }
        self.read_ns = now_ns;
        let mut times = DeviceTimes::default();
        gpu.memory.pool.times.read(0, std::slice::from_mut(&mut times), &gpu.copy)?;
        let mut profile = gpu.copy.copies();
        profile.add(Activity::Elapsed, Spent::ns((now_ns - self.began_ns).saturating_mul(gpu.geometry.workers.into())));
        let phases = Phase::ALL.into_iter().zip(times.phase_ns).map(|(phase, ns)| (Activity::Phase(phase), ns));
        let handlers = times.handlers.into_iter().zip(times.handler_ns);
        let sampled = phases.chain(handlers.filter_map(|(word, ns)| Some((Activity::decode(word)?, ns))));
        profile.extend(sampled.map(|(activity, ns)| (activity, Spent::ns(ns.saturating_mul(TIMED_ROUNDS.into())))));
        for (phase, ns) in HostPhase::ALL.into_iter().zip(&self.host.ns) {
            profile.add(Activity::Host(phase), Spent::ns(ns.load(Ordering::Relaxed)));
        }
        self.profile = Some(Arc::new(profile));
        Ok(())
    }
}
