//! Frames: a stream of bytes cut into messages.
//!
//! A frame is its length (u32, little-endian) and that many bytes. Frames of a stream arrive in the
//! order sent, whole (C3). What is bounded: a frame by [`FRAME_BYTES_MAX`], one from a
//! lane by [`LANE_FRAME_BYTES_MAX`](crate::LANE_FRAME_BYTES_MAX), a sender's queue by the caller who flushes it, a receiver's buffer by one frame and one read.
//!
//! All waits may be dropped half-way (`select!`, timeouts): nothing is lost or sent twice, the next
//! call goes on where this one stopped.

use std::{future::poll_fn, io::IoSlice};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quinn::{ReadError, RecvStream, SendStream, VarInt, WriteError};
use ringfleet_env::{LaneError, LaneReader, LaneWriter};

use crate::{CloseReason, FRAME_BYTES_MAX};

/// Bytes of the length before each frame.
const HEADER_BYTES: usize = 4;

/// Frames from this size on are handed to the stream as they are instead of being copied behind the
/// queued ones.
const COPY_BYTES_MAX: usize = 4096;

/// Queued bytes are cut into pieces of this size: acknowledged pieces are freed one by one.
const PIECE_BYTES: usize = 64 * 1024;

/// Memory that a sender takes at once when its second queue needs some; then four times as much each time, up to a piece. The first takes
/// what it needs: most streams carry one request or one reply.
const GROWTH_BYTES: usize = 4096;

/// Pieces a receiver takes from its stream at a time, once that many have come at once. Most streams bring one request or one reply.
const READ_PIECES: usize = 32;
/// The same before.
const FIRST_PIECES: usize = 2;

/// Why a frame could not be sent or received.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// A frame above the limit: refused unsent, or received from a peer that is not ours.
    #[error("a frame of {bytes} bytes is above the limit of {bytes_max}")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The stream ended inside a frame.
    #[error("the stream ended inside a frame")]
    Truncated,
    /// The peer gave this stream up, and the connection is still there.
    #[error("the peer reset the stream with code {code}")]
    Stopped {
        /// What it gave as a reason.
        code: u64,
    },
    /// The stream was finished or given up on this side before.
    #[error("the stream was closed on this side")]
    Closed,
    /// The connection is gone.
    #[error("the connection was lost: {0}")]
    Lost(CloseReason),
}

impl From<WriteError> for FrameError {
    fn from(e: WriteError) -> Self {
        match e {
            WriteError::Stopped(code) => Self::Stopped { code: code.into_inner() },
            WriteError::ConnectionLost(e) => Self::Lost(e.into()),
            WriteError::ClosedStream | WriteError::ZeroRttRejected => Self::Closed,
        }
    }
}

impl From<ReadError> for FrameError {
    fn from(e: ReadError) -> Self {
        match e {
            ReadError::Reset(code) => Self::Stopped { code: code.into_inner() },
            ReadError::ConnectionLost(e) => Self::Lost(e.into()),
            ReadError::ClosedStream | ReadError::IllegalOrderedRead | ReadError::ZeroRttRejected => Self::Closed,
        }
    }
}

impl From<LaneError> for FrameError {
    fn from(e: LaneError) -> Self {
        match e {
            LaneError::Stopped { code } => Self::Stopped { code: u64::from(code) },
            LaneError::Closed => Self::Closed,
            LaneError::Lost(end) => Self::Lost(end.into()),
        }
    }
}

/// What a sender writes to.
#[derive(Debug)]
enum Sink {
    Quic(SendStream),
    Lane(Box<dyn LaneWriter>),
}

/// What a receiver reads from.
#[derive(Debug)]
enum Source {
    Quic(RecvStream),
    Lane(Box<dyn LaneReader>),
}

