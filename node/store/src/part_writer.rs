//! Writes one node's part of a checkpoint: packs of changed chunks, then the index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytemuck::cast_slice;
use futures_util::{StreamExt, stream};
use ringfleet_abi::ShardId;
use ringfleet_env::Env;
use ringfleet_proto::control::durability::PartRef;
use ringfleet_proto::durable::{Part, ShardCut};

use crate::delta::{self, Chunk, Stored};
use crate::index::{Blob, ChannelEntry, Index, ShardEntry};
use crate::uploads::{Uploads, Window};
use crate::{Store, StoreError, frame, keys};

/// A pack is uploaded when it reaches this size.
const PACK_BYTES: usize = 8 << 20;
/// Shards that keep a large pack alive for less than this fraction of it are written anew.
const PACK_USE_MIN: (usize, usize) = (1, 4);
/// A full checkpoint follows this many deltas, so that an object that rots is not referenced for ever.
const DELTAS_MAX: u32 = 100;
/// Images that are split into chunks at once, so that uploads do not wait for the next one.
const SPLITS_MAX: usize = 2;

/// A checkpoint and a pack's number within it.
type PackId = (u64, u32);

/// The byte strings of a shard. Each has its own deltas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Piece {
    Image,
    KeyTexts,
}

type Pieces = BTreeMap<(ShardId, Piece), Stored>;

#[derive(Debug, Default)]
struct Written {
    prefix: String,
    incarnation: u64,
    checkpoint: u64,
    digest: u64,
    deltas: u32,
    shards: Pieces,
    pack_bytes: BTreeMap<PackId, usize>,
}

impl Written {
    fn sparse_packs(&self) -> BTreeSet<PackId> {
        let mut used = BTreeMap::<PackId, usize>::new();
        for blob in self.shards.values().flat_map(|shard| &shard.content.blobs) {
            *used.entry((blob.checkpoint, blob.pack)).or_default() += blob.bytes as usize;
        }
        let is_sparse = |pack: &PackId, used: usize| {
            let bytes = self.pack_bytes[pack];
            bytes >= PACK_BYTES / 8 && used * PACK_USE_MIN.1 < bytes * PACK_USE_MIN.0
        };
        used.into_iter().filter(|(pack, used)| is_sparse(pack, *used)).map(|(pack, _)| pack).collect()
    }
}

/// Writes a node's parts for one group. It remembers what is stored, so keep it between checkpoints.
#[derive(Debug)]
pub struct PartWriter {
    /// The last committed part and the last one written.
    written: Vec<Written>,
    window: Window,
    pack_bytes: usize,
    lost_pack: Option<String>,
}

impl Default for PartWriter {
    fn default() -> Self {
        Self::with_pack_bytes(PACK_BYTES)
    }
}

impl PartWriter {
    pub(crate) fn with_pack_bytes(pack_bytes: usize) -> Self {
        Self { written: Vec::new(), window: Window::default(), pack_bytes, lost_pack: None }
    }

    /// A pack of the committed checkpoint that the last call to [`PartWriter::write`] found missing.
    #[must_use]
    pub fn lost_pack(&self) -> Option<&str> {
        self.lost_pack.as_deref()
    }

