//! The three steps that take one channel's run into its worker's queue (C3, C5, C7, C9).
//!
//! 1. *Admit*: may the shard take this run now, and which of its messages are new?
//! 2. *Enqueue*: validate the new messages, and append them to the worker's queue.
//! 3. *Record*: advance the duplicate filter, and tell the journal and the counters.

use ringfleet_abi::answer::FAULT_STAMP_AHEAD;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{DeviceIndex, Envelope, Flags, LostReason, SessionId, SetId, WorkerIndex};
use ringfleet_control::Role;
use ringfleet_proto::peer::Source;
use ringfleet_proto::wire::streams::STREAMS_SINCE;
use ringfleet_proto::wire::{Run, RunHeader};
use ringfleet_runs::{Column, Part, may_be_records};

use super::refusal::Refusal;
use super::{AdmissionHandler, Sender};
use crate::buffers::FrameBytes;
use crate::inbound::Filtered;
use crate::producers::ProducerMarks;
use crate::residence::{Resident, SetEntry, State};
use crate::telemetry::TrafficMeter;
use crate::validation::{Validator, first_ahead};
use crate::worker_queue::{RunKind, RunOwner};

/// A run that has passed admission.
struct Admitted<'r> {
    run: &'r Run<'r>,
    /// The session of a run from a client.
    session: Option<SessionId>,
    /// The marks of a run from a producer.
    producer: Option<ProducerMarks<'r>>,
    set: SetEntry,
    device: DeviceIndex,
    worker: WorkerIndex,
    /// The channel, and the sequence number of the run's first new message.
    owner: RunOwner,
    /// How many envelopes at the start of the run the channel has had before.
    duplicates: u32,
}

impl Admitted<'_> {
    /// How many envelopes of the run are new.
    fn count(&self) -> u32 {
        self.run.header.count - self.duplicates
    }
}

/// The result of appending a run to its worker's queue.
struct Enqueued {
    /// The index of the run's first envelope among those that wait for the worker.
    first: usize,
    has_asks: bool,
    /// Whether the run ends with a dead letter or a repeat, which the worker does not get.
    ends_with_dropped: bool,
}

