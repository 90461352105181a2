//! Frames of subscriptions and exports, between a client and a node (version 4, answers lane).
//!
//! ```text
//!   Subscribe  kind, flags, topic       | id | from | consumed
//!   Scan       kind, flags, shard       | id | from key | 0
//!   Consumed   kind, 0, 0               | id | count | idle view
//!   Cancel     kind, 0, 0               | id | 0 | 0
//!
//!   Published  kind, idle, losses       | id | first | view | slots of whole messages
//!   the same, packed (version 5)        | id | first | view | count, layout (2 bytes each), base and columns
//!   States     kind, last, state bytes  | id | 0 | 0 | rows of key, timestamp, failure, state
//!   Refused    kind, reason, 0          | id | 0 | 0
//!   RowPart    kind, 0, 0 (version 5)   | id | 0 | 0 | the next bytes of a row that exceeds a frame; its `States` frame follows
//! ```
//! The client chooses the `id`. See `docs/internals/topics.md`.

use std::borrow::Cow;
use std::ops::Range;

use bytemuck::{cast_slice, pod_read_unaligned};
use ringfleet_abi::limits::{ENVELOPE_BYTES, WIDE_STATE_BYTES_MAX};
use ringfleet_abi::operation::Failure;
use ringfleet_abi::{ActorKey, Envelope, Hlc, ShardId};
use ringfleet_runs::{Block, Layout, Queue};

use super::{LONG_RUNS_SINCE, PACKED_SINCE, WireError, begin, forms_of, u16_at, u32_at, u64_at};

/// The first version of the data protocol with these frames, and with long messages, broadcasts, operations and striped links.
pub const STREAMS_SINCE: u16 = 4;
/// The first version with bulk messages, and with rows of more than 4 KiB.
pub const BULK_SINCE: u16 = 5;
/// The `fault` of a `BadMessage` verdict on an operation that the client's role does not allow. No handler fault has this code.
pub const FAULT_NOT_ALLOWED: u32 = 0xFFFE;
/// Bytes of a request, and of a response before its body.
pub const HEADER_BYTES: usize = 32;
/// Bytes of a row before its state.
pub const ROW_HEADER_BYTES: usize = 24;

const KIND_SUBSCRIBE: u16 = 48;
const KIND_SCAN: u16 = 49;
const KIND_CONSUMED: u16 = 50;
const KIND_CANCEL: u16 = 51;
const KIND_PUBLISHED: u16 = 56;
const KIND_STATES: u16 = 57;
const KIND_REFUSED: u16 = 58;
const KIND_PACKED_PUBLISHED: u16 = 59;
const KIND_ROW_PART: u16 = 60;

/// Slots of a packed `Published` frame. Its length does not bound them, as slots that are all alike take no bytes (C9).
const PACKED_SLOTS_MAX: usize = 2048;

/// The `from` of a subscription that starts with the next message.
const FROM_NOW: u64 = u64::MAX;
/// In a row's timestamp: the actor has failed.
const FAILED: u64 = 1 << 63;

/// From a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum Request {
    /// Starts or resumes a subscription at the node's message number `from`, or at the next message. `skip` allows gaps.
    Subscribe { id: u64, topic: u32, skip: bool, from: Option<u64>, consumed: u64 },
    /// Asks for the actors of a shard with keys of at least `from_key`.
    Scan { id: u64, shard: ShardId, from_key: ActorKey, failed_only: bool },
    /// The application has taken `count` messages of a subscription or frames of a scan. `idle_view` confirms an idle frame.
    Consumed { id: u64, count: u64, idle_view: u64 },
    /// Ends a subscription or a scan.
    Cancel { id: u64 },
}

/// Why a node does not serve a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The shard is not running here, the node is busy, or it has dropped an idle scan.
    Retry = 0,
    /// The node has as many subscriptions as it allows.
    TooMany = 1,
}

/// The header of a frame of published messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The number of the first message among all that the node has published to the topic.
    pub first: u64,
    /// The node's view when it took the messages from their device. Later frames have no lower one.
    pub view: u64,
    /// How often the node may have lost messages of the topic before it numbered them.
    pub losses: u32,
    /// The node has no shard in this view, and has sent everything.
    pub idle: bool,
}

