//! Routing of the devices' output: messages to other shards, replies and publishes to clients, and refusals (C3, C4, C7).

use ringfleet_abi::answer::STAMP_RETURNED;
use ringfleet_abi::{DeadReason, DeviceIndex, Envelope, Flags, LostReason, SetId, ShardId, Verdict, VerdictBody};
use ringfleet_proto::outbound::EnqueueError;
use ringfleet_proto::peer::LinkId;
use ringfleet_proto::wire::streams::{BULK_SINCE, STREAMS_SINCE};
use ringfleet_runs::{Bundle, Column, Destination, Run, Sharding};

use super::NodeProto;
use super::effects::Effects;
use super::replies::Replier;
use super::residence::{SetEntry, shard_of};

/// Fewer replies share a frame with others.
const REPLY_RUN_MIN: usize = 16;
/// With fewer messages for each shard, those of a mixed run enter their channels one by one.
const SHARD_RUN_MIN: usize = 6;

/// The first version of the data protocol that carries a message of several slots.
fn since(first: &Envelope) -> u16 {
    if first.is_bulk() { BULK_SINCE } else { STREAMS_SINCE }
}

impl NodeProto {
    /// Passes each run on by reference, or expands it if its messages need a decision each.
    pub(super) fn egress_bundle(&mut self, device: DeviceIndex, bundle: Bundle) {
        self.buffers.watch(&bundle);
        let is_usual = self.residence.has_all_members() && self.residence.partial_mut(device).is_empty();
        let is_usual = is_usual && !self.residence.is_returning(device);
        for (destination, run) in bundle.runs {
            self.egress_or_expand(device, is_usual.then_some(destination), run);
        }
    }

    /// Without a destination the run is expanded.
    fn egress_or_expand(&mut self, device: DeviceIndex, destination: Option<Destination>, run: Run) {
        let count = run.len();
        let rest = match destination {
            Some(destination) => self.egress_run(device, destination, run),
            None => Some(run),
        };
        let taken = (count - rest.as_ref().map_or(0, Run::len)) as u64;
        self.ledger.egress_in += taken;
        self.residence.account_mut(device).egress_in += taken;
        let Some(rest) = rest else { return };
        if let Some(Destination::Set(set)) = destination
            && let Some(SetEntry { keys, shards, .. }) = self.residence.set(set)
            && let Some(runs) = rest.by_shard(Sharding::new(keys, shards), SHARD_RUN_MIN)
        {
            runs.first().into_iter().for_each(|(_, run)| self.buffers.watch_run(run));
            for (index, run) in runs {
                self.egress_or_expand(device, Some(Destination::Shard(ShardId::new(set, index))), run);
            }
            return;
        }
        let mut envelopes = vec![Envelope::default(); rest.len()];
        rest.expand(&mut envelopes);
        self.egress_batch(device, &envelopes);
    }

    /// Gives back what has to be expanded.
    #[inline]
    fn egress_run(&mut self, device: DeviceIndex, destination: Destination, run: Run) -> Option<Run> {
        let count = run.len() as u64;
        let from = (run.layout().width(Column::Sets) == 0).then(|| run.base.envelope().from().set);
        match (destination, from) {
            (Destination::Shard(shard), _) => {
                let is_routed = self.residence.set(shard.set).is_some() && !self.residence.is_direct(device, shard);
                return if is_routed { self.outbound.enqueue_run(shard, run).err() } else { Some(run) };
            }
            // A channel in a trunk leads to another node, so its shard has no direct route.
            (Destination::Set(set), _) => return self.outbound.enqueue_mixed(set, run, |_, _, _| {}),
            (Destination::Session(session), _) => {
                let is_held = from.map_or_else(|| self.durable.has_journal(), |set| self.durable.is_journaled(set));
                // C11: the border is checked by the sender's set, so a run of several sets is expanded unless all are of one tenant.
                let is_mixed = from.is_none() && self.links.borders.is_shared();
                let (mut replier, effects) = self.replier();
                if is_held || is_mixed || run.len() < REPLY_RUN_MIN || !replier.send_run(session, &run, effects) {
                    return Some(run);
                }
                self.acks.flush();
            }
            (Destination::Topic(tag), Some(set)) => {
                self.durable.publish_run(tag, set, &run);
                self.topics.publish_run((self.links.borders.tenant_of(set), tag), set, run);
            }
            (Destination::Topic(_), None) => return Some(run),
        }
        self.ledger.replies_out += count;
        None
    }

