//! What a GPU's transfers keep between two pieces of a shard's image (C8). The shard is closed meanwhile, and other transfers run.
//!
//! A dense shard whose pieces come in the order of their keys is written as they arrive. A hashed table's places depend on all its keys,
//! so those pieces are checked and kept, and written when the last has come.

use std::collections::BTreeMap;

use ringfleet_abi::{ShardId, TransferError};
use ringfleet_device::image::{Contents, Image, Schema};

use super::records::{Reader, Written};

#[derive(Debug)]
enum Partial {
    Leaving(Reader),
    Written { pieces: u32, so_far: Written },
    Kept(Vec<Contents>),
}

/// What to do with an image or a piece that has arrived.
#[derive(Debug)]
pub(super) enum Arrival {
    /// Close the shard, and write this.
    First(Contents),
    /// Write this behind the earlier pieces.
    Next(Contents, Written),
    /// Nothing yet.
    Kept,
}

#[derive(Debug, Default)]
pub(super) struct Pieces {
    all: BTreeMap<ShardId, Partial>,
}

impl Pieces {
    /// The shards whose tables must stay as they are.
    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.all.keys().copied()
    }

    pub(super) fn forget(&mut self, shard: ShardId) {
        self.all.remove(&shard);
    }

    pub(super) fn pause_reading(&mut self, shard: ShardId, reader: Reader) {
        self.all.insert(shard, Partial::Leaving(reader));
    }

    /// `None` before the first piece of a capture.
    pub(super) fn resume_reading(&mut self, shard: ShardId) -> Option<Reader> {
        match self.all.remove(&shard)? {
            Partial::Leaving(reader) => Some(reader),
            Partial::Written { .. } | Partial::Kept(_) => None,
        }
    }

    pub(super) fn pause_writing(&mut self, shard: ShardId, pieces: u32, so_far: Written) {
        self.all.insert(shard, Partial::Written { pieces, so_far });
    }

    /// Checks an image or a piece. After an error the shard's earlier pieces are forgotten.
    pub(super) fn receive(
        &mut self,
        shard: ShardId,
        image: Image,
        schema: &Schema,
        wall_ms: u64,
    ) -> Result<Arrival, TransferError> {
        let before = self.all.remove(&shard);
        let contents = image.open_piece(schema, wall_ms)?;
        let piece = contents.piece();
        let mut kept = match before {
            _ if piece.is_whole() => return Ok(Arrival::First(contents)),
            _ if piece.number == 0 && piece.is_ascending && schema.first_key().is_some() => {
                return Ok(Arrival::First(contents));
            }
            _ if piece.number == 0 => Vec::new(),
            Some(Partial::Written { pieces, so_far }) if pieces == piece.number => {
                return Ok(Arrival::Next(contents, so_far));
            }
            Some(Partial::Kept(kept)) if kept.len() == piece.number as usize => kept,
            _ => return Err(TransferError::Damaged),
        };
        kept.push(contents);
        if piece.is_last {
            return Ok(Arrival::First(Image::join(&kept)?.open(schema, wall_ms)?));
        }
        self.all.insert(shard, Partial::Kept(kept));
        Ok(Arrival::Kept)
    }
}
