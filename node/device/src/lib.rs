//! The interface between an agent and a device: the [`Device`] trait, shard images, shared tables, and the shared memory that a
//! device process or a GPU kernel is driven through.
//! Internal to Ringfleet: its API may change in any release, except what the `ringfleet` crate re-exports or names in its signatures.
//!
//! Hidden items are shared with the other device crates and are not a stable API.

pub mod config;
pub mod device;
#[doc(hidden)]
pub mod helper;
pub mod host_memory;
#[doc(hidden)]
pub mod hot_keys;
pub mod image;
#[doc(hidden)]
pub mod pass;
#[doc(hidden)]
pub mod profile;
#[doc(hidden)]
pub mod shard_map;
pub mod shm;
#[doc(hidden)]
pub mod spans;
#[doc(hidden)]
pub mod sync;
pub mod tables;

pub use config::{ConfigError, CpuDeviceConfig};
pub use device::{CodeChanges, Device, Full, Transfers};
