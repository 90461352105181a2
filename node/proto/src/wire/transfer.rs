//! Frames that carry a migrating shard between two nodes (version 3). Chunks take the bulk lane, where a link has one.
//!
//! ```text
//!   Chunk     kind, 1 if more pieces follow, 0 | migration | offset | total | bytes
//!   Received  kind, 0, 0 | migration | bytes received so far
//!
//!   the chunks in order:  pieces of the image, if any | its last piece | unread | producers | key texts | filters | messages | four counts | XXH64 of all that follows the image
//!   unread:               their slots | for each filter, how many of them are its channel's (4)
//!   producers:            their entries | their length (8)
//!   key texts:            their list | its length (8) | how much of it is logged (8)
//! ```
//! The image has its own checksum, which the target's device verifies. Key texts are there only if the count of filters has its top bit
//! set, and producers only if that of messages has. A node before version 5 refuses both as corrupt. Such a node gets an image in one piece.
//! Unread messages are there only if the count of filters has its second bit from the top set, which needs version 6.

use bytemuck::{cast_slice, pod_read_unaligned};
use ringfleet_abi::Envelope;
use ringfleet_abi::limits::ENVELOPE_BYTES;
use twox_hash::XxHash64;

use super::{WireError, begin, source_of, source_words, u16_at, u32_at, u64_at};
use crate::dictionary::is_list;
use crate::peer::Source;
use crate::producer::Entry;

/// The first version of the data protocol with these frames.
pub const TRANSFER_SINCE: u16 = 3;
/// The first version in which images come in pieces, and links between nodes have a bulk lane.
pub const PIECES_SINCE: u16 = 5;
/// The first version in which a trailer has unread messages.
pub const UNREAD_SINCE: u16 = 6;

const KIND_CHUNK: u16 = 16;
const KIND_RECEIVED: u16 = 17;
const CHUNK_HEADER_BYTES: usize = 32;
const RECEIVED_BYTES: usize = 24;
const FILTER_BYTES: usize = 24;
const FOOTER_BYTES: usize = 24;
const HAS_KEY_TEXTS: u32 = 1 << 31;
const HAS_UNREAD: u32 = 1 << 30;
const HAS_PRODUCERS: u32 = 1 << 31;

/// A frame of a shard's transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transfer<'a> {
    /// From the source: a part of the shard.
    Chunk {
        /// The migration.
        id: u64,
        /// Position of the first byte.
        offset: u64,
        /// Where its piece ends. The last piece ends with the trailer.
        total: u64,
        /// Whether that is the last piece.
        is_last: bool,
        /// The part.
        bytes: &'a [u8],
    },
    /// From the target: a cumulative acknowledgement.
    Received {
        /// The migration.
        id: u64,
        /// Bytes received without a gap.
        bytes: u64,
    },
}

impl<'a> Transfer<'a> {
    /// Decodes a frame of a connection of this version. Returns `None` for any other kind of frame.
    ///
    /// # Errors
    /// [`WireError`] if the frame is malformed or too new for the connection.
    pub fn decode(version: u16, frame: &'a [u8]) -> Result<Option<Self>, WireError> {
        let kind = if frame.len() < 8 { 0 } else { u16_at(frame, 0) };
        match kind {
            KIND_CHUNK | KIND_RECEIVED if version < TRANSFER_SINCE => Err(WireError::TooNew { kind, version }),
            KIND_CHUNK if frame.len() > CHUNK_HEADER_BYTES => {
                let (offset, total, bytes) = (u64_at(frame, 16), u64_at(frame, 24), &frame[CHUNK_HEADER_BYTES..]);
                if total.saturating_sub(offset) < bytes.len() as u64 {
                    return Err(WireError::Field { kind: "transfer", field: "offset" });
                }
                let is_last = match u16_at(frame, 2) {
                    0 => true,
                    1 if version >= PIECES_SINCE => false,
                    _ => return Err(WireError::Field { kind: "transfer", field: "piece" }),
                };
                Ok(Some(Self::Chunk { id: u64_at(frame, 8), offset, total, is_last, bytes }))
            }
            KIND_RECEIVED if frame.len() == RECEIVED_BYTES => {
                Ok(Some(Self::Received { id: u64_at(frame, 8), bytes: u64_at(frame, 16) }))
            }
            KIND_CHUNK | KIND_RECEIVED => Err(WireError::Length { kind: "transfer", bytes: frame.len() }),
            _ => Ok(None),
        }
    }

