//! A producer's watermarks. They are the records of a reserved partition, whose positions are their times.
//!
//! Each shard therefore gets a watermark once, in order with the other records, and stores it with its actors.

use std::collections::BTreeMap;

use ringfleet_abi::{ActorKey, ShardIndex};
use ringfleet_proto::wire::producers::mark;

use super::{Partition, Producer, ProducerError};
use crate::event_time::Stored;
use crate::session::SetRoute;

/// The reserved partition whose position is 1 more than the last watermark.
pub(super) const WATERMARKS: u32 = u32::MAX;
/// The reserved partition whose position is 1 more than the end of a history, once the set has that whole history.
pub(super) const HISTORY: u32 = u32::MAX - 1;

/// The positions and watermarks that the shards had stored when a producer was opened or rewound.
#[doc(hidden)]
#[derive(Debug)]
pub struct Resumed {
    route: SetRoute,
    /// The next position that each shard expects, by partition and then by shard.
    applied: BTreeMap<u32, Vec<u64>>,
}

impl Resumed {
    /// The lowest and the highest watermark of the shards.
    #[must_use]
    pub fn watermarks(&self) -> (u64, u64) {
        let times = || self.applied.get(&WATERMARKS).into_iter().flatten().map(|next| next.saturating_sub(1));
        (times().min().unwrap_or(0), times().max().unwrap_or(0))
    }

    /// Whether the shard of this record has applied it, and that shard's watermark.
    #[must_use]
    pub fn stored(&self, partition: u32, position: u64, key: ActorKey) -> Stored {
        let shard = usize::from(self.route.keys.shard_of(self.route.shards, key).unwrap_or_default().0);
        let next = |partition| self.applied.get(&partition).and_then(|all| all.get(shard)).copied().unwrap_or(0);
        Stored { has_row: position < next(partition), watermark_ms: next(WATERMARKS).saturating_sub(1) }
    }
}

#[doc(hidden)]
impl Producer {
    #[must_use]
    pub fn resumed(&self) -> Resumed {
        let applied = self.partitions.iter().map(|(number, partition)| (*number, partition.applied.clone()));
        Resumed { route: self.claim.route, applied: applied.collect() }
    }

    /// Broadcasts a watermark after the records sent so far. Repeating a watermark has no effect.
    ///
    /// `kind` is that of the actors' message `Watermark`. Without one, the shards only store the watermark.
    ///
    /// # Errors
    /// [`ProducerError`].
    pub async fn send_watermark(&mut self, kind: Option<u16>, time_ms: u64) -> Result<(), ProducerError> {
        self.check()?;
        if let Some(kind) = kind.filter(|_| self.partitions.get(&WATERMARKS).is_none_or(|it| it.next <= time_ms)) {
            self.claim.session.wait_for_room().await;
            self.check()?;
            self.partition(WATERMARKS)?;
            let (shared, route, Partition { applied, .. }) =
                (&self.claim.session.shared, self.claim.route, &self.partitions[&WATERMARKS]);
            let behind =
                (0..route.shards).filter(|at| applied.get(usize::from(*at)).is_none_or(|next| *next <= time_ms));
            let (mut feed, mut keys) = (shared.feed(), Vec::new());
            for (shard, key) in behind.filter_map(|at| Some((at, route.keys.key_in(route.shards, ShardIndex(at))?))) {
                feed.channels[usize::from(shard)].push(mark(WATERMARKS, time_ms), 1);
                keys.push(key);
            }
            let set = feed.set;
            drop(feed);
            shared.queue_broadcast(set, &keys, kind, &time_ms.to_le_bytes());
        }
        self.advance(WATERMARKS, time_ms + 1)
    }

    /// The highest watermark that is durable, so that no crash takes it back.
    #[must_use]
    pub fn durable_watermark(&self) -> Option<u64> {
        self.durable_position(WATERMARKS)?.checked_sub(1)
    }

    /// Notes that the set has every event before this time and none after, and waits until that is durable.
    ///
    /// # Errors
    /// [`ProducerError`].
    pub async fn end_history(&mut self, time_ms: u64) -> Result<(), ProducerError> {
        self.flush().await?;
        self.advance(HISTORY, time_ms + 1)?;
        self.flush().await
    }
}
