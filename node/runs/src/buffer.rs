//! Buffers that many runs share, and the count of the memory that they hold (C9).
//!
//! One waiting run keeps its whole buffer alive, so a stalled shard could hold far more memory than its messages are counted for. A
//! [`Meter`] tells the owner of the queues when to copy such runs out.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ringfleet_abi::limits::ENVELOPE_BYTES;

/// What watched buffers may hold beyond an envelope for each waiting message.
const SLACK_BYTES: usize = 8 << 20;

#[derive(Debug)]
struct Inner {
    bytes: Bytes,
    /// The sum that it is a part of.
    counted_in: OnceLock<Arc<AtomicUsize>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Some(sum) = self.counted_in.get() {
            sum.fetch_sub(self.bytes.len(), Ordering::Relaxed);
        }
    }
}

/// Immutable bytes. Clones share them.
#[derive(Clone, Debug)]
pub struct Buffer(Arc<Inner>);

impl Buffer {
    /// Takes the bytes without a copy.
    pub fn new(bytes: impl Into<Bytes>) -> Self {
        Self(Arc::new(Inner { bytes: bytes.into(), counted_in: OnceLock::new() }))
    }

    /// Its contents.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0.bytes
    }

    pub(crate) fn is_watched(&self) -> bool {
        self.0.counted_in.get().is_some()
    }
}

/// Counts the bytes of buffers until they are freed.
#[derive(Debug, Default)]
pub struct Meter {
    sum: Arc<AtomicUsize>,
    /// What the last compaction could not free, because other threads held it.
    floor: usize,
}

impl Meter {
    /// Counts this buffer, unless it is counted already.
    pub fn watch(&self, buffer: &Buffer) {
        if buffer.0.counted_in.set(self.sum.clone()).is_ok() {
            self.sum.fetch_add(buffer.bytes().len(), Ordering::Relaxed);
        }
    }

    /// The bytes of the watched buffers that are alive.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.sum.load(Ordering::Relaxed)
    }

    /// Whether the buffers hold much more than the waiting messages would as envelopes. The owner then copies its runs out, and
    /// calls [`Meter::compacted`].
    pub fn is_wasteful(&mut self, waiting: impl FnOnce() -> usize) -> bool {
        let bytes = self.bytes();
        self.floor = self.floor.min(bytes);
        bytes > self.floor + SLACK_BYTES && bytes > self.floor + SLACK_BYTES + waiting() * ENVELOPE_BYTES
    }

    /// Whether much is held by runs that the owner has passed on, and cannot copy out any more.
    #[must_use]
    pub fn is_held_elsewhere(&self) -> bool {
        self.floor > SLACK_BYTES
    }

    /// The owner has let go of all watched buffers.
    pub fn compacted(&mut self) {
        self.floor = self.bytes();
    }
}
