//! Admission of the messages that arrive over links, and their accounting when a worker is done (C2, C3, C6, C9, C11).
//!
//! A whole frame is held while this node's lease is over, while its view is older than the sender's, or while the sender joined after
//! that view. Each run of the frame then gets the answer of the first row that applies:
//!
//! ```text
//!   sender fenced by the view            ChannelLost(SenderFenced), and the link is closed
//!   frame past its lease end + 250 ms    Busy at first                      the lease may have been renewed since
//!   client: set not its to reach         ChannelLost(SetDeleted)            (borders)
//!   set not in the view                  ChannelLost(SetDeleted)
//!   paused for a migration               Busy
//!   shard not resident at that epoch     Moved with the epoch and node of the view
//!   being assigned or opened             Busy
//!   producer: not its name's holder      ChannelLost(SenderFenced)
//!   producer: a stamp too far ahead      Busy, and a NACK                   (its position must not pass the record)
//!   client: backpressure on the set      Busy                               (admission)
//!   client: gate of the shard closed     Busy                               (a device refused before)
//!   worker's queue at its bound          Busy
//!   others must be queued ahead of it    Busy                               (backlog)
//!   otherwise                            the filter decides
//! ```
//! A run that mixes shards goes to `trunks`.

use ringfleet_abi::answer::FAULT_STAMP_AHEAD;
use ringfleet_abi::limits::LEASE_GRACE_MS;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{
    DeadLetters, DeadReason, DeviceIndex, Envelope, Flags, Hlc, LostReason, NodeId, SetId, ShardId, Verdict,
    VerdictBody, WorkerIndex,
};
use ringfleet_control::Role;
use ringfleet_proto::now::Now;
use ringfleet_proto::peer::{LinkId, Source};
use ringfleet_proto::wire::streams::{FAULT_NOT_ALLOWED, STREAMS_SINCE};
use ringfleet_proto::wire::{Answer, Deliver, Run, TRUNK};
use ringfleet_runs::{Part, may_be_records};

use super::NodeProto;
use super::acks::answer_busy;
use super::buffers::FrameBytes;
use super::gatekeeper::{Gatekeeper, first_ahead};
use super::producers::Produced;
use super::residence::{Placed, Resident, State};
use super::worker::{QueuedRun, What, WorkerQueue};
use crate::inbound::{Admission, busy, trunk_ack};

impl NodeProto {
    /// Whether a frame must wait.
    pub(super) fn must_hold(&self, now: Now, deliver: &Deliver<'_>) -> bool {
        self.must_wait_for(now, deliver.header.placement_index)
            || matches!(deliver.header.source, Source::Node(incarnation) if incarnation.0 > self.residence.view_index())
    }

    /// Whether a frame must wait for the lease, or for the view that its sender has seen.
    pub(super) fn must_wait_for(&self, now: Now, placement_index: u64) -> bool {
        self.is_fenced(now) || self.residence.view_index() == 0 || placement_index > self.residence.view_index()
    }

