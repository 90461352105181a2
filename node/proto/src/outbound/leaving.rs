//! Finds the queued messages of a shard that is being released, and reports them lost if the wait for them ends (C3).

use ringfleet_abi::{Envelope, LostReason, ShardId};

use super::Outbound;
use super::channel::Channel;

/// The last message of a sender in one channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    pub(super) shard: ShardId,
    pub(super) generation: u32,
    seq: u64,
    /// That of the channel when the mark was made.
    inserted: u64,
}

impl Channel {
    pub(super) fn mark(&self, seq: u64) -> Mark {
        Mark { shard: self.shard, generation: self.generation, seq, inserted: self.inserted }
    }

    /// The highest sequence that the marked message may have now.
    pub(super) fn seq_of(&self, mark: &Mark) -> u64 {
        mark.seq + self.inserted.saturating_sub(mark.inserted)
    }
}

impl Mark {
    /// The shard for which the message is.
    pub fn shard(&self) -> ShardId {
        self.shard
    }
}

impl Outbound {
    /// Finds the last message of each sender in each channel. `sender` gives the numbers, below `senders`, of those that are looked for.
    pub fn last_of_each(
        &self,
        senders: usize,
        sender: impl Fn(&Envelope) -> Option<usize>,
        mut found: impl FnMut(usize, Mark),
    ) {
        // The last position of each sender in the current channel, and the senders that have one.
        let (mut last, mut seen) = (vec![None; senders], Vec::new());
        let in_trunks = self.last_rows(&sender);
        for channel in self.channels.iter().filter(|channel| !channel.free) {
            for (envelope, seq) in channel.unacked.iter().zip(channel.base..) {
                seen.extend(sender(&envelope).filter(|&sender| last[sender].replace(seq).is_none()));
            }
            for (&(_, sender), &seq) in in_trunks.range((channel.shard, 0)..(channel.shard, senders)) {
                seen.extend(last[sender].replace(seq).is_none().then_some(sender));
            }
            for sender in seen.drain(..) {
                let seq = last[sender].take().unwrap_or_default();
                found(sender, channel.mark(seq));
            }
        }
    }

    /// The last message of a channel that waits to be sent or acknowledged.
    #[must_use]
    pub fn last_of(&self, shard: ShardId) -> Option<Mark> {
        let channel = self.waiting_channel(shard)?;
        Some(channel.mark(self.trunks.end(channel)))
    }

    /// Since when a channel has waited for something of it to be handled, in monotonic ns; `None` if it waits for nothing.
    #[must_use]
    pub fn waits_since_ns(&self, shard: ShardId) -> Option<u64> {
        self.waiting_channel(shard).map(|channel| channel.waits_since_ns)
    }

    fn waiting_channel(&self, shard: ShardId) -> Option<&Channel> {
        self.channel(shard).filter(|channel| self.trunks.waiting(channel) > 0)
    }

    pub(super) fn slot_of(&self, mark: &Mark) -> Option<u32> {
        self.routes.of(mark.shard).and_then(|route| route.channel.checked_sub(1))
    }

    /// Whether what a mark names may wait under another number now.
    #[must_use]
    pub fn is_renumbered(&self, mark: &Mark) -> bool {
        self.slot_of(mark).is_some_and(|slot| self.channels[slot as usize].generation != mark.generation)
    }

    /// Whether what a mark names waits to be sent or acknowledged.
    #[must_use]
    pub fn is_waiting(&self, mark: &Mark) -> bool {
        let Some(slot) = self.slot_of(mark) else { return false };
        let channel = &self.channels[slot as usize];
        // Shedding or a recall may have left the channel shorter than the mark.
        channel.generation == mark.generation
            && self.trunks.base(channel) <= channel.seq_of(mark).min(self.trunks.end(channel))
    }

    /// Whether somebody runs the shard for which the marked message is.
    #[must_use]
    pub fn is_open(&self, mark: &Mark) -> bool {
        self.slot_of(mark).is_some_and(|slot| self.channels[slot as usize].open)
    }

    /// Gives up what `of_it` selects of the marked channel, and what may have been executed of that channel: only a generation that
    /// ends tells the receiver that something is missing.
    pub fn lose(&mut self, mark: &Mark, reason: LostReason, of_it: impl Fn(&Envelope) -> bool) {
        let Some(slot) = self.slot_of(mark) else { return };
        self.leave(slot);
        let channel = &self.channels[slot as usize];
        let (before, through) = (channel.in_transit(), channel.maybe_through);
        self.break_channel(slot, reason, through);
        self.transit_changed(slot, before);
        let channel = &mut self.channels[slot as usize];
        let kept = channel.len();
        channel.unacked.flatten().retain(|envelope| !of_it(envelope));
        let lost = (kept - channel.len()) as u64;
        self.stats.lost[reason as usize] += lost;
        self.removed(slot, lost);
        self.list(slot);
    }
}