/// The sending half of a stream.
///
/// Dropping it finishes the stream after what was flushed; frames still queued are lost, and if one
/// was sent in part the receiver is told [`FrameError::Truncated`].
#[derive(Debug)]
pub struct FrameSender {
    stream: Sink,
    /// Frames that are not yet in a piece.
    tail: BytesMut,
    /// How much is taken for it at once, at least.
    growth_bytes: usize,
    /// Pieces in order, from `next` on not yet taken by the stream.
    pieces: Vec<Bytes>,
    next: usize,
    queued_bytes: usize,
}

impl FrameSender {
    pub(crate) fn new(stream: SendStream) -> Self {
        Self::over(Sink::Quic(stream))
    }

    pub(crate) fn of_lane(lane: Box<dyn LaneWriter>) -> Self {
        Self::over(Sink::Lane(lane))
    }

    fn over(stream: Sink) -> Self {
        Self { stream, tail: BytesMut::new(), growth_bytes: 0, pieces: Vec::new(), next: 0, queued_bytes: 0 }
    }

    /// Lets its bytes leave before those of the connection's other streams.
    pub(crate) fn prefer(&self) {
        if let Sink::Quic(stream) = &self.stream {
            // It fails only for a stream that has ended, which the next write reports.
            let _ = stream.set_priority(1);
        }
    }

    /// Puts a frame into the queue without sending it. Many frames, then one [`FrameSender::flush`],
    /// is the fast way. The caller bounds the queue by [`FrameSender::queued_bytes`].
    pub fn queue(&mut self, frame: &[u8]) -> Result<(), FrameError> {
        self.queue_parts(&[frame])
    }

    /// [`FrameSender::queue`] of one frame that lies in several places, such as header and envelopes.
    pub fn queue_parts(&mut self, parts: &[&[u8]]) -> Result<(), FrameError> {
        let bytes = parts.iter().map(|part| part.len()).sum();
        self.make_room(HEADER_BYTES + bytes);
        self.queue_header(bytes)?;
        for part in parts {
            self.tail.extend_from_slice(part);
        }
        self.queued_bytes += bytes;
        if self.tail.len() >= PIECE_BYTES {
            self.cut();
        }
        Ok(())
    }

    /// [`FrameSender::queue`] of bytes that need no copy. The memory behind them is held until the
    /// peer has acknowledged them.
    pub fn queue_bytes(&mut self, frame: Bytes) -> Result<(), FrameError> {
        if frame.len() <= COPY_BYTES_MAX {
            return self.queue_parts(&[&frame]);
        }
        self.queue_header(frame.len())?;
        self.cut();
        self.queued_bytes += frame.len();
        self.pieces.push(frame);
        Ok(())
    }

    /// Bytes queued and not yet taken by the stream.
    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// Waits until the stream has taken all that is queued. It takes as much as its windows allow;
    /// what it has taken is sent, acknowledged and sent again without further calls.
    pub async fn flush(&mut self) -> Result<(), FrameError> {
        self.cut();
        while self.next < self.pieces.len() {
            // Takes part of a piece by advancing it in place, so dropping this wait leaves the
            // queue exactly at the first byte that was not taken.
            let pieces = &mut self.pieces[self.next..];
            match &mut self.stream {
                Sink::Quic(stream) => {
                    let written = stream.write_chunks(pieces).await?;
                    self.next += written.chunks;
                    self.queued_bytes -= written.bytes;
                }
                Sink::Lane(lane) => {
                    let mut bytes = {
                        let parts: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
                        poll_fn(|cx| lane.poll_write(cx, &parts)).await?
                    };
                    self.queued_bytes -= bytes;
                    for piece in pieces {
                        if bytes < piece.len() {
                            piece.advance(bytes);
                            break;
                        }
                        bytes -= piece.len();
                        self.next += 1;
                    }
                }
            }
        }
        self.pieces.clear();
        self.next = 0;
        Ok(())
    }