    /// Splits a batch into messages. A batch may end inside one.
    pub(super) fn egress_batch(&mut self, device: DeviceIndex, mut slots: &[Envelope]) {
        let mut partial = std::mem::take(self.residence.partial_mut(device));
        let is_usual = self.residence.has_all_members() && !self.residence.is_returning(device);
        while let [first, rest @ ..] = slots {
            if partial.is_empty() && first.following_slots() == 0 && !first.is_continuation() {
                let taken = match SetId(first.to_set) {
                    SetId::CLIENT => self.egress_replies(device, slots),
                    _ if is_usual => self.egress_to_set(device, slots),
                    _ => 0,
                };
                if taken > 0 {
                    slots = &slots[taken..];
                    continue;
                }
                self.egress(device, std::slice::from_ref(first));
            } else if partial.last().map_or(!first.is_continuation(), |last| first.continues(last)) {
                partial.push(*first);
                if first.following_slots() == 0 {
                    self.egress(device, &partial);
                    partial.clear();
                }
            } else {
                // A fragment: the member that wrote it was lost.
                let fragment = if partial.is_empty() { &slots[..1] } else { &partial };
                self.count_egress(device, fragment);
                self.dead_message(fragment, DeadReason::DeviceLost);
                if !std::mem::take(&mut partial).is_empty() {
                    continue;
                }
            }
            slots = rest;
        }
        *self.residence.partial_mut(device) = partial;
    }

    /// Sends the one-slot replies that `slots` begins with, as far as they go from one set to one connected session and no journal holds
    /// them. Returns how many.
    #[inline]
    fn egress_replies(&mut self, device: DeviceIndex, slots: &[Envelope]) -> usize {
        let first = &slots[0];
        let is_alike = |slot: &Envelope| {
            slot.to_set == SetId::CLIENT.0
                && (slot.to_key >> 32, slot.from_set) == (first.to_key >> 32, first.from_set)
                && slot.flags().has(Flags::REPLY)
                && !slot.is_control()
                && slot.following_slots() == 0
                && !slot.is_continuation()
        };
        if !is_alike(first) || self.durable.is_journaled(SetId(first.from_set)) {
            return 0;
        }
        let Some((session, _)) = first.to().as_client() else { return 0 };
        let count = slots.iter().take_while(|slot| is_alike(slot)).count();
        let replies = &slots[..count];
        self.count_egress(device, replies);
        let (mut replier, effects) = self.replier();
        if replier.append(session, replies, effects) {
            replies.iter().for_each(|reply| self.traffic.replied(self.now.mono_ns, reply.to_key));
            self.ledger.replies_out += count as u64;
        } else {
            replies.chunks(1).for_each(|reply| self.reply_message(reply));
        }
        count
    }

    /// Queues the one-slot messages that `slots` begins with, as far as they go to one set and need none of the special cases of
    /// [`NodeProto::egress`]. Returns how many. A shard's route is decided once.
    fn egress_to_set(&mut self, device: DeviceIndex, slots: &[Envelope]) -> usize {
        let set = SetId(slots[0].to_set);
        let Some(SetEntry { keys, shards, .. }) = self.residence.set(set) else { return 0 };
        let residence = &self.residence;
        let mut appender = self.outbound.appender();
        let append = |envelope: &&Envelope| {
            let is_plain = envelope.to_set == set.0 && envelope.check().is_ok() && !envelope.is_control();
            let Some(shard) = shard_of(set, keys, shards, envelope.to_key).filter(|_| is_plain) else { return false };
            appender.append(shard, envelope, || !residence.is_direct(device, shard)).is_some()
        };
        let count = slots.iter().take_while(append).count();
        drop(appender);
        self.count_egress(device, &slots[..count]);
        count
    }

