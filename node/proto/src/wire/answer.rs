//! `Answers` frames: a receiver's acknowledgements and refusals, in order.
//!
//! Nearly all answers are acknowledgements. From version 2, a `ShortAnswers` frame encodes one in 24 bytes: the accepted sequence number, and
//! the count of unhandled messages. An acknowledgement whose count exceeds 32 bits keeps the encoding of version 1.

use ringfleet_abi::{Epoch, LostReason, NodeId, ShardId};

use super::versions::SHORT_ANSWERS_SINCE;
use super::{KIND_ANSWERS, KIND_SHORT_ANSWERS, WireError, begin, source_of, source_words, u16_at, u32_at, u64_at};
use crate::peer::Source;

/// Bytes of a frame before its first answer.
pub const ANSWERS_HEADER_BYTES: usize = 24;
/// Bytes of an answer.
pub const ANSWER_BYTES: usize = 40;
/// Bytes of a `ShortAnswers` frame before its first answer.
pub const SHORT_ANSWERS_HEADER_BYTES: usize = 16;
/// Bytes of an acknowledgement in a `ShortAnswers` frame; other answers have [`ANSWER_BYTES`] there, too.
pub const ACK_BYTES: usize = 24;

const ACK: u16 = 0;
const BUSY: u16 = 1;
const MOVED: u16 = 2;
const CHANNEL_LOST: u16 = 3;
/// An acknowledgement in [`ACK_BYTES`].
const SHORT_ACK: u16 = 4;

/// One answer about the channel (source of the frame, `shard`) of `generation`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Cumulative acknowledgement (C3).
    Ack {
        /// The channel's shard.
        shard: ShardId,
        /// The channel's generation.
        generation: u32,
        /// Everything up to here need not be sent again over this link.
        accepted_through: u64,
        /// Everything up to here has been handled (or dead-lettered) by the owner worker.
        handled_through: u64,
    },
    /// Nothing from `at` on was executed; send again from there after a pause (C9).
    Busy {
        /// The channel's shard.
        shard: ShardId,
        /// The channel's generation.
        generation: u32,
        /// The attempt that this refuses.
        attempt: u32,
        /// The first sequence that was not accepted.
        at: u64,
        /// Whether the receiver remembers the channel. If not, it speaks of this attempt only.
        certain: bool,
    },
    /// Nothing from `at` on was executed; the shard is not resident here at that epoch.
    Moved {
        /// The channel's shard.
        shard: ShardId,
        /// The channel's generation.
        generation: u32,
        /// The attempt that this refuses.
        attempt: u32,
        /// The first sequence that was not accepted.
        at: u64,
        /// Whether the receiver remembers the channel. If not, it speaks of this attempt only.
        certain: bool,
        /// The latest residence that the receiver knows of.
        epoch: Epoch,
        /// Where that is; 0: nowhere.
        hint: NodeId,
    },
    /// The receiver has no memory of this channel.
    ChannelLost {
        /// The channel's shard.
        shard: ShardId,
        /// The channel's generation.
        generation: u32,
        /// The attempt that this refuses.
        attempt: u32,
        /// Nothing after this sequence was accepted in this attempt.
        after_seq: u64,
        /// A new generation must be greater than this one.
        generation_floor: u32,
        /// Why.
        reason: LostReason,
    },
}

impl Answer {
    /// The channel's shard.
    #[must_use]
    pub const fn shard(&self) -> ShardId {
        match *self {
            Answer::Ack { shard, .. }
            | Answer::Busy { shard, .. }
            | Answer::Moved { shard, .. }
            | Answer::ChannelLost { shard, .. } => shard,
        }
    }

    /// The channel's generation.
    #[must_use]
    pub const fn generation(&self) -> u32 {
        match *self {
            Answer::Ack { generation, .. }
            | Answer::Busy { generation, .. }
            | Answer::Moved { generation, .. }
            | Answer::ChannelLost { generation, .. } => generation,
        }
    }
}