    /// Takes in a frame that need not wait. Returns false if its sender is fenced.
    pub(super) fn deliver(&mut self, now: Now, link: LinkId, deliver: &Deliver<'_>, mut frame: FrameBytes<'_>) -> bool {
        let header = deliver.header;
        let marks = self.links.get_mut(link).and_then(|link| link.marks.take());
        let mut marks = marks.as_ref().map(|it| (it.name.as_str(), &it.marks[..]));
        let Some(source) = self.inbound.source(header.source, link, now.mono_ns) else {
            // No memory for another client: it must not take silence for a lost link, so it is told when it tries again. Nodes always
            // find room, this one too, which would not hear the answer.
            self.unknown_busy(link, deliver);
            return true;
        };
        let fenced = matches!(header.source, Source::Node(incarnation) if !self.links.is_member(incarnation.0));
        let late = !header.source.is_client() && header.lease_end_ms.saturating_add(LEASE_GRACE_MS) < now.wall_ms;
        let late = late && !is_on(Mutant::LateFrameTaken);
        if let Source::Node(incarnation) = header.source {
            tracing::trace!(
                target: "fence",
                receiver = self.config.incarnation.0,
                incarnation = incarnation.0,
                lease_end_ms = header.lease_end_ms,
                "{}",
                if fenced || late { "refused" } else { "accepted" }
            );
        }
        self.now = now;
        self.review_trunks();
        let (mut runs, mut has_detached) = (deliver.runs(), false);
        while let (rest, Some(run)) = (runs, runs.next()) {
            let (count, set) = (run.header.count as usize, run.header.shard.set);
            if run.header.shard.index == TRUNK && deliver.has_trunks() {
                let is_allowed = !fenced && !late && (!header.source.is_client() || self.may_send(link, set));
                self.deliver_mixed(now, (source, &header), (&run, is_allowed), &mut frame);
                continue;
            }
            if self.trunks.attached(source, run.header.shard).is_some() {
                // C9: once is enough, unless the channel has joined in this very frame. No sender does that, and the run is ignored.
                if std::mem::replace(&mut has_detached, true) {
                    continue;
                }
                self.detach_left(source, rest);
            }
            let refusals = run.joins.then(|| self.inbound.refusals());
            let produced = marks.as_mut().map(|(name, rest)| Produced { name, marks: rest.split_off(..count) });
            if fenced {
                self.lost(source, &run, LostReason::SenderFenced);
            } else if late {
                answer_busy(&mut self.inbound, source, &run.header);
            } else if header.source.is_client() && !self.may_send(link, set) {
                self.lost(source, &run, LostReason::SetDeleted);
            } else if !self.with_durable(|durable, cx| durable.defer(source, &header, &run, cx)) {
                self.deliver_run(now, source, header.source, (&run, produced), &mut frame);
            }
            if refusals.is_some_and(|before| before == self.inbound.refusals()) {
                self.attach(now, source, &header, &run);
            }
        }
        drop(frame);
        self.bound_buffers();
        !fenced
    }

