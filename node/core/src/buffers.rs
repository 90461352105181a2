//! Frames and bundles that runs refer to: sharing them, and bounding the memory that they hold (C9).

use std::ops::Range;

use bytes::Bytes;
use ringfleet_runs::{Block, Buffer, Bundle, Meter, Run};

use crate::reading::Ahead;
use crate::trunks::TrunkStats;

/// A smaller frame is copied, because it may be a slice of a much larger allocation.
const SHARED_BYTES_MIN: usize = 16 << 10;

/// How many messages have passed a node by reference.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunStats {
    /// Runs from links, and their messages.
    pub ingress: (u64, u64),
    /// Runs from devices, and their messages.
    pub egress: (u64, u64),
    /// Bytes of the frames and bundles that runs refer to now.
    pub buffer_bytes: u64,
    /// How often runs were copied out to free their buffers.
    pub compactions: u64,
    /// The counts of the trunks that end here.
    pub trunks: TrunkStats,
}

#[derive(Debug, Default)]
pub(crate) struct Buffers {
    meter: Meter,
    stats: RunStats,
}

/// The bytes of a frame. They become a shared buffer when the first run needs one.
pub(crate) struct FrameBytes<'a> {
    pub bytes: &'a [u8],
    owner: Option<&'a Bytes>,
    buffer: Option<Buffer>,
    pub ahead: Ahead,
}

impl<'a> FrameBytes<'a> {
    pub fn borrowed(bytes: &'a [u8]) -> Self {
        Self { bytes, owner: None, buffer: None, ahead: Ahead::default() }
    }

    pub fn shared(bytes: &'a Bytes, ahead: Ahead) -> Self {
        Self { bytes, owner: (bytes.len() >= SHARED_BYTES_MIN).then_some(bytes), buffer: None, ahead }
    }
}

impl Buffers {
    /// A run of these rows of a block of the frame. It refers to the frame, unless a slow worker already holds too many.
    #[inline]
    pub fn share(&mut self, frame: &mut FrameBytes<'_>, block: &Block<'_>, rows: Range<usize>) -> Run {
        self.stats.ingress = (self.stats.ingress.0 + 1, self.stats.ingress.1 + rows.len() as u64);
        let buffer = frame.buffer.get_or_insert_with(|| {
            let buffer = Buffer::new(frame.owner.map_or_else(|| Bytes::copy_from_slice(frame.bytes), Bytes::clone));
            self.meter.watch(&buffer);
            buffer
        });
        let run = Run::new(buffer, block, rows);
        if self.meter.is_held_elsewhere() { run.copied() } else { run }
    }

    pub fn watch_buffer(&self, buffer: &Buffer) {
        self.meter.watch(buffer);
    }

    pub fn watch(&mut self, bundle: &Bundle) {
        self.meter.watch(&bundle.buffer);
        let (runs, messages) = self.stats.egress;
        self.stats.egress = (runs + bundle.runs.len() as u64, messages + bundle.messages as u64);
    }

    /// Whether the buffers exceed the memory that the budget counts for `slots` queued slots by more than a constant.
    #[inline]
    pub fn is_wasteful(&mut self, slots: impl FnOnce() -> usize) -> bool {
        self.meter.is_wasteful(slots)
    }

    /// Notes that all runs have been copied out of their buffers.
    pub fn note_compaction(&mut self) {
        self.meter.compacted();
        self.stats.compactions += 1;
    }

    /// The counts since the last call, with those of the trunks.
    pub fn take_stats(&mut self, trunks: TrunkStats) -> RunStats {
        RunStats { buffer_bytes: self.meter.bytes() as u64, trunks, ..std::mem::take(&mut self.stats) }
    }
}