/// From a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum Response<'a> {
    /// Whole messages, possibly none.
    Published { id: u64, at: Position, slots: &'a [u8] },
    /// Rows in the order of their keys; `last` ends the scan.
    States { id: u64, state_bytes: usize, last: bool, rows: &'a [u8] },
    /// Bytes that go before the `rows` of the next `States`.
    RowPart { id: u64, bytes: &'a [u8] },
    /// The request has ended.
    Refused { id: u64, refusal: Refusal },
}

/// One actor of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateRow<'a> {
    /// Its key.
    pub key: ActorKey,
    /// The timestamp of its last handler invocation.
    pub timestamp: Hlc,
    /// Why it has failed, if it has.
    pub failure: Option<Failure>,
    /// Its state, padded with zeros to a multiple of 16 bytes.
    pub state: &'a [u8],
}

impl<'a> StateRow<'a> {
    /// Appends the row to a `States` frame.
    pub fn encode(&self, frame: &mut Vec<u8>) {
        let stamp = self.timestamp.0 | if self.failure.is_some() { FAILED } else { 0 };
        frame.extend_from_slice(cast_slice(&[self.key, stamp, self.failure.map_or(0, Failure::pack)]));
        frame.extend_from_slice(self.state);
    }

    /// The rows of a `States` frame.
    pub fn all(rows: &'a [u8], state_bytes: usize) -> impl ExactSizeIterator<Item = Self> + DoubleEndedIterator {
        rows.chunks_exact(ROW_HEADER_BYTES + state_bytes).map(|row| Self {
            key: u64_at(row, 0),
            timestamp: Hlc(u64_at(row, 8) & !FAILED),
            failure: (u64_at(row, 8) & FAILED != 0).then(|| Failure::unpack(u64_at(row, 16))),
            state: &row[ROW_HEADER_BYTES..],
        })
    }
}

/// The envelopes of a `Published` frame.
pub fn slots(bytes: &[u8]) -> impl ExactSizeIterator<Item = Envelope> {
    bytes.chunks_exact(ENVELOPE_BYTES).map(pod_read_unaligned)
}

/// Packs the first messages of these slots into a `Published` frame that has none yet. Returns how many slots it took.
pub fn pack_published(version: u16, frame: &mut Vec<u8>, log: &Queue, slots: Range<usize>) -> usize {
    frame[..2].copy_from_slice(&KIND_PACKED_PUBLISHED.to_le_bytes());
    frame.extend_from_slice(&[0; 4]);
    let packed = log.pack(slots, frame, forms_of(version));
    frame[HEADER_BYTES..][..4].copy_from_slice(cast_slice(&[packed.count as u16, packed.layout.bits()]));
    packed.count
}

/// Turns a packed `Published` frame into the plain one, for [`Response::decode`]. Any other frame stays as it is.
///
/// # Errors
/// [`WireError`] if the packed frame is malformed or too new for the connection.
pub fn unpack(version: u16, frame: &[u8]) -> Result<Cow<'_, [u8]>, WireError> {
    let Some(kind) = kind_in(version, frame, KIND_PACKED_PUBLISHED..=KIND_PACKED_PUBLISHED)? else {
        return Ok(frame.into());
    };
    if version < PACKED_SINCE {
        return Err(WireError::TooNew { kind, version });
    }
    let length = WireError::Length { kind: "stream", bytes: frame.len() };
    let (shape, body) = frame[HEADER_BYTES..].split_at_checked(4).ok_or(length)?;
    let count = usize::from(u16_at(shape, 0));
    let layout = Layout::read(u16_at(shape, 2), body).filter(|_| count <= PACKED_SLOTS_MAX);
    let layout = layout.ok_or(WireError::Field { kind: "stream", field: "layout" })?;
    if layout.is_long() && version < LONG_RUNS_SINCE {
        return Err(WireError::TooNew { kind, version });
    }
    let Some((block, [])) = Block::split(body, layout, count) else { return Err(length) };
    let mut plain = Vec::with_capacity(HEADER_BYTES + count * ENVELOPE_BYTES);
    plain.extend_from_slice(&KIND_PUBLISHED.to_le_bytes());
    plain.extend_from_slice(&frame[2..HEADER_BYTES]);
    block.envelopes(0..count).for_each(|slot| plain.extend_from_slice(bytemuck::bytes_of(&slot)));
    Ok(plain.into())
}

fn header(frame: &mut Vec<u8>, kind: u16, detail: u16, word: u32, words: [u64; 3]) {
    begin(frame, kind, detail, word);
    frame.extend_from_slice(cast_slice(&words));
}

/// The kind of a frame, if it is in this range.
fn kind_in(version: u16, frame: &[u8], kinds: std::ops::RangeInclusive<u16>) -> Result<Option<u16>, WireError> {
    match (frame.len() >= 8).then(|| u16_at(frame, 0)).filter(|kind| kinds.contains(kind)) {
        Some(kind) if version < STREAMS_SINCE => Err(WireError::TooNew { kind, version }),
        Some(_) if frame.len() < HEADER_BYTES => Err(WireError::Length { kind: "stream", bytes: frame.len() }),
        Some(_) if u16_at(frame, 2) > 1 => Err(WireError::Field { kind: "stream", field: "flag" }),
        kind => Ok(kind),
    }
}

impl Request {
    /// Decodes a frame of a connection of this version. Returns `None` for any other kind of frame.
    ///
    /// # Errors
    /// [`WireError`] if the frame is malformed or too new for the connection.
    pub fn decode(version: u16, frame: &[u8]) -> Result<Option<Self>, WireError> {
        let Some(kind) = kind_in(version, frame, KIND_SUBSCRIBE..=KIND_CANCEL)? else { return Ok(None) };
        if frame.len() != HEADER_BYTES {
            return Err(WireError::Length { kind: "stream", bytes: frame.len() });
        }
        let (flag, word) = (u16_at(frame, 2) == 1, u32_at(frame, 4));
        let [id, first, second] = [8, 16, 24].map(|at| u64_at(frame, at));
        Ok(Some(match kind {
            KIND_SUBSCRIBE => {
                let from = (first != FROM_NOW).then_some(first);
                Self::Subscribe { id, topic: word, skip: flag, from, consumed: second }
            }
            KIND_SCAN => Self::Scan { id, shard: ShardId::unpack(word), from_key: first, failed_only: flag },
            KIND_CONSUMED => Self::Consumed { id, count: first, idle_view: second },
            _ => Self::Cancel { id },
        }))
    }

