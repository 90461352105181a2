//! Frames and bundles that runs refer to: sharing them, and bounding the memory that they hold (C9).

use std::ops::Range;

use bytes::Bytes;
use ringfleet_runs::{Block, Buffer, Bundle, Meter, Run};

use super::{NodeProto, TrunkStats};

/// A smaller frame is copied, because it may be a slice of a much larger allocation.
const SHARED_BYTES_MIN: usize = 16 << 10;

/// How many messages have passed a node by reference.
#[doc(hidden)]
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
    /// Of the trunks that end here.
    pub trunks: TrunkStats,
}

#[derive(Debug, Default)]
pub(super) struct Buffers {
    meter: Meter,
    stats: RunStats,
}

/// The bytes of a frame. They become a shared buffer when the first run needs one.
pub(super) struct FrameBytes<'a> {
    pub bytes: &'a [u8],
    owner: Option<&'a Bytes>,
    buffer: Option<Buffer>,
}

impl<'a> FrameBytes<'a> {
    pub fn borrowed(bytes: &'a [u8]) -> Self {
        Self { bytes, owner: None, buffer: None }
    }

    pub fn shared(bytes: &'a Bytes) -> Self {
        Self { bytes, owner: (bytes.len() >= SHARED_BYTES_MIN).then_some(bytes), buffer: None }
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

    pub fn watch_run(&self, run: &Run) {
        self.meter.watch(run.buffer());
    }

    pub fn watch(&mut self, bundle: &Bundle) {
        self.meter.watch(&bundle.buffer);
        let (runs, messages) = self.stats.egress;
        self.stats.egress = (runs + bundle.runs.len() as u64, messages + bundle.messages as u64);
    }
}

impl NodeProto {
    /// Keeps the buffers within what the queue budget counts for their messages, plus a constant.
    pub(super) fn bound_buffers(&mut self) {
        let Self { buffers, ledger, outbound, topics, durable, .. } = self;
        if !buffers
            .meter
            .is_wasteful(|| ledger.pending_now as usize + outbound.queued() + topics.slots() + durable.logged())
        {
            return;
        }
        self.residence.all_queues().for_each(|queue| queue.release_buffers());
        outbound.release_buffers();
        topics.release_buffers();
        durable.release_buffers();
        buffers.meter.compacted();
        buffers.stats.compactions += 1;
    }

    /// What has passed by reference since the last call.
    #[doc(hidden)]
    pub fn take_run_stats(&mut self) -> RunStats {
        let (buffer_bytes, trunks) = (self.buffers.meter.bytes() as u64, self.trunks.take_stats());
        RunStats { buffer_bytes, trunks, ..std::mem::take(&mut self.buffers.stats) }
    }
}