    /// Stores `part`. If this writer wrote a part of `committed`, the group's last committed checkpoint, it stores only what changed since,
    /// unless a pack that it would reuse is gone.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`], when the retries of one request have run out. Abandon the checkpoint then: a second call could give a
    /// pack other bytes, which a late request of the first would overwrite.
    pub async fn write(
        &mut self,
        store: &Store,
        prefix: &str,
        checkpoint: u64,
        committed: u64,
        part: &Part,
    ) -> Result<PartRef, StoreError> {
        let incarnation = part.incarnation;
        // Retention may delete what any other checkpoint refers to.
        self.written
            .retain(|old| (old.checkpoint, old.incarnation) == (committed, incarnation) && old.prefix == prefix);
        let mut parent = self.written.first().filter(|parent| parent.deltas < DELTAS_MAX);
        let mut packs = Packs {
            env: &store.env,
            uploads: Uploads::new(store, &mut self.window),
            prefix,
            checkpoint,
            incarnation,
            pack_bytes: self.pack_bytes,
            buffer: Vec::new(),
            sizes: Vec::new(),
        };
        let (in_flight, channels) = in_flight(part);
        let in_flight_bytes = in_flight.len();

        let mut shards = packs.add_shards(part, parent).await?;
        let in_flight = packs.add(split(&store.env, Arc::new(in_flight)).await, None).await?.content;
        packs.finish().await?;
        // After the upload, which may be long. Packs of a second pass get new numbers.
        self.lost_pack = store.first_missing(&format!("{}/{prefix}", keys::DATA), packs.reused(&shards)).await?;
        if self.lost_pack.is_some() {
            parent = None;
            shards = packs.add_shards(part, None).await?;
            packs.finish().await?;
        }

        let entry = |cut: &ShardCut| ShardEntry {
            shard: cut.shard.into(),
            actors: cut.actors,
            filters: cut.filters.iter().map(|&filter| filter.into()).collect(),
            image: shards[&(cut.shard, Piece::Image)].content.clone(),
            key_texts: shards.get(&(cut.shard, Piece::KeyTexts)).map(|stored| stored.content.clone()),
        };
        let mut entries: Vec<_> = part.shards.iter().map(entry).collect();
        entries.sort_by_key(|entry| entry.shard);
        let index = Index {
            parent: parent.map(|parent| (parent.checkpoint, parent.digest)),
            types: part.types.clone(),
            shards: entries,
            channels,
            in_flight,
        };
        let object = frame::encode_with(&index, index.version(), 0, |_| {});
        store.put(&keys::index(prefix, checkpoint, incarnation), object.clone()).await?;

        let mut pack_bytes = parent.map(|parent| parent.pack_bytes.clone()).unwrap_or_default();
        pack_bytes.extend((0..).map(|number| (checkpoint, number)).zip(packs.sizes.iter().copied()));
        let (digest, deltas) = (frame::digest(&object), parent.map_or(0, |parent| parent.deltas + 1));
        self.written.push(Written {
            prefix: prefix.to_owned(),
            incarnation,
            checkpoint,
            digest,
            deltas,
            shards,
            pack_bytes,
        });
        Ok(PartRef {
            incarnation,
            digest,
            actors: part.shards.iter().map(|cut| u64::from(cut.actors)).sum(),
            bytes: (part.shards.iter().map(|cut| cut.image.len() + cut.key_texts.len()).sum::<usize>()
                + in_flight_bytes) as u64,
            written_bytes: (packs.sizes.iter().sum::<usize>() + object.len()) as u64,
        })
    }
}

/// The envelopes of all channels, one after another, and how they are divided.
fn in_flight(part: &Part) -> (Vec<u8>, Vec<ChannelEntry>) {
    let (mut bytes, mut channels) = (Vec::new(), Vec::new());
    for cut in &part.channels {
        bytes.extend_from_slice(cast_slice(&cut.envelopes));
        channels.push(ChannelEntry {
            shard: cut.shard.into(),
            generation: cut.generation,
            first_seq: cut.first_seq,
            envelopes: cut.envelopes.len() as u32,
        });
    }
    (bytes, channels)
}

/// An image and its chunks.
struct Split {
    image: Arc<Vec<u8>>,
    chunks: Vec<Chunk>,
    checksum: u64,
}

async fn split(env: &Env, image: Arc<Vec<u8>>) -> Split {
    env.run_blocking(move || Split { chunks: delta::chunks(&image), checksum: frame::checksum(&image), image }).await
}

/// The packs of one part. Small shards share a pack and large ones span several.
struct Packs<'a> {
    env: &'a Env,
    uploads: Uploads<'a>,
    prefix: &'a str,
    checkpoint: u64,
    incarnation: u64,
    pack_bytes: usize,
    buffer: Vec<u8>,
    /// Of the packs whose upload has begun.
    sizes: Vec<usize>,
}

