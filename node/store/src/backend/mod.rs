//! The operations that Ringfleet needs from a storage system.

mod direct;
mod folder;
mod keyed;
mod memory;
mod objects;
#[cfg(feature = "s3")]
pub(crate) mod s3;
#[cfg(feature = "s3")]
mod s3_errors;
mod unfinished;

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::pin::Pin;

use bytes::Bytes;
use ringfleet_env::Env;

pub(crate) use folder::Folder;
pub(crate) use keyed::Keyed;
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

/// A part of a listing.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Page {
    /// In order. Only the last page can be empty.
    pub keys: Vec<String>,
    /// Whether the folder has no further key.
    pub is_last: bool,
}

impl Page {
    fn sorted(mut keys: Vec<String>, is_last: bool) -> Self {
        keys.sort_unstable();
        Self { keys, is_last }
    }
}

/// A strongly consistent object store.
///
/// An error of the kind [`io::ErrorKind::InvalidInput`] says that a setting is wrong. A store that gets one does not open.
pub trait Backend: Send + Sync + Debug {
    /// The file with the keys of the store, if this process has one.
    fn key_file(&self) -> Option<&Path> {
        None
    }

    /// Writes an object atomically. On success it is durable.
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes, mode: PutMode) -> BackendFuture<'a, ()>;

    /// [`Backend::put`] that replaces the object with these byte strings, one after another. By default they are joined first.
    fn put_joined<'a>(&'a self, _env: &'a Env, key: &'a str, parts: &'a [Bytes]) -> BackendFuture<'a, ()> {
        self.put(key, parts.concat().into(), PutMode::Overwrite)
    }

    /// [`Backend::put`] with [`PutMode::Create`], of an object that is unlikely to be read.
    fn create_uncached<'a>(&'a self, _env: &'a Env, key: &'a str, bytes: Bytes) -> BackendFuture<'a, ()> {
        self.put(key, bytes, PutMode::Create)
    }

    /// Reads an object, or the part of `range` that it has. Fails with [`io::ErrorKind::NotFound`] if there is none.
    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BackendFuture<'a, Bytes>;

    /// The keys below a folder, at any depth and in any order.
    fn list<'a>(&'a self, folder: &'a str) -> BackendFuture<'a, Vec<String>>;

    /// The first keys below a folder that sort after `after`, which need not exist. By default, one page has them all.
    fn list_page<'a>(&'a self, folder: &'a str, after: &'a str) -> BackendFuture<'a, Page> {
        Box::pin(async move {
            let mut keys = self.list(folder).await?;
            keys.retain(|key| key.as_str() > after);
            Ok(Page::sorted(keys, true))
        })
    }

    /// Deletes those of the objects that exist. One that cannot be deleted does not keep the others.
    fn delete<'a>(&'a self, keys: Vec<String>) -> BackendFuture<'a, ()>;

    /// Frees what the writes of killed processes have left outside any object. Limits its own rate and time.
    fn remove_unfinished<'a>(&'a self, _env: &'a Env) -> BackendFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }
}
