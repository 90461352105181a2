//! Appending many messages to their channels, with the bookkeeping done once per channel.

use ringfleet_abi::{Envelope, ShardId};

use super::Outbound;

/// Appends slots. The bounds and the lists of ready channels are updated when it is dropped.
#[derive(Debug)]
pub struct Appender<'a>(&'a mut Outbound);

impl Outbound {
    /// Begins a batch. It checks no bound: its caller's window or [`Outbound::can_take_egress`] limits it.
    pub fn appender(&mut self) -> Appender<'_> {
        Appender(self)
    }
}

impl Appender<'_> {
    /// [`Outbound::left`].
    #[inline]
    #[must_use]
    pub fn left(&self, shard: ShardId) -> u64 {
        self.0.left(shard)
    }

    /// Appends a message and returns its position in the channel. `admits` is asked before the batch's first message to the shard.
    ///
    /// Returns `None` and takes nothing if the shard is not admitted, has no channel yet, was given up as undeliverable, or must leave a trunk.
    #[inline]
    pub fn append(&mut self, shard: ShardId, envelope: &Envelope, admits: impl FnOnce() -> bool) -> Option<usize> {
        let Outbound { routes, channels, unbooked, .. } = &mut *self.0;
        let slot = routes.of(shard)?.channel.checked_sub(1)?;
        let channel = &mut channels[slot as usize];
        if let Some(joined) = channel.joined {
            return joined.takes(envelope).then(|| self.0.push_to_trunk(joined.trunk, shard, envelope));
        }
        let position = channel.len();
        if !channel.is_unbooked {
            if channel.given_up || !admits() {
                return None;
            }
            channel.is_unbooked = true;
            unbooked.push((slot, position));
        }
        channel.unacked.push(envelope);
        Some(position)
    }
}

impl Drop for Appender<'_> {
    fn drop(&mut self) {
        for at in 0..self.0.unbooked.len() {
            let (slot, before) = self.0.unbooked[at];
            self.0.channels[slot as usize].is_unbooked = false;
            self.0.appended(slot, before);
        }
        self.0.unbooked.clear();
    }
}
