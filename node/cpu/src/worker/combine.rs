//! Combiners: merging what a worker's actors send to the same actor within one batch (C3, C6, C7, C9).
//!
//! A message that may merge is buffered until the batch ends, so nothing is buffered when a worker publishes, takes a control command or
//! sleeps. Any other message from the same set to the same actor flushes it first, and a broadcast flushes all, so each sender's order holds.
//! A buffered message is charged to the spill, where it may end up.
//!
//! When a shard migrates, the agent finds what it sent by the sender's key, and a merged message has only one. So messages that may reach the
//! agent merge only within their sender's shard.

use ringfleet_abi::hash::mix64;
use ringfleet_abi::{Combiner, Envelope};

use super::Outbox;
use crate::sets::{LANE_HOLD, SetTable};

/// Buckets of the table, and the most messages that it buffers. A collision flushes the older message.
const BUCKETS: usize = 4096;

/// The buffered messages.
#[derive(Debug, Default)]
pub(super) struct CombineBuffer {
    messages: Vec<Envelope>,
    /// One for each message.
    entries: Vec<Entry>,
    /// By bucket, a position in `entries`. It is never cleared: it is valid if the entry there has this bucket.
    positions: Vec<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    bucket: u16,
    /// See [`Outbox::scope_of`].
    scope: u16,
    /// [`Combiner::NONE`] once the message is flushed.
    combiner: Combiner,
}

impl CombineBuffer {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    #[inline]
    fn find(&self, bucket: u16) -> Option<usize> {
        let at = usize::from(*self.positions.get(usize::from(bucket))?);
        (self.entries.get(at)?.bucket == bucket).then_some(at)
    }

    #[inline]
    fn push(&mut self, entry: Entry, envelope: &Envelope) {
        if self.positions.is_empty() {
            self.positions = vec![0; BUCKETS];
        }
        self.positions[usize::from(entry.bucket)] = self.entries.len() as u16;
        self.entries.push(entry);
        self.messages.push(*envelope);
    }
}

#[inline]
fn bucket_of(envelope: &Envelope, scope: u16) -> u16 {
    let sets = u64::from(envelope.to_set) << 48 | u64::from(envelope.from_set) << 32;
    (mix64(envelope.to_key ^ sets ^ u64::from(scope).wrapping_mul(0x9E37_79B9_7F4A_7C15)) % BUCKETS as u64) as u16
}

impl Outbox {
    /// Only senders with the same scope merge: their shard on the way to the agent, else 0.
    #[inline]
    fn scope_of(&self, sets: &SetTable, envelope: &Envelope) -> u16 {
        let locate = |set, key| sets.get(set).and_then(|entry| Some((entry, entry.map.shard_of(key)?.0)));
        match locate(envelope.to_set, envelope.to_key).map(|(entry, shard)| entry.routes[usize::from(shard)]) {
            Some(lane) if lane == self.egress || lane == LANE_HOLD => {
                locate(envelope.from_set, envelope.from_key).map_or(0, |(_, shard)| shard)
            }
            _ => 0,
        }
    }

    /// Merges or buffers a message that has a combiner. Sends any other behind what is buffered for its target.
    #[inline]
    pub(super) fn combine(&mut self, sets: &SetTable, envelope: &Envelope, combiner: Combiner) {
        let scope = self.scope_of(sets, envelope);
        let entry = Entry { bucket: bucket_of(envelope, scope), scope, combiner };
        let found = self.combined.find(entry.bucket);
        if let Some(at) = found {
            let buffered = &mut self.combined.messages[at];
            if self.combined.entries[at] == entry && combiner.merge(buffered, envelope) {
                self.counters.merged += 1;
                return;
            }
            if combiner.is_some() || buffered.to() == envelope.to() {
                self.flush_entry(sets, at);
            }
        }
        if !combiner.is_some() {
            return self.send(sets, envelope);
        }
        self.spill_used += 1;
        match found {
            Some(at) => (self.combined.entries[at], self.combined.messages[at]) = (entry, *envelope),
            None => self.combined.push(entry, envelope),
        }
    }

    /// Sends all buffered messages.
    pub(super) fn flush_combined(&mut self, sets: &SetTable) {
        for at in 0..self.combined.entries.len() {
            self.flush_entry(sets, at);
        }
        self.combined.entries.clear();
        self.combined.messages.clear();
    }

    #[inline]
    fn flush_entry(&mut self, sets: &SetTable, at: usize) {
        if std::mem::take(&mut self.combined.entries[at].combiner).is_some() {
            self.spill_used -= 1;
            let envelope = self.combined.messages[at];
            self.send(sets, &envelope);
        }
    }
}
