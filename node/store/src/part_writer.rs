//! Writes one node's part of a checkpoint: packs of changed chunks, then the index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytemuck::cast_slice;
use ringfleet_abi::ShardId;
use ringfleet_proto::control::durability::PartRef;
use ringfleet_proto::durable::Part;

use crate::delta::{self, Stored};
use crate::index::{Blob, ChannelEntry, Index, ShardEntry};
use crate::{Store, StoreError, frame, keys};

/// A pack is uploaded when it reaches this size, which bounds the writer's own buffer.
const PACK_BYTES: usize = 8 << 20;
/// Shards that keep a large pack alive for less than this fraction of it are written anew.
const PACK_USE_MIN: (usize, usize) = (1, 4);
/// A full checkpoint follows this many deltas, so that an object that rots is not referenced for ever.
const DELTAS_MAX: u32 = 100;

/// A checkpoint and a pack's number within it.
type PackId = (u64, u32);

#[derive(Debug, Default)]
struct Written {
    prefix: String,
    incarnation: u64,
    checkpoint: u64,
    digest: u64,
    deltas: u32,
    shards: BTreeMap<ShardId, Stored>,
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
#[derive(Debug, Default)]
pub struct PartWriter {
    /// The last committed part and the last one written.
    written: Vec<Written>,
}

impl PartWriter {
    /// Stores `part`. If this writer wrote a part of `committed`, the group's last committed checkpoint, it stores only what changed since.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`]. The call may be repeated with the same arguments.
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
        let parent = self.written.first().filter(|parent| parent.deltas < DELTAS_MAX);
        let sparse = parent.map(Written::sparse_packs).unwrap_or_default();
        let mut packs = Packs { store, prefix, checkpoint, incarnation, buffer: Vec::new(), sizes: Vec::new() };
        let (mut shards, mut entries) = (BTreeMap::new(), Vec::new());
        for cut in &part.shards {
            let base = parent.and_then(|parent| parent.shards.get(&cut.shard));
            let base = base
                .filter(|base| base.content.blobs.iter().all(|blob| !sparse.contains(&(blob.checkpoint, blob.pack))));
            let stored = packs.add(cut.image.clone(), base).await?;
            let filters = cut.filters.iter().map(|&filter| filter.into()).collect();
            entries.push(ShardEntry {
                shard: cut.shard.into(),
                actors: cut.actors,
                filters,
                image: stored.content.clone(),
            });
            shards.insert(cut.shard, stored);
        }
        entries.sort_by_key(|entry| entry.shard);

        let (mut in_flight, mut channels) = (Vec::new(), Vec::new());
        for cut in &part.channels {
            in_flight.extend_from_slice(cast_slice(&cut.envelopes));
            let envelopes = cut.envelopes.len() as u32;
            channels.push(ChannelEntry {
                shard: cut.shard.into(),
                generation: cut.generation,
                first_seq: cut.first_seq,
                envelopes,
            });
        }
        let in_flight_bytes = in_flight.len();
        let in_flight = packs.add(Arc::new(in_flight), None).await?.content;
        packs.upload().await?;

        let index = Index {
            parent: parent.map(|parent| (parent.checkpoint, parent.digest)),
            types: part.types.clone(),
            shards: entries,
            channels,
            in_flight,
        };
        let object = frame::encode(&index, &[]);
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
            bytes: (part.shards.iter().map(|cut| cut.image.len()).sum::<usize>() + in_flight_bytes) as u64,
            written_bytes: (packs.sizes.iter().sum::<usize>() + object.len()) as u64,
        })
    }
}

/// The packs of one part. Small shards share a pack and large ones span several.
struct Packs<'a> {
    store: &'a Store,
    prefix: &'a str,
    checkpoint: u64,
    incarnation: u64,
    buffer: Vec<u8>,
    /// Of the packs that are uploaded.
    sizes: Vec<usize>,
}

impl Packs<'_> {
    /// Adds the chunks of `image` that `base` lacks.
    async fn add(&mut self, image: Arc<Vec<u8>>, base: Option<&Stored>) -> Result<Stored, StoreError> {
        let shared = image.clone();
        let (chunks, checksum) =
            self.store.env.run_blocking(move || (delta::chunks(&shared), frame::checksum(&shared))).await;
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
            if self.buffer.len() >= PACK_BYTES {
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
        self.store.put(&key, std::mem::take(&mut self.buffer).into()).await
    }
}
