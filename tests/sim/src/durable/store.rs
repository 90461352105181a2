//! A strongly consistent object store with latency and faults.
//!
//! A request takes effect at one instant between its call and its answer, even if its caller has died or was given an error.
//! Network partitions do not affect the store, so a node that is cut off from the cluster can still write.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use ringfleet_store::{Backend, BackendFuture, Bytes, PutMode};
use tokio::sync::oneshot;

use crate::exec::{Core, HostId, lock};
use crate::rng::Rng;

/// The latency of each direction without a fault.
const LATENCY_NS: (u64, u64) = (100_000, 3_000_000);
/// The most that a slow store adds to each direction, and that a failed write is late.
const SLOW_NS: u64 = 400_000_000;

type Objects = BTreeMap<String, Bytes>;

/// What is wrong with the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreFault {
    /// Requests take up to 0.8 s.
    Slow,
    /// Requests arrive when the fault ends.
    Stalled,
    /// Writes fail.
    Full,
    /// All requests fail.
    Absent,
    /// Half of the requests fail and take effect anyway, before or after the error.
    LostAnswers,
    /// Half of the reads return a flipped bit.
    CorruptReads,
}

/// The store of a run.
pub struct SimStore {
    core: Arc<Core>,
    objects: Mutex<Objects>,
    /// Each with the host that it affects, if only one, and its end.
    faults: Mutex<Vec<(StoreFault, Option<HostId>, u64)>>,
    rng: Mutex<Rng>,
}

impl SimStore {
    /// An empty store.
    #[must_use]
    pub fn new(core: Arc<Core>, rng: Rng) -> Arc<Self> {
        Arc::new(Self { core, objects: Mutex::default(), faults: Mutex::default(), rng: Mutex::new(rng) })
    }

    /// The store as a host reaches it.
    #[must_use]
    pub fn backend(self: &Arc<Self>, host: HostId) -> Arc<dyn Backend> {
        self.backend_with_keys(host, None)
    }

    /// The same for a process with a key file, which is on the real disk.
    #[must_use]
    pub fn backend_with_keys(self: &Arc<Self>, host: HostId, key_file: Option<PathBuf>) -> Arc<dyn Backend> {
        Arc::new(Connection { store: self.clone(), host, key_file })
    }

    /// Starts a fault for one host or for all.
    pub fn inject(&self, fault: StoreFault, host: Option<HostId>, lasts_ms: u64) {
        let (mut faults, now_ns) = (lock(&self.faults), self.core.now_ns());
        faults.retain(|(_, _, until_ns)| *until_ns > now_ns);
        faults.push((fault, host, now_ns + lasts_ms * 1_000_000));
    }

    /// Ends all faults. Requests that were delayed stay so.
    pub fn heal(&self) {
        lock(&self.faults).clear();
    }
}

struct Connection {
    store: Arc<SimStore>,
    host: HostId,
    key_file: Option<PathBuf>,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the store of host {}", self.host.0)
    }
}

impl Connection {
    /// The end of a fault that affects this host now.
    fn until_ns(&self, fault: StoreFault) -> Option<u64> {
        let faults = lock(&self.store.faults);
        let ours = faults.iter().filter(|(kind, host, _)| *kind == fault && host.is_none_or(|host| host == self.host));
        ours.map(|(_, _, until_ns)| *until_ns).max().filter(|until_ns| *until_ns > self.store.core.now_ns())
    }

    fn has(&self, fault: StoreFault) -> bool {
        self.until_ns(fault).is_some()
    }

    fn request<T: Send + 'static>(
        &self,
        execute: impl FnOnce(&mut Objects) -> io::Result<T> + Send + 'static,
    ) -> BackendFuture<'static, T> {
        let (store, mut rng) = (self.store.clone(), lock(&self.store.rng));
        let latency_max = if self.has(StoreFault::Slow) { SLOW_NS } else { LATENCY_NS.1 };
        let sent_ns = self.until_ns(StoreFault::Stalled).unwrap_or(store.core.now_ns());
        let mut executes_ns = sent_ns + rng.between(LATENCY_NS.0, latency_max);
        let answers_ns = executes_ns + rng.between(LATENCY_NS.0, latency_max);
        let (answer, answered) = oneshot::channel();
        let (mut answer, is_absent) = (Some(answer), self.has(StoreFault::Absent));
        if is_absent || self.has(StoreFault::LostAnswers) && rng.chance(500_000) {
            let error = if is_absent { ErrorKind::ConnectionRefused } else { ErrorKind::ConnectionReset };
            let answer = answer.take();
            store.core.at(answers_ns, move || drop(answer.map(|answer| answer.send(Err(error.into())))));
            executes_ns += if rng.chance(500_000) { rng.below(SLOW_NS) } else { 0 };
        }
        if !is_absent {
            self.store.core.at(executes_ns, move || {
                let result = execute(&mut lock(&store.objects));
                store.core.at(answers_ns, move || drop(answer.map(|answer| answer.send(result))));
            });
        }
        Box::pin(async move { answered.await.unwrap_or_else(|_| Err(ErrorKind::ConnectionAborted.into())) })
    }
}

