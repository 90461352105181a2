//! All kinds of device under one name. This crate only re-exports; its integration tests run the same workloads on each kind.
//! Internal to Ringfleet: its API may change in any release, except what the `ringfleet` crate re-exports or names in its signatures.
//!
//! | crate | job | here |
//! |---|---|---|
//! | `ringfleet-device` | the [`Device`] trait, shard images, shared tables, shared memory | [`device`], [`image`], [`tables`], [`config`], [`host_memory`] |
//! | `ringfleet-cpu` | workers on CPU threads | [`cpu`] |
//! | `ringfleet-cuda` | compiles, launches and drives the persistent kernel | [`cuda`] |
//! | `ringfleet-process` | runs a device in a supervised child process; GPU groups | [`process`] |

pub use ringfleet_cpu::{CpuDevice, StartError, SteppedDevice, cpu};
pub use ringfleet_device::*;

/// The CUDA host.
pub mod cuda {
    pub use ringfleet_cuda::*;
    pub use ringfleet_process::served;
}

/// Device processes and their supervision.
pub mod process {
    pub use ringfleet_process::*;
}
#[doc(hidden)]
pub use ringfleet_cpu::{COMPILES_PACKAGES, limit_heap_slack, load_package, shard_bytes, trim_heap};
