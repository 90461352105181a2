//! Messages whose sender migrates leave the source's channels and enter the target's (C3, C8).

use std::collections::VecDeque;

use ringfleet_abi::{Envelope, ShardId};

use super::{EnqueueError, Mark, Outbound};
use crate::peer::Source;

impl Outbound {
    /// Moves the messages that `select` picks, and that were provably not executed, from the marked channel to the front of `into`.
    /// Returns the mark of the last selected message that may still be executed: call again until there is none. A later call can
    /// only find earlier messages, so `into` stays in order.
    pub fn recall(
        &mut self,
        mark: Mark,
        select: impl Fn(&Envelope) -> bool,
        into: &mut VecDeque<Envelope>,
    ) -> Option<Mark> {
        let slot = self.slot_of(&mark)?;
        // A trunk sends without delay, and a receiver that pushes back makes the channel leave.
        if self.channels[slot as usize].joined.is_some() && !self.is_renumbered(&mark) {
            return self.is_waiting(&mark).then_some(mark);
        }
        self.leave(slot);
        let channel = &mut self.channels[slot as usize];
        if channel.generation == mark.generation && channel.seq_of(&mark) <= channel.maybe_through {
            return (channel.base <= channel.seq_of(&mark)).then_some(mark);
        }
        let sent = channel.unexecuted();
        let queue = channel.unacked.flatten();
        let mut unexecuted = queue.split_off(sent);
        let last = queue.iter().rposition(&select);
        let before = into.len();
        unexecuted.iter().rev().filter(|envelope| select(envelope)).for_each(|envelope| into.push_front(*envelope));
        unexecuted.retain(|envelope| !select(envelope));
        queue.append(&mut unexecuted);
        let last = last.map(|at| channel.mark(channel.base + at as u64));
        self.removed(slot, (into.len() - before) as u64);
        last
    }

    /// Puts messages ahead of all that a shard of this node has not accepted. `next` gives the sequence that its filter of a generation
    /// takes next. Returns false, and takes nothing, if the channel leads to another node.
    pub fn put_first(&mut self, shard: ShardId, messages: &[Envelope], next: impl FnOnce(u32) -> Option<u64>) -> bool {
        let Ok(slot) = self.channel_of(shard) else { return false };
        let channel = &mut self.channels[slot as usize];
        if channel.target.is_some_and(|target| Source::Node(self.peers.of(target.peer).incarnation) != self.source) {
            return false;
        }
        let (in_transit, len) = (channel.in_transit(), channel.len());
        // The receiver's refusal may still be on its way.
        channel.refused(channel.attempt, next(channel.generation).unwrap_or(1), true);
        let at = channel.unexecuted();
        let queue = channel.unacked.flatten();
        let mut later = queue.split_off(at);
        queue.extend(messages);
        queue.append(&mut later);
        channel.inserted += messages.len() as u64;
        self.transit_changed(slot, in_transit);
        self.appended(slot, len);
        true
    }

    /// Appends a recalled message. It passed the limits once and cannot be refused again.
    pub fn requeue(&mut self, shard: ShardId, envelope: &Envelope) -> Result<(), EnqueueError> {
        let slot = self.channel_of(shard)?;
        self.push(slot, envelope);
        Ok(())
    }
}
