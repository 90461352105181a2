//! How long pending shards wait while nodes join (C10).
//!
//! ```text
//!   Join: shards are pending, nodes that were here are missing --> they wait --Join--> they wait on
//!                                                                    |--Join of the last one missing--> placed
//!                                                                    '--PlacePending, by the leader---> placed
//! ```
//! No shard leaves its worker unasked. So the first node that is back after a restart of the whole cluster would have all of them for good. That
//! shards wait is part of the state; when it has been long enough is for the leader to say, whose memory [`Gathering`] is. A new leader counts anew.
//!
//! Time is an argument, in nanoseconds of one monotonic clock; nothing of [`Gathering`] is stored or sent.

use super::{Context, Placement};
use crate::outcome::Outcome;
use ringfleet_control::ShardState;

/// Nobody has joined for so long: who is missing does not come soon. Several tries to join fit in.
const QUIET_NS: u64 = 500_000_000;
/// Shards wait for so long at most, however many nodes join: half of what C10 leaves.
const WAIT_NS_MAX: u64 = 1_000_000_000;

/// The leader's memory of joins for which shards wait.
#[derive(Debug, Default)]
pub struct Gathering {
    joins: Option<Joins>,
}

#[derive(Debug)]
struct Joins {
    first_ns: u64,
    last_ns: u64,
    last_index: u64,
}

impl Gathering {
    /// Whether the wait has been long enough; `last_index` is [`ClusterState::gathering`](crate::ClusterState::gathering).
    pub fn is_over(&mut self, now_ns: u64, last_index: Option<u64>) -> bool {
        let Some(last_index) = last_index else {
            self.joins = None;
            return false;
        };
        let joins = self.joins.get_or_insert(Joins { first_ns: now_ns, last_ns: now_ns, last_index });
        if joins.last_index != last_index {
            (joins.last_ns, joins.last_index) = (now_ns, last_index);
        }
        now_ns - joins.last_ns >= QUIET_NS || now_ns - joins.first_ns >= WAIT_NS_MAX
    }
}

impl Placement {
    /// The last join, while pending shards wait for more of them.
    pub(crate) const fn gathering(&self) -> Option<u64> {
        self.gathering
    }

    /// A node has joined: from now on pending shards wait, or no longer.
    pub(crate) fn gather(&mut self, cx: &mut Context<'_>) {
        let is_missing = self.members.all().any(|member| !member.is_alive());
        let is_pending = || self.shards.all().any(|(_, record)| record.state == ShardState::Pending);
        self.gathering = (is_missing && is_pending()).then_some(cx.index);
        self.place_pending(cx);
    }

    /// Who is missing is waited for no longer.
    pub(crate) fn end_gathering(&mut self, cx: &mut Context<'_>) -> Outcome {
        self.gathering = None;
        self.place_pending(cx);
        Outcome::Done
    }
}