    #[inline]
    fn count_egress(&mut self, device: DeviceIndex, slots: &[Envelope]) {
        self.ledger.egress_in += slots.len() as u64;
        self.residence.account_mut(device).egress_in += slots.len() as u64;
    }

    /// Routes the slots of one message, which share their fate.
    #[inline(always)]
    fn egress(&mut self, device: DeviceIndex, message: &[Envelope]) {
        let (envelope, slots) = (&message[0], message.len() as u64);
        if envelope.is_control() {
            return self.verdict(device, envelope);
        }
        self.count_egress(device, message);
        if envelope.to_set == SetId::CLIENT.0 {
            return self.egress_to_client(message);
        }
        if envelope.hlc & STAMP_RETURNED != 0 && self.residence.is_returning(device) {
            return self.take_returned(device, message);
        }
        let set = SetId(envelope.to_set);
        let Some(entry) = self.residence.set(set) else {
            return self.dead_message(message, DeadReason::NoSuchSet);
        };
        let Some(shard) = shard_of(set, entry.keys, entry.shards, envelope.to_key) else {
            return self.dead_message(message, DeadReason::NoSuchKey);
        };
        if self.residence.is_direct(device, shard) {
            // No worker sends this: it held such messages until it had the direct route (`residence::detours`), by which later ones may have overtaken it.
            self.ledger.lost[LostReason::ShardRestarted as usize] += slots;
            return;
        }
        // C9: what its peers sent to a lost member through rings comes here now, at their rate. It must not hold up what they send to others.
        if !self.outbound.is_nearly_empty() && self.residence.is_lost_in(device, shard) {
            return self.dead_message(message, DeadReason::DeviceLost);
        }
        if envelope.check().is_err() {
            self.warn_if_old(shard);
        }
        match message.iter().try_for_each(|slot| self.outbound.enqueue_egress(shard, slot)) {
            Ok(()) => {}
            Err(EnqueueError::NoRoom) => self.ledger.lost[LostReason::Undeliverable as usize] += slots,
            Err(EnqueueError::NoSuchShard) => self.dead_message(message, DeadReason::NoSuchSet),
        }
    }

    /// Explains the dead letters that a node of an older release makes of long messages and broadcasts.
    fn warn_if_old(&mut self, shard: ShardId) {
        let link = self.outbound.owner(shard).and_then(|(_, owner)| self.links.get_mut(self.links.to_node(owner.0)?));
        if let Some(link) = link.filter(|link| link.version < STREAMS_SINCE && !link.warned) {
            link.warned = true;
            tracing::warn!(
                %shard,
                version = link.version,
                "long messages and broadcasts need data protocol {STREAMS_SINCE}; upgrade the node of this shard, or it dead-letters them"
            );
        }
    }

    fn egress_to_client(&mut self, message: &[Envelope]) {
        let Some(topic) = message[0].as_publish() else {
            // A journal holds all slots of a reply or none.
            if self.is_too_long(message)
                || !message.iter().all(|slot| self.durable.hold_reply(slot, &self.residence, &mut self.ledger))
            {
                self.reply_message(message);
            }
            return;
        };
        if message[0].check_slot().is_err() || message[0].is_bulk() {
            return self.dead_message(message, DeadReason::BadMessage);
        }
        self.ledger.replies_out += message.len() as u64;
        self.durable.publish(topic, message);
        self.topics.publish((self.links.borders.tenant_of(SetId(message[0].from_set)), topic), message);
    }

    fn link_of(&self, reply: &Envelope) -> Option<LinkId> {
        self.links.to_client(reply.to().as_client()?.0)
    }

    /// Whether the client would take the first slot for the whole reply.
    fn is_too_long(&self, reply: &[Envelope]) -> bool {
        reply.len() > 1 && self.link_of(&reply[0]).is_some_and(|link| self.links.version_of(link) < since(&reply[0]))
    }

