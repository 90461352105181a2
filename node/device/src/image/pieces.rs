//! A shard's image in pieces, so that its capture, transfer and restore overlap (C8). Pieces are never stored.
//!
//! A piece has the layout of an image, with some of the shard's actors. Its magic is `RFP`, a byte of flags and its number. Only the last
//! piece has timers. A piece's floor covers the actors that stopped with keys up to its own, and the last one's covers all.

use ringfleet_abi::TransferError;

use super::{Actor, Contents, Image, PendingTimer, Schema, assemble};

const MAGIC: [u8; 3] = *b"RFP";
const LAST: u8 = 1;
const ASCENDING: u8 = 2;

/// The place of a piece among those of its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    /// From 0.
    pub number: u32,
    /// No other follows.
    pub is_last: bool,
    /// The shard's pieces come in the order of their keys.
    pub is_ascending: bool,
}

impl Piece {
    /// The only piece of a shard is an ordinary image.
    pub const WHOLE: Self = Self { number: 0, is_last: true, is_ascending: true };

    /// Whether it is the only one.
    #[must_use]
    pub fn is_whole(self) -> bool {
        self.number == 0 && self.is_last
    }

    pub(super) fn magic(self) -> [u8; 8] {
        let flags = (u8::from(self.is_last) * LAST) | (u8::from(self.is_ascending) * ASCENDING);
        let ([a, b, c], [d, e, f, g]) = (MAGIC, self.number.to_le_bytes());
        [a, b, c, flags, d, e, f, g]
    }

    pub(super) fn of_magic(magic: [u8; 8]) -> Option<Self> {
        let [a, b, c, flags, number @ ..] = magic;
        let (is_last, is_ascending) = (flags & LAST != 0, flags & ASCENDING != 0);
        let piece = Self { number: u32::from_le_bytes(number), is_last, is_ascending };
        ([a, b, c] == MAGIC && flags <= LAST | ASCENDING).then_some(piece)
    }
}

impl Schema {
    /// How many actors fill a piece of so many bytes; at least one.
    #[must_use]
    pub fn actors_per_piece(&self, bytes: u32) -> usize {
        (bytes as usize / (size_of::<Actor>() + self.state_bytes())).max(1)
    }
}

impl Image {
    /// Which piece it claims to be. An ordinary image is [`Piece::WHOLE`].
    #[must_use]
    pub fn piece(&self) -> Piece {
        self.unchecked_head().and_then(|head| Piece::of_magic(head.magic)).unwrap_or(Piece::WHOLE)
    }

    /// One image of all pieces of a shard, for a device that needs all keys before it can place any. Opening it finds a key that two
    /// pieces have.
    ///
    /// # Errors
    /// `Damaged` if there are none.
    pub fn join(pieces: &[Contents]) -> Result<Self, TransferError> {
        let last = pieces.last().ok_or(TransferError::Damaged)?;
        let mut order = Vec::with_capacity(pieces.iter().map(|piece| piece.actors().len()).sum());
        for (piece, at) in pieces.iter().zip(0_u32..) {
            order.extend(piece.actors().zip(0_u32..).map(|((actor, _), number)| (actor.key, at, number)));
        }
        // The stable sort merges runs that are in order.
        order.sort_by_key(|&(key, ..)| key);
        let actors = order.iter().map(|&(_, at, number)| pieces[at as usize].actor(number));
        let timers: Vec<PendingTimer> = last.timers().collect();
        Ok(assemble(last.head.schema, last.floor(), Piece::WHOLE, actors, &timers))
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{Envelope, KeySpace, ShardIndex};

    use super::super::Builder;
    use super::*;

    fn schema() -> Schema {
        Schema::new(7, KeySpace::Hashed, 1, ShardIndex(0), 99, 8)
    }

    fn image(piece: Piece, keys: &[u64], timers: &[PendingTimer]) -> Image {
        let mut builder = Builder::new(schema());
        builder.raise_floor(4);
        keys.iter().for_each(|&key| builder.push(Actor { key, stamp: 5, drawn: key, window: 0 }, &[key as u8]));
        builder.take_piece(piece, timers)
    }

    fn piece(number: u32, is_last: bool) -> Piece {
        Piece { number, is_last, is_ascending: false }
    }

    fn joined(pieces: [Image; 2]) -> Image {
        Image::join(&pieces.map(|image| image.open_piece(&schema(), 0).expect("a piece"))).expect("two pieces")
    }

    #[test]
    fn joined_pieces_are_the_whole_image() {
        let timers = [PendingTimer::new(Envelope::default(), 20, false)];
        let pieces = [image(piece(0, false), &[9, 2], &[]), image(piece(1, true), &[5, 1], &timers)];
        assert_eq!(pieces.each_ref().map(Image::piece), [piece(0, false), piece(1, true)]);
        assert_eq!(joined(pieces), image(Piece::WHOLE, &[1, 2, 5, 9], &timers));
    }

    #[test]
    fn a_key_in_two_pieces_is_damage() {
        let whole = joined([image(piece(0, false), &[1, 2], &[]), image(piece(1, true), &[2], &[])]);
        assert_eq!(whole.open(&schema(), 0).err(), Some(TransferError::Damaged));
    }

    #[test]
    fn a_piece_never_passes_for_an_image_and_only_the_last_has_timers() {
        for piece in [piece(0, false), piece(1, true)] {
            assert_eq!(image(piece, &[1], &[]).read().err(), Some(TransferError::Mismatch));
        }
        let early = image(piece(0, false), &[1], &[PendingTimer::new(Envelope::default(), 20, false)]);
        assert_eq!(early.open_piece(&schema(), 0).err(), Some(TransferError::Damaged));
    }
}