    fn deliver_run(
        &mut self,
        now: Now,
        source: u32,
        of: Source,
        (run, produced): (&Run<'_>, Option<Produced<'_>>),
        frame: &mut FrameBytes<'_>,
    ) {
        let shard = run.header.shard;
        let Some(placed) = self.residence.placed(shard) else {
            return self.lost(source, run, LostReason::SetDeleted);
        };
        if self.migrations.defer(of, &run.header, &self.residence) {
            return answer_busy(&mut self.inbound, source, &run.header);
        }
        let Some((slot, resident)) = self.residence.resident(shard) else { return self.moved(source, run, placed) };
        if resident.epoch != run.header.epoch && !is_on(Mutant::AnotherEpochTaken) {
            return self.moved(source, run, placed);
        }
        match resident.state {
            State::Live => {}
            State::Assigning | State::Opening { .. } => return answer_busy(&mut self.inbound, source, &run.header),
            // It keeps its epoch, so no newer placement would end the wait of a sender that is told `Moved`.
            State::Paused if self.durable.is_retyping(shard.set) => {
                return answer_busy(&mut self.inbound, source, &run.header);
            }
            State::Flushing { .. } | State::Draining | State::Releasing | State::Paused => {
                return self.moved(source, run, placed);
            }
        }
        if produced.is_some_and(|produced| !self.producers.admits(of, &run.header, produced)) {
            return self.lost(source, run, LostReason::SenderFenced);
        }
        if let (Some(_), Source::Client(session)) = (produced, of)
            && let Some(record) = first_ahead(run, now.wall_ms)
        {
            let record = Envelope { from_set: SetId::CLIENT.0, from_key: u64::from(session.0) << 32, ..record };
            self.nack(now, &record, FAULT_STAMP_AHEAD);
            return answer_busy(&mut self.inbound, source, &run.header);
        }
        let Resident { device, worker, .. } = resident;
        let client = of.is_client();
        let queue = self.residence.queue_mut(device, worker);
        let most = queue.pending_max(now.mono_ns, self.config.pending_worker_max);
        let full = queue.pending() >= self.flow.pending_max(shard.set, most);
        if full || client && (self.flow.refuses(shard.set) || resident.gate_until.is_some()) {
            return answer_busy(&mut self.inbound, source, &run.header);
        }
        if self.is_held_back(of, source, &resident) {
            return answer_busy(&mut self.inbound, source, &run.header);
        }
        let (filter, skip) = match self.inbound.admit(source, &run.header) {
            Admission::Take { filter, skip } => (filter, skip),
            Admission::Done { .. } => return,
        };
        let Some(set) = self.residence.set(shard.set) else { return };
        let session = if let Source::Client(session) = of { Some(session) } else { None };
        let link = session.and_then(|session| self.links.get(self.links.to_client(session)?));
        let (is_old, role) = link.map_or((false, Role::Node), |link| (link.version < STREAMS_SINCE, link.role));
        let is_guest = link.is_some_and(|link| link.visitor.tenant != self.links.borders.tenant_of(shard.set));
        let (keys, shards, wall_ms) = (set.keys, set.shards, now.wall_ms);
        let handled = set.type_index.and_then(|ty| self.longest_messages.get(usize::from(ty)).copied());
        let fitting = self.residence.queue_mut(device, worker).bulk_bytes_max();
        let (bulk_bytes_max, following) = (handled.map_or(fitting, |bytes| bytes.min(fitting)), (0, Ok(())));
        let mut keeper =
            Gatekeeper { shard, keys, shards, session, wall_ms, is_old, role, is_guest, bulk_bytes_max, following };
        let count = run.header.count - skip;
        let mut next = self.inbound.next_seq(filter);
        let (mut good, mut has_asks) = (0, false);
        let pending = self.residence.queue_mut(device, worker).pending();
        let mut unchecked = skip as usize;
        let repeats = produced.and_then(|produced| self.producers.repeats(shard, produced, unchecked));
        if repeats.is_some() {
            // They are taken out one by one.
        } else if let Some((block, guard)) = keeper.pass(run, self.durable.is_journaled(shard.set))
            && (produced.is_none() || may_be_records(&block))
        {
            let shared = self.buffers.share(frame, &block, unchecked..block.rows());
            self.residence.queue_mut(device, worker).push_run(shared.guarded(guard));
            (good, has_asks, unchecked) = (count, run.may_ask(), block.rows());
        } else if let Some(flags) = keeper.screen(run.envelopes(unchecked)) {
            let signed = run.envelopes(unchecked).map(|envelope| keeper.signed(envelope));
            self.residence.queue_mut(device, worker).extend(signed);
            (good, has_asks, unchecked) = (count, flags.has(Flags::ASK), run.header.count as usize);
        }
        let one_by_one = (unchecked < run.header.count as usize).then(|| run.envelopes(unchecked).zip(unchecked..));
        let mut is_repeat = false;
        for (mut envelope, at) in one_by_one.into_iter().flatten() {
            // The first slot decides for its whole message.
            if keeper.following.0 == 0 {
                is_repeat = repeats.as_ref().is_some_and(|repeats| repeats[at]);
            }
            let verdict = keeper.admit(&mut envelope, run, at).map_err(What::Dead);
            let verdict = if is_repeat { Err(What::Repeats) } else { verdict };
            let queue = self.residence.queue_mut(device, worker);
            match verdict {
                Ok(()) => {
                    has_asks |= envelope.flags().has(Flags::ASK);
                    queue.push(envelope);
                    good += 1;
                }
                Err(what) => {
                    if good > 0 {
                        queue.book(What::Messages, slot, source, client, filter, next, good);
                    }
                    next += u64::from(good);
                    queue.book(what, slot, source, client, filter, next, 1);
                    next += 1;
                    good = 0;
                    if let What::Dead(reason) = what {
                        self.tell_dead(now, shard.set, &envelope, reason, keeper.forbids(&envelope));
                    }
                }
            }
        }
        if good > 0 {
            let queue = self.residence.queue_mut(device, worker);
            queue.book(What::Messages, slot, source, client, filter, next, good);
        }
        let queue = self.residence.queue_mut(device, worker);
        queue.timer.arrived(now.mono_ns, queue.accepted_total());
        if client && has_asks {
            for part in queue.pending_from(pending) {
                match part {
                    Part::Plain(slots) => {
                        let asks = slots.iter().filter(|ask| ask.flags().has(Flags::ASK) && !ask.is_continuation());
                        self.traffic.asked(now.mono_ns, shard.set.0, asks.map(|ask| ask.from_key));
                    }
                    Part::Packed(asks, _) => self.traffic.asked_run(now.mono_ns, shard.set.0, asks),
                }
            }
        }
        self.traffic.accepted(shard.set.0, client, count);
        self.inbound.accept(filter, count);
        if let Some(produced) = produced {
            self.producers.accept(&run.header, filter, skip, produced);
        }
        if let Some(session) = session {
            self.durable.journal_accepted(session, &run.header, filter, count, queue.pending_from(pending));
        }
        // Only now, so that the journal has them without the flag.
        if produced.is_some() {
            queue.flag_records(pending);
        }
        self.ledger.pending_now += u64::from(count);
        self.residence.add_outstanding(slot, u64::from(count));
        if client {
            self.ledger.client_in += u64::from(count);
        } else {
            self.ledger.node_in += u64::from(count);
        }
        // A run of nothing but dead letters or repeats has no position for a worker to be done with.
        if good == 0 {
            self.finish_done(resident.device, resident.worker);
        }
    }