    /// Appends the frame to `buffer`.
    pub fn encode(&self, buffer: &mut Vec<u8>) {
        match *self {
            Self::Chunk { id, offset, total, is_last, bytes } => {
                begin(buffer, KIND_CHUNK, (!is_last).into(), 0);
                buffer.extend_from_slice(cast_slice(&[id, offset, total]));
                buffer.extend_from_slice(bytes);
            }
            Self::Received { id, bytes } => {
                begin(buffer, KIND_RECEIVED, 0, 0);
                buffer.extend_from_slice(cast_slice(&[id, bytes]));
            }
        }
    }
}

/// The duplicate filter of one channel to a paused shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilterState {
    /// The channel's sender.
    pub source: Source,
    /// The channel's generation.
    pub generation: u32,
    /// The last sequence number handled.
    pub handled: u64,
}

/// The agent's part of a shard, which follows the image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trailer {
    /// Duplicate filters of the channels to the shard.
    pub filters: Vec<FilterState>,
    /// For each of them, the messages of its client that were accepted behind the handled ones. Empty if there are none at all.
    pub unread: Vec<Vec<Envelope>>,
    /// Messages that its actors sent and no receiver accepted, in order per receiver.
    pub messages: Vec<Envelope>,
    /// Actors in all pieces of the image.
    pub actors: u32,
    /// Timers in the image.
    pub timers: u32,
    /// The [list](crate::dictionary) of the texts of its keys.
    pub key_texts: Vec<u8>,
    /// How many of those bytes a journal has.
    pub logged_bytes: usize,
    /// Its producers.
    pub producers: Vec<Entry>,
}

