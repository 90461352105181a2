//! The connection limit. At the limit, a new connection takes the place of the one that has been idle longest.
//!
//! A connection is idle until the headers of a request have arrived, and again once the response has been written.
//! With HTTP/2 it is idle while none of its requests holds a slot.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus::IntCounter;
use ringfleet_env::Env;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};

/// How long to wait for an evicted connection to close before the next is evicted. It may just have begun a request.
const EVICTION_TIMEOUT: Duration = Duration::from_millis(250);

pub struct Connections {
    pub slots: Arc<Semaphore>,
    table: Mutex<Table>,
    evictions: IntCounter,
}

#[derive(Default)]
struct Table {
    /// Counts the times that any connection became idle.
    clock: u64,
    /// What tells each idle connection to close, by the time at which it became idle.
    idle: BTreeMap<u64, Arc<Notify>>,
}

impl Connections {
    pub fn new(limit: usize, evictions: IntCounter) -> Arc<Self> {
        Arc::new(Self { slots: Arc::new(Semaphore::new(limit)), table: Mutex::default(), evictions })
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A place for a new connection, or `None` if every connection is serving a request.
    pub async fn admit(self: &Arc<Self>, env: &Env) -> Option<Arc<Connection>> {
        let slot = loop {
            if let Ok(slot) = self.slots.clone().try_acquire_owned() {
                break slot;
            }
            let (_, oldest) = self.table().idle.pop_first()?;
            oldest.notify_one();
            self.evictions.inc();
            if let Ok(Ok(slot)) = env.timeout(EVICTION_TIMEOUT, self.slots.clone().acquire_owned()).await {
                break slot;
            }
        };
        let (all, requests) = (self.clone(), watch::Sender::new(0));
        let connection = Connection { all, evict: Arc::default(), idle_since: None.into(), requests, _slot: slot };
        connection.set_idle(true);
        Some(Arc::new(connection))
    }
}

/// One admitted connection.
pub struct Connection {
    all: Arc<Connections>,
    evict: Arc<Notify>,
    idle_since: Mutex<Option<u64>>,
    /// Requests in progress. `idle_since` changes under its lock.
    requests: watch::Sender<usize>,
    _slot: OwnedSemaphorePermit,
}

impl Connection {
    fn idle_since(&self) -> MutexGuard<'_, Option<u64>> {
        self.idle_since.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_idle(&self, is_idle: bool) {
        let (mut since, mut table) = (self.idle_since(), self.all.table());
        if let Some(since) = since.take() {
            table.idle.remove(&since);
        }
        if is_idle {
            table.clock += 1;
            let now = *since.insert(table.clock);
            table.idle.insert(now, self.evict.clone());
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.idle_since().is_some()
    }

    /// Completes once the connection has been idle for so long, counted from now at the earliest.
    pub async fn idle_for(&self, env: &Env, time: Duration) {
        let mut requests = self.requests.subscribe();
        // The sender is in `self`, so the waits cannot fail.
        while requests.wait_for(|count| *count == 0).await.is_ok() {
            if env.timeout(time, requests.changed()).await.is_err() {
                return;
            }
        }
    }

    /// Completes when the connection should close to make room.
    pub async fn evicted(&self) {
        self.evict.notified().await;
    }

    /// Protects the connection from eviction until the result is dropped.
    pub fn begin_request(self: &Arc<Self>) -> Busy {
        self.requests.send_modify(|count| {
            *count += 1;
            self.set_idle(false);
        });
        Busy(self.clone())
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.set_idle(false);
    }
}

/// A request and its response.
pub struct Busy(Arc<Connection>);

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.requests.send_modify(|count| {
            *count -= 1;
            self.0.set_idle(*count == 0);
        });
    }
}