    /// Tells a client that its message is not one.
    fn tell_dead(&mut self, now: Now, set: SetId, envelope: &Envelope, reason: DeadReason, is_forbidden: bool) {
        // C11: only the run's set has been checked. The envelope may name a set of another tenant.
        self.dead_letters.note(DeadLetters { set, ..DeadLetters::of(envelope, reason, 1) });
        if envelope.from_client() && !envelope.is_continuation() {
            let fault = if reason == DeadReason::StampAhead { FAULT_STAMP_AHEAD } else { 0 };
            self.nack(now, envelope, if is_forbidden { FAULT_NOT_ALLOWED } else { fault });
        }
    }

    fn nack(&mut self, now: Now, envelope: &Envelope, fault: u32) {
        let body = VerdictBody { position: u64::MAX, fault, worker: u16::MAX, kind: envelope.kind };
        self.reply(&Envelope::verdict(envelope, Verdict::BadMessage, body, Hlc::from_wall_ms(now.wall_ms)));
    }

    fn lost(&mut self, source: u32, run: &Run<'_>, reason: LostReason) {
        let header = run.header;
        let answer = Answer::ChannelLost {
            shard: header.shard,
            generation: header.generation,
            attempt: header.attempt,
            after_seq: header.first_seq - 1,
            generation_floor: 0,
            reason,
        };
        self.inbound.queue(source, answer);
    }

    fn moved(&mut self, source: u32, run: &Run<'_>, placed: Placed) {
        let header = run.header;
        let (at, certain) = self.inbound.next_of(source, &header);
        let hint = if placed.resident { NodeId(placed.node) } else { NodeId(0) };
        self.inbound.queue(
            source,
            Answer::Moved {
                shard: header.shard,
                generation: header.generation,
                attempt: header.attempt,
                at,
                certain,
                epoch: placed.epoch,
                hint,
            },
        );
    }