impl Trailer {
    /// The bytes to send after the image.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (mut bytes, mut filters, mut messages) =
            (Vec::new(), self.filters.len() as u32, self.messages.len() as u32);
        if !self.unread.is_empty() {
            assert!(self.unread.len() == self.filters.len(), "C8: unread messages are listed by filter");
            self.unread.iter().for_each(|slots| bytes.extend_from_slice(cast_slice(slots)));
            bytes.extend(self.unread.iter().flat_map(|slots| (slots.len() as u32).to_le_bytes()));
            filters |= HAS_UNREAD;
        }
        if !self.producers.is_empty() {
            let start = bytes.len();
            self.producers.iter().for_each(|entry| entry.encode(&mut bytes));
            bytes.extend(((bytes.len() - start) as u64).to_le_bytes());
            messages |= HAS_PRODUCERS;
        }
        if !self.key_texts.is_empty() {
            bytes.extend_from_slice(&self.key_texts);
            bytes.extend_from_slice(cast_slice(&[self.key_texts.len() as u64, self.logged_bytes as u64]));
            filters |= HAS_KEY_TEXTS;
        }
        for filter in &self.filters {
            let (kind, id) = source_words(filter.source);
            begin(&mut bytes, kind, 0, filter.generation);
            bytes.extend_from_slice(cast_slice(&[id, filter.handled]));
        }
        bytes.extend_from_slice(cast_slice(&self.messages));
        let counts = [filters, messages, self.actors, self.timers];
        bytes.extend_from_slice(cast_slice(&counts));
        bytes.extend(XxHash64::oneshot(0, &bytes).to_le_bytes());
        bytes
    }

    /// Reads the trailer at the end of a whole transfer. Returns it with the length of the image.
    ///
    /// # Errors
    /// [`WireError`] if it is truncated or corrupt.
    pub fn decode(transfer: &[u8]) -> Result<(Self, usize), WireError> {
        let short = WireError::Length { kind: "transfer", bytes: transfer.len() };
        let bad = |field| WireError::Field { kind: "transfer", field };
        let footer_at = transfer.len().checked_sub(FOOTER_BYTES).ok_or(short)?;
        let [filters, messages, actors, timers] = [0, 4, 8, 12].map(|at| u32_at(transfer, footer_at + at));
        let messages_at = footer_at.checked_sub((messages & !HAS_PRODUCERS) as usize * ENVELOPE_BYTES).ok_or(short)?;
        let filter_count = (filters & !(HAS_KEY_TEXTS | HAS_UNREAD)) as usize;
        let filters_at = messages_at.checked_sub(filter_count * FILTER_BYTES).ok_or(short)?;
        let (mut texts, mut logged_bytes) = (filters_at..filters_at, 0);
        if filters & HAS_KEY_TEXTS != 0 {
            let end = filters_at.checked_sub(16).ok_or(short)?;
            texts = end.checked_sub(u64_at(transfer, end) as usize).ok_or(short)?..end;
            logged_bytes = u64_at(transfer, end + 8) as usize;
        }
        let mut entries = texts.start..texts.start;
        if messages & HAS_PRODUCERS != 0 {
            let end = texts.start.checked_sub(8).ok_or(short)?;
            entries = end.checked_sub(u64_at(transfer, end) as usize).ok_or(short)?..end;
        }
        let lengths_bytes = if filters & HAS_UNREAD != 0 { filter_count * 4 } else { 0 };
        let lengths_at = entries.start.checked_sub(lengths_bytes).ok_or(short)?;
        let lengths = transfer[lengths_at..entries.start].chunks(4).map(|bytes| u32_at(bytes, 0) as usize);
        let start = lengths.clone().try_fold(lengths_at, |at, slots| at.checked_sub(slots * ENVELOPE_BYTES));
        let (start, checksum_at) = (start.ok_or(short)?, transfer.len() - 8);
        if XxHash64::oneshot(0, &transfer[start..checksum_at]) != u64_at(transfer, checksum_at) {
            return Err(bad("checksum"));
        }
        let key_texts = transfer[texts].to_vec();
        if !key_texts.split_at_checked(logged_bytes).is_some_and(|(logged, rest)| is_list(logged) && is_list(rest)) {
            return Err(bad("key texts"));
        }
        let filter = |bytes: &[u8]| {
            let source = source_of(u16_at(bytes, 0), u64_at(bytes, 8)).ok_or(bad("source"))?;
            // As in a run, sequence numbers stay below 2^63 so that sums cannot overflow.
            let handled = Some(u64_at(bytes, 16)).filter(|handled| handled >> 63 == 0).ok_or(bad("handled"))?;
            Ok(FilterState { source, generation: u32_at(bytes, 4), handled })
        };
        let filters = transfer[filters_at..messages_at].chunks(FILTER_BYTES).map(filter).collect::<Result<_, _>>()?;
        let messages = transfer[messages_at..footer_at].chunks(ENVELOPE_BYTES).map(pod_read_unaligned).collect();
        let producers = Entry::decode_all(&transfer[entries.clone()]).ok_or(bad("producers"))?;
        let mut slots = transfer[start..lengths_at].chunks(ENVELOPE_BYTES).map(pod_read_unaligned);
        let unread = lengths.map(|count| slots.by_ref().take(count).collect()).collect();
        Ok((Self { filters, unread, messages, actors, timers, key_texts, logged_bytes, producers }, start))
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{Incarnation, SessionId};

    use super::*;

    #[test]
    fn a_trailer_round_trips_and_every_flipped_bit_is_detected() {
        let filter = |source| FilterState { source, generation: 3, handled: 77 };
        let trailer = Trailer {
            filters: vec![filter(Source::Node(Incarnation(9))), filter(Source::Client(SessionId(4)))],
            unread: vec![Vec::new(), vec![Envelope { to_key: 6, ..Envelope::default() }; 2]],
            messages: vec![Envelope { to_key: 5, ..Envelope::default() }],
            actors: 10,
            timers: 2,
            key_texts: crate::dictionary::tests::list(&["alice", "bob"]),
            logged_bytes: 6,
            producers: vec![crate::producer::tests::entry("p", 4, 4, &[(0, 9)])],
        };
        let (unread, key_texts, producers) = Default::default();
        let plain = Trailer { unread, key_texts, logged_bytes: 0, producers, ..trailer.clone() };
        assert_eq!(plain.encode().len(), 2 * FILTER_BYTES + ENVELOPE_BYTES + FOOTER_BYTES, "as in version 3");
        assert_eq!(Trailer::decode(&plain.encode()), Ok((plain, 0)));
        let whole = [b"image".as_slice(), &trailer.encode()].concat();
        assert_eq!(Trailer::decode(&whole), Ok((trailer, 5)));
        for bit in 5 * 8..whole.len() * 8 {
            let mut bytes = whole.clone();
            assert!(Trailer::decode(&bytes[..bit / 8]).is_err());
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(Trailer::decode(&bytes).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn a_chunk_is_refused_past_the_end_and_on_an_old_connection() {
        let chunk = Transfer::Chunk { id: 1, offset: 7, total: 10, is_last: true, bytes: b"abc" };
        let mut frame = Vec::new();
        chunk.encode(&mut frame);
        assert_eq!(Transfer::decode(3, &frame), Ok(Some(chunk)));
        assert_eq!(Transfer::decode(2, &frame), Err(WireError::TooNew { kind: KIND_CHUNK, version: 2 }));
        frame.push(0);
        assert_eq!(Transfer::decode(3, &frame), Err(WireError::Field { kind: "transfer", field: "offset" }));
    }

    #[test]
    fn only_version_5_has_pieces() {
        let chunk = Transfer::Chunk { id: 1, offset: 7, total: 10, is_last: false, bytes: b"abc" };
        let mut frame = Vec::new();
        chunk.encode(&mut frame);
        assert_eq!(Transfer::decode(5, &frame), Ok(Some(chunk)));
        assert_eq!(Transfer::decode(4, &frame), Err(WireError::Field { kind: "transfer", field: "piece" }));
    }
}
