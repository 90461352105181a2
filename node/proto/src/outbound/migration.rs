//! Messages whose sender migrates leave the source's channels and enter the target's (C3, C8).

use std::collections::VecDeque;

use ringfleet_abi::{Envelope, ShardId};

use super::{EnqueueError, Mark, Outbound};

impl Outbound {
    /// Moves the messages that `select` picks, and that were provably not executed, from the marked channel to the front of `into`.
    /// Returns the mark of the last selected message that may still be executed: call again until there is none. A later call can
    /// only find earlier messages, so `into` stays in order.
    pub(crate) fn recall(
        &mut self,
        mark: Mark,
        select: impl Fn(&Envelope) -> bool,
        into: &mut VecDeque<Envelope>,
    ) -> Option<Mark> {
        let slot = self.slot_of(&mark)?;
        let channel = &mut self.channels[slot as usize];
        if channel.generation == mark.generation && mark.seq <= channel.maybe_through {
            return (channel.base <= mark.seq).then_some(mark);
        }
        let sent = channel.unexecuted();
        let queue = channel.unacked.flatten();
        let mut unexecuted = queue.split_off(sent);
        let last = queue.iter().rposition(&select);
        let last = last.map(|at| Mark { generation: channel.generation, seq: channel.base + at as u64, ..mark });
        let before = into.len();
        unexecuted.iter().rev().filter(|envelope| select(envelope)).for_each(|envelope| into.push_front(*envelope));
        unexecuted.retain(|envelope| !select(envelope));
        queue.append(&mut unexecuted);
        self.removed(slot, (into.len() - before) as u64);
        last
    }

    /// Appends a recalled message. It passed the limits once and cannot be refused again.
    pub(crate) fn requeue(&mut self, shard: ShardId, envelope: &Envelope) -> Result<(), EnqueueError> {
        let slot = self.channel_of(shard)?;
        self.push(slot, envelope);
        Ok(())
    }
}
