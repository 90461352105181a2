//! The index of one node's part of a checkpoint. These types are a stored format: add fields with defaults, and change none.

use ringfleet_abi::{Incarnation, SessionId, SetId, ShardId, ShardIndex};
use ringfleet_proto::Source;
use ringfleet_proto::control::TypeReport;
use ringfleet_proto::producer::{Entry, Holder};
use ringfleet_proto::wire::transfer::FilterState;
use serde::{Deserialize, Serialize};

use crate::StoreError;
use crate::frame::{self, Header};

/// The version of an index with key texts or producers. An older reader must refuse it: it would delete their packs, or repeat records.
const WITH_KEY_TEXTS: u32 = 2;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Index {
    /// For a delta: the checkpoint that it builds on, and the digest of this node's index there.
    pub parent: Option<(u64, u64)>,
    pub types: Vec<TypeReport>,
    /// Sorted by shard.
    pub shards: Vec<ShardEntry>,
    pub channels: Vec<ChannelEntry>,
    /// The envelopes of all channels, one after another.
    pub in_flight: Content,
    /// Unix time by which its images had been captured. Releases up to 5e14d803 neither write nor read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub captured_ms: Option<u64>,
}

impl Header for Index {
    const KIND: [u8; 4] = *b"RFCI";
    const NEWEST: u32 = WITH_KEY_TEXTS;
}

impl Index {
    pub fn blobs(&self) -> impl Iterator<Item = &Blob> {
        let contents = self.shards.iter().flat_map(|shard| [&shard.image].into_iter().chain(&shard.key_texts));
        contents.chain([&self.in_flight]).flat_map(|content| &content.blobs)
    }

    /// Why readers cannot rely on it as the index of this checkpoint, if they cannot.
    pub fn defect(&self, checkpoint: u64) -> Option<&'static str> {
        if !self.shards.is_sorted_by(|one, next| one.shard < next.shard) {
            return Some("its shards are out of order, or one is there twice");
        }
        // Retention takes the packs of an abandoned later checkpoint for garbage.
        if self.blobs().any(|blob| blob.checkpoint > checkpoint) {
            return Some("it refers to a pack of a later checkpoint");
        }
        let is_full = self.blobs().all(|blob| blob.checkpoint == checkpoint);
        (self.parent.is_none() && !is_full).then_some("it refers to an earlier pack, and names no parent")
    }

    /// The oldest version that can hold it.
    pub fn version(&self) -> u32 {
        if self.shards.iter().any(|shard| shard.key_texts.is_some() || !shard.producers.is_empty()) {
            WITH_KEY_TEXTS
        } else {
            frame::VERSION
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ShardEntry {
    pub shard: Shard,
    pub actors: u32,
    pub filters: Vec<Filter>,
    pub image: Content,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_texts: Option<Content>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub producers: Vec<Producer>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ChannelEntry {
    pub shard: Shard,
    pub generation: u32,
    pub first_seq: u64,
    pub envelopes: u32,
}

/// A byte string, as pieces of this and earlier checkpoints.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Content {
    pub blobs: Vec<Blob>,
    pub extents: Vec<Extent>,
    pub checksum: u64,
}

impl Content {
    /// Its length; `None` if an extent lies outside its blob.
    pub fn bytes(&self) -> Option<usize> {
        let within = |&Extent(blob, offset, bytes): &Extent| {
            (offset.checked_add(bytes)? <= self.blobs.get(blob as usize)?.bytes).then_some(bytes as usize)
        };
        self.extents.iter().map(within).sum()
    }
}

/// A checksummed range of one of this node's packs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Blob {
    pub checkpoint: u64,
    pub pack: u32,
    pub offset: u32,
    pub bytes: u32,
    pub checksum: u64,
}

/// A position in [`Content::blobs`], an offset in that blob, and a length.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Extent(pub u32, pub u32, pub u32);

/// Set and shard index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Shard(u16, u16);

impl From<ShardId> for Shard {
    fn from(shard: ShardId) -> Self {
        Self(shard.set.0, shard.index.0)
    }
}

impl From<Shard> for ShardId {
    fn from(Shard(set, index): Shard) -> Self {
        Self { set: SetId(set), index: ShardIndex(index) }
    }
}

/// Name, token, session, era, whether it is forgotten, and the next position of each partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Producer(String, u32, u32, u32, bool, Vec<(u32, u64)>);

impl From<&Entry> for Producer {
    fn from(Entry { name, holder, era, is_forgotten, positions }: &Entry) -> Self {
        let positions = positions.iter().map(|(&partition, &next)| (partition, next)).collect();
        Self(name.clone(), holder.token, holder.session, *era, *is_forgotten, positions)
    }
}

impl Producer {
    /// The entry, from the object at `key`.
    pub fn read(self, key: &str) -> Result<Entry, StoreError> {
        let Self(name, token, session, era, is_forgotten, positions) = self;
        let (holder, positions) = (Holder { token, session }, positions.into_iter().collect());
        let entry = Some(Entry { name, holder, era, is_forgotten, positions }).filter(Entry::is_valid);
        entry.ok_or_else(|| StoreError::corrupt(key, "a producer in it is malformed"))
    }
}

/// Sender, generation, and the last sequence number handled.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Filter {
    Node(u64, u32, u64),
    Client(u32, u32, u64),
}

impl From<FilterState> for Filter {
    fn from(FilterState { source, generation, handled }: FilterState) -> Self {
        match source {
            Source::Node(incarnation) => Self::Node(incarnation.0, generation, handled),
            Source::Client(session) => Self::Client(session.0, generation, handled),
        }
    }
}

impl From<Filter> for FilterState {
    fn from(filter: Filter) -> Self {
        match filter {
            Filter::Node(id, generation, handled) => {
                Self { source: Source::Node(Incarnation(id)), generation, handled }
            }
            Filter::Client(id, generation, handled) => {
                Self { source: Source::Client(SessionId(id)), generation, handled }
            }
        }
    }
}
