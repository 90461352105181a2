//! A trial launch of a kernel before it serves, for its check (`ringfleet-process`).
//!
//! It has a module and memory of its own, and the host's rings are private to it. So it leaves nothing in the counters, clocks, routes or
//! arena of the launch that serves. A member of a group runs it without its peers.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::Control;
use ringfleet_device::Device;
use ringfleet_env::Clock;
use ringfleet_kernels::source::TRIAL_SYMBOL;
use ringfleet_kernels::{DeviceType, Geometry};
use serde::{Deserialize, Serialize};

use crate::device::CudaDevice;
use crate::driver::Gpu;
use crate::engine::{CudaEngine, Owner};
use crate::error::CudaError;
use crate::kernel::{Loaded, Resident};
use crate::memory_map::{Capacity, MemoryMap};
use crate::peers;
use crate::types::device_type;

/// Room for one shard of a few actors on every worker.
const CAPACITY: Capacity = Capacity { arena_bytes: 8 << 20, shards: 1024, host_ingress_slots: 1 << 14 };
const STOP_PAUSE: Duration = Duration::from_micros(200);

/// How the start check of a GPU that serves has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckVerdict {
    /// All results were right.
    Passed,
    /// It was still making progress at its deadline, and had found nothing wrong.
    Slow,
    /// It failed, and was only to report that.
    Failed,
    /// It is turned off, or could not be set up.
    #[default]
    Skipped,
}

impl CheckVerdict {
    /// The value of the metric's label.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Slow => "slow",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
        }
    }
}

/// The start check of a GPU that serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartCheck {
    /// How it ended.
    pub verdict: CheckVerdict,
    /// Messages whose results were right.
    pub messages: u64,
    /// With the launch and the stop.
    pub took_ms: u64,
}

/// Checks each kernel of a device process before it serves.
pub trait Checker: std::fmt::Debug + Send {
    /// Checks a kernel. It does not return if the GPU cannot be used any more, or if the kernel fails and [has no
    /// alternative](Trial::has_alternative).
    ///
    /// # Errors
    /// The kernel must not serve.
    fn check(&mut self, trial: Trial<'_>) -> Result<StartCheck, CudaError>;
}

/// The types of a kernel that is not optimised: these, and then the *probe*, which its check runs. No set of a node can have the probe.
///
/// # Errors
/// [`CudaError::Setting`].
pub fn with_probe(types: &[DeviceType]) -> Result<Vec<DeviceType>, CudaError> {
    Ok(types.iter().cloned().chain([device_type(ringfleet_probes::START_TYPE)?]).collect())
}

/// A kernel that may be tried. Nothing runs on its GPU.
#[derive(Clone, Copy, Debug)]
pub struct Trial<'a> {
    pub(crate) gpu: &'a Arc<Gpu>,
    pub(crate) geometry: Geometry,
    pub(crate) cubin: &'a [u8],
    /// In the kernel's order, and then the probe.
    pub(crate) types: &'a [DeviceType],
    /// Whether it has the code of the probe. An optimised kernel lacks it, and passes tokens for a set of that type (`tokens.cuh`).
    pub has_probe: bool,
    /// Whether it was [linked](crate::linking).
    pub is_linked: bool,
    /// Whether it replaces another. Then the device's actors stand still during the check.
    pub is_swap: bool,
}

impl Trial<'_> {
    /// Whether the device can go on without it: with the kernel that it has, or with one that is not linked.
    #[must_use]
    pub fn has_alternative(&self) -> bool {
        self.is_linked || self.is_swap
    }

    /// The index of [`ringfleet_probes::START_TYPE`] in the kernel.
    #[must_use]
    pub fn probe_type(&self) -> u16 {
        self.types.len() as u16 - 1
    }

    /// Launches it. The device compiles nothing, and must be ended with [`stop`].
    ///
    /// # Errors
    /// There is no memory for it, or it does not start.
    pub fn launch(self, clock: Arc<dyn Clock>) -> Result<CudaDevice, CudaError> {
        let (gpu, owner) = (self.gpu.clone(), Owner::Trial { cubin: self.cubin });
        let engine = CudaEngine::start(gpu, self.geometry, self.types, &CAPACITY, Path::new(""), clock, owner)?;
        Ok(CudaDevice::of_engine(engine, &CAPACITY))
    }
}

pub(crate) fn resident(gpu: Arc<Gpu>, geometry: Geometry, cubin: &[u8]) -> Result<Resident, CudaError> {
    let loaded = Loaded::new(&gpu, &geometry, cubin)?;
    let memory = MemoryMap::new(&gpu, &geometry, &CAPACITY, None)?;
    let mut resident = Resident::of_loaded(gpu, geometry, loaded, memory)?;
    resident.module.set_variable(TRIAL_SYMBOL, &1_u32, &resident.run)?;
    if geometry.devices > 1 {
        peers::seat(&mut resident, 0);
        (1..geometry.devices).for_each(|peer| peers::detach(&mut resident, peer));
    }
    Ok(resident)
}

/// Stops a trial and frees its memory.
///
/// # Errors
/// The driver's, if the kernel has faulted. [`CudaError::Hang`] if it still runs after `limit`: freeing anything would then block for ever,
/// so the device is leaked, and the process must exit without calling the driver.
pub fn stop(mut device: CudaDevice, limit: Duration, clock: &dyn Clock) -> Result<(), CudaError> {
    let (_, mut waited) = (device.submit(Control::Stop), Duration::ZERO);
    while !device.engine().has_ended()? {
        if waited > limit {
            std::mem::forget(device);
            return Err(CudaError::Hang(format!("the kernel did not stop within {limit:?}")));
        }
        let began = clock.now();
        std::thread::park_timeout(STOP_PAUSE);
        // A process that was itself stopped has not waited.
        waited += (clock.now() - began).min(1000 * STOP_PAUSE);
    }
    Ok(())
}
