//! The data protocol of nodes and clients as sans-I/O state machines: time and events come in as arguments, and effects go out as
//! values. Internal to Ringfleet.
//!
//! | Module | Contents | Guarantees |
//! |---|---|---|
//! | [`wire`] | The frames of a data connection | C3, C9 |
//! | [`outbound`] | The sending side of channels, for nodes and client sessions | C3, C9 |
//! | [`inbound`] | The receiving side: ordering, duplicate filters and session expiry | C3, C9 |
//! | [`node`] | The state machine of one node: residence, ingress, egress and fencing | C2, C3, C4, C7, C9 |
//! | [`turns`] | Which link's data frames a node reads next | C9 |
//! | [`ledger`] | The node's message counters | C7 |
//! | [`limits`] | The bounds of this crate | C9 |
//! | [`control`] | A re-export of `ringfleet-control` | C1, C2, C11 |
//!
//! A `handle_*` method reports an event, and a `poll_*` method returns the next thing to do. After each event the caller polls until
//! nothing is left. It reads [`Now`] once per batch, never per message.
//!
//! The crate uses no runtime, clock, random numbers, files or sockets.

pub mod action;
#[doc(hidden)]
pub mod dictionary;
#[doc(hidden)]
pub mod durable;
pub mod inbound;
pub mod ledger;
pub mod limits;
pub mod map;
pub mod node;
pub mod now;
pub mod outbound;
pub mod peer;
#[doc(hidden)]
pub mod producer;
#[doc(hidden)]
pub mod subscription;
pub mod table;
#[doc(hidden)]
pub mod telemetry;
pub mod turns;
pub mod wire;

pub use action::Action;
pub use ledger::Ledger;
pub use node::{DeviceAccount, DeviceConfig, NodeConfig, NodeProto, ProtocolError};
pub use now::Now;
pub use outbound::{Outbound, OutboundConfig, OutboundEvent};
pub use peer::{CloseReason, Lane, LinkId, PeerIdentity, Source};
pub use ringfleet_control as control;
pub use turns::Turns;
