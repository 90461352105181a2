//! The two ends of a striped lane: one writes pointers, the other follows them.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use bytes::Bytes;
use tokio::sync::mpsc;

use super::{LARGE_FRAMES_BEFORE, bundle::Bundle};
use crate::{CloseReason, FrameError, FrameReceiver, FrameSender};

/// One lane's view of its link's stripes.
#[derive(Debug)]
struct Striped {
    bundle: Arc<Bundle>,
    lane: usize,
    large_frames: u64,
}

impl Striped {
    fn is_large(&self, frame: &[u8]) -> bool {
        frame.len() >= self.bundle.striping.frame_bytes_min
    }

    fn count_large(&mut self) {
        self.large_frames += 1;
        if self.large_frames == LARGE_FRAMES_BEFORE {
            self.bundle.busy.notify_one();
        }
    }

    fn lost(&self, stripe: u8) -> FrameError {
        let missing = || CloseReason::Transport(format!("the link has no connection {stripe}"));
        FrameError::Lost(self.bundle.first.close_reason().unwrap_or_else(missing))
    }
}

/// The sending half of a lane; used like a [`FrameSender`].
#[derive(Debug)]
pub struct StripedSender {
    first: FrameSender,
    striped: Option<Striped>,
    turn: usize,
}

impl StripedSender {
    pub(super) fn new(first: FrameSender, bundle: Option<Arc<Bundle>>, lane: usize) -> Self {
        Self { first, striped: bundle.map(|bundle| Striped { bundle, lane, large_frames: 0 }), turn: 0 }
    }

    /// Queues a copy of a frame.
    ///
    /// # Errors
    /// As [`FrameSender::queue`].
    pub fn queue(&mut self, frame: &[u8]) -> Result<(), FrameError> {
        if self.striped.as_ref().is_some_and(|striped| striped.is_large(frame)) {
            return self.queue_bytes(Bytes::copy_from_slice(frame));
        }
        self.first.queue(frame)
    }

    /// Queues a frame without copying it, unless it is small.
    ///
    /// # Errors
    /// As [`FrameSender::queue_bytes`].
    pub fn queue_bytes(&mut self, frame: Bytes) -> Result<(), FrameError> {
        let Some(striped) = self.striped.as_mut().filter(|striped| striped.is_large(&frame)) else {
            return self.first.queue_bytes(frame);
        };
        striped.count_large();
        match striped.bundle.offer(striped.lane, &mut self.turn, frame) {
            Ok(stripe) => self.first.queue(&[stripe]),
            Err(frame) => self.first.queue_bytes(frame),
        }
    }

    /// Waits until the first connection has taken its share. That is the lane's backpressure, as full stripes leave their frames to it.
    ///
    /// # Errors
    /// As [`FrameSender::flush`].
    pub async fn flush(&mut self) -> Result<(), FrameError> {
        self.first.flush().await
    }
}

/// The receiving half of a lane; used like a [`FrameReceiver`].
#[derive(Debug)]
pub struct StripedReceiver {
    first: FrameReceiver,
    striped: Option<Striped>,
    queues: BTreeMap<u8, mpsc::Receiver<Bytes>>,
    /// A pointer whose frame has not arrived.
    awaited: Option<u8>,
}

impl StripedReceiver {
    pub(super) fn new(first: FrameReceiver, bundle: Option<Arc<Bundle>>, lane: usize) -> Self {
        let striped = bundle.map(|bundle| Striped { bundle, lane, large_frames: 0 });
        Self { first, striped, queues: BTreeMap::new(), awaited: None }
    }

    /// Waits for the next frame; `None` when the sender has finished. Cancelling the wait loses nothing.
    ///
    /// # Errors
    /// As [`FrameReceiver::recv`], for whichever connection broke.
    pub async fn recv(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some(striped) = &mut self.striped else { return self.first.recv().await };
        let stripe = match self.awaited {
            Some(stripe) => stripe,
            None => match self.first.recv().await? {
                Some(pointer) if pointer.len() == 1 => *self.awaited.insert(pointer[0]),
                frame => {
                    if frame.as_ref().is_some_and(|frame| striped.is_large(frame)) {
                        striped.count_large();
                    }
                    return Ok(frame);
                }
            },
        };
        let queue = match self.queues.entry(stripe) {
            Entry::Occupied(queue) => queue.into_mut(),
            Entry::Vacant(place) => {
                place.insert(striped.bundle.take_inbound(striped.lane, stripe).ok_or_else(|| striped.lost(stripe))?)
            }
        };
        let frame = queue.recv().await.ok_or_else(|| striped.lost(stripe))?;
        self.awaited = None;
        Ok(Some(frame))
    }
}