impl Backend for Connection {
    fn key_file(&self) -> Option<&Path> {
        self.key_file.as_deref()
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes, mode: PutMode) -> BackendFuture<'a, ()> {
        let (key, is_full) = (key.to_owned(), self.has(StoreFault::Full));
        self.request(move |objects| {
            if is_full {
                return Err(ErrorKind::StorageFull.into());
            }
            if mode == PutMode::Create && objects.contains_key(&key) {
                return Err(ErrorKind::AlreadyExists.into());
            }
            objects.insert(key, bytes);
            Ok(())
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BackendFuture<'a, Bytes> {
        let draw = lock(&self.store.rng).draw() as usize;
        let (key, corrupts) = (key.to_owned(), self.has(StoreFault::CorruptReads) && draw.is_multiple_of(2));
        self.request(move |objects| {
            let object = objects.get(&key).ok_or(ErrorKind::NotFound)?;
            let clamp = |at: u64| at.min(object.len() as u64) as usize;
            let bytes = range.map_or(object.clone(), |range| object.slice(clamp(range.start)..clamp(range.end)));
            if !corrupts || bytes.is_empty() {
                return Ok(bytes);
            }
            let (mut damaged, bit) = (bytes.to_vec(), draw / 2 % (bytes.len() * 8));
            damaged[bit / 8] ^= 1 << (bit % 8);
            Ok(damaged.into())
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BackendFuture<'a, Vec<String>> {
        let start = format!("{folder}/");
        self.request(move |objects| {
            let keys = objects.range(start.clone()..).map(|(key, _)| key);
            let mut keys: Vec<_> = keys.take_while(|key| key.starts_with(&start)).cloned().collect();
            // Callers may not rely on the order.
            keys.reverse();
            Ok(keys)
        })
    }

    fn delete<'a>(&'a self, keys: Vec<String>) -> BackendFuture<'a, ()> {
        self.request(move |objects| {
            keys.iter().for_each(|key| drop(objects.remove(key)));
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::Depth;
    use crate::world::{World, node};

    /// Writes an object and reads it during a fault of 2 s: whether the write succeeded, took effect and was read back, and the time.
    fn attempt(seed: u64, fault: StoreFault, host: HostId) -> (bool, bool, bool, u64) {
        let world = World::new(seed, Depth::T1);
        let store = SimStore::new(world.core.clone(), Rng::new(seed, crate::rng::Purpose::Disk));
        store.inject(fault, Some(host), 2_000);
        let (backend, core, (done, mut outcome)) = (store.backend(node(1)), world.core.clone(), oneshot::channel());
        world.spawn("client", async move {
            let is_written = backend.put("a/b", Bytes::from_static(b"x"), PutMode::Create).await.is_ok();
            let is_read = backend.get("a/b", None).await.is_ok_and(|bytes| bytes == b"x"[..]);
            _ = done.send((is_written, is_read, core.now_ns() / 1_000_000));
        });
        world.core.run(5_000_000_000, || false);
        let (is_written, is_read, ms) = outcome.try_recv().unwrap();
        (is_written, !lock(&store.objects).is_empty(), is_read, ms)
    }

    #[test]
    fn each_fault_does_what_it_says_to_its_host_only() {
        let some = |fault, is_it: fn((bool, bool, bool, u64)) -> bool| {
            assert!(matches!(attempt(1, fault, node(2)), (true, true, true, ..=12)), "{fault:?}");
            assert!((1..=16).any(|seed| is_it(attempt(seed, fault, node(1)))), "{fault:?}");
        };
        some(StoreFault::Slow, |outcome| matches!(outcome, (true, true, true, 500..)));
        some(StoreFault::Stalled, |outcome| matches!(outcome, (true, true, true, 2_000..)));
        some(StoreFault::Full, |outcome| matches!(outcome, (false, false, false, _)));
        some(StoreFault::Absent, |outcome| matches!(outcome, (false, false, false, _)));
        some(StoreFault::LostAnswers, |outcome| matches!(outcome, (false, true, _, _)));
        some(StoreFault::CorruptReads, |outcome| matches!(outcome, (true, true, false, _)));
    }
}
