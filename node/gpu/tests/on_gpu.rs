//! Tests of GPU devices. Those that need a GPU are ignored by default: `tests/device/run.sh` runs them, and small ones also run on the emulator.

#[path = "common/application.rs"]
mod application;
mod common;
mod conformance;
mod cuda;
mod cuda_flights;
mod cuda_graph;
mod cuda_group;
mod cuda_nvshmem;
mod cuda_process;
mod cuda_start;
mod cuda_txmon;
mod cuda_watchdog;
#[path = "common/rig.rs"]
mod device_rig;
#[path = "common/emulated.rs"]
mod emulated;
#[path = "common/every_device.rs"]
mod every_device;
mod failures;
#[path = "common/fault.rs"]
mod fault;
mod hostile;
mod self_test;
mod transfer;
