//! The [records](ringfleet_abi::span) of a node's invocations: for traces, for watched actors and for provenance. See `docs/internals/devices.md`.
//!
//! ```text
//!   devices --statuses--> Collector --> recent (traced), watches, backlog (provenance) --> store
//!                                            ^-- clients' calls
//! ```

mod backlog;
mod calls;
mod collector;
mod describe;
mod recent;
mod watches;
mod writer;

use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringfleet_env::Env;
use tokio::sync::watch;

use self::backlog::Backlog;
pub(crate) use self::calls::SpanCalls;
pub(crate) use self::collector::Collector;
use self::recent::Recent;
use self::watches::Watches;

/// A reply ends with the record that brings it to this size.
const REPLY_BYTES: usize = 1 << 20;

/// What spans show to operators. The totals count since the process began.
#[derive(Clone, Copy, Debug, Default)]
pub struct SpanStats {
    pub(crate) traced: u64,
    pub(crate) kept: u64,
    /// In a device, and in the backlog of provenance.
    pub(crate) lost: [u64; 2],
    pub(crate) buffered_bytes: u64,
    pub(crate) watches: u64,
    pub(crate) backlog_bytes: u64,
    pub(crate) written_bytes: u64,
    pub(crate) write_errors: u64,
}

#[derive(Debug)]
struct State {
    recent: Recent,
    watches: Watches,
    backlog: Backlog,
    stats: SpanStats,
}

/// What a node holds, over all its incarnations.
#[derive(Debug)]
pub(crate) struct Spans {
    state: Mutex<State>,
    /// Whether the collector has to look at watches and backlog again.
    is_stale: AtomicBool,
    /// The number of the newest segment of provenance, and of the last one that is stored with all before it.
    opened: watch::Sender<u64>,
    stored: watch::Sender<u64>,
}

impl Spans {
    pub(crate) fn new(env: &Env) -> Self {
        let (watches, backlog, stats) = Default::default();
        let state = Mutex::new(State { recent: Recent::new(env.wall_ms()), watches, backlog, stats });
        Self { state, is_stale: AtomicBool::new(false), opened: watch::Sender::new(0), stored: watch::Sender::new(0) }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn stats(&self) -> SpanStats {
        let State { recent, watches, backlog, stats } = &*self.lock();
        let (buffered_bytes, backlog_bytes) = (recent.bytes() as u64, backlog.bytes() as u64);
        SpanStats { buffered_bytes, backlog_bytes, watches: watches.actors().count() as u64, ..*stats }
    }

    /// Completes once the provenance that the node has now is in the store.
    pub(crate) async fn flush(&self) {
        let opened = *self.opened.borrow();
        self.until_stored(opened).await;
    }

    /// The same for the sets of one recovery group.
    pub(crate) async fn flush_group(&self, group: &str) {
        let opened = self.lock().backlog.newest_of(group);
        self.until_stored(opened).await;
    }

    async fn until_stored(&self, segment: u64) {
        // The sender is in `self`, so the wait cannot fail.
        let _ = self.stored.subscribe().wait_for(|stored| *stored >= segment).await;
    }
}