    /// Answers Busy to a source for which there is no memory.
    fn unknown_busy(&mut self, link: LinkId, deliver: &Deliver<'_>) {
        // A trunk's rows are dropped: each of its channels has been refused as it joined.
        let answer = |Run { header, .. }: Run<'_>| {
            let end = header.first_seq - 1 + u64::from(header.count);
            let is_mixed = header.shard.index == TRUNK && deliver.has_trunks();
            if is_mixed { trunk_ack(header.shard.set, end, end) } else { busy(&header, header.first_seq, false) }
        };
        for answers in deliver.runs().map(answer).collect::<Vec<_>>().chunks(ringfleet_proto::limits::FRAME_ANSWERS_MAX)
        {
            let (mut frame, version) = (self.effects.spare_frame(), self.links.version_of(link));
            let mut writer = ringfleet_proto::wire::AnswersWriter::new(&mut frame, version, deliver.header.source);
            answers.iter().for_each(|answer| writer.answer(answer));
            writer.finish();
            self.effects.answer(link, frame);
        }
    }

    /// Books out what workers are done with.
    pub(super) fn finish_done(&mut self, device: DeviceIndex, worker: WorkerIndex) {
        while let Some(run) = self.residence.queue_mut(device, worker).pop_done() {
            if run.what == What::Marker {
                self.residence.settled(run.resident, 1, &mut self.effects);
                continue;
            }
            let count = u64::from(run.count);
            if let What::Rows { trunk, block } = run.what {
                self.trunks.finished(trunk, block, run.count, self.now, &mut self.inbound);
                self.residence.queue_mut(device, worker).take_rejected(&run, count);
                self.count_done(device, worker, count);
                self.ledger.pending_now -= count;
                continue;
            }
            let counted =
                self.durable.acknowledge_done(&run, &self.residence, &mut self.inbound, &mut self.dictionaries);
            self.apply_positions(&run, counted);
            let counted = counted + self.residence.queue_mut(device, worker).take_rejected(&run, counted);
            match run.what {
                What::Dead(reason) => self.ledger.dead[reason as usize] += counted,
                // The ledger has them already, from their first time.
                What::Repeats => self.took_back(&run, counted),
                _ => self.count_done(device, worker, counted),
            }
            self.took_back(&run, count - counted);
            self.booked_out(&run);
        }
        self.residence.open_gates(device, worker);
    }

    #[inline]
    fn count_done(&mut self, device: DeviceIndex, worker: WorkerIndex, count: u64) {
        self.ledger.ingress_done += count;
        self.residence.account_mut(device).ingress_done += count;
        self.residence.queue_mut(device, worker).messages_done += count;
    }

    /// C7: a member's workers are gone, with it or because this incarnation ends, and will not be done with what was accepted for
    /// them. What clients sent is lost with it, and they are told so by whoever succeeds it; what nodes sent they still own and report
    /// themselves. Nothing of it is acknowledged (C4).
    pub(super) fn give_up_pending(&mut self, member: usize, reason: LostReason) -> u64 {
        self.detach_shards(|resident| resident.member == member);
        let workers = self.residence.workers_of(member).iter_mut();
        let runs: Vec<QueuedRun> = workers.flat_map(WorkerQueue::give_up).collect();
        let mut lost = 0;
        for run in runs.iter().filter(|run| run.what != What::Marker) {
            let count = u64::from(run.count);
            let counted = self.inbound.lose(run.source, run.filter, run.first_seq + count - 1, count);
            match run.what {
                What::Dead(reason) => self.ledger.dead[reason as usize] += counted,
                What::Messages if run.client => {
                    self.ledger.lost[reason as usize] += counted;
                    lost += counted;
                }
                _ => self.took_back(run, counted),
            }
            self.took_back(run, count - counted);
            self.ledger.pending_now -= count;
        }
        lost
    }

    fn took_back(&mut self, run: &QueuedRun, count: u64) {
        if is_on(Mutant::TakenBackUncounted) {
            return;
        }
        self.ledger.taken_back += count;
        if run.client {
            self.ledger.taken_back_clients += count;
        }
    }

    fn booked_out(&mut self, run: &QueuedRun) {
        let count = u64::from(run.count);
        self.ledger.pending_now -= count;
        self.residence.settled(run.resident, count, &mut self.effects);
    }

    /// A run that no worker has seen goes back to its sender with an answer made of (shard, generation, attempt, at).
    pub(super) fn withdrawn(&mut self, run: &QueuedRun, answer: impl Fn(ShardId, u32, u32, u64) -> Answer) {
        if self.inbound.take_back(run.filter, run.first_seq)
            && let Some((shard, generation, attempt, at)) = self.inbound.position(run.filter)
        {
            self.inbound.refuse_by(run.filter, answer(shard, generation, attempt, at));
        }
        self.unqueued(run);
    }

    /// Books out a run that no worker has seen, and that has left its queue.
    pub(super) fn unqueued(&mut self, run: &QueuedRun) {
        self.inbound.withdraw(run.source, u64::from(run.count));
        self.durable.journal_withdrawn(run, &self.residence);
        self.took_back(run, u64::from(run.count));
        self.booked_out(run);
    }

    /// A device has refused the message of a client at a position of its ingress (C3, C9).
    pub(super) fn refused(&mut self, device: DeviceIndex, body: VerdictBody) {
        let Some(queue) = self.residence.queues_mut(device).get(usize::from(body.worker)) else { return };
        // No client is attached to a shard whose gate is closed, so this happens once for many refusals.
        let slot = queue.at(body.position).map(|(run, _)| run.resident);
        if slot.is_some_and(|slot| self.residence.at(slot).is_none_or(|resident| resident.gate_until.is_none())) {
            self.detach_worker(device, WorkerIndex(body.worker), true);
        }
        let queue = self.residence.queue(device, WorkerIndex(body.worker));
        let Some((run, seq)) = queue.at(body.position) else { return };
        let pushed = queue.pushed_total();
        let answer = |shard, generation, attempt, at| Answer::Busy { shard, generation, attempt, at, certain: true };
        if self.inbound.take_back(run.filter, seq)
            && let Some((shard, generation, attempt, next)) = self.inbound.position(run.filter)
        {
            self.inbound.refuse_by(run.filter, answer(shard, generation, attempt, next));
        }
        if !self.residence.close_gate(run.resident, pushed) {
            return;
        }
        let queue = self.residence.queue_mut(device, WorkerIndex(body.worker));
        let slot = run.resident;
        for back in queue.withdraw(|run| run.client && run.resident == slot) {
            self.withdrawn(&back, answer);
        }
    }
}
