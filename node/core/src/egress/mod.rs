//! Routing of the devices' output: messages to other shards, replies and publishes to clients, and refusals (C3, C4, C7).

mod clients;
mod parked;
mod verdicts;

use ringfleet_abi::answer::STAMP_RETURNED;
use ringfleet_abi::{DeadReason, DeviceIndex, Envelope, Flags, LostReason, SetId, ShardId};
use ringfleet_proto::now::Now;
use ringfleet_proto::outbound::{EnqueueError, Outbound};
use ringfleet_proto::wire::streams::STREAMS_SINCE;
use ringfleet_runs::{Bundle, Column, Destination, Divided, Run, Sharding};

pub(crate) use self::parked::Parked;
use crate::backlog::Backlog;
use crate::buffers::Buffers;
use crate::config::NodeConfig;
use crate::dead_letters::DeadLetterLog;
use crate::durability::Durable;
use crate::effects::Effects;
use crate::inbound::{Acks, Inbound};
use crate::key_texts::Dictionaries;
use crate::lease::Lease;
use crate::ledger::Ledger;
use crate::links::Links;
use crate::producers::Producers;
use crate::replies::Replies;
use crate::residence::{Residence, SetEntry, shard_of};
use crate::telemetry::TrafficMeter;
use crate::topics::Topics;
use crate::trunks::Trunks;

/// The shortest run of replies that gets frames of its own. A shorter one shares a frame with other replies.
const REPLY_RUN_MIN: usize = 16;
/// The fewest messages per shard for which a mixed run is split into runs. With fewer, they enter their channels one by one.
const SHARD_RUN_MIN: usize = 6;

/// The parts of the node that a device's output goes to.
pub(crate) struct Egress<'a> {
    pub now: Now,
    pub config: &'a NodeConfig,
    pub lease: &'a Lease,
    pub outbound: &'a mut Outbound,
    pub links: &'a mut Links,
    pub replies: &'a mut Replies,
    pub parked: &'a mut Parked,
    pub acks: &'a mut Acks,
    pub topics: &'a mut Topics,
    pub backlog: &'a mut Backlog,
    pub buffers: &'a mut Buffers,
    pub traffic: &'a mut TrafficMeter,
    pub dead_letters: &'a mut DeadLetterLog,
    pub residence: &'a mut Residence,
    pub inbound: &'a mut Inbound,
    pub trunks: &'a mut Trunks,
    pub durable: &'a mut Durable,
    pub dictionaries: &'a mut Dictionaries,
    pub producers: &'a mut Producers,
    pub ledger: &'a mut Ledger,
    pub effects: &'a mut Effects,
}

impl Egress<'_> {
    /// Passes each run on by reference, or expands it if its messages need a decision each.
    pub fn egress_bundle(&mut self, device: DeviceIndex, bundle: Bundle) {
        self.buffers.watch(&bundle);
        let is_usual = self.residence.has_all_members() && self.residence.partial_mut(device).is_empty();
        let is_usual = is_usual && !self.residence.is_returning(device);
        let mut divided = bundle.divided.into_iter();
        for (destination, run) in bundle.runs {
            let ahead = if matches!(destination, Destination::Set(_)) { divided.next() } else { None };
            self.egress_or_expand(device, is_usual.then_some(destination), run, ahead);
        }
    }

    /// Passes a run on to its destination. A run without a destination, or one that its destination does not take, is expanded.
    fn egress_or_expand(
        &mut self,
        device: DeviceIndex,
        destination: Option<Destination>,
        run: Run,
        ahead: Option<Divided>,
    ) {
        let count = run.len();
        let rest = match destination {
            Some(destination) => self.egress_run(device, destination, run, ahead),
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
            runs.first().into_iter().for_each(|(_, run)| self.buffers.watch_buffer(run.buffer()));
            for (index, run) in runs {
                self.egress_or_expand(device, Some(Destination::Shard(ShardId::new(set, index))), run, None);
            }
            return;
        }
        let mut envelopes = vec![Envelope::default(); rest.len()];
        rest.expand(&mut envelopes);
        self.egress_batch(device, &envelopes);
    }

    /// Passes a run on by reference. Returns the part that has to be expanded.
    #[inline]
    fn egress_run(
        &mut self,
        device: DeviceIndex,
        destination: Destination,
        run: Run,
        ahead: Option<Divided>,
    ) -> Option<Run> {
        let count = run.len() as u64;
        let from = (run.layout().width(Column::Sets) == 0).then(|| run.base.envelope().from().set);
        match (destination, from) {
            (Destination::Shard(shard), _) => {
                let is_routed = self.residence.set(shard.set).is_some() && !self.residence.is_direct(device, shard);
                if run.layout().is_long() {
                    self.warn_if_old(shard);
                }
                return if is_routed { self.outbound.enqueue_run(shard, run).err() } else { Some(run) };
            }
            // A channel in a trunk leads to another node, so its shard has no direct route.
            (Destination::Set(set), _) => return self.outbound.enqueue_divided(set, run, ahead),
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
    pub fn egress_batch(&mut self, device: DeviceIndex, mut slots: &[Envelope]) {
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
    /// [`Egress::egress`]. Returns how many. A shard's route is decided once.
    fn egress_to_set(&mut self, device: DeviceIndex, slots: &[Envelope]) -> usize {
        let set = SetId(slots[0].to_set);
        let Some(SetEntry { keys, shards, .. }) = self.residence.set(set) else { return 0 };
        let residence = &*self.residence;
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
            return self.backlog.take_returned(device, message, self.residence, (self.dead_letters, self.ledger));
        }
        let set = SetId(envelope.to_set);
        let Some(entry) = self.residence.set(set) else {
            return self.dead_message(message, DeadReason::NoSuchSet);
        };
        let Some(shard) = shard_of(set, entry.keys, entry.shards, envelope.to_key) else {
            return self.dead_message(message, DeadReason::NoSuchKey);
        };
        if self.residence.is_direct(device, shard) {
            // No worker sends this message: workers held such messages until they had the direct route
            // (`residence::detours`), by which later ones may have overtaken it.
            self.ledger.lost[LostReason::ShardRestarted as usize] += slots;
            return;
        }
        // C9: the messages that a lost member's peers sent it through rings come here now, at their rate. They must not
        // hold up the peers' other messages.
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

    fn dead_message(&mut self, message: &[Envelope], reason: DeadReason) {
        self.dead_letters.record(message, reason, self.ledger);
    }
}
