//! A DNS cache that keeps the last good answer for as long as lookups fail.
//!
//! Each name has a background task, so a lookup outlives the dial that wanted it, and a resolver that hangs ties up one
//! lookup per name. A stale address is safe to dial because the peer's certificate is checked.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use ringfleet_env::{Env, Instant, TaskHandle};
use tokio::sync::{Notify, watch};

/// How often a prefetched name is looked up. Any name is also looked up when it is dialled.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest pause between two lookups of one name.
const LOOKUP_PAUSE: Duration = Duration::from_millis(100);
/// Long enough for the system resolver to try all its servers.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Cached names. At the limit the least recently dialled one is evicted.
const NAMES_MAX: usize = 2048;

/// What is known about a name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Resolution {
    /// The last good answer.
    pub addrs: Vec<SocketAddr>,
    /// Why the last lookup failed, if it did.
    pub error: Option<String>,
}

#[derive(Default)]
struct Name {
    resolution: watch::Sender<Resolution>,
    wanted: Notify,
    prefetched: AtomicBool,
}

struct Entry {
    name: Arc<Name>,
    used_at: Instant,
    _task: TaskHandle,
}

#[derive(Default)]
pub(crate) struct Resolver {
    entries: Mutex<BTreeMap<String, Entry>>,
    pub failures: Arc<AtomicU64>,
}

impl Resolver {
    /// Starts a lookup. The receiver holds the cached answer, and changes when a lookup ends.
    pub fn resolve(&self, env: &Env, host_port: &str) -> watch::Receiver<Resolution> {
        let name = self.name(env, host_port);
        let receiver = name.resolution.subscribe();
        name.wanted.notify_one();
        receiver
    }

    /// Replaces the set of names that are kept fresh.
    pub fn prefetch(&self, env: &Env, names: &BTreeSet<&str>) {
        for (_, entry) in self.entries().iter().filter(|(name, _)| !names.contains(name.as_str())) {
            entry.name.prefetched.store(false, Ordering::Relaxed);
        }
        for host_port in names {
            let name = self.name(env, host_port);
            if !name.prefetched.swap(true, Ordering::Relaxed) {
                name.wanted.notify_one();
            }
        }
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn name(&self, env: &Env, host_port: &str) -> Arc<Name> {
        let mut entries = self.entries();
        if let Some(entry) = entries.get_mut(host_port) {
            entry.used_at = env.now();
            return entry.name.clone();
        }
        let worth = |entry: &Entry| (entry.name.prefetched.load(Ordering::Relaxed), entry.used_at);
        if entries.len() >= NAMES_MAX
            && let Some(oldest) = entries.iter().min_by_key(|(_, entry)| worth(entry)).map(|(name, _)| name.clone())
        {
            entries.remove(&oldest);
        }
        let name = Arc::new(Name::default());
        let task =
            env.spawn("resolve", refresh(env.clone(), host_port.to_owned(), name.clone(), self.failures.clone()));
        entries.insert(
            host_port.to_owned(),
            Entry { name: name.clone(), used_at: env.now(), _task: task.abort_on_drop() },
        );
        name
    }
}

async fn refresh(env: Env, host_port: String, name: Arc<Name>, failures: Arc<AtomicU64>) {
    loop {
        if name.prefetched.load(Ordering::Relaxed) {
            let _ = env.timeout(REFRESH_INTERVAL, name.wanted.notified()).await;
        } else {
            name.wanted.notified().await;
        }
        let found = match env.timeout(LOOKUP_TIMEOUT, env.resolve(&host_port)).await {
            Ok(found) => found.map_err(|error| error.to_string()),
            Err(_) => Err(format!("no answer within {LOOKUP_TIMEOUT:?}")),
        };
        name.resolution.send_modify(|known| match found {
            Ok(addrs) => *known = Resolution { addrs, error: None },
            Err(error) => {
                failures.fetch_add(1, Ordering::Relaxed);
                if known.error.is_none() && !known.addrs.is_empty() {
                    tracing::warn!(name = host_port, error, "DNS lookup failed; using the last known addresses");
                }
                known.error = Some(error);
            }
        });
        env.sleep(LOOKUP_PAUSE).await;
    }
}
