//! Finds the parts of an image that are stored already.
//!
//! A new actor shifts the bytes behind it, so chunk boundaries depend on content, not position.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use fastcdc::v2020::FastCDC;
use ring::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ringfleet_env::Env;

use crate::index::{Blob, Content, Extent};

/// The smallest, average and largest chunk.
const CHUNK_BYTES: [usize; 3] = [1 << 10, 4 << 10, 16 << 10];
/// The length of a sample, and the distance between the starts of two.
const SAMPLE_BYTES: usize = 32 << 10;
const SAMPLE_EVERY_BYTES: usize = 512 << 10;
/// An image whose chunks would lie in more checkpoints than this is written whole.
const CHAIN_MAX: usize = 8;
/// An image whose blobs would be this many times its size is written whole. This bounds the reads of a recovery.
const READ_AMPLIFICATION_MAX: usize = 2;

type Hash = [u8; 16];

pub(crate) struct Chunk {
    /// `None` between two samples.
    hash: Option<Hash>,
    pub range: Range<usize>,
}

/// Splits images and names their chunks. State comes from users, and a collision would corrupt it.
///
/// A chunk's name is its AES-GCM tag under a random key, which is ten times faster than SHA-256 on a processor without SHA instructions.
/// Neither key nor tag leaves this process, so one nonce serves, and two chunks collide with a probability below 2^-117.
#[derive(Debug)]
pub(crate) struct Chunker(LessSafeKey);

impl Chunker {
    pub fn new(env: &Env) -> Self {
        let mut key = [0; 16];
        env.fill_random(&mut key);
        Self(LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &key).expect("AES-128 has keys of 16 bytes")))
    }

    pub fn chunks(&self, image: &[u8]) -> Vec<Chunk> {
        self.chunks_in(image, 0..image.len())
    }

    /// Covers the image like [`Chunker::chunks`], but splits and names only a sixteenth of it.
    pub fn samples(&self, image: &[u8]) -> Vec<Chunk> {
        let piece = |start: usize| {
            let range = start..image.len().min(start + SAMPLE_BYTES);
            let is_sample = start.is_multiple_of(SAMPLE_EVERY_BYTES);
            if is_sample { self.chunks_in(image, range) } else { vec![Chunk { hash: None, range }] }
        };
        (0..image.len()).step_by(SAMPLE_BYTES).flat_map(piece).collect()
    }

    fn chunks_in(&self, image: &[u8], part: Range<usize>) -> Vec<Chunk> {
        let ([min, average, max], mut scratch) = (CHUNK_BYTES, Vec::new());
        let chunk = |cut: fastcdc::v2020::Chunk| {
            let range = part.start + cut.offset..part.start + cut.offset + cut.length;
            image[range.clone()].clone_into(&mut scratch);
            let nonce = Nonce::assume_unique_for_key([0; 12]);
            let tag = self.0.seal_in_place_separate_tag(nonce, Aad::empty(), &mut scratch).expect("a chunk is short");
            Chunk { hash: Some(*tag.as_ref().first_chunk().expect("a tag has 16 bytes")), range }
        };
        FastCDC::new(&image[part.clone()], min, average, max).map(chunk).collect()
    }
}

/// A stored image, and where each of its chunks is.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    pub content: Content,
    chunks: BTreeMap<Hash, Extent>,
    /// It had no chunk in common with the image before it.
    pub is_rewritten: bool,
    /// Only samples of its chunks are known.
    is_sampled: bool,
}

impl Stored {
    pub fn find(&self, chunk: &Chunk) -> Option<(&Blob, u32)> {
        self.chunks.get(&chunk.hash?).map(|&Extent(blob, offset, _)| (&self.content.blobs[blob as usize], offset))
    }

    pub fn has_any(&self, chunks: &[Chunk]) -> bool {
        chunks.iter().any(|chunk| self.find(chunk).is_some())
    }

    /// Whether the next image is only worth splitting if samples of it are found here: it is large, and this one was all new.
    pub fn wants_samples_of(&self, image: &[u8]) -> bool {
        self.is_rewritten && image.len() >= 2 * SAMPLE_EVERY_BYTES
    }

    /// Whether a delta against this is cheap enough to read back.
    pub fn is_good_base(&self, chunks: &[Chunk]) -> bool {
        let used: BTreeSet<u32> = chunks.iter().filter_map(|chunk| Some(self.chunks.get(&chunk.hash?)?.0)).collect();
        let blobs = || used.iter().map(|&blob| &self.content.blobs[blob as usize]);
        let new = chunks.iter().filter(|chunk| self.find(chunk).is_none()).map(|chunk| chunk.range.len());
        let read: usize = new.chain(blobs().map(|blob| blob.bytes as usize)).sum();
        let image = chunks.last().map_or(0, |last| last.range.end);
        !self.is_sampled
            && blobs().map(|blob| blob.checkpoint).collect::<BTreeSet<_>>().len() < CHAIN_MAX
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
        self.is_sampled |= chunk.hash.is_none();
        self.chunks.extend(chunk.hash.map(|hash| (hash, extent)));
        match self.content.extents.last_mut() {
            Some(Extent(last, start, bytes)) if *last == blob && *start + *bytes == offset => *bytes += extent.2,
            _ => self.content.extents.push(extent),
        }
    }
}
