//! The CPU device (C2, C3, C6, C7, C9).
//! Internal to Ringfleet: its API may change in any release.
//!
//! A device runs the actors of the shards assigned to it. The host side is one value that implements [`device::Device`]: it
//! pushes envelopes in, takes envelopes out, submits controls and polls status; nothing blocks and state leaves only as
//! an image, so a kernel on the far side of a PCIe bus and a thread on the next core look the same.
//!
//! ```text
//!   push_ingress ──> ingress ring ──┐                        ┌──> egress ring ──> poll_egress
//!        (one per worker)           v                        │      (one per worker)
//!                              ┌────────── worker 0 ─────────┴┐
//!   submit ──> control ring ──>│ shards, actors, timers       │──> status ring ──> poll_status
//!                              │ spill per target ring        │──> counters page ──> counters
//!                              └──┬──────────────────────▲────┘
//!                       ring 0->1 v  ring 0->0, ...       │ ring 1->0
//!                              ┌────────── worker 1 ─────────┐
//! ```
//!
//! | module | what it holds |
//! |---|---|
//! | [`cpu`] | [`CpuDevice`]: a thread per worker; [`SteppedDevice`]: the same workers, driven by hand |
//! | `port` | the host's ends of all rings; routes ingress to workers |
//! | `worker` | the loop: controls, lease, spill, timers, a batch, publish |
//! | `outbound` | a ring to somewhere with its order-keeping spill |
//! | `sets`, `shard`, `table`, `arena` | where a message's actor lies |
//! | `timers` | the bounded wheel |
//! | `running` | a worker's loop, and how the driver borrows a worker that sleeps |
//! | `parker` | how an idle worker sleeps and no wake-up is lost |
//!
//! Deliberately absent: any wait without a bound, locks on the path of a message, allocation per message, access from outside to an actor's
//! state while its shard is open, and any knowledge of nodes, sessions or wires.

pub mod cpu;

mod arena;
mod counters;
mod memory;
mod outbound;
mod overflow;
mod packages;
mod parker;
mod port;
mod running;
mod sets;
mod shard;
mod table;
mod timers;
mod worker;

use ringfleet_abi::WorkerCounters;
use ringfleet_device::{config, device, image, pass, sync};

pub use cpu::{CpuDevice, StartError, SteppedDevice};
#[doc(hidden)]
pub use memory::{limit_heap_slack, trim_heap};
pub use packages::{COMPILES_PACKAGES, load_package};
#[doc(hidden)]
pub use shard::shard_bytes;
