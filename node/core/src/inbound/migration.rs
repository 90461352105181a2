//! Duplicate filters move with their shard (C3, C8).

use ringfleet_abi::ShardId;
use ringfleet_proto::peer::Source;
use ringfleet_proto::wire::transfer::FilterState;
use ringfleet_proto::wire::{ATTEMPT_RETRY_NOW, Answer};

use super::{Inbound, channel_key, source_key};

impl Inbound {
    /// The filters of a shard that has handled everything it accepted.
    pub(crate) fn export(&self, shard: ShardId) -> Vec<FilterState> {
        let filters = self.filters.iter().filter(|filter| filter.live && filter.shard == shard);
        filters
            .map(|filter| FilterState {
                source: self.sources[filter.source as usize].source,
                generation: filter.generation,
                handled: filter.handled,
            })
            .collect()
    }

    /// Installs the filters of an arriving shard. Returns false, and installs none, if they exceed the limits.
    pub(crate) fn import(&mut self, shard: ShardId, filters: &[FilterState], now_ns: u64) -> bool {
        // Most are clients', which must leave half of each limit to nodes.
        let unknown = filters.iter().filter(|state| !self.by_source.contains_key(&source_key(state.source))).count();
        if self.by_source.len() + unknown > self.config.sources_max / 2
            || self.by_channel.len() + filters.len() > self.config.filters_max / 2
        {
            return false;
        }
        for state in filters {
            let known = self.by_source.get(&source_key(state.source)).copied();
            let source = known.unwrap_or_else(|| self.add_source(state.source, None, now_ns));
            self.sources[source as usize].last_seen_ns = now_ns;
            let old = self.by_channel.get(&channel_key(source, shard)).copied();
            let slot = self.add_filter(source, shard, state.generation, old);
            let filter = &mut self.filters[slot as usize];
            (filter.accepted, filter.handled) = (state.handled, state.handled);
        }
        true
    }

    /// Ends the backoff of a sender that was refused while the shard was paused.
    pub(crate) fn invite_retry(&mut self, source: Source, shard: ShardId, generation: u32) {
        if let Some(&slot) = self.by_source.get(&source_key(source)) {
            self.queue(slot, Answer::Busy { shard, generation, attempt: ATTEMPT_RETRY_NOW, at: 0, certain: false });
        }
    }
}
