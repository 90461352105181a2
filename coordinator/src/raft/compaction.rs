//! Bounds the log by its bytes as well as by its records (C9).
//!
//! openraft counts only records, but a node's join carries its actor types and can be a thousand times as long as other records.
//! So the state machine asks for a snapshot once it has applied enough bytes, and all purges are made here.

use super::log::LogViewer;
use super::machine::Machine;
use super::types::Types;
use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver;
use std::sync::Arc;
use tokio::sync::Notify;

/// Bytes of records between two snapshots of a small state.
const LOG_BYTES: usize = 2 << 20;
/// A larger state gets a log of this many times its snapshot, so that snapshots stay a small part of the work.
const EXPANSION: usize = 4;
/// Of the records between two snapshots this part is kept behind one, for followers that are a little late.
pub(super) const LOG_KEPT_PART: u64 = 4;

/// Whether so many bytes of records, behind a snapshot of this size, call for the next.
pub(super) fn is_due(applied_bytes: usize, snapshot_bytes: usize) -> bool {
    applied_bytes > LOG_BYTES.max(EXPANSION * snapshot_bytes)
}

/// Starts a snapshot whenever one is `due`, and purges the log after each. Runs until the group stops.
pub(super) async fn compact(raft: Raft<Types, Machine>, log: LogViewer, due: Arc<Notify>, snapshot_every: u64) {
    let (mut metrics, mut purged_for) = (raft.metrics(), None);
    loop {
        let snapshot = metrics.borrow_watched().snapshot.map(|id| id.index);
        if let Some(snapshot) = snapshot.filter(|_| snapshot != purged_for) {
            purged_for = Some(snapshot);
            let (records, bytes) = (snapshot_every / LOG_KEPT_PART, LOG_BYTES / LOG_KEPT_PART as usize);
            if let Some(surplus) = log.last_surplus(snapshot, records, bytes)
                && raft.trigger().purge_log(surplus).await.is_err()
            {
                return;
            }
        }
        let is_running = tokio::select! {
            biased;
            () = due.notified() => raft.trigger().snapshot().await.is_ok(),
            changed = metrics.changed() => changed.is_ok(),
        };
        if !is_running {
            return;
        }
    }
}
