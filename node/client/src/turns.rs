//! Lets one of many concurrent callers do work whose result all of them need.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ringfleet_env::Env;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

/// A lock that its waiters abandon in time, because the program may have stopped polling the future that holds it.
#[derive(Debug, Default)]
pub(crate) struct Turns<T>(Mutex<Arc<AsyncMutex<T>>>);

pub(crate) struct Turn<T> {
    /// What the previous holder left.
    pub(crate) note: OwnedMutexGuard<T>,
    pub(crate) has_waited: bool,
}

impl<T: Default + Send + 'static> Turns<T> {
    /// `None` after `patience`. Later callers then take turns among themselves, so the work starts at most once per `patience`.
    pub(crate) async fn take(&self, env: &Env, patience: Duration) -> Option<Turn<T>> {
        let current = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let lock = current().clone();
        if let Ok(note) = lock.clone().try_lock_owned() {
            return Some(Turn { note, has_waited: false });
        }
        if let Ok(note) = env.timeout(patience, lock.clone().lock_owned()).await {
            return Some(Turn { note, has_waited: true });
        }
        let mut current = current();
        if Arc::ptr_eq(&current, &lock) {
            *current = Arc::default();
        }
        None
    }
}

/// The lookups that fill one cache.
#[derive(Debug, Default)]
pub(crate) struct Lookups {
    /// How many have begun. Each has this count, itself included, as its number.
    pub(crate) begun: AtomicU64,
    /// The note is the number of the latest one that fetched all entries.
    pub(crate) turns: Turns<u64>,
}
