//! Maps actor keys to shards.

use ringfleet_abi::{ActorKey, KeySpace, ShardIndex};
use ringfleet_actor::TypeDescriptor;

use crate::image::Schema;

/// Keys to shards, without a division where keys have 32 bits.
#[derive(Clone, Copy, Debug)]
pub struct ShardMap {
    keys: KeySpace,
    shards: u16,
    keys_per_shard: u64,
    /// `floor(2^64 / keys_per_shard) + 1` for keys of at most 32 bits, else 0. The upper half of its product with a key
    /// is the quotient: Lemire, Kaser, Kurz, "Faster remainder by direct computation", 2019, theorem 1 with N = 32 and
    /// F = 64.
    reciprocal: u64,
}

impl ShardMap {
    pub fn new(keys: KeySpace, shards: u16) -> Self {
        let keys_per_shard = keys.keys_per_shard(shards);
        let reciprocal = match keys {
            // A divisor of 1 has no reciprocal of 64 bits.
            KeySpace::Dense { count } if count <= 1 << 32 && keys_per_shard > 1 => u64::MAX / keys_per_shard + 1,
            _ => 0,
        };
        Self { keys, shards, keys_per_shard, reciprocal }
    }

    /// Whether actors are found through tables.
    #[inline]
    pub fn is_hashed(&self) -> bool {
        self.keys == KeySpace::Hashed
    }

    /// The same as [`KeySpace::shard_of`].
    #[inline]
    pub fn shard_of(&self, key: ActorKey) -> Option<ShardIndex> {
        match self.keys {
            KeySpace::Hashed => self.keys.shard_of(self.shards, key),
            KeySpace::Dense { count } if key < count => Some(ShardIndex(match self.reciprocal {
                0 => (key / self.keys_per_shard) as u16,
                reciprocal => ((u128::from(key) * u128::from(reciprocal)) >> 64) as u16,
            })),
            KeySpace::Dense { .. } => None,
        }
    }

    /// The same as [`KeySpace::key_in`].
    pub fn key_in(&self, shard: ShardIndex) -> Option<ActorKey> {
        self.keys.key_in(self.shards, shard)
    }

    /// Of the images of a shard of the set with this tag and type.
    pub fn schema(&self, tag: u32, shard: ShardIndex, ty: &TypeDescriptor) -> Schema {
        Schema::new(tag, self.keys, self.shards, shard, ty.layout_hash, ty.state_bytes)
    }

    /// The first key and the number of keys of a dense shard; `None` for a hashed set.
    pub fn range(&self, shard: ShardIndex) -> Option<(ActorKey, u64)> {
        let KeySpace::Dense { count } = self.keys else { return None };
        let first = u64::from(shard.0).saturating_mul(self.keys_per_shard).min(count);
        Some((first, self.keys_per_shard.min(count - first)))
    }
}
