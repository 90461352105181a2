//! The bounds on a sender's unacknowledged messages: room, congestion, shedding, and channels without an owner (C9).

use std::collections::BTreeMap;

use ringfleet_abi::{DeadLetters, DeadReason, Incarnation, LostReason, SetId, ShardId};

use super::Outbound;
use crate::limits::{EGRESS_RESERVE, GIVEN_UP_CHANNEL_MAX, OUTBOUND_PEER_MAX, UNDELIVERABLE_AFTER_MS};
use crate::now::{NS_PER_MS, Now};

/// Messages sampled to attribute a backlog to its sending sets.
const SAMPLES: usize = 127;

impl Outbound {
    /// Envelopes that the channel takes now: the least of what channel, peer and total have left.
    #[must_use]
    pub fn room(&self, shard: ShardId) -> usize {
        let total = self.config.total_max.saturating_sub(self.total);
        let Some(route) = self.routes.of(shard) else { return 0 };
        let channel = route.channel.checked_sub(1).map(|slot| &self.channels[slot as usize]);
        // A channel that is not open yet will lead to where its shard is.
        let peer = match channel {
            Some(channel) => channel.target.map(|target| target.peer),
            None => self.peers.find(Incarnation(route.incarnation)).filter(|_| route.resident),
        };
        let queued = peer.map_or(0, |peer| self.peers.of(peer).queued);
        let waiting = channel.map_or(0, |channel| self.trunks.waiting(channel));
        total.min(self.config.peer_max.saturating_sub(queued)).min(self.config.channel_max.saturating_sub(waiting))
    }

    /// How many envelopes may be taken from devices now: 0, or [`EGRESS_RESERVE`].
    #[inline]
    #[must_use]
    pub fn can_take_egress(&self, _now: Now) -> usize {
        if self.total >= self.egress_limit { 0 } else { EGRESS_RESERVE }
    }

    /// Messages in all channels.
    #[inline]
    pub fn queued(&self) -> usize {
        self.total
    }

    /// Egress stops while `limit` messages are kept. `pressured`: clients wait for this node.
    pub fn set_egress_limit(&mut self, limit: usize, pressured: bool) {
        (self.egress_limit, self.pressured) = (limit, pressured);
    }

    /// The messages that are not sent yet, by sending set; windows bound the sent ones. The sum is exact. Its split is sampled, which
    /// keeps the accounting off the message path.
    pub fn unsent_by_set(&self) -> BTreeMap<SetId, u64> {
        let in_trunks: usize = self.trunks.all.iter().map(|trunk| trunk.rows.len() - trunk.abandoned).sum();
        let channels = if in_trunks == self.total { &[] } else { &self.channels[..] };
        let channels = channels.iter().map(|channel| (&channel.unacked, channel.unexecuted()));
        let queues = channels.chain(self.trunks.all.iter().map(|trunk| (&trunk.rows, trunk.kept_sent())));
        let mut left: usize = queues.clone().map(|(queue, sent)| queue.len() - sent).sum();
        let stride = left.div_ceil(SAMPLES) | 1;
        let (mut sets, mut at) = (BTreeMap::new(), 0);
        for (queue, sent) in queues {
            at += sent;
            while let Some(envelope) = queue.get(at) {
                *sets.entry(SetId(envelope.from_set)).or_default() += stride.min(left) as u64;
                left = left.saturating_sub(stride);
                at += stride;
            }
            at -= queue.len();
        }
        sets
    }

    /// Drops up to a quarter of each channel's unsent messages: the newest that `set` sent. No peer knows their sequence numbers.
    pub fn shed(&mut self, set: SetId) -> Option<DeadLetters> {
        let has_unsent = |trunk: u32| self.trunks.all[trunk as usize].has_unsent();
        self.leave_all(&self.joined(|channel| channel.joined.is_some_and(|joined| has_unsent(joined.trunk))));
        let (mut sample, mut count) = (None, 0);
        for slot in 0..self.channels.len() as u32 {
            let channel = &mut self.channels[slot as usize];
            let (before, sent) = (channel.len(), channel.unexecuted());
            if before == sent {
                continue;
            }
            let queue = channel.unacked.flatten();
            let doomed = (sent..before).rev().filter(|&at| queue[at].from_set == set.0);
            let Some(first) = doomed.take((before - sent).div_ceil(4)).last() else { continue };
            let Some(first) = (sent..=first).rfind(|&at| !queue[at].is_continuation()) else { continue };
            sample = Some(queue[first]);
            let mut kept = first;
            for at in first..before {
                if queue[at].from_set != set.0 {
                    queue[kept] = queue[at];
                    kept += 1;
                }
            }
            queue.truncate(kept);
            channel.unacked.shrink();
            count += (before - kept) as u64;
            self.removed(slot, (before - kept) as u64);
        }
        sample.map(|sample| DeadLetters::of(&sample, DeadReason::Overloaded, count))
    }

