//! The record of one handler invocation, or of one dead letter: what tracing, `watch` and provenance are made of.
//!
//! ```text
//!   SpanHead | payload | a u32 version for each table | for each send: SendHead, payload | state      each part padded to 16 bytes
//! ```
//!
//! No identifier travels with a message. The k-th send of an invocation has the invocation's timestamp plus k, and an actor's timestamps
//! never repeat (C6). So the sender and the timestamp of a message name the invocation that sent it.
//!
//! Provenance stores these records, so a change of the layout is a new format. Device twin: `kernels/device/spans.cuh`.

use bytemuck::{Pod, Zeroable, pod_read_unaligned};

use crate::envelope::{FLAGS_SHIFT, Flags};
use crate::ids::{ActorId, SetId, WorkerIndex};
use crate::status::{StatusOp, StatusWord};

/// The parts of a record begin at multiples of this.
pub const SPAN_ALIGN: usize = 16;
/// Actors that one device watches at a time. It ignores one more.
pub const WATCHES_MAX: usize = 16;

/// In [`SpanHead::flags`]: its set keeps provenance.
pub const SPAN_KEPT: u16 = 1;
/// In [`SpanHead::flags`]: its actor is watched.
pub const SPAN_WATCHED: u16 = 2;
/// In [`SpanHead::flags`]: the handler stopped its actor.
pub const SPAN_STOPPED: u16 = 4;
/// In [`SpanHead::flags`]: a GPU wrote it.
pub const SPAN_GPU: u16 = 8;
/// In [`SpanHead::flags`]: no handler ran, and [`SpanHead::dead`] says why.
pub const SPAN_DEAD: u16 = 16;

/// [`SendHead::how`] of a tell. The detail is the tag of the set.
pub const SEND_TELL: u16 = 0;
/// Of a reply. The detail is the id of the set.
pub const SEND_REPLY: u16 = 1;
/// Of a timer. The detail is the delay in milliseconds.
pub const SEND_TIMER: u16 = 2;
/// Of a broadcast. The detail is the tag of the set.
pub const SEND_BROADCAST: u16 = 3;
/// Of a publish. The detail is the tag of the topic.
pub const SEND_PUBLISH: u16 = 4;
/// Where [`SendHead::how`] begins in its `shape`.
pub const SEND_HOW_SHIFT: u16 = 12;

/// The beginning of a record. Its first 32 bytes are the header of the message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Pod, Zeroable)]
#[repr(C)]
pub struct SpanHead {
    /// The key of the actor.
    pub to_key: u64,
    /// The key of the sender.
    pub from_key: u64,
    /// The timestamp of the message.
    pub sent: u64,
    /// The set of the actor.
    pub to_set: u16,
    /// The set of the sender.
    pub from_set: u16,
    /// The kind of the message.
    pub kind: u16,
    /// As in the envelope.
    pub bits: u16,
    /// The timestamp of the invocation.
    pub hlc: u64,
    /// The actor's timestamp before it.
    pub before: u64,
    /// Since 1970. A CPU worker writes its monotonic clock, which the node converts.
    pub began_ns: u64,
    /// A packed [`crate::Failure`]; 0 if the handler succeeded.
    pub failure: u64,
    /// Of the whole record.
    pub bytes: u32,
    /// Saturates.
    pub duration_ns: u32,
    /// The size of the message.
    pub message_bytes: u32,
    /// What the record has of it: nothing of a bulk message, or of a dead letter of several slots.
    pub payload_bytes: u16,
    /// Of the state after the invocation. Only the record of a watched actor has one.
    pub state_bytes: u16,
    /// How many sends follow.
    pub sends: u16,
    /// How many versions of tables follow, by slot.
    pub tables: u16,
    /// [`SPAN_KEPT`] and the others.
    pub flags: u16,
    /// The code of a [`crate::DeadReason`].
    pub dead: u16,
    /// Filled in by the node.
    pub device: u16,
    /// Filled in by the node.
    pub worker: u16,
    /// Must be 0.
    pub spare: u32,
}