    /// The frame.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (kind, flag, word, words) = match *self {
            Self::Subscribe { id, topic, skip, from, consumed } => {
                (KIND_SUBSCRIBE, skip, topic, [id, from.unwrap_or(FROM_NOW), consumed])
            }
            Self::Scan { id, shard, from_key, failed_only } => {
                (KIND_SCAN, failed_only, shard.pack(), [id, from_key, 0])
            }
            Self::Consumed { id, count, idle_view } => (KIND_CONSUMED, false, 0, [id, count, idle_view]),
            Self::Cancel { id } => (KIND_CANCEL, false, 0, [id, 0, 0]),
        };
        let mut frame = Vec::with_capacity(HEADER_BYTES);
        header(&mut frame, kind, flag.into(), word, words);
        frame
    }
}

impl<'a> Response<'a> {
    /// Decodes a frame of a connection of this version. Returns `None` for any other kind of frame.
    ///
    /// # Errors
    /// [`WireError`] if the frame is malformed or too new for the connection.
    pub fn decode(version: u16, frame: &'a [u8]) -> Result<Option<Self>, WireError> {
        if let Some(kind) = kind_in(version, frame, KIND_ROW_PART..=KIND_ROW_PART)? {
            let part = Self::RowPart { id: u64_at(frame, 8), bytes: &frame[HEADER_BYTES..] };
            return if version < BULK_SINCE { Err(WireError::TooNew { kind, version }) } else { Ok(Some(part)) };
        }
        let Some(kind) = kind_in(version, frame, KIND_PUBLISHED..=KIND_REFUSED)? else { return Ok(None) };
        let (flag, word, body) = (u16_at(frame, 2) == 1, u32_at(frame, 4), &frame[HEADER_BYTES..]);
        let [id, first, view] = [8, 16, 24].map(|at| u64_at(frame, at));
        let bad = |field| Err(WireError::Field { kind: "stream", field });
        let state_bytes = word as usize;
        Ok(Some(match kind {
            // Message numbers stay below 2^63, so that sums cannot overflow.
            KIND_PUBLISHED if first >> 63 != 0 => return bad("first"),
            KIND_PUBLISHED if !are_messages(body) => return bad("slots"),
            KIND_PUBLISHED => {
                Self::Published { id, at: Position { first, view, losses: word, idle: flag }, slots: body }
            }
            KIND_STATES if state_bytes > WIDE_STATE_BYTES_MAX => return bad("state_bytes"),
            KIND_STATES if body.len().is_multiple_of(ROW_HEADER_BYTES + state_bytes) => {
                Self::States { id, state_bytes, last: flag, rows: body }
            }
            KIND_REFUSED if body.is_empty() => {
                Self::Refused { id, refusal: if flag { Refusal::TooMany } else { Refusal::Retry } }
            }
            _ => return Err(WireError::Length { kind: "stream", bytes: frame.len() }),
        }))
    }

    /// Appends the frame to `frame`. More slots or rows may be appended afterwards.
    pub fn encode(&self, frame: &mut Vec<u8>) {
        match *self {
            Self::Published { id, at, slots } => {
                header(frame, KIND_PUBLISHED, at.idle.into(), at.losses, [id, at.first, at.view]);
                frame.extend_from_slice(slots);
            }
            Self::States { id, state_bytes, last, rows } => {
                header(frame, KIND_STATES, last.into(), state_bytes as u32, [id, 0, 0]);
                frame.extend_from_slice(rows);
            }
            Self::RowPart { id, bytes } => {
                header(frame, KIND_ROW_PART, 0, 0, [id, 0, 0]);
                frame.extend_from_slice(bytes);
            }
            Self::Refused { id, refusal } => header(frame, KIND_REFUSED, refusal as u16, 0, [id, 0, 0]),
        }
    }

    /// The request that it answers.
    #[must_use]
    pub const fn id(&self) -> u64 {
        match *self {
            Self::Published { id, .. }
            | Self::States { id, .. }
            | Self::RowPart { id, .. }
            | Self::Refused { id, .. } => id,
        }
    }
}

/// Whether the bytes are whole, well-formed messages.
fn are_messages(bytes: &[u8]) -> bool {
    let mut previous = Envelope::default();
    let follows = |slot: Envelope| {
        let is_next = if previous.following_slots() > 0 { slot.continues(&previous) } else { !slot.is_continuation() };
        previous = slot;
        is_next && slot.check_slot().is_ok() && !slot.is_bulk()
    };
    bytes.len().is_multiple_of(ENVELOPE_BYTES) && slots(bytes).all(follows) && previous.following_slots() == 0
}
