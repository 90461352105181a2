//! What a sender does with acknowledgements and refusals (C3, C4).

use ringfleet_abi::{Epoch, Incarnation};

use super::channel::Gate;
use super::{Outbound, OutboundEvent};
use crate::now::Now;
use crate::wire::{ATTEMPT_RETRY_NOW, Answer, TRUNK};

impl Outbound {
    /// A frame of answers has come over the link to `peer`.
    pub fn handle_answers(&mut self, now: Now, peer: Incarnation, answers: impl Iterator<Item = Answer> + Clone) {
        self.now = now;
        if self.channels_in_trunks() > 0 {
            // Together, so that a trunk is searched once.
            let leaves = |answer: Answer| {
                self.slot_for(peer, &answer).filter(|&slot| self.channels[slot as usize].must_leave_for(&answer))
            };
            let mut slots: Vec<u32> = answers.clone().filter_map(leaves).collect();
            slots.sort_unstable();
            slots.dedup();
            self.leave_for_answers(&slots);
        }
        answers.for_each(|answer| self.handle_answer(now, peer, &answer));
    }

    /// The channel that an answer is about. One of an earlier generation or residence says nothing about this one.
    #[inline]
    fn slot_for(&self, peer: Incarnation, answer: &Answer) -> Option<u32> {
        let slot = self.routes.of(answer.shard())?.channel.checked_sub(1)?;
        let channel = &self.channels[slot as usize];
        let is_from_target = channel.target.map(|target| target.peer) == self.peers.find(peer);
        (channel.generation == answer.generation() && is_from_target).then_some(slot)
    }

    fn leave_for_answers(&mut self, slots: &[u32]) {
        self.take_out(slots);
        slots.iter().for_each(|&slot| self.channels[slot as usize].rest(self.now.mono_ns));
    }

    /// An answer about one of our channels has come over the link to `peer`.
    pub fn handle_answer(&mut self, now: Now, peer: Incarnation, answer: &Answer) {
        self.now = now;
        if let Answer::Ack { shard, accepted_through, handled_through, .. } = *answer
            && shard.index == TRUNK
        {
            return self.trunk_acknowledged(peer, shard.set, accepted_through, handled_through);
        }
        let Some(slot) = self.slot_for(peer, answer) else { return };
        if self.channels[slot as usize].must_leave_for(answer) {
            self.leave_for_answers(&[slot]);
        }
        let channel = &mut self.channels[slot as usize];
        let before = channel.in_transit();
        match *answer {
            Answer::Ack { accepted_through, handled_through, .. } => {
                // A recovery undoes what was only accepted, and this answer may be from before one: such messages are sent again.
                let journaled = self.routes.of(channel.shard).is_some_and(|route| route.journaled);
                let most = if journaled { channel.sent_through.max(handled_through) } else { u64::MAX };
                let continuations = self.continuations.map(|sum| sum + channel.continuations(handled_through));
                match channel.acknowledge(accepted_through.min(most), handled_through) {
                    Some(count) => {
                        self.continuations = continuations;
                        self.handled(slot, count);
                    }
                    None => self.stats.impossible_answers += 1,
                }
            }
            Answer::Busy { attempt: ATTEMPT_RETRY_NOW, at: 0, .. } => {
                if matches!(channel.gate, Gate::BackOff { .. }) {
                    (channel.gate, channel.backoff_ms) = (Gate::Open, 0);
                }
                (channel.rests_until_ns, channel.rest_ms) = (0, 0);
            }
            Answer::Busy { attempt, at, certain, .. } => {
                if channel.refused(attempt, at, certain) {
                    let until_ns = channel.back_off(now.mono_ns);
                    let (shard, index) = (channel.shard, channel.unexecuted());
                    if index < channel.len() {
                        self.tell(|| OutboundEvent::Busy { shard, index });
                    }
                    self.pause(until_ns, slot);
                }
            }
            Answer::Moved { attempt, at, certain, epoch, .. } => {
                if channel.refused(attempt, at, certain) {
                    let (shard, index) = (channel.shard, channel.unexecuted());
                    let known = channel.target.map_or(Epoch::NONE, |target| target.epoch);
                    channel.gate = Gate::Moved { view_index: self.view_index, epoch: epoch.max(known.next()) };
                    self.tell(|| OutboundEvent::Moved { shard, index, epoch });
                }
            }
            Answer::ChannelLost { attempt, after_seq, generation_floor, reason, .. } => {
                if attempt == channel.attempt {
                    let through = after_seq.max(channel.carried_through);
                    self.generation = self.generation.max(generation_floor);
                    self.break_channel(slot, reason, through);
                    // A receiver that forgets us again and again must not make us spin.
                    let until_ns = self.channels[slot as usize].back_off(now.mono_ns);
                    self.pause(until_ns, slot);
                }
            }
        }
        self.transit_changed(slot, before);
        self.resume(slot);
    }
}