/// A decoded frame.
#[derive(Clone, Copy, Debug)]
pub struct Answers<'a> {
    /// Whose channels this is about: the receiver of the frame.
    pub source: Source,
    is_short: bool,
    body: &'a [u8],
}

impl<'a> Answers<'a> {
    /// Whether acknowledgements are short ones, as since version 2.
    #[must_use]
    pub const fn is_short(&self) -> bool {
        self.is_short
    }

    /// The answers, in order.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = Answer> + Clone + use<'a> {
        let (mut body, is_short) = (self.body, self.is_short);
        std::iter::from_fn(move || {
            // Decoding the frame has read each of them once.
            let (answer, rest) = split_answer(body, is_short).ok()?;
            body = rest;
            Some(answer)
        })
    }
}

/// The first answer of a body, and the rest.
fn split_answer(body: &[u8], is_short: bool) -> Result<(Answer, &[u8]), WireError> {
    let short = is_short && body.len() >= ACK_BYTES && u16_at(body, 0) == SHORT_ACK;
    let bytes = if short { ACK_BYTES } else { ANSWER_BYTES };
    let Some((bytes, rest)) = body.split_at_checked(bytes) else {
        return Err(WireError::Length { kind: "answers", bytes: body.len() });
    };
    let answer = if short { decode_ack(bytes)? } else { decode_answer(bytes)? };
    if let Answer::Ack { accepted_through, handled_through, .. } = answer
        && is_short != short
        && u32::try_from(accepted_through - handled_through).is_ok()
    {
        // An answer is written in one way only.
        return Err(WireError::Field { kind: "answers", field: "answer" });
    }
    Ok((answer, rest))
}

fn decode_ack(bytes: &[u8]) -> Result<Answer, WireError> {
    let (accepted_through, unhandled) = (u64_at(bytes, 16), u64::from(u32_at(bytes, 12)));
    let handled = accepted_through.checked_sub(unhandled);
    Ok(Answer::Ack {
        shard: ShardId::unpack(u32_at(bytes, 4)),
        generation: u32_at(bytes, 8),
        accepted_through,
        handled_through: handled.ok_or(WireError::Field { kind: "answers", field: "unhandled" })?,
    })
}

fn flag(bytes: &[u8]) -> Result<bool, WireError> {
    match u16_at(bytes, 2) {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(WireError::Field { kind: "answers", field: "certain" }),
    }
}

fn decode_answer(bytes: &[u8]) -> Result<Answer, WireError> {
    let bad = |field| WireError::Field { kind: "answers", field };
    let shard = ShardId::unpack(u32_at(bytes, 4));
    let (generation, attempt) = (u32_at(bytes, 8), u32_at(bytes, 12));
    let (first, second, third) = (u64_at(bytes, 16), u64_at(bytes, 24), u32_at(bytes, 32));
    Ok(match u16_at(bytes, 0) {
        ACK if second <= first => Answer::Ack { shard, generation, accepted_through: first, handled_through: second },
        ACK => return Err(bad("handled_through")),
        BUSY => Answer::Busy { shard, generation, attempt, at: first, certain: flag(bytes)? },
        MOVED => Answer::Moved {
            shard,
            generation,
            attempt,
            at: first,
            certain: flag(bytes)?,
            epoch: Epoch(second),
            hint: NodeId(third),
        },
        CHANNEL_LOST => Answer::ChannelLost {
            shard,
            generation,
            attempt,
            after_seq: first,
            generation_floor: third,
            reason: LostReason::from_code(u16_at(bytes, 2)).ok_or(bad("reason"))?,
        },
        _ => return Err(bad("answer")),
    })
}

pub(super) fn decode(bytes: &[u8]) -> Result<Answers<'_>, WireError> {
    decode_body(bytes, ANSWERS_HEADER_BYTES, false)
}

pub(super) fn decode_short(bytes: &[u8]) -> Result<Answers<'_>, WireError> {
    decode_body(bytes, SHORT_ANSWERS_HEADER_BYTES, true)
}

