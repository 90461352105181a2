//! The four operations that Ringfleet needs from a storage system.

mod folder;
mod memory;
mod objects;
#[cfg(feature = "s3")]
pub(crate) mod s3;

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::pin::Pin;

use bytes::Bytes;

pub(crate) use folder::Folder;
pub use memory::MemoryBackend;

/// The result of a [`Backend`] operation.
pub type BackendFuture<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// What a write does if the object exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PutMode {
    /// Replaces it.
    Overwrite,
    /// Fails with [`io::ErrorKind::AlreadyExists`]. Of concurrent writers, exactly one succeeds.
    Create,
}

/// A strongly consistent object store.
pub trait Backend: Send + Sync + Debug {
    /// Writes an object atomically. On success it is durable.
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes, mode: PutMode) -> BackendFuture<'a, ()>;

    /// Reads an object, or the part of `range` that it has. Fails with [`io::ErrorKind::NotFound`] if there is none.
    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BackendFuture<'a, Bytes>;

    /// The keys below a folder, at any depth and in any order.
    fn list<'a>(&'a self, folder: &'a str) -> BackendFuture<'a, Vec<String>>;

    /// Deletes those of the objects that exist.
    fn delete<'a>(&'a self, keys: Vec<String>) -> BackendFuture<'a, ()>;
}
