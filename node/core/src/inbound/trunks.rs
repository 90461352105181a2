//! The filters of channels in trunks, and the acknowledgements of trunks (C3).
//!
//! While a channel is attached, its filter covers only the runs before it joined. The trunk counts the rest, and adds it when it detaches.

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{SetId, ShardId};
use ringfleet_proto::wire::{ATTEMPT_RETRY_NOW, Answer, RunHeader, TRUNK};

use super::{FilterId, Inbound, channel_key};

/// The answer that a sender gets when its channel is detached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    /// The sender gets no answer: the channel has left already, or its link has ended.
    None,
    /// The channel's attempt is refused from the next message on.
    Busy,
    /// The attempt is refused as for `Busy`, and the sender need not back off.
    Retry,
}

/// The acknowledgement of a trunk.
pub(crate) fn trunk_ack(set: SetId, accepted_through: u64, handled_through: u64) -> Answer {
    Answer::Ack { shard: ShardId::new(set, TRUNK), generation: 1, accepted_through, handled_through }
}

impl Inbound {
    /// How many refusals have been queued.
    pub(crate) fn refusals(&self) -> u64 {
        self.stats.busy_answers + self.stats.moved_answers + self.stats.channel_lost_answers
    }

    /// Attaches the channel of a run, if that is the last that its filter has accepted. Its source does not expire meanwhile.
    pub(crate) fn attach(&mut self, source: u32, run: &RunHeader) -> Option<FilterId> {
        let slot = *self.by_channel.get(&channel_key(source, run.shard))?;
        let filter = &mut self.filters[slot as usize];
        let is_open = (filter.generation, filter.attempt) == (run.generation, run.attempt)
            && filter.closed_attempt != Some(run.attempt);
        (is_open && filter.accepted + 1 == run.first_seq + u64::from(run.count)).then(|| {
            filter.is_attached = true;
            self.sources[source as usize].outstanding += 1;
            FilterId { slot, version: filter.version }
        })
    }

    /// The channel has had so many rows in its trunk, of which the last `waiting` are not handled.
    pub(crate) fn detach(&mut self, id: FilterId, rows: u64, waiting: u64, notice: Notice) {
        let filter = &mut self.filters[id.slot as usize];
        assert!(filter.is_attached && filter.version == id.version, "C3: a filter outlasts its part in a trunk");
        filter.is_attached = false;
        filter.accepted += if is_on(Mutant::TrunkRowsUncounted) { waiting } else { rows };
        if rows > waiting {
            filter.handled = filter.accepted - waiting;
        }
        let (source, shard, generation, attempt) = (filter.source, filter.shard, filter.generation, filter.attempt);
        let sender = &mut self.sources[source as usize];
        sender.outstanding = sender.outstanding + waiting - 1;
        if notice != Notice::None && !is_on(Mutant::TrunkDetachedUntold) {
            filter.closed_attempt = Some(attempt);
            // These answers do not count as `busy_answers`, because mostly they refuse no message.
            sender.answers.push(Answer::Busy { shard, generation, attempt, at: filter.accepted + 1, certain: true });
            if notice == Notice::Retry {
                sender.answers.push(Answer::Busy {
                    shard,
                    generation,
                    attempt: ATTEMPT_RETRY_NOW,
                    at: 0,
                    certain: false,
                });
            }
        }
        self.due_urgent = true;
        self.mark_dirty(id.slot);
    }

    /// Counts rows that have come in a trunk.
    pub(crate) fn accept_rows(&mut self, count: u32) {
        self.unacked += u64::from(count);
    }

    /// Sets the next acknowledgement of a source's trunk. It is sent behind all answers about single channels.
    pub(crate) fn acknowledge_trunk(&mut self, source: u32, set: SetId, accepted: u64, handled: u64, is_urgent: bool) {
        self.sources[source as usize].trunk_acks.insert(set, trunk_ack(set, accepted, handled));
        self.due_urgent |= is_urgent;
        self.list(source);
    }
}