impl AdmissionHandler<'_> {
    /// Takes in a run, or queues the answer that refuses it.
    pub(super) fn deliver_run(
        &mut self,
        sender: Sender,
        run: &Run<'_>,
        producer: Option<ProducerMarks<'_>>,
        frame: &mut FrameBytes<'_>,
    ) {
        match self.admit(sender, run, producer) {
            Ok(Some(admitted)) => {
                let enqueued = self.enqueue(&admitted, frame);
                self.record(&admitted, &enqueued);
            }
            Ok(None) => {}
            Err(refusal) => self.refuse(sender, &run.header, refusal),
        }
    }

    // ---- admit ----

    /// Returns `None` if the duplicate filter takes nothing of the run. The filter has then queued its own answer.
    #[inline]
    fn admit<'r>(
        &mut self,
        sender: Sender,
        run: &'r Run<'r>,
        producer: Option<ProducerMarks<'r>>,
    ) -> Result<Option<Admitted<'r>>, Refusal> {
        let (slot, resident) = self.find_running_shard(sender, &run.header)?;
        if let Some(producer) = producer {
            self.check_producer(sender, run, producer)?;
        }
        self.check_room(sender, &resident)?;
        let Filtered::Take { filter, skip: duplicates } = self.inbound.admit(sender.slot, &run.header) else {
            return Ok(None);
        };
        let Some(set) = self.residence.set(resident.shard.set) else { return Ok(None) };
        let session = if let Source::Client(session) = sender.source { Some(session) } else { None };
        let first_seq = self.inbound.next_seq(filter);
        let owner = RunOwner { resident: slot, source: sender.slot, client: session.is_some(), filter, first_seq };
        let Resident { device, worker, .. } = resident;
        Ok(Some(Admitted { run, session, producer, set, device, worker, owner, duplicates }))
    }

    /// The run's shard and its slot, if the shard runs here at the run's epoch (C2).
    #[inline]
    fn find_running_shard(&mut self, sender: Sender, run: &RunHeader) -> Result<(u32, Resident), Refusal> {
        if self.residence.placed(run.shard).is_none() {
            return Err(Refusal::Lost(LostReason::SetDeleted));
        }
        if self.migrations.defer(sender.source, run, self.residence) {
            return Err(Refusal::Busy);
        }
        let (slot, resident) = self.residence.resident(run.shard).ok_or(Refusal::Moved)?;
        if resident.epoch != run.epoch && !is_on(Mutant::AnotherEpochTaken) {
            return Err(Refusal::Moved);
        }
        match resident.state {
            State::Live => Ok((slot, resident)),
            State::Assigning | State::Opening { .. } => Err(Refusal::Busy),
            // The shard keeps its epoch, so no newer placement would end the wait of a sender that is told `Moved`.
            State::Paused if self.durable.is_retyping(run.shard.set) => Err(Refusal::Busy),
            State::Flushing { .. } | State::Draining | State::Releasing | State::Paused => Err(Refusal::Moved),
        }
    }

    /// Refuses the records of a producer that no longer holds its name, whose message is no longer handled, or whose clock is too far ahead (C5, C6).
    fn check_producer(&mut self, sender: Sender, run: &Run<'_>, producer: ProducerMarks<'_>) -> Result<(), Refusal> {
        if !self.producers.admits(sender.source, &run.header, producer) {
            return Err(Refusal::Lost(LostReason::SenderFenced));
        }
        if self.admission.retired.get(&run.header.shard.set).is_some_and(|retired| has_retired(run, retired)) {
            return Err(Refusal::Lost(LostReason::Undeliverable));
        }
        // A dead letter would move the producer's position past the record, so the whole run waits.
        if let Source::Client(session) = sender.source
            && let Some(record) = first_ahead(run, self.now.wall_ms)
        {
            let record = Envelope { from_set: SetId::CLIENT.0, from_key: u64::from(session.0) << 32, ..record };
            self.nack(&record, FAULT_STAMP_AHEAD);
            return Err(Refusal::Busy);
        }
        Ok(())
    }

    /// Refuses a run if its worker's queue is full (C9), or if the run would overtake earlier messages (C3).
    #[inline]
    fn check_room(&self, sender: Sender, resident: &Resident) -> Result<(), Refusal> {
        let (shard, queue) = (resident.shard, self.residence.queue(resident.device, resident.worker));
        let queue_max = queue.pending_max(self.now.mono_ns, self.config.pending_worker_max);
        let is_full = queue.pending() >= self.flow.pending_max(shard.set, queue_max);
        let must_wait = || match sender.source {
            Source::Client(_) => {
                self.flow.refuses(shard.set) || resident.gate_until.is_some() || self.inbound.has_unread(shard)
            }
            Source::Node(node) => {
                node == self.config.incarnation && self.residence.is_returning(resident.device)
                    || self.backlog.is_recalled(sender.slot, shard)
            }
        };
        if is_full || must_wait() { Err(Refusal::Busy) } else { Ok(()) }
    }

    // ---- enqueue ----

    /// Validates the run's new messages and appends them to the worker's queue: all at once if possible, else one by one.
    #[inline]
    fn enqueue(&mut self, admitted: &Admitted<'_>, frame: &mut FrameBytes<'_>) -> Enqueued {
        let Admitted { run, producer, device, worker, owner, duplicates, .. } = *admitted;
        let (validator, first) = (self.validator(admitted), self.residence.queue(device, worker).pending());
        let repeats =
            producer.and_then(|producer| self.producers.repeats(run.header.shard, producer, duplicates as usize));
        if repeats.is_none()
            && let Some(has_asks) = self.enqueue_all(admitted, &validator, frame)
        {
            self.residence.queue_mut(device, worker).record_run(RunKind::Messages, owner, admitted.count());
            return Enqueued { first, has_asks, ends_with_dropped: false };
        }
        self.enqueue_each(admitted, validator, repeats.as_deref())
    }

    #[inline]
    fn validator(&self, admitted: &Admitted<'_>) -> Validator {
        let Admitted { run, session, ref set, device, worker, .. } = *admitted;
        let (shard, link) =
            (run.header.shard, session.and_then(|session| self.links.get(self.links.to_client(session)?)));
        let (is_old, role) = link.map_or((false, Role::Node), |link| (link.version < STREAMS_SINCE, link.role));
        let handled_bytes = set.type_index.and_then(|ty| self.admission.longest_messages.get(usize::from(ty)).copied());
        let ring_bytes = self.residence.queue(device, worker).bulk_bytes_max();
        Validator {
            shard,
            keys: set.keys,
            shards: set.shards,
            session,
            wall_ms: self.now.wall_ms,
            is_old,
            role,
            is_guest: link.is_some_and(|link| link.client_scope.tenant != self.links.borders.tenant_of(shard.set)),
            bulk_bytes_max: handled_bytes.map_or(ring_bytes, |bytes| bytes.min(ring_bytes)),
            following: (0, Ok(())),
        }
    }

    /// The fast path, for a run of valid messages of one shape. A packed run is queued by reference to its frame, and any other is copied.
    ///
    /// Returns whether the run may have asks, or `None` if it has queued nothing because each message needs a decision.
    #[inline]
    fn enqueue_all(
        &mut self,
        admitted: &Admitted<'_>,
        validator: &Validator,
        frame: &mut FrameBytes<'_>,
    ) -> Option<bool> {
        let (run, skip) = (admitted.run, admitted.duplicates as usize);
        if skip > 0 && !skip.is_multiple_of(run.stride()) {
            return None;
        }
        let queue = self.residence.queue_mut(admitted.device, admitted.worker);
        if let Some((block, guard)) = validator.check_packed(run, self.durable.is_journaled(run.header.shard.set))
            && (admitted.producer.is_none() || may_be_records(&block))
        {
            queue.push_run(self.buffers.share(frame, &block, skip..block.slots()).guarded(guard));
            return Some(run.may_ask());
        }
        let flags = validator.check_rows(run, skip)?;
        queue.extend(run.envelopes(skip).map(|envelope| validator.with_session(envelope)));
        Some(flags.has(Flags::ASK))
    }

    /// The slow path, with a decision per message. `repeats` marks the slots of a producer's records that the shard has applied before.
    ///
    /// An invalid message or a repeat keeps its sequence number in the queue, so that it is acknowledged in its turn.
    fn enqueue_each(
        &mut self,
        admitted: &Admitted<'_>,
        mut validator: Validator,
        repeats: Option<&[bool]>,
    ) -> Enqueued {
        let Admitted { run, device, worker, mut owner, duplicates, .. } = *admitted;
        let first = self.residence.queue(device, worker).pending();
        // `valid` counts the slots that were pushed since the last dropped one.
        let (mut valid, mut has_asks, mut is_repeat) = (0, false, false);
        for (mut envelope, at) in run.envelopes(duplicates as usize).zip(duplicates as usize..) {
            // The first slot decides for its whole message.
            if validator.following.0 == 0 {
                is_repeat = repeats.is_some_and(|repeats| repeats[at]);
            }
            let checked = validator.check_next(&mut envelope, run, at);
            let queue = self.residence.queue_mut(device, worker);
            let dropped = match checked {
                _ if is_repeat => RunKind::Repeats,
                Err(reason) => RunKind::Dead(reason),
                Ok(()) => {
                    has_asks |= envelope.flags().has(Flags::ASK);
                    queue.push(envelope);
                    valid += 1;
                    continue;
                }
            };
            if valid > 0 {
                queue.record_run(RunKind::Messages, owner, valid);
                owner.first_seq += u64::from(std::mem::take(&mut valid));
            }
            queue.record_run(dropped, owner, 1);
            owner.first_seq += 1;
            if let RunKind::Dead(reason) = dropped {
                self.reject(run.header.shard.set, &envelope, reason, validator.forbids(&envelope));
            }
        }
        if valid > 0 {
            self.residence.queue_mut(device, worker).record_run(RunKind::Messages, owner, valid);
        }
        Enqueued { first, has_asks, ends_with_dropped: valid == 0 }
    }

    // ---- record ----

    /// Tells the meters, the duplicate filter, the producers' table, the journal and the ledger that the run is accepted.
    #[inline]
    fn record(&mut self, admitted: &Admitted<'_>, enqueued: &Enqueued) {
        let Admitted { run, session, producer, device, worker, owner, duplicates, .. } = *admitted;
        let (now_ns, set, count) = (self.now.mono_ns, run.header.shard.set, admitted.count());
        let queue = self.residence.queue_mut(device, worker);
        queue.timer.arrived(now_ns, queue.accepted_total());
        if owner.client && enqueued.has_asks {
            queue.pending_from(enqueued.first).for_each(|part| time_asks(self.traffic, now_ns, set, part));
        }
        self.traffic.accepted(set.0, owner.client, count);
        self.inbound.accept(owner.filter, count);
        if let Some(session) = session {
            self.durable.journal_accepted(
                session,
                &run.header,
                owner.filter,
                count,
                queue.pending_from(enqueued.first),
            );
        }
        if let Some(producer) = producer {
            self.producers.accept(&run.header, owner.filter, duplicates, producer);
            // The flag is set only now, so that the journal has the records without it.
            queue.flag_records(enqueued.first);
        }
        self.residence.add_outstanding(owner.resident, count.into());
        self.ledger.accept(owner.client, count.into());
        // Dead letters and repeats have no position in the worker's ring, so no report of the worker may come to complete them.
        if enqueued.ends_with_dropped {
            self.completion().complete_finished(device, worker);
        }
    }
}

/// Whether a run has a record of one of these kinds and sizes. A watermark is no loss.
fn has_retired(run: &Run<'_>, retired: &[(u16, usize)]) -> bool {
    let is_alike = run.simple().is_some_and(|block| block.layout.width(Column::Kind) == 0);
    let mut slots = run.envelopes(0).take(if is_alike { 1 } else { usize::MAX });
    slots.any(|it| !it.is_continuation() && !it.is_broadcast() && retired.contains(&(it.kind, it.message_len())))
}

/// Starts timing the asks in a part of a client's run.
fn time_asks(traffic: &mut TrafficMeter, now_ns: u64, set: SetId, part: Part<'_>) {
    match part {
        Part::Plain(slots) => {
            let is_ask = |it: &&Envelope| it.flags().has(Flags::ASK) && !it.is_continuation() && !it.is_import();
            let asks = slots.iter().filter(is_ask);
            traffic.asked(now_ns, set.0, asks.map(|ask| ask.from_key));
        }
        Part::Packed(asks, _) => traffic.asked_run(now_ns, set.0, asks),
    }
}
