//! Maps actor keys to shards.

use ringfleet_abi::{ActorKey, KeySpace, ShardIndex};
use ringfleet_actor::TypeDescriptor;
use ringfleet_runs::{ShardKeys, Sharding};

use crate::image::Schema;

/// A set's keys and shards.
#[derive(Clone, Copy, Debug)]
pub struct ShardMap(Sharding);

impl ShardMap {
    pub fn new(keys: KeySpace, shards: u16) -> Self {
        Self(Sharding::new(keys, shards))
    }

    /// How many shards the set has.
    #[inline]
    pub fn shards(&self) -> u16 {
        self.0.shards()
    }

    /// The most keys that one shard has.
    pub fn keys_per_shard(&self) -> u64 {
        if self.is_hashed() { u64::MAX } else { self.0.keys().keys_per_shard(self.shards()) }
    }

    /// Whether actors are found through tables.
    #[inline]
    pub fn is_hashed(&self) -> bool {
        self.0.keys() == KeySpace::Hashed
    }

    /// The same as [`KeySpace::shard_of`].
    #[inline]
    pub fn shard_of(&self, key: ActorKey) -> Option<ShardIndex> {
        self.0.shard_of(key)
    }

    /// The same as [`Sharding::first_key`].
    #[inline]
    pub fn first_key(&self, shard: ShardIndex) -> ActorKey {
        self.0.first_key(shard)
    }

    /// The same as [`KeySpace::key_in`].
    pub fn key_in(&self, shard: ShardIndex) -> Option<ActorKey> {
        self.0.keys().key_in(self.0.shards(), shard)
    }

    /// Of the images of a shard of the set with this tag and type.
    pub fn schema(&self, tag: u32, shard: ShardIndex, ty: &TypeDescriptor) -> Schema {
        Schema::new(tag, self.0.keys(), self.0.shards(), shard, ty.layout_hash, ty.state_bytes)
    }

    /// The first key and the number of keys of a dense shard; `None` for a hashed set.
    pub fn range(&self, shard: ShardIndex) -> Option<(ActorKey, u64)> {
        let ShardKeys::Range { first, len } = ShardKeys::new(self.0.keys(), self.0.shards(), shard) else {
            return None;
        };
        Some((first, len))
    }
}
