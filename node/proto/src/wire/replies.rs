//! Replies and verdicts to a client.

use std::ops::Range;

use bytemuck::cast_slice;
use ringfleet_abi::Envelope;
use ringfleet_abi::SessionId;
use ringfleet_abi::limits::ENVELOPE_BYTES;
use ringfleet_runs::{Layout, Run};

use super::columns::Envelopes;
use super::{KIND_PACKED_REPLIES, KIND_REPLIES, WireError, begin, u16_at, u32_at, u64_at};
use crate::limits::FRAME_REPLIES_MAX;

/// Bytes of a frame before its first envelope.
pub const REPLIES_HEADER_BYTES: usize = 24;

/// A decoded frame.
#[derive(Clone, Copy, Debug)]
pub struct Replies<'a> {
    /// To which session.
    pub session: SessionId,
    /// Wall clock ms at which the lease of the sending node ends (C2).
    pub lease_end_ms: u64,
    envelopes: Envelopes<'a>,
}

impl<'a> Replies<'a> {
    /// The envelopes, in order: replies, and verdicts ([`Envelope::as_verdict`]).
    #[inline]
    pub fn envelopes(&self) -> impl ExactSizeIterator<Item = Envelope> + use<'a> {
        self.envelopes.iter(0)
    }

    /// Replaces the contents of `into` by the same envelopes.
    pub fn expand(&self, into: &mut Vec<Envelope>) {
        let Some(block) = self.envelopes.block() else {
            into.clear();
            return into.extend(self.envelopes());
        };
        into.resize(block.slots(), Envelope::default());
        block.expand(0, into);
    }

    /// Whether its envelopes came as columns.
    #[must_use]
    pub fn is_packed(&self) -> bool {
        self.envelopes.block().is_some()
    }

    pub(super) fn is_long(&self) -> bool {
        self.envelopes.stride() > 1
    }
}

pub(super) fn decode(bytes: &[u8]) -> Result<Replies<'_>, WireError> {
    let length = WireError::Length { kind: "replies", bytes: bytes.len() };
    if bytes.len() < REPLIES_HEADER_BYTES {
        return Err(length);
    }
    let bad = |field| WireError::Field { kind: "replies", field };
    let count = u32_at(bytes, 4) as usize;
    let layout = match u16_at(bytes, 0) {
        KIND_REPLIES => None,
        // The length does not bound the count, as envelopes that are all alike take no bytes (C9).
        _ if !(1..=FRAME_REPLIES_MAX).contains(&count) => return Err(bad("count")),
        _ => Some(Layout::read(u16_at(bytes, 2), &bytes[REPLIES_HEADER_BYTES..]).ok_or(bad("layout"))?),
    };
    let Some((envelopes, [])) = Envelopes::split(&bytes[REPLIES_HEADER_BYTES..], count, layout) else {
        return Err(length);
    };
    let session = u32::try_from(u64_at(bytes, 8)).map_err(|_| bad("session"))?;
    Ok(Replies { session: SessionId(session), lease_end_ms: u64_at(bytes, 16), envelopes })
}

/// Writes a frame of [`RepliesWriter`] into the empty `packed`, with its envelopes as columns.
pub fn pack_replies(plain: &[u8], packed: &mut Vec<u8>) {
    assert!(packed.is_empty(), "a frame of replies begins in an empty buffer");
    let (header, body) = plain.split_at(REPLIES_HEADER_BYTES);
    packed.extend_from_slice(header);
    let envelopes = body.chunks_exact(ENVELOPE_BYTES).map(bytemuck::pod_read_unaligned);
    let layout = ringfleet_runs::pack(packed, envelopes).layout;
    packed[..2].copy_from_slice(&KIND_PACKED_REPLIES.to_le_bytes());
    packed[2..4].copy_from_slice(&layout.bits().to_le_bytes());
}

/// Writes these slots of a run as a packed frame, by copying their columns. They must be whole replies.
pub fn write_run(frame: &mut Vec<u8>, session: SessionId, lease_end_ms: u64, run: &Run, rows: Range<usize>) {
    assert!(run.is_whole(rows.clone()), "C4: a frame has all slots of a row");
    begin(frame, KIND_PACKED_REPLIES, run.layout().bits(), rows.len() as u32);
    frame.extend_from_slice(cast_slice(&[u64::from(session.0), lease_end_ms]));
    frame.extend_from_slice(bytemuck::bytes_of(&run.base));
    run.write_columns(rows, frame);
}

/// Writes one frame.
#[derive(Debug)]
pub struct RepliesWriter<'b> {
    buffer: &'b mut Vec<u8>,
}

impl<'b> RepliesWriter<'b> {
    /// Begins a frame in an empty `buffer`.
    pub fn new(buffer: &'b mut Vec<u8>, session: SessionId, lease_end_ms: u64) -> Self {
        assert!(buffer.is_empty(), "a frame of replies begins in an empty buffer");
        begin(buffer, KIND_REPLIES, 0, 0);
        buffer.extend_from_slice(&u64::from(session.0).to_le_bytes());
        buffer.extend_from_slice(&lease_end_ms.to_le_bytes());
        Self { buffer }
    }

    /// Goes on with a frame that was begun before.
    #[inline]
    pub fn resume(buffer: &'b mut Vec<u8>) -> Self {
        assert!(buffer.len() >= REPLIES_HEADER_BYTES, "only a begun frame is resumed");
        Self { buffer }
    }

    /// How many replies the frame has so far.
    #[inline]
    pub fn count(&self) -> usize {
        (self.buffer.len() - REPLIES_HEADER_BYTES) / ENVELOPE_BYTES
    }

    /// Appends an envelope; returns how many there are now.
    pub fn envelope(&mut self, envelope: &Envelope) -> usize {
        self.envelopes(std::slice::from_ref(envelope))
    }

    /// Appends several; returns how many there are now.
    #[inline]
    pub fn envelopes(&mut self, envelopes: &[Envelope]) -> usize {
        self.buffer.extend_from_slice(cast_slice(envelopes));
        let count = self.count();
        self.buffer[4..8].copy_from_slice(&(count as u32).to_le_bytes());
        count
    }
}
