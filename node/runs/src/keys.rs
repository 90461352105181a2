//! Maps keys to shards, and a shard to its keys.

use ringfleet_abi::hash::mix64;
use ringfleet_abi::{ActorKey, KeySpace, ShardIndex};

use crate::NO_SHARD;

/// Keys to shards, without a division where keys have 32 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sharding {
    keys: KeySpace,
    shards: u16,
    keys_per_shard: u64,
    /// `floor(2^64 / keys_per_shard) + 1` for keys of at most 32 bits, else 0. The upper half of its product with a key
    /// is the quotient: Lemire, Kaser, Kurz, "Faster remainder by direct computation", 2019, theorem 1 with N = 32 and
    /// F = 64.
    reciprocal: u64,
}

impl Sharding {
    /// Of a set with at least one shard.
    #[must_use]
    pub fn new(keys: KeySpace, shards: u16) -> Self {
        let keys_per_shard = keys.keys_per_shard(shards);
        let reciprocal = match keys {
            // A divisor of 1 has no reciprocal of 64 bits.
            KeySpace::Dense { count } if count <= 1 << 32 && keys_per_shard > 1 => u64::MAX / keys_per_shard + 1,
            _ => 0,
        };
        Self { keys, shards, keys_per_shard, reciprocal }
    }

    /// The set's keys.
    #[inline]
    #[must_use]
    pub fn keys(&self) -> KeySpace {
        self.keys
    }

    /// How many shards the set has.
    #[inline]
    #[must_use]
    pub fn shards(&self) -> u16 {
        self.shards
    }

    /// The same as [`KeySpace::shard_of`].
    #[inline]
    #[must_use]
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

    /// Appends the shard of each key, or [`NO_SHARD`]. It decides once what [`Sharding::shard_of`] decides for each.
    #[inline(always)]
    pub(crate) fn shards_of(self, keys: impl ExactSizeIterator<Item = ActorKey>, into: &mut Vec<u16>) {
        let index = |shard: Option<ShardIndex>| shard.map_or(NO_SHARD, |shard| shard.0);
        match self.keys {
            KeySpace::Hashed => into.extend(keys.map(|key| index(KeySpace::Hashed.shard_of(self.shards, key)))),
            KeySpace::Dense { count } if self.reciprocal > 0 => {
                let quotient = |key| ((u128::from(key) * u128::from(self.reciprocal)) >> 64) as u16;
                into.extend(keys.map(|key| if key < count { quotient(key) } else { NO_SHARD }));
            }
            KeySpace::Dense { .. } => into.extend(keys.map(|key| index(self.shard_of(key)))),
        }
    }

    /// The highest key of the set.
    pub(crate) fn last_key(&self) -> ActorKey {
        if let KeySpace::Dense { count } = self.keys { count.saturating_sub(1) } else { u64::MAX }
    }

    /// The lowest key of a dense shard that has keys; 0 in a hashed set.
    #[inline]
    #[must_use]
    pub fn first_key(&self, shard: ShardIndex) -> ActorKey {
        u64::from(shard.0).wrapping_mul(self.keys_per_shard)
    }

    /// The largest difference between a key and the [first](Sharding::first_key) of its shard.
    pub(crate) fn span(&self) -> u64 {
        self.keys_per_shard.wrapping_sub(1)
    }
}

/// The keys of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardKeys {
    /// Of a dense set.
    Range {
        /// The lowest key.
        first: u64,
        /// How many keys.
        len: u64,
    },
    /// Of a hashed set.
    Hashed {
        /// The shard.
        index: u16,
        /// How many shards the set has.
        shards: u16,
    },
}

impl ShardKeys {
    /// Every key. For a run that mixes shards, whose keys the agent has read.
    pub const ANY: Self = Self::Hashed { index: 0, shards: 1 };

    /// Of one of a set's shards.
    #[must_use]
    pub fn new(keys: KeySpace, shards: u16, shard: ShardIndex) -> Self {
        let KeySpace::Dense { count } = keys else { return Self::Hashed { index: shard.0, shards } };
        let each = keys.keys_per_shard(shards);
        let first = u64::from(shard.0).saturating_mul(each).min(count);
        Self::Range { first, len: each.min(count - first) }
    }

    /// Whether the shard has this key.
    #[inline(always)]
    #[must_use]
    pub fn contains(self, key: ActorKey) -> bool {
        match self {
            Self::Range { first, len } => key.wrapping_sub(first) < len,
            Self::Hashed { index, shards } => ((u128::from(mix64(key)) * u128::from(shards)) >> 64) as u16 == index,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_directions_agree_with_the_key_space() {
        let dense = [1, 10, 1000, 1 << 32, u64::MAX].map(|count| KeySpace::Dense { count });
        for keys in dense.into_iter().chain([KeySpace::Hashed]) {
            for shards in [1, 3, 7, 16] {
                let sharding = Sharding::new(keys, shards);
                for key in (0..1100).chain([u32::MAX.into(), 1 << 32, u64::MAX - 1, u64::MAX]) {
                    let shard = keys.shard_of(shards, key);
                    assert_eq!(sharding.shard_of(key), shard);
                    assert!(shard.is_none_or(|shard| key - sharding.first_key(shard) <= sharding.span()));
                    for index in (0..shards).map(ShardIndex) {
                        assert_eq!(ShardKeys::new(keys, shards, index).contains(key), shard == Some(index));
                    }
                }
            }
        }
    }
}
