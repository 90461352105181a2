//! The memory that the shards of a CPU device may take (C9). The operating system would hand out more than it has.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Shared by the workers of a device. Accesses are relaxed: these numbers publish nothing.
#[derive(Debug)]
pub(crate) struct Quota {
    limit: AtomicU64,
    used: AtomicU64,
}

impl Default for Quota {
    fn default() -> Self {
        Self { limit: AtomicU64::new(u64::MAX), used: AtomicU64::new(0) }
    }
}

impl Quota {
    pub(crate) fn set_limit(&self, bytes: u64) {
        self.limit.store(bytes, Ordering::Relaxed);
    }
}

/// One worker's use of a quota.
#[derive(Debug, Default)]
pub(crate) struct Account {
    quota: Arc<Quota>,
    used: AtomicU64,
}

impl Account {
    pub(crate) fn new(quota: Arc<Quota>) -> Arc<Self> {
        Arc::new(Self { quota, used: AtomicU64::new(0) })
    }

    pub(crate) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }
}

/// The bytes of one shard. Dropping it gives them back.
#[derive(Debug, Default)]
pub(crate) struct Charge {
    account: Arc<Account>,
    bytes: u64,
}

impl Charge {
    pub(crate) fn new(account: &Arc<Account>) -> Self {
        Self { account: account.clone(), bytes: 0 }
    }

    /// An empty charge on the same account.
    pub(crate) fn sibling(&self) -> Self {
        Self::new(&self.account)
    }

    /// Makes it at least `bytes`, if the quota has room.
    pub(crate) fn raise(&mut self, bytes: u64) -> bool {
        let (more, Quota { limit, used }) = (bytes.saturating_sub(self.bytes), &*self.account.quota);
        if more == 0 {
            return true;
        }
        if used.load(Ordering::Relaxed).saturating_add(more) > limit.load(Ordering::Relaxed) {
            return false;
        }
        // Workers that do this at the same moment may pass the limit together.
        self.set(bytes);
        true
    }

    /// Makes it `bytes`, whatever the limit.
    pub(crate) fn set(&mut self, bytes: u64) {
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        self.account.used.fetch_add(change, Ordering::Relaxed);
        self.account.quota.used.fetch_add(change, Ordering::Relaxed);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
