//! The agent: the process of a node. One loop that owns the protocol and turns its actions into calls on devices and links.
//! Internal to Ringfleet: its API may change in any release, except what the `ringfleet` crate re-exports or names in its signatures.
//!
//! ```text
//!   thread "membership"                      task of the agent                         thread per worker
//!   +--------------------------+   view     +----------------------+   envelopes     +---------+
//!   | join, renew, watch       |----------->| Agent: NodeProto     |<--------------->| device  |
//!   | health and metrics pages |   lease    | links (QUIC), pumps  |   controls      | workers |
//!   +--------------------------+            +----------------------+                 +---------+
//! ```
//!
//! Leases and health have a thread, a socket and a connection of their own, so that load never looks like death (C2, C10).
//!
//! | module | what it does | contract |
//! |---|---|---|
//! | [`agent`] | the loop | C3, C9 |
//! | [`membership`] | join, lease, view, requests to the coordinator | C2 |
//! | [`coordinators`] | calls to whichever coordinator leads | C1 |
//! | [`links`] | connections, handshakes, lanes | C11 |
//! | [`devices`], [`restarter`], `known` | start, loss, suspicion and return of devices | C2, C9 |
//! | [`pump`] | between the loop and a device | C3, C9 |
//! | [`shared`], [`faults`], [`metrics`], [`http`] | what others see of it | C7 |
//!
//! Deliberately absent: decisions. They are in `ringfleet-node-core`.

pub mod agent;
mod conditions;
pub mod config;
pub mod coordinators;
mod dedicated;
pub mod devices;
mod drain;
mod drops;
pub mod error;
pub mod faults;
mod gate;
#[doc(hidden)]
pub mod gpu_identity;
#[doc(hidden)]
pub mod hot_keys;
pub mod http;
mod known;
pub mod links;
pub mod membership;
mod memory;
pub mod metrics;
#[doc(hidden)]
pub mod overload;
#[doc(hidden)]
pub mod packages;
mod pages;
pub mod pump;
pub mod report;
pub mod restarter;
mod run;
pub mod shared;
mod spans;
#[doc(hidden)]
pub mod stages;
#[doc(hidden)]
pub mod storage;
mod sync;
mod tables;
mod telemetry;
mod topic_reads;
mod usage;

pub use config::{DeviceConfig, JoinObserver, MetricsDetail, NodeConfig, NodeOptions, StoreOptions};
pub use error::NodeError;
pub use ringfleet_link::Striping;
pub use run::{Started, run, run_with};
