//! The state machine of a node, without I/O: time and events come in as arguments, and effects go out as values. Internal to Ringfleet.

pub mod action;
pub mod inbound;
pub mod jobs;
pub mod ledger;
pub mod limits;
pub mod node;
pub mod telemetry;
pub mod turns;

pub use action::Action;
pub use ledger::Ledger;
pub use node::{DeviceAccount, DeviceConfig, NodeConfig, NodeProto, ProtocolError};
pub use turns::Turns;