/// One send of an invocation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Pod, Zeroable)]
#[repr(C)]
pub struct SendHead {
    /// The key of the target.
    pub key: u64,
    /// See [`SEND_TELL`] and the others.
    pub detail: u32,
    /// The kind of the message.
    pub kind: u16,
    /// How it was sent, above the bytes of payload that follow. A bulk message has none.
    pub shape: u16,
}

const _: () = assert!(size_of::<SpanHead>() == 6 * SPAN_ALIGN && size_of::<SendHead>() == SPAN_ALIGN);

impl SpanHead {
    /// The actor.
    #[must_use]
    pub const fn to(&self) -> ActorId {
        ActorId::new(SetId(self.to_set), self.to_key)
    }

    /// The sender. That of a client's ask has no ask number, so that it is the same as that of a tell.
    #[must_use]
    pub const fn from(&self) -> ActorId {
        let from = ActorId::new(SetId(self.from_set), self.from_key);
        match from.as_client() {
            Some((session, _)) => ActorId::client(session, 0),
            None => from,
        }
    }

    /// Whether the message had [`Flags::TRACE`].
    #[must_use]
    pub const fn is_traced(&self) -> bool {
        self.bits >> FLAGS_SHIFT & Flags::TRACE.bits() != 0
    }

    /// Whether it has one of these flags.
    #[must_use]
    pub const fn has(&self, flags: u16) -> bool {
        self.flags & flags != 0
    }

    /// The timestamp of its last send, which the actor has afterwards.
    #[must_use]
    pub const fn last(&self) -> u64 {
        self.hlc.saturating_add(self.sends as u64)
    }
}

impl SendHead {
    /// [`SEND_TELL`] or one of the others.
    #[must_use]
    pub const fn how(&self) -> u16 {
        self.shape >> SEND_HOW_SHIFT
    }
}

/// A record whose parts lie within its bytes.
#[derive(Clone, Copy, Debug)]
pub struct SpanRecord<'a> {
    /// Its head.
    pub head: SpanHead,
    /// All of it.
    pub bytes: &'a [u8],
    /// The message.
    pub payload: &'a [u8],
    /// The state; empty if it has none.
    pub state: &'a [u8],
    tables: &'a [u8],
    sends: &'a [u8],
}

/// Takes a part and its padding from the front of `rest`.
fn part<'a>(rest: &mut &'a [u8], bytes: usize) -> Option<&'a [u8]> {
    rest.split_off(..bytes.next_multiple_of(SPAN_ALIGN)).map(|padded| &padded[..bytes])
}

fn send<'a>(rest: &mut &'a [u8]) -> Option<(SendHead, &'a [u8])> {
    let head: SendHead = pod_read_unaligned(part(rest, size_of::<SendHead>())?);
    Some((head, part(rest, usize::from(head.shape & ((1 << SEND_HOW_SHIFT) - 1)))?))
}

impl<'a> SpanRecord<'a> {
    /// The record that `bytes` begins with; `None` if it is malformed.
    #[must_use]
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let head: SpanHead = pod_read_unaligned(bytes.get(..size_of::<SpanHead>())?);
        let bytes = bytes.get(..head.bytes as usize)?;
        let mut rest = bytes.get(size_of::<SpanHead>()..)?;
        let payload = part(&mut rest, head.payload_bytes.into())?;
        let tables = part(&mut rest, usize::from(head.tables) * size_of::<u32>())?;
        let sends = rest;
        (0..head.sends).try_for_each(|_| send(&mut rest).map(drop))?;
        let state = part(&mut rest, head.state_bytes.into())?;
        rest.is_empty().then_some(Self { head, bytes, payload, state, tables, sends })
    }

    /// The records of `bytes`, up to the first that is malformed.
    pub fn all(mut bytes: &'a [u8]) -> impl Iterator<Item = Self> + Clone {
        core::iter::from_fn(move || Self::parse(bytes).inspect(|record| bytes = &bytes[record.bytes.len()..]))
    }

    /// The version of each table that the handler could read, by slot.
    pub fn tables(&self) -> impl Iterator<Item = u32> + use<'a> {
        self.tables.as_chunks().0.iter().map(|version| u32::from_le_bytes(*version))
    }

    /// The timestamp, the head and the payload of each send, in order.
    pub fn sends(&self) -> impl Iterator<Item = (u64, SendHead, &'a [u8])> + use<'a> {
        let (hlc, mut rest) = (self.head.hlc, self.sends);
        let next = move |k: u16| send(&mut rest).map(|(head, payload)| (hlc.saturating_add(k.into()), head, payload));
        (1..=self.head.sends).map_while(next)
    }
}