impl Packs<'_> {
    async fn add_shards(&mut self, part: &Part, parent: Option<&Written>) -> Result<Pieces, StoreError> {
        let sparse = parent.map(Written::sparse_packs).unwrap_or_default();
        let (env, mut shards) = (self.env, BTreeMap::new());
        let mut pieces = Vec::new();
        for cut in &part.shards {
            pieces.push(((cut.shard, Piece::Image), cut.image.clone()));
            if !cut.key_texts.is_empty() {
                pieces.push(((cut.shard, Piece::KeyTexts), cut.key_texts.clone()));
            }
        }
        let splits = stream::iter(pieces).map(|(piece, bytes)| async move { (piece, split(env, bytes).await) });
        let mut splits = splits.buffered(SPLITS_MAX);
        while let Some((piece, split)) = splits.next().await {
            let base = parent.and_then(|parent| parent.shards.get(&piece));
            let base = base
                .filter(|base| base.content.blobs.iter().all(|blob| !sparse.contains(&(blob.checkpoint, blob.pack))));
            shards.insert(piece, self.add(split, base).await?);
        }
        Ok(shards)
    }

    /// The keys of the packs of earlier checkpoints that `shards` refer to.
    fn reused(&self, shards: &Pieces) -> BTreeSet<String> {
        let blobs = shards.values().flat_map(|shard| &shard.content.blobs);
        let earlier = blobs.filter(|blob| blob.checkpoint != self.checkpoint);
        earlier.map(|blob| keys::pack(self.prefix, blob.checkpoint, self.incarnation, blob.pack)).collect()
    }

    /// Adds the chunks of an image that `base` lacks.
    async fn add(&mut self, split: Split, base: Option<&Stored>) -> Result<Stored, StoreError> {
        let Split { image, chunks, checksum } = split;
        let base = base.filter(|base| base.is_good_base(&chunks));
        let mut stored = Stored::default();
        stored.content.checksum = checksum;
        // The blob that is growing at the end of the buffer.
        let mut open = None;
        for chunk in &chunks {
            if let Some((&blob, offset)) = base.and_then(|base| base.find(chunk)) {
                let blob = stored.add_blob(blob);
                stored.push(chunk, blob, offset);
                continue;
            }
            let (pack, end) = (self.sizes.len() as u32, self.buffer.len() as u32);
            let empty = Blob { checkpoint: self.checkpoint, pack, offset: end, bytes: 0, checksum: 0 };
            let blob = *open.get_or_insert_with(|| stored.add_blob(empty));
            stored.push(chunk, blob, end - stored.content.blobs[blob as usize].offset);
            self.buffer.extend_from_slice(&image[chunk.range.clone()]);
            if self.buffer.len() >= self.pack_bytes {
                self.close(&mut stored, open.take());
                self.upload().await?;
            }
        }
        self.close(&mut stored, open);
        Ok(stored)
    }

    fn close(&self, stored: &mut Stored, open: Option<u32>) {
        if let Some(blob) = open.map(|blob| &mut stored.content.blobs[blob as usize]) {
            let bytes = &self.buffer[blob.offset as usize..];
            (blob.bytes, blob.checksum) = (bytes.len() as u32, frame::checksum(bytes));
        }
    }

    async fn upload(&mut self) -> Result<(), StoreError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let key = keys::pack(self.prefix, self.checkpoint, self.incarnation, self.sizes.len() as u32);
        self.sizes.push(self.buffer.len());
        // Without its spare capacity, which can be as large as the pack.
        let pack = std::mem::take(&mut self.buffer).into_boxed_slice();
        self.uploads.start(key, pack.into()).await
    }

    /// Returns when all that was added is in the store.
    async fn finish(&mut self) -> Result<(), StoreError> {
        self.upload().await?;
        self.uploads.finish().await
    }
}
