//! Finds the parts of an image that are stored already.
//!
//! A new actor shifts the bytes behind it, so chunk boundaries depend on content, not position.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use fastcdc::v2020::FastCDC;
use ring::digest::{SHA256, digest};

use crate::index::{Blob, Content, Extent};

/// The smallest, average and largest chunk.
const CHUNK_BYTES: [usize; 3] = [1 << 10, 4 << 10, 16 << 10];
/// An image whose chunks would lie in more checkpoints than this is written whole.
const CHAIN_MAX: usize = 8;
/// An image whose blobs would be this many times its size is written whole. This bounds the reads of a recovery.
const READ_AMPLIFICATION_MAX: usize = 2;

/// Half a SHA-256: state comes from users, and a collision would corrupt it.
type Hash = [u8; 16];

pub(crate) struct Chunk {
    pub hash: Hash,
    pub range: Range<usize>,
}

pub(crate) fn chunks(image: &[u8]) -> Vec<Chunk> {
    let [min, average, max] = CHUNK_BYTES;
    let chunk = |cut: fastcdc::v2020::Chunk| {
        let range = cut.offset..cut.offset + cut.length;
        let hash = *digest(&SHA256, &image[range.clone()]).as_ref().first_chunk().expect("SHA-256 has 32 bytes");
        Chunk { hash, range }
    };
    FastCDC::new(image, min, average, max).map(chunk).collect()
}

/// A stored image, and where each of its chunks is.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    pub content: Content,
    chunks: BTreeMap<Hash, Extent>,
}

impl Stored {
    pub fn find(&self, chunk: &Chunk) -> Option<(&Blob, u32)> {
        self.chunks.get(&chunk.hash).map(|&Extent(blob, offset, _)| (&self.content.blobs[blob as usize], offset))
    }

    /// Whether a delta against this is cheap enough to read back.
    pub fn is_good_base(&self, chunks: &[Chunk]) -> bool {
        let used: BTreeSet<u32> = chunks.iter().filter_map(|chunk| Some(self.chunks.get(&chunk.hash)?.0)).collect();
        let blobs = || used.iter().map(|&blob| &self.content.blobs[blob as usize]);
        let new = chunks.iter().filter(|chunk| self.find(chunk).is_none()).map(|chunk| chunk.range.len());
        let read: usize = new.chain(blobs().map(|blob| blob.bytes as usize)).sum();
        let image = chunks.last().map_or(0, |last| last.range.end);
        blobs().map(|blob| blob.checkpoint).collect::<BTreeSet<_>>().len() < CHAIN_MAX
            && read <= image * READ_AMPLIFICATION_MAX
    }

    /// The position in `content.blobs` of the blob that starts where `blob` does. Adds it if it is new.
    pub fn add_blob(&mut self, blob: Blob) -> u32 {
        let start = |blob: &Blob| (blob.checkpoint, blob.pack, blob.offset);
        let blobs = &mut self.content.blobs;
        let position = blobs.iter().rposition(|known| start(known) == start(&blob)).unwrap_or_else(|| {
            blobs.push(blob);
            blobs.len() - 1
        });
        position as u32
    }

    /// Appends the image's next chunk.
    pub fn push(&mut self, chunk: &Chunk, blob: u32, offset: u32) {
        let extent = Extent(blob, offset, chunk.range.len() as u32);
        self.chunks.insert(chunk.hash, extent);
        match self.content.extents.last_mut() {
            Some(Extent(last, start, bytes)) if *last == blob && *start + *bytes == offset => *bytes += extent.2,
            _ => self.content.extents.push(extent),
        }
    }
}
