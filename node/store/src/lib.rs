//! Checkpoints and journals in object storage (C5): a local folder, or an S3 bucket with the feature `s3`.
//!
//! Every call has a timeout and none retries. `docs/internals/store.md` describes the layout and the formats.
//!
//! This crate is internal to Ringfleet: the stored formats are stable, its API is not.

mod backend;
mod delta;
mod error;
mod frame;
mod index;
mod journal;
mod keys;
mod location;
mod manifest;
mod part_reader;
mod part_writer;
mod retention;
mod store;
#[cfg(test)]
mod tests;
mod verify;

pub use backend::{Backend, BackendFuture, MemoryBackend, PutMode};
pub use bytes::Bytes;
pub use error::StoreError;
pub use journal::JournalWriter;
pub use location::Location;
pub use part_reader::PartReader;
pub use part_writer::PartWriter;
pub use store::Store;
pub use verify::Verified;
