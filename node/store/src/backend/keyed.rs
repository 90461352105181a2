//! A backend together with the key file of its store.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ringfleet_env::Env;

use super::{Backend, BackendFuture, Page, PutMode};

/// Passes every operation on unchanged: it is a `Store` that encrypts.
#[derive(Debug)]
pub(crate) struct Keyed {
    pub backend: Arc<dyn Backend>,
    pub key_file: PathBuf,
}

impl Backend for Keyed {
    fn key_file(&self) -> Option<&Path> {
        Some(&self.key_file)
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes, mode: PutMode) -> BackendFuture<'a, ()> {
        self.backend.put(key, bytes, mode)
    }

    fn put_joined<'a>(&'a self, env: &'a Env, key: &'a str, parts: &'a [Bytes]) -> BackendFuture<'a, ()> {
        self.backend.put_joined(env, key, parts)
    }

    fn create_uncached<'a>(&'a self, env: &'a Env, key: &'a str, bytes: Bytes) -> BackendFuture<'a, ()> {
        self.backend.create_uncached(env, key, bytes)
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BackendFuture<'a, Bytes> {
        self.backend.get(key, range)
    }

    fn list<'a>(&'a self, folder: &'a str) -> BackendFuture<'a, Vec<String>> {
        self.backend.list(folder)
    }

    fn list_page<'a>(&'a self, folder: &'a str, after: &'a str) -> BackendFuture<'a, Page> {
        self.backend.list_page(folder, after)
    }

    fn delete<'a>(&'a self, keys: Vec<String>) -> BackendFuture<'a, ()> {
        self.backend.delete(keys)
    }

    fn remove_unfinished<'a>(&'a self, env: &'a Env) -> BackendFuture<'a, ()> {
        self.backend.remove_unfinished(env)
    }
}
