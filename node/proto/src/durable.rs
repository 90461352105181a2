//! What a node writes to the store and reads back (C5). The store's crate defines the formats.

use std::sync::Arc;

use ringfleet_abi::{Envelope, ShardId};

use crate::control::TypeReport;
use crate::wire::transfer::FilterState;

/// A shard at a cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardCut {
    /// The shard.
    pub shard: ShardId,
    /// Its actors and timers, as the device wrote them.
    pub image: Arc<Vec<u8>>,
    /// Actors in the image.
    pub actors: u32,
    /// How far it had handled each sender's messages.
    pub filters: Vec<FilterState>,
}

/// A node's unacknowledged messages to one shard at a cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChannelCut {
    /// The receiver.
    pub shard: ShardId,
    /// The channel's generation.
    pub generation: u32,
    /// The sequence number of the first envelope.
    pub first_seq: u64,
    /// The messages.
    pub envelopes: Vec<Envelope>,
}

/// One node's part of a checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Part {
    /// The node.
    pub incarnation: u64,
    /// Its shards.
    pub shards: Vec<ShardCut>,
    /// Its messages in flight.
    pub channels: Vec<ChannelCut>,
    /// The state layouts of the images, so that a later build can convert them.
    pub types: Vec<TypeReport>,
}

/// Consecutive messages of one client session to one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalRecord {
    /// The receiver.
    pub shard: ShardId,
    /// Its epoch, which orders the records of different writers.
    pub epoch: u64,
    /// The sender.
    pub session: u32,
    /// The channel's generation.
    pub generation: u32,
    /// The last sequence number that the record covers.
    pub last_seq: u64,
    /// The messages. Malformed ones are left out, so there may be none.
    pub envelopes: Vec<Envelope>,
}
