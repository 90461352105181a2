//! A device in a process of its own (C2, C3, C9): the agent has no context of a driver, a fault of a device ends only its process, and a
//! process that is gone is replaced.
//! Internal to Ringfleet: its API may change in any release, except what the `ringfleet` crate re-exports or names in its signatures.
//!
//! ```text
//!   agent                                   device process (`ringfleet device run`)
//!     ProcessDevice ── sealed shared memory ── engine: threads, or a kernel that reads and writes the memory itself
//!     Held (thread) ── socket pair ─────────── handshake, peers that go and come, its end
//! ```
//!
//! | module | what it holds |
//! |---|---|
//! | [`shape`] | what lies where in the shared memory |
//! | [`shared`] | the memory itself |
//! | `images` | images of shards through it |
//! | [`handshake`] | what the two processes say to each other before traffic |
//! | [`device`] | [`ProcessDevice`]: the agent's side, behind [`ringfleet_device::Device`] |
//! | [`child`] | starting, watching and ending the process |
//! | [`group`] | [`GroupDevice`]: GPUs that send to each other, as one device |
//! | `hub` | where the processes of a group get to know each other |
//! | [`mod@serve`] | the main of the device process |
//! | `engine`, `carrier` | threads behind the pages that kernels know |
//! | [`served`] | a GPU kernel as the engine of a device process |
//! | `start_check`, [`self_test`] | a GPU compared with CPU workers: at every start, and on demand |
//! | `routing` | the agent's copy of who owns which shard |
//! | [`failure`] | why a device was lost |
//! | `watchdog` | when a device has stalled, and when it is given up |
//! | [`backoff`], [`supervision`] | when a lost device is started again, and whether in safe mode |
//!
//! Deliberately absent: a payload in the socket, a pointer in the shared memory, trust in what the other process wrote there.

pub mod backoff;
pub mod child;
pub mod device;
pub mod failure;
pub mod group;
pub mod handshake;
pub mod self_test;
pub mod serve;
pub mod served;
pub mod supervision;

pub(crate) mod carrier;
pub(crate) mod engine;
mod hub;
mod images;
mod routing;
#[cfg(test)]
#[path = "../../cuda/src/stand_in/mod.rs"]
mod stand_in;
mod start_check;
mod watchdog;

use std::time::Duration;

use ringfleet_device::shm::{port, rings};
pub use ringfleet_device::shm::{shape, shared};
use ringfleet_device::{host_memory, sync};

pub use child::{Launch, LaunchError, Witness};
pub use device::{GpuConfig, GroupPlace, ProcessDevice, Wanted};
pub use failure::{Cause, Failure};
pub use group::{Closed, GROUP_MAX, GroupDevice, GroupError, Member, MemberIngress, start_group};
pub use handshake::{Facts, GroupFabric, Kind, Mismatch, PeerAnswer};
pub use serve::{Role, ServeError, serve};

/// The longest that it takes to drop a device whose process answers nothing: it is given a moment to stop, then one to end, and one more when it
/// has been killed.
pub const ENDS_WITHIN: Duration =
    Duration::from_nanos(device::STOP_LIMIT_NS).saturating_add(child::END_LIMIT.saturating_mul(2));
