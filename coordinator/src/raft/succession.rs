//! Replaces a silent leader as soon as its lease allows (C10).
//!
//! openraft waits for the leader's lease and then for a whole election timeout. Shortening both would also shorten the time for a
//! vote and a heartbeat, which slow disks and long round trips need. So the first election is triggered here, and retries are left to openraft.

use super::group::Group;
use crate::config::Timing;
use ringfleet_env::{BoxFuture, Instant};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Added to the lease, because the other followers may have heard the leader slightly later.
const MARGIN_MS: u64 = 10;

impl Group {
    /// Stands for election once after each silence of the leader. Runs until the Raft group stops.
    pub(crate) fn succeed_silent_leader(self: Arc<Self>, timing: Timing) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (lease, mut leadership) = (Duration::from_millis(timing.election_ms_max), self.watch_leadership());
            let mut tried_after_ns = 0;
            while leadership.wait_for(|now| !now.leads && now.leader.is_some()).await.is_ok() {
                let heard_ns = self.heard_ns.load(Ordering::Relaxed);
                let jitter_ms = MARGIN_MS + self.env.random_below(timing.election_ms_max - timing.election_ms_min);
                let due = Instant::from_ns(heard_ns) + lease + Duration::from_millis(jitter_ms);
                if heard_ns == tried_after_ns {
                    // This silence has had its attempt, or no leader was heard yet.
                    self.env.sleep(lease / 2).await;
                    continue;
                }
                self.env.sleep_until(due).await;
                tried_after_ns = heard_ns;
                let is_silent = self.heard_ns.load(Ordering::Relaxed) == heard_ns;
                // Standing now would disturb a candidate whose votes are still being written.
                let has_candidate = self.asked_for_vote_ns.load(Ordering::Relaxed) > heard_ns;
                // After a pause of this process, the leader's messages may be waiting unread.
                let was_paused = self.env.now() > due + lease / 10;
                if is_silent && !has_candidate && !was_paused && self.raft.trigger().elect(true).await.is_err() {
                    return;
                }
            }
        })
    }
}
