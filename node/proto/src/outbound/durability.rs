//! Channels to durable sets: frozen and recorded for a cut, purged by a rollback (C5).

use std::collections::BTreeSet;

use ringfleet_abi::{LostReason, SetId, ShardId};
use ringfleet_runs::Queue;

use super::Outbound;
use super::channel::{Channel, Gate};
use crate::durable::ChannelCut;

impl Outbound {
    /// Whether this client's messages to the shard are acknowledged only once they are durable.
    #[doc(hidden)]
    #[must_use]
    pub fn is_journaled(&self, shard: ShardId) -> bool {
        self.routes.of(shard).is_some_and(|route| route.journaled)
    }

    /// Sends nothing to these sets. Channels to all others resume without a backoff.
    pub fn freeze(&mut self, sets: Vec<SetId>) {
        if sets == self.frozen {
            return;
        }
        self.take_out(&self.joined(|channel| sets.contains(&channel.shard.set)));
        let before = std::mem::replace(&mut self.frozen, sets);
        for slot in 0..self.channels.len() as u32 {
            let channel = &mut self.channels[slot as usize];
            if !channel.free && before.contains(&channel.shard.set) != self.frozen.contains(&channel.shard.set) {
                if matches!(channel.gate, Gate::BackOff { .. }) {
                    (channel.gate, channel.backoff_ms) = (Gate::Open, 0);
                }
                self.bind(slot);
            }
        }
    }

    /// A copy of all messages to these sets that are not acknowledged as handled.
    pub fn unacknowledged(&self, sets: &[u16]) -> Vec<(ChannelCut, Queue)> {
        let is_in_trunk = |channel: &Channel| sets.contains(&channel.shard.set.0);
        assert!(
            self.joined(is_in_trunk).is_empty(),
            "C5: the channels of a cut are frozen, and so have left their trunks"
        );
        let channels = self.channels.iter().filter(|channel| channel.len() > 0 && sets.contains(&channel.shard.set.0));
        channels
            .map(|channel| {
                let (shard, generation, first_seq) = (channel.shard, channel.generation, channel.base);
                (ChannelCut { shard, generation, first_seq, envelopes: Vec::new() }, channel.unacked.clone())
            })
            .collect()
    }

    /// The sending and the durable receiving set of each message that a broken channel has lost since the last call.
    pub fn take_durable_losses(&mut self) -> BTreeSet<(u16, SetId)> {
        std::mem::take(&mut self.durable_losses)
    }

    /// Forgets the losses of messages to these sets, because a rollback makes up for them.
    pub fn forget_losses_to(&mut self, sets: &[u16]) {
        self.durable_losses.retain(|(_, to)| !sets.contains(&to.0));
    }

    /// Reports the unsent messages between these sets lost. The sent ones go when the receiver's new epoch breaks the channel.
    pub fn drop_between(&mut self, sets: &[u16]) {
        self.leave_all(&self.joined(|channel| sets.contains(&channel.shard.set.0)));
        for slot in 0..self.channels.len() as u32 {
            let channel = &mut self.channels[slot as usize];
            if channel.len() == 0 || !sets.contains(&channel.shard.set.0) {
                continue;
            }
            let (before, mut sent) = (channel.len(), 0..channel.unexecuted());
            channel.unacked.flatten().retain(|envelope| sent.next().is_some() || !sets.contains(&envelope.from_set));
            channel.unacked.shrink();
            let lost = (before - channel.len()) as u64;
            self.stats.lost[LostReason::ShardRestarted as usize] += lost;
            self.removed(slot, lost);
        }
    }
}