fn decode_body(bytes: &[u8], header_bytes: usize, is_short: bool) -> Result<Answers<'_>, WireError> {
    let length = WireError::Length { kind: "answers", bytes: bytes.len() };
    if bytes.len() < header_bytes {
        return Err(length);
    }
    let (body, count) = (&bytes[header_bytes..], u32_at(bytes, 4) as usize);
    if count > body.len() / if is_short { ACK_BYTES } else { ANSWER_BYTES } {
        return Err(length);
    }
    let source =
        source_of(u16_at(bytes, 2), u64_at(bytes, 8)).ok_or(WireError::Field { kind: "answers", field: "source" })?;
    let mut rest = body;
    for _ in 0..count {
        rest = split_answer(rest, is_short)?.1;
    }
    if rest.is_empty() { Ok(Answers { source, is_short, body }) } else { Err(length) }
}

/// Writes one frame.
#[derive(Debug)]
pub struct AnswersWriter<'b> {
    buffer: &'b mut Vec<u8>,
    start: usize,
    count: u32,
    is_short: bool,
}

impl<'b> AnswersWriter<'b> {
    /// Begins a frame about the channels of `source` at the end of `buffer`, for a connection of this version.
    pub fn new(buffer: &'b mut Vec<u8>, version: u16, source: Source) -> Self {
        let (start, is_short) = (buffer.len(), version >= SHORT_ANSWERS_SINCE);
        let (kind, id) = source_words(source);
        begin(buffer, if is_short { KIND_SHORT_ANSWERS } else { KIND_ANSWERS }, kind, 0);
        buffer.extend_from_slice(&id.to_le_bytes());
        if !is_short {
            buffer.extend_from_slice(&0u64.to_le_bytes());
        }
        Self { buffer, start, count: 0, is_short }
    }

    /// Appends an answer.
    #[inline]
    pub fn answer(&mut self, answer: &Answer) {
        self.count += 1;
        let (kind, detail, attempt, first, second, third) = match *answer {
            Answer::Ack { accepted_through, handled_through, .. } => {
                assert!(handled_through <= accepted_through, "C3: handled is never ahead of accepted");
                if let (true, Ok(unhandled)) = (self.is_short, u32::try_from(accepted_through - handled_through)) {
                    return self.short_ack(answer, accepted_through, unhandled);
                }
                (ACK, 0, 0, accepted_through, handled_through, 0)
            }
            Answer::Busy { attempt, at, certain, .. } => (BUSY, u16::from(certain), attempt, at, 0, 0),
            Answer::Moved { attempt, at, certain, epoch, hint, .. } => {
                (MOVED, u16::from(certain), attempt, at, epoch.0, hint.0)
            }
            Answer::ChannelLost { attempt, after_seq, generation_floor, reason, .. } => {
                (CHANNEL_LOST, reason.code(), attempt, after_seq, 0, generation_floor)
            }
        };
        self.buffer.extend_from_slice(&kind.to_le_bytes());
        self.buffer.extend_from_slice(&detail.to_le_bytes());
        for word in [answer.shard().pack(), answer.generation(), attempt] {
            self.buffer.extend_from_slice(&word.to_le_bytes());
        }
        for word in [first, second, u64::from(third)] {
            self.buffer.extend_from_slice(&word.to_le_bytes());
        }
    }

    fn short_ack(&mut self, answer: &Answer, accepted_through: u64, unhandled: u32) {
        for word in [u32::from(SHORT_ACK), answer.shard().pack(), answer.generation(), unhandled] {
            self.buffer.extend_from_slice(&word.to_le_bytes());
        }
        self.buffer.extend_from_slice(&accepted_through.to_le_bytes());
    }

    /// Ends the frame.
    pub fn finish(self) {
        self.buffer[self.start + 4..self.start + 8].copy_from_slice(&self.count.to_le_bytes());
    }
}
