//! Packed runs: messages stored as columns, and passed on by reference. See `docs/internals/messages.md`.
//! Internal to Ringfleet: its API may change in any release.
//!
//! ```text
//!   caller or worker --sort--> Bundle of Runs --> Queue --pack--> frame --> Run with a Guard --> Queue --> worker or router expands
//! ```
//!
//! Only the two ends touch single messages. Everything between them moves [`Run`]s, which are descriptors of a shared [`Buffer`].
#![warn(unreachable_pub)]

mod buffer;
mod bundle;
mod columns;
pub mod image_buffers;
mod keys;
mod queue;
mod record;
mod run;
mod sort;

pub use buffer::{Buffer, Meter};
pub use bundle::{Bundle, Destination};
pub use columns::{BASE_BYTES, Base, Block, Column, Layout, Summary, pack};
pub use keys::{ShardKeys, Sharding};
pub use queue::{Part, Queue};
pub use record::{RECORD, is_record, may_be_records};
pub use run::{Guard, Run};
pub use sort::{Rows, Sorter};