    /// Whether some backlog is above half of its bound. Clients of the set that sent most of it wait then (C9).
    #[must_use]
    pub fn is_congested(&self) -> bool {
        self.half_full > 0
            || self.total * 2 > self.config.total_max
            || self.peers.iter().any(|peer| peer.queued * 2 > self.config.peer_max)
    }

    /// Whether so little waits that one more, for whichever shard, congests nothing.
    pub fn is_nearly_empty(&self) -> bool {
        self.total * 4 < self.config.channel_max
    }

    /// Gives up channels that have held clients up for too long and whose shard has no owner. Others wait for as long as it takes.
    pub fn relieve(&mut self, now: Now) {
        self.now = now;
        if !self.is_congested() && !self.pressured {
            self.congested_since = None;
            return;
        }
        let late = |since_ns: u64| now.mono_ns >= since_ns + UNDELIVERABLE_AFTER_MS * NS_PER_MS;
        if !late(*self.congested_since.get_or_insert(now.mono_ns)) {
            return;
        }
        self.congested_since = Some(now.mono_ns);
        for slot in 0..self.channels.len() as u32 {
            let channel = &self.channels[slot as usize];
            if channel.len() > self.given_up_max() && late(channel.waits_since_ns) && !self.has_owner(channel.shard) {
                self.give_up_channel(slot);
            }
        }
    }

    /// When [`Outbound::relieve`] has something to do, in monotonic ns; at once where it has to note that congestion began or ended.
    pub fn relief_due_ns(&self) -> Option<u64> {
        match (self.is_congested() || self.pressured, self.congested_since) {
            (false, None) => None,
            (true, Some(since)) => Some(since + UNDELIVERABLE_AFTER_MS * NS_PER_MS),
            _ => Some(self.now.mono_ns),
        }
    }

    /// Nothing could be sent until now: congestion counts from here.
    pub fn restart_relief(&mut self, now: Now) {
        self.congested_since = Some(now.mono_ns);
    }

    pub(super) fn give_up_channel(&mut self, slot: u32) {
        let channel = &mut self.channels[slot as usize];
        channel.given_up = true;
        let (before, end) = (channel.in_transit(), channel.end());
        self.break_channel(slot, LostReason::Undeliverable, end);
        self.transit_changed(slot, before);
    }

    /// Books `count` messages, already taken out of their channel, out of the bounds.
    pub(super) fn removed(&mut self, slot: u32, count: u64) {
        let count = count as usize;
        self.total -= count;
        if let Some(target) = self.channels[slot as usize].target {
            self.peers.of_mut(target.peer).queued -= count;
        }
        self.weigh(slot);
    }

    /// Notes whether a channel is above half of its bound.
    #[inline]
    pub(super) fn weigh(&mut self, slot: u32) {
        let config = &self.config;
        let channel = &mut self.channels[slot as usize];
        let half = channel.len() * 2 > config.channel_max;
        if half != channel.half_full {
            channel.half_full = half;
            self.half_full = if half { self.half_full + 1 } else { self.half_full - 1 };
        }
    }

    pub(super) fn is_undeliverable(&self, slot: u32) -> bool {
        let channel = &self.channels[slot as usize];
        channel.given_up && channel.len() >= self.given_up_max() && !self.has_owner(channel.shard)
    }

    /// Envelopes that a channel keeps after it was given up.
    fn given_up_max(&self) -> usize {
        (OUTBOUND_PEER_MAX / 2 / self.channels.len().max(1)).clamp(1, GIVEN_UP_CHANNEL_MAX)
    }

    /// Whether a live node has the shard, whether or not it takes messages now.
    fn has_owner(&self, shard: ShardId) -> bool {
        self.routes
            .of(shard)
            .is_some_and(|route| route.durable || self.peers.find(Incarnation(route.incarnation)).is_some())
    }
}