    /// Hands an actor's reply to its client.
    pub(super) fn reply_message(&mut self, message: &[Envelope]) {
        let first = &message[0];
        let Some(link) = self.link_of(first) else {
            if !self.parked.park(self.now, message) {
                self.dead_message(message, DeadReason::ClientGone);
            }
            return;
        };
        if self.links.get(link).is_some_and(|link| !self.links.borders.may_hear(&link.visitor, first)) {
            return self.dead_message(message, DeadReason::NoReplyTo);
        }
        if self.is_too_long(message) {
            let ask = Envelope { to_set: first.from_set, to_key: first.from_key, ..*first };
            let ask = Envelope { from_set: first.to_set, from_key: first.to_key, ..ask };
            self.reply(&Envelope::verdict(&ask, Verdict::NoReply, VerdictBody::default(), first.stamp()));
            if self.links.get_mut(link).is_some_and(|link| !std::mem::replace(&mut link.warned, true)) {
                let (bytes, needed) = (first.message_len(), since(first));
                tracing::warn!(%link, "a reply of {bytes} bytes needs data protocol {needed}; upgrade this client");
            }
            return self.dead_message(message, DeadReason::BadMessage);
        }
        self.reply(first);
        if let Some((session, _)) = first.to().as_client().filter(|_| message.len() > 1) {
            let (mut replier, effects) = self.replier();
            replier.append(session, &message[1..], effects);
        }
        self.ledger.replies_out += message.len() as u64;
    }

    fn dead_message(&mut self, message: &[Envelope], reason: DeadReason) {
        self.dead_letters.record(message, reason, &mut self.ledger);
    }

    fn verdict(&mut self, device: DeviceIndex, envelope: &Envelope) {
        let Some((verdict, body)) = envelope.as_verdict() else { return };
        if verdict == Verdict::BadMessage
            && let Some(queue) = self.residence.queues_mut(device).get_mut(usize::from(body.worker))
        {
            queue.note_rejected(body.position);
        }
        match verdict {
            Verdict::Busy if envelope.from_set == SetId::NONE.0 => self.skipped(device, body),
            Verdict::Busy => self.refused(device, body),
            Verdict::ShardFull => self.shard_full(device, envelope, body),
            _ => {
                if !self.durable.hold_reply(envelope, &self.residence, &mut self.ledger) && self.reply(envelope) {
                    self.ledger.verdicts_out += 1;
                }
            }
        }
    }

    /// A device had no room for a message's actor, and has dead-lettered it.
    fn shard_full(&mut self, device: DeviceIndex, verdict: &Envelope, body: VerdictBody) {
        let set = SetId(verdict.from_set);
        // It is for no client: an actor sent the message during a recovery.
        if verdict.to_key == 0 {
            return self.durable.dropped_in_recovery(set, self.now);
        }
        // C5: a producer's record of so many slots has closed the gate. It goes back to its sender, so the position stays before it.
        if body.fault > 0 {
            if let Some(queue) = self.residence.queues_mut(device).get_mut(usize::from(body.worker)) {
                (0..u64::from(body.fault)).for_each(|slot| queue.note_rejected(body.position + slot));
            }
            self.ledger.verdicts_out += u64::from(self.reply(verdict));
            return self.refused(device, body);
        }
        let queue = self.residence.queues_mut(device).get(usize::from(body.worker));
        if let Some((run, seq)) = queue.and_then(|queue| queue.at(body.position)) {
            self.durable.journal_skip(set, run.filter, seq);
        }
        // C5: a tell's verdict does not wait for the journal. No replay would make it again, and the tell would pass for handled.
        let is_ask = verdict.to_key as u32 != 0;
        let is_held = is_ask && self.durable.hold_reply(verdict, &self.residence, &mut self.ledger);
        if !is_held && self.reply(verdict) {
            self.ledger.verdicts_out += 1;
        }
    }

    /// Hands an envelope to the link of the session that it is for. False if there is none.
    pub(super) fn reply(&mut self, envelope: &Envelope) -> bool {
        let (mut replier, effects) = self.replier();
        replier.reply(envelope, effects)
    }

    #[inline]
    fn replier(&mut self) -> (Replier<'_>, &mut Effects) {
        let Self { now, lease, replies, links, traffic, effects, .. } = self;
        (Replier::new(*now, lease, replies, links, traffic), effects)
    }
}
