//! Packed runs: messages stored as columns, and passed on by reference. See `docs/internals/messages.md`.
//! Internal to Ringfleet: its API may change in any release.
//!
//! ```text
//!   caller or worker --sort--> Bundle of Runs --> Queue --pack--> frame --> Run with a Guard --> Queue --> worker or router expands
//! ```
//!
//! Only the two ends expand single messages. Everything between them moves [`Run`]s, which are descriptors of a shared [`Buffer`].
//! A run that mixes the shards of a set is divided by its column of keys (`mixed`, `division`). A message of several slots is one row (`long`).
#![warn(unreachable_pub)]

mod blocks;
mod buffer;
mod bundle;
mod columns;
mod division;
pub mod image_buffers;
mod joining;
mod keys;
mod long;
mod mixed;
mod queue;
mod record;
mod run;
mod sort;

pub use blocks::Forms;
pub use buffer::{Buffer, Meter};
pub use bundle::{Bundle, Destination, MIXED_SHARDS_MIN};
pub use columns::{BASE_BYTES, Base, Block, Column, Layout, Summary, is_simple, pack};
pub use division::{Counts, Divided, Divider, Division, Share};
pub use keys::{ShardKeys, Sharding};
pub use long::{begins_long, complete_long};
pub use mixed::{Groups, NO_SHARD};
pub use queue::{Part, Queue};
pub use record::{RECORD, is_record, may_be_records};
pub use run::{Guard, Run};
pub use sort::{Rows, Sorter};