    /// Sends one frame, after those that are queued.
    pub async fn send(&mut self, frame: &[u8]) -> Result<(), FrameError> {
        self.queue(frame)?;
        self.flush().await
    }

    /// Sends what is queued and says that no more frames come.
    pub async fn finish(&mut self) -> Result<(), FrameError> {
        self.flush().await?;
        match &mut self.stream {
            Sink::Quic(stream) => stream.finish().map_err(|_| FrameError::Closed),
            Sink::Lane(lane) => Ok(lane.finish()?),
        }
    }

    /// Waits until the peer has acknowledged everything of a finished stream, or gave it up.
    pub async fn acknowledged(&mut self) -> Result<(), FrameError> {
        let stream = match &mut self.stream {
            Sink::Quic(stream) => stream,
            Sink::Lane(lane) => return Ok(poll_fn(|cx| lane.poll_acknowledged(cx)).await?),
        };
        match stream.stopped().await {
            Ok(None) => Ok(()),
            Ok(Some(code)) => Err(FrameError::Stopped { code: code.into_inner() }),
            Err(quinn::StoppedError::ConnectionLost(e)) => Err(FrameError::Lost(e.into())),
            Err(quinn::StoppedError::ZeroRttRejected) => Err(FrameError::Closed),
        }
    }

    /// Gives the stream up: what is queued or under way is dropped, the peer is told the code.
    pub fn reset(&mut self, code: u32) {
        self.tail.clear();
        self.pieces.clear();
        (self.next, self.queued_bytes) = (0, 0);
        match &mut self.stream {
            Sink::Quic(stream) => {
                // Closed before: nothing is left to give up.
                let _ = stream.reset(VarInt::from_u32(code));
            }
            Sink::Lane(lane) => lane.reset(code),
        }
    }

    fn make_room(&mut self, bytes: usize) {
        if bytes <= FRAME_BYTES_MAX + HEADER_BYTES && self.tail.capacity() - self.tail.len() < bytes {
            self.tail.reserve(bytes.max(self.growth_bytes));
            self.growth_bytes = (self.growth_bytes * 4).clamp(GROWTH_BYTES, PIECE_BYTES);
        }
    }

    fn queue_header(&mut self, bytes: usize) -> Result<(), FrameError> {
        if bytes > FRAME_BYTES_MAX {
            return Err(FrameError::TooLarge { bytes, bytes_max: FRAME_BYTES_MAX });
        }
        // The limit is far below u32.
        self.tail.put_u32_le(bytes as u32);
        self.queued_bytes += HEADER_BYTES;
        Ok(())
    }

    fn cut(&mut self) {
        if !self.tail.is_empty() {
            self.pieces.push(self.tail.split().freeze());
        }
    }
}

/// The receiving half of a stream. Dropping it gives the stream up.
#[derive(Debug)]
pub struct FrameReceiver {
    stream: Source,
    buffer: BytesMut,
    /// Where the stream puts what has come. Not in the future that waits for it: that would make all that wait for a reply large.
    pieces: Vec<Bytes>,
    /// The largest frame that it takes.
    bytes_max: usize,
    ended: bool,
}

impl FrameReceiver {
    pub(crate) fn new(stream: RecvStream) -> Self {
        Self::over(Source::Quic(stream))
    }

    pub(crate) fn of_lane(lane: Box<dyn LaneReader>) -> Self {
        Self::over(Source::Lane(lane))
    }

    fn over(stream: Source) -> Self {
        Self { stream, buffer: BytesMut::new(), pieces: Vec::new(), bytes_max: FRAME_BYTES_MAX, ended: false }
    }

    /// The same, with another limit for frames.
    pub(crate) fn at_most(self, bytes_max: usize) -> Self {
        Self { bytes_max, ..self }
    }

