//! GPUs (C2, C3, C6, C7, C9): the persistent kernel of `ringfleet-kernels`, compiled, launched and driven.
//! Internal to Ringfleet: its API may change in any release.
//!
//! Builds and links without CUDA; the driver and NVRTC are loaded at run time, and a machine without them answers with
//! [`CudaError::Missing`].
//!
//! | module | what it holds |
//! |---|---|
//! | [`driver`] | every call of the driver, behind values that free what they hold |
//! | [`compile`] | NVRTC and nvJitLink, their child process, and the cache of cubins |
//! | [`linking`] | kernels that are linked from a runtime and each type's handlers |
//! | [`environment`], `stacks` | the driver's variables that could hang a kernel; the memory of its stacks |
//! | [`start`], [`prebuilt`] | the kernel that a device process starts with; runtimes that are built ahead of time |
//! | [`trial`] | a launch of a kernel on memory of its own, for its check |
//! | [`ahead`] | optimised kernels that are built side by side, before a device asks for them |
//! | [`memory_map`] | all memory of a device, allocated before the launch |
//! | [`port`] | the host's ends of the rings |
//! | [`kernel`] | load, launch |
//! | [`sharing`] | the settings for work stealing and thread-block clusters |
//! | [`safe_mode`] | the switch that turns all optional paths off |
//! | [`peers`] | GPUs that send to each other |
//! | `tables`, `ranges` | sets, shards, routes, shared tables and memory as the host keeps them: no driver call, tested without a GPU |
//! | `transfer`, `records` | capture and restore, beside the running kernel |
//! | `shadow` | copies of running shards for checkpoints |
//! | `resizer` | grows and shrinks the tables of hashed shards |
//! | `run_copies` | brings packed runs to the router with the copy engine |
//! | `pool`, `flow`, `dead_letters` | memory for overflow and timers; its budget; reports of dead letters |
//! | `spans` | probes, and the records of traced and watched invocations |
//! | `profile`, `copy_timer`, `nvtx` | where workers, host and copies spend their time; ranges for Nsight Systems |
//! | `sys`, `fitness` | entry points of driver and NVRTC; whether a GPU suits the kernel |
//! | [`toolkit`] | which NVRTC and nvJitLink suit the driver, and where they are |
//! | [`types`] | the device code of actor types |
//! | [`look`], [`doctor`] | what a machine has, without making a context; what is missing |
//! | [`nvshmem`] | the other way to the same: a heap that NVSHMEM makes |
//! | [`capabilities`] | what a GPU offers beyond what the kernel needs |
//! | `nvml` | NVLinks and confidential computing |
//! | [`baseline`] | what a launch costs without all this; copies between GPUs |
//! | `engine` | a running kernel with its tables |
//! | `code` | which actor types that kernel has |
//! | [`device`] | [`CudaDevice`]: `trait Device`, in one process |
//!
//! GPUs of different processes send to each other, too, where an agent makes a group of them (`ringfleet-process`).

pub mod ahead;
pub mod baseline;
pub mod capabilities;
pub mod compile;
pub mod device;
pub mod doctor;
pub mod driver;
pub mod environment;
pub mod error;
pub mod kernel;
pub mod linking;
pub mod look;
pub mod memory_map;
pub mod nvshmem;
pub mod peers;
pub mod prebuilt;
#[doc(hidden)]
pub mod profile;
pub mod safe_mode;
pub mod sharing;
pub mod start;
pub mod toolkit;
pub mod trial;
pub mod types;

mod code;
mod copy_timer;
mod dead_letters;
#[doc(hidden)]
pub mod engine;
mod fitness;
mod flow;
mod hot_keys;
mod nvml;
mod nvtx;
mod pieces;
mod pool;
mod ranges;
mod records;
mod resizer;
mod run_copies;
mod shadow;
mod spans;
mod stacks;
mod staging;
#[cfg(test)]
pub(crate) mod stand_in;
mod sys;
mod tables;
mod transfer;

use ringfleet_device::shm::lease;
pub use ringfleet_device::shm::port;

pub use device::CudaDevice;
pub use error::CudaError;
pub use kernel::Resident;
