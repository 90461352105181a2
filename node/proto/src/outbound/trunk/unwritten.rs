//! Rows of a trunk that count as sent, and that the writer of their link copies into frames instead of the agent's loop.

use std::ops::Range;

use ringfleet_abi::Incarnation;
use ringfleet_abi::limits::{ENVELOPE_BYTES, MESSAGE_SLOTS_MAX};
use ringfleet_runs::{Queue, Run};

use super::TRUNK_SLOT;
use crate::limits::PACKED_FRAME_ENVELOPES_MAX;
use crate::outbound::Outbound;
use crate::wire::{DeliverHeader, DeliverWriter, RunHeader};

/// So many rows get a frame of their own, although other runs wait.
const OWN_FRAME_MIN: usize = 256;
/// With the rest of their last message they fit into one run.
const ROWS_MAX: usize = PACKED_FRAME_ENVELOPES_MAX - 2 * MESSAGE_SLOTS_MAX;

/// An iterator over the frames of some rows. All must be written, before any later frame of the link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrunkRows {
    version: u16,
    frame: DeliverHeader,
    /// Of the first row.
    run: RunHeader,
    rows: Queue,
}

impl TrunkRows {
    /// About how long the frames are together.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let of_run = |run: &Run| run.messages() * run.layout().row_bytes();
        self.rows.runs().map(of_run).sum::<usize>() + (2 + self.rows.plain().count()) * ENVELOPE_BYTES
    }
}

impl Iterator for TrunkRows {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        if self.rows.is_empty() {
            return None;
        }
        let mut frame = Vec::with_capacity(self.bytes());
        let mut writer = DeliverWriter::for_version(&mut frame, self.version, &self.frame);
        while let room @ 1.. = writer.room().min(self.rows.len()) {
            let count = writer.run_from(&self.run, &self.rows, 0..room + self.rows.following_slots(room - 1));
            self.rows.drop_front(count);
            self.run.first_seq += count as u64;
        }
        writer.finish();
        Some(frame)
    }
}

impl Outbound {
    /// Whether an entry of a peer's ready list is a trunk with at least so many unsent rows.
    fn has_rows(&self, slot: u32, least: usize) -> bool {
        let trunk = (slot & TRUNK_SLOT != 0).then(|| &self.trunks.all[(slot ^ TRUNK_SLOT) as usize]);
        trunk.is_some_and(|trunk| trunk.rows.len() - trunk.kept_sent() >= least)
    }

    /// Whether a node ends its frame before this entry, so that [`Outbound::poll_rows`] takes it.
    pub(in crate::outbound) fn needs_own_frame(&self, slot: u32) -> bool {
        !self.source.is_client() && self.has_rows(slot, OWN_FRAME_MIN)
    }

    /// Call it before each [`Outbound::poll_frame`]. If the next frame would have only a trunk's rows, it takes them by reference.
    pub fn poll_rows(&mut self, lease_end_ms: u64) -> Option<(Incarnation, TrunkRows)> {
        let peer = self.peers.peek_ready()?;
        let link = self.peers.of(peer);
        let (slot, version, incarnation) = (*link.ready.front()?, link.version, link.incarnation);
        let room = self.config.peer_window.saturating_sub(link.in_transit).min(ROWS_MAX);
        if !link.up || room == 0 || !self.has_rows(slot, if link.ready.len() == 1 { 1 } else { OWN_FRAME_MIN }) {
            return None;
        }
        self.peers.next_ready();
        self.peers.of_mut(peer).ready.pop_front();
        let frame = DeliverHeader { source: self.source, lease_end_ms, placement_index: self.view_index };
        let mut taken = None;
        let take = |run: &RunHeader, queue: &Queue, slots: Range<usize>| {
            let mut rows = Queue::default();
            queue.parts(slots).for_each(|part| rows.push_part(part));
            taken.insert(TrunkRows { version, frame, run: *run, rows }).rows.len()
        };
        self.stats.sent += self.send_trunk(slot ^ TRUNK_SLOT, room, take) as u64;
        self.wake(peer);
        Some((incarnation, taken?))
    }
}