/// As much of a worker's records as one status carries. The pieces from a first to a last one hold whole records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanPiece {
    /// Whose records they are.
    pub worker: WorkerIndex,
    /// Whether a record begins here, and earlier pieces that lack their last one are void.
    pub is_first: bool,
    /// Whether a record ends here.
    pub is_last: bool,
    len: u8,
    bytes: [u8; Self::BYTES_MAX],
}

impl SpanPiece {
    const BYTES_MAX: usize = 56;

    /// The piece of `records` that begins at `at`.
    #[must_use]
    pub fn of(worker: WorkerIndex, records: &[u8], at: usize) -> Self {
        let (mut bytes, len) = ([0; Self::BYTES_MAX], Self::BYTES_MAX.min(records.len() - at));
        bytes[..len].copy_from_slice(&records[at..at + len]);
        Self { worker, is_first: at == 0, is_last: at + len == records.len(), len: len as u8, bytes }
    }

    /// Its bytes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..self.len.into()]
    }

    /// The same piece under the number that a group gives its worker.
    #[must_use]
    pub fn of_worker(self, worker: WorkerIndex) -> Self {
        Self { worker, ..self }
    }

    pub(crate) fn encode(&self) -> StatusWord {
        let shape = u16::from(self.len) | u16::from(self.is_first) << 8 | u16::from(self.is_last) << 9;
        StatusWord {
            op: StatusOp::Spans.code(),
            set: 0,
            small: [self.worker.0, shape],
            words: bytemuck::cast(self.bytes),
        }
    }

    pub(crate) fn parse(word: &StatusWord) -> Option<Self> {
        let ([worker, shape], bytes) = (word.small, bytemuck::cast::<_, [u8; Self::BYTES_MAX]>(word.words));
        let (len, is_first, is_last) = (shape as u8, shape >> 8 & 1 != 0, shape >> 9 & 1 != 0);
        let is_padded = bytes.get(len.into()..)?.iter().all(|byte| *byte == 0);
        is_padded.then_some(Self { worker: WorkerIndex(worker), is_first, is_last, len, bytes })
    }
}

#[cfg(test)]
mod tests {
    use std::vec::Vec;

    use bytemuck::bytes_of;

    use super::*;

    #[test]
    fn a_record_gives_its_parts_and_one_whose_lengths_do_not_add_up_is_refused() {
        let head = SpanHead {
            hlc: 10,
            bytes: 176,
            payload_bytes: 3,
            tables: 1,
            sends: 1,
            state_bytes: 2,
            ..Default::default()
        };
        let send = SendHead { key: 5, detail: 6, kind: 7, shape: SEND_PUBLISH << SEND_HOW_SHIFT | 1 };
        let record =
            |head: SpanHead| [bytes_of(&head), &[1; 16], &[2; 16], bytes_of(&send), &[3; 16], &[4; 16]].concat();
        let two = [record(head), record(head)].concat();
        let records: Vec<_> = SpanRecord::all(&two).collect();
        assert_eq!((records.len(), records[1].payload, records[1].state), (2, &[1; 3][..], &[4; 2][..]));
        assert!(records[1].tables().eq([0x0202_0202]) && records[1].sends().eq([(11, send, &[3][..])]));
        for wrong in [
            SpanHead { bytes: 0, ..head },
            SpanHead { bytes: 192, ..head },
            SpanHead { sends: 2, ..head },
            SpanHead { state_bytes: 0, ..head },
            SpanHead { payload_bytes: u16::MAX, ..head },
        ] {
            assert!(SpanRecord::parse(&record(wrong)).is_none(), "{wrong:?}");
        }
    }
}
