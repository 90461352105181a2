//! Messages of clients that were accepted and wait outside their worker's queue, while their shard is captured (C3, C5, C8).
//!
//! They stay accepted, because their client may have gone, and nobody else has them. They are the last ones of their channel, and end
//! with its filter. The shard accepts nothing of any client until they are queued again.

use ringfleet_abi::{Envelope, SessionId, ShardId};
use ringfleet_proto::peer::Source;
use ringfleet_proto::wire::Answer;
use ringfleet_proto::wire::transfer::FilterState;
use ringfleet_runs::Queue;

use super::{FilterId, Inbound, channel_key, source_key};

/// The unread messages of one channel.
#[derive(Debug)]
pub(crate) struct Unread {
    pub source: u32,
    pub session: SessionId,
    pub filter: FilterId,
    pub generation: u32,
    pub first_seq: u64,
    pub envelopes: Queue,
}

impl Inbound {
    /// Keeps the last accepted messages of a client's channel. The caller has [withdrawn](Inbound::withdraw) them.
    pub(crate) fn set_aside(&mut self, id: FilterId, envelopes: Queue) {
        let filter = &self.filters[id.slot as usize];
        let is_last = filter.version == id.version && filter.accepted >= filter.handled + envelopes.len() as u64;
        let earlier = self.unread.insert((filter.shard, id.slot), envelopes);
        assert!(is_last && earlier.is_none(), "C3: what is set aside is the end of its channel");
    }

    #[inline]
    pub(crate) fn has_unread(&self, shard: ShardId) -> bool {
        !self.unread.is_empty() && self.unread.range((shard, 0)..=(shard, u32::MAX)).next().is_some()
    }

    /// The shards that have unread messages, each once for every channel.
    pub(crate) fn shards_with_unread(&self) -> impl Iterator<Item = ShardId> {
        self.unread.keys().map(|&(shard, _)| shard)
    }

    /// The bytes of the longest bulk message among a shard's unread ones.
    pub(crate) fn longest_unread(&self, shard: ShardId) -> usize {
        let slots = self.unread.range((shard, 0)..=(shard, u32::MAX)).flat_map(|(_, unread)| unread.iter());
        slots.filter(Envelope::is_bulk).map(|slot| slot.message_len()).max().unwrap_or(0)
    }

    pub(super) fn unread_at(&self, slot: u32) -> Option<&Queue> {
        self.unread.get(&(self.filters[slot as usize].shard, slot))
    }

    /// Hands out a shard's unread messages, for its worker's queue.
    pub(crate) fn take_unread(&mut self, shard: ShardId) -> Vec<Unread> {
        let mut all = Vec::new();
        for ((_, slot), envelopes) in self.unread.extract_if((shard, 0)..=(shard, u32::MAX), |_, _| true) {
            let (filter, count) = (&self.filters[slot as usize], envelopes.len() as u64);
            let sender = &mut self.sources[filter.source as usize];
            let Source::Client(session) = sender.source else { unreachable!("C3: a node keeps its own messages") };
            sender.outstanding += count;
            all.push(Unread {
                source: filter.source,
                session,
                filter: FilterId { slot, version: filter.version },
                generation: filter.generation,
                first_seq: filter.accepted + 1 - count,
                envelopes,
            });
        }
        all
    }

    /// Gives a shard's unread messages back to their clients.
    pub(crate) fn refuse_unread(&mut self, shard: ShardId) {
        for Unread { source, filter, generation, first_seq: at, envelopes, .. } in self.take_unread(shard) {
            self.withdraw(source, envelopes.len() as u64);
            self.take_back(filter, at);
            let attempt = self.filters[filter.slot as usize].attempt;
            self.refuse_by(filter, Answer::Busy { shard, generation, attempt, at, certain: true });
        }
    }

    fn slot_of(&self, source: Source, shard: ShardId) -> Option<u32> {
        self.by_channel.get(&channel_key(*self.by_source.get(&source_key(source))?, shard)).copied()
    }

    /// The unread messages behind each of a shard's [exported](Inbound::export) filters. Empty if there are none at all.
    pub(crate) fn export_unread(&self, shard: ShardId, filters: &[FilterState]) -> Vec<Vec<Envelope>> {
        let of = |state: &FilterState| Some(self.unread_at(self.slot_of(state.source, shard)?)?.iter().collect());
        let filters = if self.has_unread(shard) { filters } else { &[] };
        filters.iter().map(|state| of(state).unwrap_or_default()).collect()
    }

    /// Adds unread messages to the filters that have just been [imported](Inbound::import).
    pub(crate) fn import_unread(&mut self, shard: ShardId, filters: &[FilterState], unread: Vec<Vec<Envelope>>) {
        for (state, slots) in filters.iter().zip(unread).filter(|(_, slots)| !slots.is_empty()) {
            let Some(slot) = self.slot_of(state.source, shard) else { continue };
            let filter = &mut self.filters[slot as usize];
            filter.accepted = filter.handled + slots.len() as u64;
            let mut envelopes = Queue::default();
            envelopes.extend(slots);
            self.unread.insert((shard, slot), envelopes);
        }
    }

    /// The sequence that a channel's filter takes next, if it has this generation.
    pub(crate) fn next_from(&self, source: Source, shard: ShardId, generation: u32) -> Option<u64> {
        let filter = &self.filters[self.slot_of(source, shard)? as usize];
        (filter.generation == generation).then_some(filter.accepted + 1)
    }
}
