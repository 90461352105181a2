//! A backend in memory, for tests and the simulator.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::{Backend, BackendFuture, PutMode};

/// Objects in memory. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct MemoryBackend(Arc<Mutex<BTreeMap<String, Bytes>>>);

impl MemoryBackend {
    /// The objects, to inspect or damage.
    pub fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Backend for MemoryBackend {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes, mode: PutMode) -> BackendFuture<'a, ()> {
        Box::pin(async move {
            let mut objects = self.objects();
            if mode == PutMode::Create && objects.contains_key(key) {
                return Err(ErrorKind::AlreadyExists.into());
            }
            objects.insert(key.to_owned(), bytes);
            Ok(())
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BackendFuture<'a, Bytes> {
        Box::pin(async move {
            let bytes = self.objects().get(key).cloned().ok_or(ErrorKind::NotFound)?;
            let clamp = |at: u64| at.min(bytes.len() as u64) as usize;
            Ok(range.map_or(bytes.clone(), |range| bytes.slice(clamp(range.start)..clamp(range.end))))
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BackendFuture<'a, Vec<String>> {
        Box::pin(async move {
            let start = format!("{folder}/");
            let objects = self.objects();
            let keys = objects.range(start.clone()..).map(|(key, _)| key);
            Ok(keys.take_while(|key| key.starts_with(&start)).cloned().collect())
        })
    }

    fn delete<'a>(&'a self, keys: Vec<String>) -> BackendFuture<'a, ()> {
        Box::pin(async move {
            let mut objects = self.objects();
            for key in keys {
                objects.remove(&key);
            }
            Ok(())
        })
    }
}
