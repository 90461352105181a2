//! What a node writes to the store and reads back (C5). The store's crate defines the formats.

use std::sync::Arc;

use ringfleet_abi::{Envelope, ShardId};
use ringfleet_runs::Queue;

use crate::control::TypeReport;
use crate::producer::Entry;
use crate::wire::transfer::FilterState;

/// A captured shard. The protocol does not look into the bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct ShardImage {
    /// The image as the device wrote it.
    pub bytes: Arc<Vec<u8>>,
    /// Actors in it.
    pub actors: u32,
    /// Timers in it.
    pub timers: u32,
}

impl std::fmt::Debug for ShardImage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ShardImage({} bytes, {} actors, {} timers)", self.bytes.len(), self.actors, self.timers)
    }
}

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
    /// The [list](crate::dictionary) of the texts of its keys.
    pub key_texts: Arc<Vec<u8>>,
    /// Its producers.
    pub producers: Vec<Entry>,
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
    /// Unix time by which its images had been captured. The delays of their timers count from then.
    pub captured_ms: Option<u64>,
}

/// Consecutive messages of one client session to one shard. A record of generation 0 has only changes of producers.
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
    /// The messages. Malformed ones are left out, so there may be none. Those that the guard of a run rejects are still here.
    pub envelopes: Queue,
    /// The [list](crate::dictionary) of the texts that the shard got since its last record, from any session.
    pub key_texts: Vec<u8>,
    /// How these messages, and the requests that followed them, have changed the shard's producers.
    pub producers: Vec<Entry>,
}
