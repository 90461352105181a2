//! The work for each message of a frame, which the reader of its link does ahead of the loop: dividing a trunk's rows among workers,
//! and indexing a producer's marks. It decides nothing, and the loop does the same with a frame that comes without it.

use std::collections::VecDeque;

use bytes::Bytes;
use ringfleet_proto::wire::producers::Marks;
use ringfleet_proto::wire::{Frame, TRUNK, decode_at, may_have_trunks};
use ringfleet_runs::{Buffer, Divided, Divider, Run};

use crate::marks::FrameMarks;

/// What a reader has made of a frame.
#[derive(Debug, Default)]
pub(crate) struct Ahead {
    /// One for each run of a trunk, in order, or none.
    pub divided: VecDeque<Divided>,
    pub marks: Option<FrameMarks>,
}

/// A frame of a data lane, for [`NodeProto::handle_read_frame`](crate::NodeProto::handle_read_frame).
#[derive(Debug)]
pub struct ReadFrame {
    pub(crate) bytes: Bytes,
    pub(crate) ahead: Ahead,
}

impl ReadFrame {
    /// The frame as it came.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }
}

/// Reads the data lane of one link.
#[derive(Debug)]
pub struct FrameReader {
    version: u16,
    divider: Divider,
}

impl FrameReader {
    /// For a link with this version of the data protocol.
    #[must_use]
    pub fn new(version: u16) -> Self {
        Self { version, divider: Divider::default() }
    }

    /// Prepares a frame. A malformed one is left for the protocol to refuse.
    pub fn read(&mut self, bytes: Bytes) -> ReadFrame {
        let marks = Marks::decode(self.version, &bytes).ok().flatten().map(FrameMarks::from);
        let divided = self.divide(&bytes).unwrap_or_default();
        ReadFrame { bytes, ahead: Ahead { divided, marks } }
    }

    fn divide(&mut self, bytes: &Bytes) -> Option<VecDeque<Divided>> {
        let decoded = may_have_trunks(bytes).then(|| decode_at(self.version, bytes))?;
        let Ok(Frame::Deliver(deliver)) = decoded else { return None };
        let (buffer, mut divided) = (Buffer::new(bytes.clone()), VecDeque::new());
        for run in deliver.runs().filter(|run| run.header.shard.index == TRUNK) {
            let block = run.block()?;
            divided.push_back(self.divider.divide(run.header.shard.set, &Run::new(&buffer, &block, 0..block.slots())));
        }
        Some(divided)
    }
}
