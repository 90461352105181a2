//! One direction of one lane of a simulated link.

use std::collections::VecDeque;

use ringfleet_proto::wire::PROTOCOL_MAX;

use crate::reading::{FrameReader, ReadFrame};

/// Its reader prepares each frame as it is sent, so the receiver may have changed a lot before it takes that.
#[derive(Debug)]
pub struct Pipe {
    frames: VecDeque<(u64, ReadFrame)>,
    last_ns: u64,
    reader: FrameReader,
}

impl Default for Pipe {
    fn default() -> Self {
        Self { frames: VecDeque::new(), last_ns: 0, reader: FrameReader::new(PROTOCOL_MAX) }
    }
}

impl Pipe {
    /// The frame arrives at this time, or with the one before it.
    pub fn push(&mut self, due_ns: u64, frame: Vec<u8>) {
        self.last_ns = due_ns.max(self.last_ns);
        self.frames.push_back((self.last_ns, self.reader.read(frame.into())));
    }

    pub fn pop(&mut self, now_ns: u64) -> Option<ReadFrame> {
        self.frames.pop_front_if(|(due_ns, _)| *due_ns <= now_ns).map(|(_, frame)| frame)
    }
}
