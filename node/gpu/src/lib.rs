//! `trait Device` and the CPU device (C2, C3, C6, C7, C9).
//!
//! A device runs the actors of the shards assigned to it. The host side is one value that implements [`Device`]: it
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
//! | [`device`] | the trait: what every device keeps, whoever runs it |
//! | [`config`] | every bound of the CPU device, with its default |
//! | [`cpu`] | [`CpuDevice`]: a thread per worker; [`SteppedDevice`]: the same workers, driven by hand |
//! | [`cuda`] | GPUs: [`cuda::CudaDevice`] |
//! | [`image`] | a shard outside any device: what capture makes and restore takes |
//! | `port` | the host's ends of all rings; routes ingress to workers |
//! | `pass` | how egress is taken from many rings, fairly |
//! | `worker` | the loop: controls, lease, spill, timers, a batch, publish |
//! | `outbound` | a ring to somewhere with its order-keeping spill |
//! | `sets`, `shard`, `table`, `arena` | where a message's actor lies |
//! | `timers` | the bounded wheel |
//! | `parker` | how an idle worker sleeps and no wake-up is lost |
//! | `sync` | the primitives under all of it |
//!
//! Deliberately absent: any wait without a bound, locks on the path of a message, allocation per message, access from outside to an actor's
//! state while its shard is open, and any knowledge of nodes, sessions or wires.

pub mod config;
pub mod cpu;
pub mod cuda;
pub mod device;
pub mod host_memory;
pub mod image;
pub mod process;

mod arena;
mod counters;
mod memory;
mod outbound;
mod parker;
mod pass;
mod port;
mod sets;
mod shard;
mod sync;
mod table;
mod timers;
mod worker;

use ringfleet_abi::WorkerCounters;

pub use config::{ConfigError, CpuDeviceConfig};
pub use cpu::{CpuDevice, StartError, SteppedDevice};
pub use device::{CodeChanges, Device, Full};
