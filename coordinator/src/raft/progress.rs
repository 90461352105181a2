//! Whether a follower keeps up with the leader, and whether it still has what it acknowledged (C1).
//!
//! A coordinator restored from a backup has forgotten records and votes. The leader notices when it rejects a record that it acknowledged
//! earlier in the same term. Sending the records again would hide the forgotten votes, so the follower is told to stop for good.

use super::group::Group;
use super::types::Vote;
use crate::store::{REPLACE, Write, seal};
use ringfleet_env::Instant;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// On the leader: the term and the highest index that each follower has acknowledged.
#[derive(Default)]
pub(super) struct Acknowledged(Mutex<BTreeMap<u64, (u64, u64)>>);

impl Acknowledged {
    pub(super) fn get(&self, follower: u64, vote: &Vote) -> Option<u64> {
        let (term, index) = *self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&follower)?;
        (term == vote.leader_id.term).then_some(index)
    }

    pub(super) fn raise(&self, follower: u64, vote: &Vote, index: u64) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = all.entry(follower).or_default();
        *known = (*known).max((vote.leader_id.term, index));
    }
}

/// On a follower: how it keeps up with the leader's commit index.
#[derive(Default)]
pub(super) struct CatchUp {
    /// A commit index that is not applied yet, and when it was heard.
    target: Option<(u64, Instant)>,
    /// Everything that was committed at this time is applied.
    current_at: Option<Instant>,
}

impl Group {
    /// Notes the commit index in a message from the leader.
    pub(super) fn hear_commit(&self, committed: u64) {
        let (applied, now) = (self.status().applied_index, self.env.now());
        let mut progress = self.catch_up.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, heard)) = progress.target.take_if(|(index, _)| *index <= applied) {
            progress.current_at = Some(heard);
        }
        if committed <= applied {
            progress.current_at = Some(now);
        } else {
            progress.target.get_or_insert((committed, now));
        }
    }

    /// Whether this coordinator has applied everything that was committed `lag` ago.
    #[must_use]
    pub fn is_caught_up(&self, lag: Duration) -> bool {
        let as_follower = self.catch_up.lock().unwrap_or_else(PoisonError::into_inner).current_at;
        let as_leader = Some(self.confirmed_at()).filter(|at| *at != Instant::ZERO);
        as_follower.max(as_leader).is_some_and(|at| self.env.now().saturating_since(at) <= lag)
    }

    /// Marks the data folder as unusable and stops taking part in the group. Returns the reason.
    pub(super) async fn stop_rolled_back(&self, index: u64) -> String {
        let reason = format!("it has lost log record {index} after acknowledging it (restored from a backup?)");
        if let Err(error) = self.writer.write(Write::RolledBack(seal(reason.as_bytes()))).await {
            tracing::warn!(%error, "the data folder cannot be marked as rolled back");
        }
        self.raft.runtime_config().elect(false);
        self.rolled_back.get_or_init(|| format!("the data folder is out of date: {reason}; {REPLACE}")).clone()
    }
}