    /// Waits for a frame; `None` when the sender has finished. The bytes have no alignment.
    pub async fn recv(&mut self) -> Result<Option<Bytes>, FrameError> {
        loop {
            if let Some(frame) = self.buffered()? {
                return Ok(Some(frame));
            }
            if self.ended {
                return if self.buffer.is_empty() { Ok(None) } else { Err(FrameError::Truncated) };
            }
            let stream = match &mut self.stream {
                Source::Quic(stream) => stream,
                Source::Lane(lane) => {
                    match poll_fn(|cx| lane.poll_read(cx)).await? {
                        Some(bytes) if self.buffer.is_empty() => self.buffer = Bytes::from(bytes).into(),
                        Some(bytes) => self.buffer.extend_from_slice(&bytes),
                        None => self.ended = true,
                    }
                    continue;
                }
            };
            if self.pieces.is_empty() {
                self.pieces.resize(FIRST_PIECES, Bytes::new());
            }
            match stream.read_chunks(&mut self.pieces).await? {
                Some(count) => {
                    let bytes = self.pieces[..count].iter().map(Bytes::len).sum();
                    self.buffer.reserve(bytes);
                    for piece in &mut self.pieces[..count] {
                        self.buffer.extend_from_slice(&std::mem::take(piece));
                    }
                    if count == self.pieces.len() {
                        self.pieces.resize(READ_PIECES, Bytes::new());
                    }
                }
                None => self.ended = true,
            }
        }
    }

    /// A frame that has already arrived, without waiting: for taking all that one wake-up brought.
    pub fn buffered(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some(header) = self.buffer.first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let bytes = u32::from_le_bytes(*header) as usize;
        if bytes > self.bytes_max {
            // Nothing after this can be trusted; the peer stops sending.
            self.stop(u32::MAX);
            return Err(FrameError::TooLarge { bytes, bytes_max: self.bytes_max });
        }
        if self.buffer.len() < HEADER_BYTES + bytes {
            self.buffer.reserve(HEADER_BYTES + bytes - self.buffer.len());
            return Ok(None);
        }
        self.buffer.advance(HEADER_BYTES);
        Ok(Some(self.buffer.split_to(bytes).freeze()))
    }

    /// Gives the stream up: the sender is told the code at its next write.
    pub fn stop(&mut self, code: u32) {
        match &mut self.stream {
            Source::Quic(stream) => {
                // Stopped or finished before: the sender knows.
                let _ = stream.stop(VarInt::from_u32(code));
            }
            Source::Lane(lane) => lane.stop(code),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    /// Takes everything.
    #[derive(Debug)]
    struct Taker;

    impl LaneWriter for Taker {
        fn poll_write(&mut self, _: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<Result<usize, LaneError>> {
            Poll::Ready(Ok(parts.iter().map(|part| part.len()).sum()))
        }

        fn finish(&mut self) -> Result<(), LaneError> {
            Ok(())
        }

        fn reset(&mut self, _: u32) {}

        fn poll_acknowledged(&mut self, _: &mut Context<'_>) -> Poll<Result<(), LaneError>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn a_sender_takes_memory_for_what_it_sends() {
        let mut sender = FrameSender::of_lane(Box::new(Taker));
        assert!(matches!(sender.queue(&vec![0; FRAME_BYTES_MAX + 1]), Err(FrameError::TooLarge { .. })));
        assert_eq!(sender.tail.capacity(), 0, "a frame that is refused takes none");
        sender.queue(&[1; 100]).unwrap();
        assert!(sender.tail.capacity() < 1024, "one request: {}", sender.tail.capacity());
        let mut longest = 0;
        for _ in 0..1000 {
            let sent = pin!(sender.send(&[1; 100])).poll(&mut Context::from_waker(Waker::noop()));
            assert!(matches!(sent, Poll::Ready(Ok(()))));
            longest = longest.max(sender.tail.capacity());
        }
        assert!((PIECE_BYTES / 2..=2 * PIECE_BYTES).contains(&longest), "many messages: {longest}");
        assert_eq!(sender.queued_bytes(), 0);
    }
}
