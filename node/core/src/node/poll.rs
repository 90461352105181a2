//! Timeouts, and the order in which the parts of a node are asked for the next action.

use ringfleet_abi::{DeadReason, Incarnation};
use ringfleet_proto::now::Now;
use ringfleet_proto::peer::{Lane, LinkId};
use ringfleet_proto::wire::{AnswersWriter, Frame, decode};

use super::{NodeProto, SELF_LINK};
use crate::action::Action;
use crate::buffers::FrameBytes;
use crate::durability::Durable;
use crate::key_texts::Dictionaries;
use crate::migration::Migrations;
use crate::scans::Scans;

/// The outcome of asking one part for an action.
pub(super) enum Polled {
    Action(Action),
    /// A frame went from this node to itself, so there may be new actions.
    Looped,
    Nothing,
}

impl NodeProto {
    /// Handles every timeout that is due.
    pub fn handle_timeout(&mut self, now: Now) {
        self.now = now;
        self.outbound.handle_timeout(now);
        if !self.is_fenced(now) {
            self.outbound.relieve(now);
            self.regulate();
        }
        self.trunk_handler().check_lag();
        self.inbound.expire(now.mono_ns);
        self.parked.expire(now, |message| self.dead_letters.record(message, DeadReason::ClientGone, &mut self.ledger));
        self.report_handovers();
        self.residence.advance_waits(now, &mut self.effects);
        self.settle_routes();
        self.links.dial(now, &mut self.effects);
        self.time_out_held_frames(now);
    }

