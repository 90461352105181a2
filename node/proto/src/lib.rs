//! The data protocol of nodes and clients, without I/O: time and events come in as arguments, and effects go out as values.
//! Internal to Ringfleet. The receiving side, which only nodes have, is in `ringfleet-node-core`.
//!
//! | Module | Contents | Guarantees |
//! |---|---|---|
//! | [`wire`] | The frames of a data connection | C3, C9 |
//! | [`outbound`] | The sending side of channels, for nodes and client sessions | C3, C9 |
//! | [`limits`] | The bounds of frames and channels | C9 |
//! | [`control`] | A re-export of `ringfleet-control` | C1, C2, C11 |
//!
//! A `handle_*` method reports an event, and a `poll_*` method returns the next thing to do. After each event the caller polls until
//! nothing is left. It reads [`Now`] once per batch, never per message.
//!
//! The crate uses no runtime, clock, random numbers, files or sockets.

#[doc(hidden)]
pub mod dictionary;
#[doc(hidden)]
pub mod durable;
pub mod limits;
pub mod map;
pub mod now;
pub mod outbound;
pub mod peer;
#[doc(hidden)]
pub mod producer;
#[doc(hidden)]
pub mod subscription;
pub mod table;
pub mod wire;

pub use now::Now;
pub use outbound::{Outbound, OutboundConfig, OutboundEvent};
pub use peer::{CloseReason, Lane, LinkId, PeerIdentity, Source};
pub use ringfleet_control as control;
