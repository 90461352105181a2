//! Duplicate filters in checkpoints, delayed acknowledgements, and the channel of a replay (C3, C5).

use std::collections::BTreeMap;

use ringfleet_abi::{SessionId, ShardId};
use ringfleet_proto::peer::Source;
use ringfleet_proto::wire::RunHeader;
use ringfleet_proto::wire::transfer::FilterState;

use super::{FilterId, Inbound, channel_key, source_key};

/// The sender of a replay. No client has this session, and no channel has generation 0.
const LOCAL: Source = Source::Client(SessionId(0));

/// A channel that the node itself feeds. It has no link, so nothing is answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalChannel {
    pub source: u32,
    pub filter: FilterId,
    pub accepted: u64,
    pub handled: u64,
}

impl Inbound {
    /// The filters of these sets' shards, whose workers are done with everything that was accepted and not set aside.
    pub(crate) fn accepted_filters(&self, sets: &[u16]) -> BTreeMap<ShardId, Vec<FilterState>> {
        let mut by_shard: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (slot, filter) in (0..).zip(&self.filters).filter(|(_, it)| it.live && sets.contains(&it.shard.set.0)) {
            let source = self.sources[filter.source as usize].source;
            let handled = filter.accepted - self.unread_at(slot).map_or(0, |unread| unread.len() as u64);
            let state = FilterState { source, generation: filter.generation, handled };
            by_shard.entry(filter.shard).or_default().push(state);
        }
        by_shard
    }

    /// Acknowledges messages that have left their queue through [`Inbound::lose`] and are durable now.
    pub(crate) fn confirm(&mut self, id: FilterId, through: u64) {
        let filter = &mut self.filters[id.slot as usize];
        if filter.version == id.version && through > filter.handled {
            filter.handled = through;
            self.due_urgent = true;
            self.mark_dirty(id.slot);
        }
    }

    /// How many sequence numbers, from the run's first on, were accepted before.
    pub(crate) fn duplicates_from(&self, source: u32, run: &RunHeader) -> u64 {
        let filter = self.by_channel.get(&channel_key(source, run.shard)).map(|&slot| &self.filters[slot as usize]);
        let filter = filter.filter(|filter| filter.generation == run.generation);
        filter.map_or(0, |filter| (filter.accepted + 1).saturating_sub(run.first_seq))
    }

    /// The shard's local channel, opened if necessary.
    pub(crate) fn local_channel(&mut self, shard: ShardId, now_ns: u64) -> LocalChannel {
        let known = self.by_source.get(&source_key(LOCAL)).copied();
        let source = known.unwrap_or_else(|| self.add_source(LOCAL, None, now_ns));
        // The local source never expires.
        self.sources[source as usize].last_seen_ns = u64::MAX;
        let known = self.by_channel.get(&channel_key(source, shard)).copied();
        let slot = known.unwrap_or_else(|| self.add_filter(source, shard, 0, None));
        let filter = &self.filters[slot as usize];
        let id = FilterId { slot, version: filter.version };
        LocalChannel { source, filter: id, accepted: filter.accepted, handled: filter.handled }
    }

    pub(crate) fn end_local_channel(&mut self, id: FilterId) {
        self.drop_filter(id.slot);
    }

    pub(crate) fn is_local(&self, id: FilterId) -> bool {
        self.filters[id.slot as usize].generation == 0
    }
}
