//! The answers to runs and messages that admission does not take (C3, C4).

use ringfleet_abi::answer::FAULT_STAMP_AHEAD;
use ringfleet_abi::{DeadLetters, DeadReason, Envelope, Hlc, LostReason, NodeId, SetId, Verdict, VerdictBody};
use ringfleet_proto::limits::FRAME_ANSWERS_MAX;
use ringfleet_proto::peer::LinkId;
use ringfleet_proto::wire::streams::FAULT_NOT_ALLOWED;
use ringfleet_proto::wire::{Answer, AnswersWriter, Deliver, Run, RunHeader, TRUNK};

use super::{AdmissionHandler, Sender};
use crate::inbound::{busy, trunk_ack};
use crate::replies::Replier;
use crate::trunks::last_row;

/// The reason to refuse a whole run.
#[derive(Clone, Copy)]
pub(super) enum Refusal {
    /// The sender sends the run again after a backoff.
    Busy,
    /// The shard does not run here at the run's epoch. The sender is told where the view has it.
    Moved,
    /// The channel ends, and the sender reports its messages as lost.
    Lost(LostReason),
}

impl AdmissionHandler<'_> {
    /// Queues the answer to a refused run.
    pub(super) fn refuse(&mut self, sender: Sender, run: &RunHeader, refusal: Refusal) {
        let RunHeader { shard, generation, attempt, first_seq, .. } = *run;
        let answer = match refusal {
            Refusal::Busy => return self.inbound.refuse_busy(sender.slot, run),
            Refusal::Moved => {
                let placed = self.residence.placed(shard).unwrap_or_default();
                let (at, certain) = self.inbound.next_of(sender.slot, run);
                let hint = NodeId(if placed.resident { placed.node } else { 0 });
                Answer::Moved { shard, generation, attempt, at, certain, epoch: placed.epoch, hint }
            }
            Refusal::Lost(reason) => Answer::ChannelLost {
                shard,
                generation,
                attempt,
                after_seq: first_seq - 1,
                generation_floor: 0,
                reason,
            },
        };
        self.inbound.queue(sender.slot, answer);
    }

    /// Answers `Busy` to every run of a sender that the node has no memory for.
    pub(super) fn refuse_unknown_sender(&mut self, link: LinkId, deliver: &Deliver<'_>) {
        // A trunk's rows are dropped: each of its channels has been refused as it joined.
        let answer = |Run { header, .. }: Run<'_>| {
            let (is_trunk, end) = (header.shard.index == TRUNK && deliver.has_trunks(), last_row(&header));
            if is_trunk { trunk_ack(header.shard.set, end, end) } else { busy(&header, header.first_seq, false) }
        };
        for answers in deliver.runs().map(answer).collect::<Vec<_>>().chunks(FRAME_ANSWERS_MAX) {
            let (mut frame, version) = (self.effects.spare_frame(), self.links.version_of(link));
            let mut writer = AnswersWriter::new(&mut frame, version, deliver.header.source);
            answers.iter().for_each(|answer| writer.answer(answer));
            writer.finish();
            self.effects.answer(link, frame);
        }
    }

    /// Logs an invalid slot as a dead letter, and sends a NACK if the slot begins a client's message.
    pub(super) fn reject(&mut self, set: SetId, envelope: &Envelope, reason: DeadReason, is_forbidden: bool) {
        // C11: only the run's set has been checked. The envelope may name a set of another tenant.
        self.dead_letters.note(DeadLetters { set, ..DeadLetters::of(envelope, reason, 1) });
        if envelope.from_client() && !envelope.is_continuation() {
            let fault = if reason == DeadReason::StampAhead { FAULT_STAMP_AHEAD } else { 0 };
            self.nack(envelope, if is_forbidden { FAULT_NOT_ALLOWED } else { fault });
        }
    }

    /// Tells the client that sent `envelope` that its message is invalid.
    pub(super) fn nack(&mut self, envelope: &Envelope, fault: u32) {
        let body = VerdictBody { position: u64::MAX, fault, worker: u16::MAX, kind: envelope.kind };
        let nack = Envelope::verdict(envelope, Verdict::BadMessage, body, Hlc::from_wall_ms(self.now.wall_ms));
        Replier::new(self.now, self.lease, self.replies, self.links, self.traffic).reply(&nack, self.effects);
    }
}