    /// When [`NodeProto::handle_timeout`] has something to do, in monotonic ns.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<u64> {
        let always = [
            self.outbound.poll_timeout(),
            self.inbound.next_sweep(),
            self.trunks.due_ns(),
            self.links.due_ns(),
            self.parked.due_ns(),
            self.residence.handovers_due_ns(self.now),
            self.residence.waits_due_ns(),
            self.residence.detours_due_ns(self.now, &self.outbound),
        ];
        // Nothing is sent or answered while the lease is over, so nothing of that is due either.
        let under_lease = (!self.is_fenced(self.now)).then(|| {
            [
                self.inbound.has_due().then(|| self.acks.due_ns(&self.inbound)),
                self.outbound.relief_due_ns(),
                self.flow.due_ns(),
                self.topics.due_ns(),
                self.scans.due_ns(),
                self.dictionaries.due_ns(),
                self.migrations.due_ns(),
                self.durable.due_ns(),
                self.backlog.due_ns(),
            ]
        });
        always.into_iter().chain(under_lease.into_iter().flatten()).flatten().min()
    }

    /// The next thing to do. Nothing is sent while the lease is over.
    pub fn poll_action(&mut self, now: Now) -> Option<Action> {
        self.now = now;
        loop {
            self.trunk_handler().detach_stopped();
            self.regulate();
            if let Some(action) = self.effects.pop() {
                return Some(action);
            }
            if self.is_fenced(now) {
                return None;
            }
            if let Some(action) = self.replies.poll(&mut self.links, &mut self.effects) {
                // Acknowledgements ride along: one packet less to send, and one wake-up less for its receiver.
                self.acks.flush();
                return Some(action);
            }
            match self.poll_answers(now) {
                Polled::Action(action) => return Some(action),
                Polled::Looped => continue,
                Polled::Nothing => {}
            }
            match self.poll_data(now) {
                Polled::Action(action) => return Some(action),
                Polled::Looped => continue,
                Polled::Nothing => {}
            }
            if self.advance_topics()
                || self.with_scans(Scans::advance)
                || self.with_dictionaries(Dictionaries::advance_sweeps)
            {
                continue;
            }
            if !self.advance_migrations() && !self.advance_groups() && !self.backlog_handler().advance() {
                return None;
            }
        }
    }

    pub(super) fn poll_answers(&mut self, now: Now) -> Polled {
        let Some((link, source, answers)) = self.acks.poll(now, &mut self.inbound) else { return Polled::Nothing };
        if link == SELF_LINK {
            for answer in answers {
                self.outbound.handle_answer(now, self.config.incarnation, answer);
            }
            self.settle_routes();
            self.report_handovers();
            return Polled::Looped;
        }
        let mut frame = self.effects.spare_frame();
        let mut writer = AnswersWriter::new(&mut frame, self.links.version_of(link), source);
        answers.iter().for_each(|answer| writer.answer(answer));
        writer.finish();
        Polled::Action(Action::Send { link, lane: Lane::Answers, frame })
    }

    fn poll_data(&mut self, now: Now) -> Polled {
        if let Some((peer, rows)) = self.outbound.poll_rows(self.lease.end_wall_ms()) {
            return self.send_data(peer, |link| Action::SendRows { link, rows: Box::new(rows) });
        }
        let mut frame = self.effects.spare_frame();
        let Some(peer) = self.outbound.poll_frame(self.lease.end_wall_ms(), &mut frame) else {
            self.effects.recycle(frame);
            return Polled::Nothing;
        };
        if peer == self.config.incarnation {
            if let Ok(Frame::Deliver(deliver)) = decode(&frame) {
                self.deliver(now, SELF_LINK, &deliver, FrameBytes::borrowed(&frame));
            }
            self.effects.recycle(frame);
            return Polled::Looped;
        }
        self.send_data(peer, |link| Action::Send { link, lane: Lane::Data, frame })
    }

    fn send_data(&self, peer: Incarnation, action: impl FnOnce(LinkId) -> Action) -> Polled {
        match self.links.to_node(peer.0) {
            Some(link) => {
                let (incarnation, lease_end_ms) = (self.config.incarnation.0, self.lease.end_wall_ms());
                tracing::trace!(target: "fence", incarnation, lease_end_ms, "published");
                Polled::Action(action(link))
            }
            // Cannot happen while `peer_up` and `links` change together; the channel sends it again with the next link.
            None => Polled::Looped,
        }
    }

    /// Gives a sent frame's buffer back for reuse.
    pub fn recycle(&mut self, frame: Vec<u8>) {
        self.effects.recycle(frame);
    }

    /// Lets migrations take their steps, and residence follow. Returns whether anything changed.
    fn advance_migrations(&mut self) -> bool {
        if self.migrations.is_empty() {
            return false;
        }
        let Some(finished) = self.with_migrations(Migrations::advance) else { return !self.effects.is_empty() };
        finished.into_iter().for_each(|shard| self.reconcile(shard));
        self.residence.remove_sets(&mut self.effects);
        self.residence.commit_routes(&mut self.effects);
        self.settle_routes();
        self.report_handovers();
        self.residence.report_applied(&mut self.effects);
        true
    }

    /// Lets durability take its steps, and the other parts follow. Returns whether anything changed.
    fn advance_groups(&mut self) -> bool {
        if self.durable.advance_published(self.flow.budget(), &self.residence, &self.dictionaries) {
            self.flow.mark_stale();
            return true;
        }
        if !self.durable.begin_round() {
            return false;
        }
        self.with_durable(Durable::report_lost_messages);
        let unwanted = self.durable.unwanted(&self.residence);
        for &shard in &unwanted {
            self.with_durable(|durable, cx| durable.give_up(shard, cx));
            self.reconcile(shard);
        }
        let has_retyped = self.advance_retypes(None);
        let advanced = self.with_durable(Durable::advance);
        let progress = advanced.has_new_phase || has_retyped || !unwanted.is_empty();
        if progress {
            self.trunks.mark_stale();
            self.with_durable(Durable::freeze_channels);
            self.residence.remove_sets(&mut self.effects);
            self.settle_routes();
            self.report_handovers();
        }
        self.residence.commit_routes(&mut self.effects);
        self.residence.report_applied(&mut self.effects);
        progress || advanced.has_answers || !self.effects.is_empty()
    }

    /// Lets topics send to their subscribers. Returns whether there may be new actions.
    fn advance_topics(&mut self) -> bool {
        let was_congested = !self.topics.congested().is_empty();
        let has_run = self.topics.advance(self.now.mono_ns, self.flow.budget(), &mut self.effects);
        if was_congested == self.topics.congested().is_empty() {
            self.flow.mark_stale();
        }
        has_run
    }
}
