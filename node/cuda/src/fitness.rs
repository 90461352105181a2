//! Whether a GPU suits a persistent kernel: its shared memory, a display watchdog, and MPS.

use ringfleet_kernels::Geometry;

use super::doctor::{Asked, Report, State};
use super::driver::attribute;
use super::error::CudaError;
use super::sys::{CUdevice, CUdevice_attribute};

/// Lowers the shared memory that a block may use, in KiB. For testing the geometry of a smaller GPU.
const SHARED_LIMIT_VARIABLE: &str = "RINGFLEET_GPU_SHARED_KIB";

#[derive(Clone, Copy, Debug)]
pub(crate) struct Fitness {
    shared_bytes: u32,
    watchdog: bool,
    mps: bool,
}

impl Fitness {
    pub(crate) fn of(device: CUdevice) -> Result<Self, CudaError> {
        let mut shared_bytes =
            attribute(device, CUdevice_attribute::CU_DEVICE_ATTRIBUTE_MAX_SHARED_MEMORY_PER_BLOCK_OPTIN)?;
        if let Ok(text) = std::env::var(SHARED_LIMIT_VARIABLE) {
            let invalid =
                |_| CudaError::unsupported(format!("{SHARED_LIMIT_VARIABLE} is {text:?}, not a number of KiB"));
            shared_bytes = shared_bytes.min(text.parse::<u32>().map_err(invalid)?.saturating_mul(1024));
        }
        Ok(Self {
            shared_bytes,
            watchdog: attribute(device, CUdevice_attribute::CU_DEVICE_ATTRIBUTE_KERNEL_EXEC_TIMEOUT)? != 0,
            // A driver before CUDA 12.3 refuses the question.
            mps: attribute(device, CUdevice_attribute::CU_DEVICE_ATTRIBUTE_MPS_ENABLED).is_ok_and(|on| on != 0),
        })
    }

    /// The shared memory that a block may use.
    pub(crate) fn shared_bytes(self) -> u32 {
        self.shared_bytes
    }

    /// The geometry with a batch that fits this GPU.
    pub(crate) fn fit(self, geometry: Geometry) -> Result<Geometry, CudaError> {
        geometry.fit_shared_memory(self.shared_bytes).ok_or_else(|| {
            let (kib, workers) = (self.shared_bytes >> 10, geometry.peers());
            let text =
                format!("{kib} KiB of shared memory per block is too little for a kernel with {workers} workers");
            CudaError::unsupported(text)
        })
    }

    /// The error for a kernel whose blocks need more shared memory than there is.
    pub(crate) fn too_little_for(self, bytes: u32) -> Option<CudaError> {
        let there = self.shared_bytes;
        let text = || format!("the kernel needs {bytes} bytes of shared memory per block, and this GPU has {there}");
        (bytes > there).then(|| CudaError::unsupported(text()))
    }

    /// Why the GPU is used only when it is named explicitly.
    pub(crate) fn warning(self) -> Option<&'static str> {
        if self.watchdog {
            Some("a display watchdog may kill long-running kernels on this GPU; use a GPU without a display")
        } else if self.mps {
            Some("this GPU is shared through MPS, where killing a device process can hang other clients; disable MPS")
        } else {
            None
        }
    }

    /// Adds this to the finding of a GPU that is otherwise usable.
    pub(crate) fn judge(self, ordinal: u32, multiprocessors: u32, asked: &Asked, report: &mut Report) {
        let what = format!("gpu {ordinal}");
        let finding = report.findings.iter_mut().find(|finding| finding.what == what && finding.state == State::Ok);
        let Some(finding) = finding else { return };
        finding.seen += &format!(", {} KiB shared memory", self.shared_bytes >> 10);
        (finding.state, finding.hint) = match (self.fit(Geometry::for_multiprocessors(multiprocessors)), self.warning())
        {
            (Ok(_), None) => return,
            (Ok(_), Some(warning)) => {
                (State::Warning, format!("{warning}, or force it with `--devices gpu:{ordinal}`"))
            }
            (Err(error), _) if asked.gpus.contains(&ordinal) => (State::Missing, error.to_string()),
            (Err(error), _) => (State::Warning, error.to_string()),
        };
        report.usable.retain(|usable| *usable != ordinal);
    }
}
