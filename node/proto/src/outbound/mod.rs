//! The sending side of channels (C3, C9), the same for a node's incarnation and for a client's session.
//!
//! A source has one channel per target shard; its state machine is drawn in `channel`. This module routes channels by the
//! placement view, bounds their queues, writes frames, and processes the answers.
//!
//! ```text
//!   enqueue -> channel --(route, link up, gate open, window)--> ready list of the peer --> poll_frame
//!   handle_answer: Ack drops handled ones; Busy, Moved rewind; ChannelLost breaks
//!   handle_view:   other residence or node lost: breaks; set gone: drops; younger view: opens Moved channels
//! ```
//!
//! **Order, by go-back-N.** Within an attempt, a channel sends in order on one ordered stream. A rewind begins a new attempt at a lower
//! sequence number. The receiver's filter drops duplicates and refuses gaps, so it accepts each number of a generation once, in order.
//!
//! **Trunks.** Under load, the channels to one set on one peer share a queue, so the cost of a message grows little with the shards (`trunk`).
//!
//! **Residences.** A generation follows its shard through migrations, because the filters move too. A shard that restarts
//! empty has no filters, so the sender breaks the channel itself when the view shows the restart. Messages that the old
//! residence may have executed are reported lost, and the others go to the new one as a new generation.
//!
//! **Bounds.** A client's `room` is the smallest free capacity of its channel, its peer and the total. For a node these bounds only start backpressure
//! ([`Outbound::is_congested`]): its channels grow until their share of the memory budget is used, and then [`Outbound::can_take_egress`]
//! stops the devices.
//!
//! **Backpressure ends.** A shard without an owner would keep the backpressure on, so after
//! [`crate::limits::UNDELIVERABLE_AFTER_MS`] its channel is given up. It then keeps only a few messages until the shard has an owner.

mod answers;
mod appender;
mod bounds;
mod channel;
mod durability;
mod leaving;
mod migration;
mod peers;
mod placement;
#[cfg(test)]
mod tests;
mod trunk;
mod types;

pub use appender::Appender;
pub use leaving::Mark;
pub use trunk::TrunkRows;
pub use types::{EnqueueError, GiveUpError, OutboundConfig, OutboundEvent, OutboundStats};

use std::collections::{BTreeSet, VecDeque};

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{Envelope, Epoch, Incarnation, LostReason, SetId, ShardId};
use ringfleet_runs::{Part, Run};

use self::channel::{Channel, Gate};
use self::peers::Peers;
use self::trunk::{TRUNK_SLOT, Trunks};
use crate::limits::{GENERATION_MAX, TRUNK_RUN_MAX};
use crate::now::Now;
use crate::peer::Source;
use crate::table::ShardTable;
use crate::wire::{DeliverHeader, DeliverWriter};

#[derive(Clone, Copy, Debug, Default)]
struct Route {
    /// The owner's incarnation, 0: nobody.
    incarnation: u64,
    node: u32,
    epoch: Epoch,
    /// The epoch at which the shard last started empty. Later epochs are migrations.
    origin: Epoch,
    /// Whether the owner takes messages.
    resident: bool,
    /// Whether these are a client's messages to a journaled set. Their channel survives a failover (C5).
    journaled: bool,
    /// Whether these are a node's messages to a durable set. They wait for an owner however long it takes (C5).
    durable: bool,
    /// Slot of the channel + 1, 0: none.
    channel: u32,
}

/// All channels of one source.
#[derive(Debug)]
pub struct Outbound {
    source: Source,
    config: OutboundConfig,
    now: Now,
    routes: ShardTable<Route>,
    view_index: u64,
    channels: Vec<Channel>,
    free: Vec<u32>,
    /// The channels that an [`Appender`] has added to, with their lengths before.
    unbooked: Vec<(u32, usize)>,
    peers: Peers,
    trunks: Trunks,
    /// The highest generation of any channel.
    generation: u32,
    total: usize,
    /// Egress stops at this `total`.
    egress_limit: usize,
    /// Whether clients wait for this node.
    pressured: bool,
    /// Channels above half of their bound.
    half_full: u32,
    /// Since when the backlog is congested, or since channels were last given up for it, in monotonic ns.
    congested_since: Option<u64>,
    /// Channels that pause after `Busy`, with the end of the pause.
    paused: Vec<(u64, u32)>,
    paused_next: u64,
    /// Sets to which nothing is sent during a cut or a recovery.
    frozen: Vec<SetId>,
    /// The sending and the durable receiving set of messages that broken channels have lost.
    durable_losses: BTreeSet<(u16, SetId)>,
    stats: OutboundStats,
    events: VecDeque<OutboundEvent>,
    with_events: bool,
    /// Handled slots that were not the first of their message. Only a client counts them.
    continuations: Option<u64>,
}

impl Outbound {
    /// No channels yet. `source` is this node's incarnation or the client's session.
    #[must_use]
    pub fn new(source: Source, config: OutboundConfig) -> Self {
        Self {
            source,
            config,
            now: Now::default(),
            routes: ShardTable::default(),
            view_index: 0,
            channels: Vec::new(),
            free: Vec::new(),
            unbooked: Vec::new(),
            peers: Peers::default(),
            trunks: Trunks::default(),
            generation: 1,
            total: 0,
            egress_limit: config.total_max,
            pressured: false,
            half_full: 0,
            congested_since: None,
            paused: Vec::new(),
            paused_next: u64::MAX,
            frozen: Vec::new(),
            durable_losses: BTreeSet::new(),
            stats: OutboundStats::default(),
            events: VecDeque::new(),
            with_events: true,
            continuations: source.is_client().then_some(0),
        }
    }

    /// The same without events: an agent needs the counters only.
    #[must_use]
    pub fn without_events(mut self) -> Self {
        self.with_events = false;
        self
    }

    /// Whose messages these are.
    #[must_use]
    pub fn source(&self) -> Source {
        self.source
    }

    /// Index of the view in use; goes into every frame.
    #[must_use]
    pub fn view_index(&self) -> u64 {
        self.view_index
    }

    /// What has been counted.
    #[must_use]
    pub fn stats(&self) -> OutboundStats {
        OutboundStats { queued_now: self.total as u64, ..self.stats }
    }

    /// How many slots of the `Handled` events since the last call were not the first of their message.
    pub fn take_handled_continuations(&mut self) -> u64 {
        self.continuations.as_mut().map_or(0, std::mem::take)
    }

    // ---- messages ----

    /// The time of what follows; every `handle_*` tells it too.
    #[inline]
    pub fn set_now(&mut self, now: Now) {
        self.now = now;
    }

    /// Messages of a channel that wait to be sent or acknowledged.
    #[must_use]
    pub fn waiting(&self, shard: ShardId) -> usize {
        self.channel(shard).map_or(0, |channel| self.trunks.waiting(channel))
    }

    /// Appends a slot; returns its position in the channel's queue. The slots of a message must follow each other with no other call
    /// between them. Only the first can be refused.
    ///
    /// # Errors
    /// [`EnqueueError`]; the message has not been taken then.
    pub fn enqueue(&mut self, shard: ShardId, envelope: &Envelope) -> Result<usize, EnqueueError> {
        let slot = self.channel_of(shard)?;
        if !envelope.is_continuation() && self.room(shard) == 0 {
            return Err(EnqueueError::NoRoom);
        }
        Ok(self.push(slot, envelope))
    }

    /// Appends a message that a device has handed over already.
    ///
    /// # Errors
    /// `NoRoom` if the channel was given up as undeliverable.
    #[inline]
    pub fn enqueue_egress(&mut self, shard: ShardId, envelope: &Envelope) -> Result<(), EnqueueError> {
        let slot = self.channel_of(shard)?;
        if self.is_undeliverable(slot) && !envelope.is_continuation() {
            return Err(EnqueueError::NoRoom);
        }
        self.push(slot, envelope);
        Ok(())
    }

    /// Appends a run by reference, and returns its position in the channel's queue. Like an [`Appender`], it checks no bound.
    ///
    /// # Errors
    /// Gives the run back if the view has no such shard, or its channel was given up as undeliverable.
    #[inline]
    pub fn enqueue_run(&mut self, shard: ShardId, run: Run) -> Result<usize, Run> {
        let slot = self.channel_of(shard).ok().filter(|&slot| !self.channels[slot as usize].given_up);
        let Some(slot) = slot else { return Err(run) };
        match self.channels[slot as usize].joined {
            Some(joined) if joined.takes_part(&Part::Packed(&run, 0..run.len())) => {
                return Ok(self.push_run_to_trunk(joined.trunk, shard, run));
            }
            _ => self.leave(slot),
        }
        let Channel { unacked: queue, has_long_runs, .. } = &mut self.channels[slot as usize];
        *has_long_runs = run.messages() >= TRUNK_RUN_MAX;
        let index = queue.len();
        queue.push_run(run);
        self.appended(slot, index);
        Ok(index)
    }

    /// Expands all runs, so that no channel keeps a shared buffer.
    pub fn release_buffers(&mut self) {
        self.channels.iter_mut().for_each(|channel| _ = channel.unacked.flatten());
        self.trunks.all.iter_mut().for_each(|trunk| trunk.rows.detach());
    }

    /// Takes back the message that begins at a channel's `index`-th waiting slot, if it was provably not executed; later ones move up.
    /// Returns its first slot.
    ///
    /// # Errors
    /// [`GiveUpError`] if it may have been executed or does not wait.
    pub fn give_up(&mut self, shard: ShardId, index: usize) -> Result<Envelope, GiveUpError> {
        let slot =
            self.routes.of(shard).and_then(|route| route.channel.checked_sub(1)).ok_or(GiveUpError::NotWaiting)?;
        let joined = self.channels[slot as usize].joined;
        if joined.is_some_and(|joined| !self.trunks.all[joined.trunk as usize].has_unsent()) {
            return Err(if index < self.waiting(shard) { GiveUpError::MaybeExecuted } else { GiveUpError::NotWaiting });
        }
        self.leave(slot);
        let channel = &mut self.channels[slot as usize];
        let envelope = channel.unacked.get(index).filter(|it| !it.is_continuation()).ok_or(GiveUpError::NotWaiting)?;
        // Nothing behind `maybe_through` bears its number outside of this channel: it was never sent, or refused since.
        if channel.base + index as u64 <= channel.maybe_through {
            return Err(GiveUpError::MaybeExecuted);
        }
        let end = channel.len().min(index + 1 + envelope.slots_after());
        channel.unacked.flatten().drain(index..end);
        self.removed(slot, (end - index) as u64);
        Ok(envelope)
    }

    // ---- what is to be done ----

    /// Writes the next frame for any peer with a link into the empty `frame` and says for whom it is. `lease_end_ms` is the end
    /// of the sender's lease by the wall clock, 0 for clients; a node whose lease has ended does not call this (C2).
    pub fn poll_frame(&mut self, lease_end_ms: u64, frame: &mut Vec<u8>) -> Option<Incarnation> {
        assert!(frame.is_empty(), "a frame begins in an empty buffer");
        while let Some(peer) = self.peers.next_ready() {
            let window = self.config.peer_window.saturating_sub(self.peers.of(peer).in_transit);
            if window == 0 || !self.peers.of(peer).up {
                continue;
            }
            let header = DeliverHeader { source: self.source, lease_end_ms, placement_index: self.view_index };
            let mut writer = DeliverWriter::for_version(frame, self.peers.of(peer).version, &header);
            let mut sent = 0;
            while let room @ 1.. = window.saturating_sub(sent).min(writer.room()) {
                let Some(slot) = self.peers.of_mut(peer).ready.pop_front() else { break };
                if slot & TRUNK_SLOT != 0 {
                    if sent > 0 && self.needs_own_frame(slot) {
                        self.peers.of_mut(peer).ready.push_front(slot);
                        break;
                    }
                    sent +=
                        self.send_trunk(slot ^ TRUNK_SLOT, room, |run, rows, slots| writer.run_from(run, rows, slots));
                    continue;
                }
                let channel = &mut self.channels[slot as usize];
                channel.listed = false;
                let Some(target) = channel.target.filter(|target| target.peer == peer) else {
                    self.list(slot);
                    continue;
                };
                if !channel.sendable() {
                    continue;
                }
                let before = channel.in_transit();
                let count = channel.send(&mut writer, room, target.epoch);
                if count == 0 {
                    channel.listed = true;
                    self.peers.of_mut(peer).ready.push_front(slot);
                    break;
                }
                let has_company = sent > 0 || !self.peers.of(peer).ready.is_empty();
                if has_company && self.may_join(&self.channels[slot as usize], peer) && self.join(slot, peer) {
                    writer.join();
                }
                sent += count;
                self.transit_changed(slot, before);
                self.list(slot);
            }
            writer.finish();
            if sent > 0 {
                self.stats.sent += sent as u64;
                self.wake(peer);
                return Some(self.peers.of(peer).incarnation);
            }
            frame.clear();
        }
        None
    }

    /// The next event.
    pub fn poll_event(&mut self) -> Option<OutboundEvent> {
        self.events.pop_front()
    }

    /// Time has passed: pauses end.
    pub fn handle_timeout(&mut self, now: Now) {
        self.now = now;
        if now.mono_ns >= self.paused_next {
            self.end_pauses(now.mono_ns);
        }
    }

    /// When [`Outbound::handle_timeout`] has something to do, in monotonic ns.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<u64> {
        (self.paused_next != u64::MAX).then_some(self.paused_next)
    }

    /// Gives everything up: the source is fenced or ends. Returns how many messages were reported lost.
    pub fn abandon(&mut self, reason: LostReason) -> u64 {
        let before = self.total;
        self.take_out(&self.joined(|_| true));
        for slot in 0..self.channels.len() as u32 {
            let transit = self.channels[slot as usize].in_transit();
            let end = self.channels[slot as usize].end();
            if end >= self.channels[slot as usize].base {
                self.break_channel(slot, reason, end);
                self.transit_changed(slot, transit);
            }
        }
        before as u64
    }

    // ---- inside ----

    fn tell(&mut self, event: impl FnOnce() -> OutboundEvent) {
        if self.with_events {
            self.events.push_back(event());
        }
    }

    #[inline]
    fn channel(&self, shard: ShardId) -> Option<&Channel> {
        Some(&self.channels[self.routes.of(shard)?.channel.checked_sub(1)? as usize])
    }

    #[inline]
    fn channel_of(&mut self, shard: ShardId) -> Result<u32, EnqueueError> {
        let route = self.routes.of(shard).ok_or(EnqueueError::NoSuchShard)?;
        match route.channel.checked_sub(1) {
            Some(slot) => Ok(slot),
            None => Ok(self.open_channel(shard)),
        }
    }

    fn open_channel(&mut self, shard: ShardId) -> u32 {
        let channel = Channel::new(shard, self.generation);
        let slot = match self.free.pop() {
            Some(slot) => {
                self.channels[slot as usize] = channel;
                slot
            }
            None => {
                self.channels.push(channel);
                (self.channels.len() - 1) as u32
            }
        };
        if let Some(route) = self.routes.of_mut(shard) {
            route.channel = slot + 1;
        }
        self.bind(slot);
        slot
    }

    fn push(&mut self, slot: u32, envelope: &Envelope) -> usize {
        let Channel { shard, joined, .. } = self.channels[slot as usize];
        match joined {
            Some(joined) if joined.takes(envelope) => return self.push_to_trunk(joined.trunk, shard, envelope),
            _ => self.leave(slot),
        }
        let channel = &mut self.channels[slot as usize];
        let index = channel.len();
        channel.unacked.push(envelope);
        self.appended(slot, index);
        index
    }

    /// Books what a channel has gained since its length was `before`.
    fn appended(&mut self, slot: u32, before: usize) {
        let channel = &mut self.channels[slot as usize];
        if before == 0 {
            channel.waits_since_ns = self.now.mono_ns;
        }
        let count = channel.len() - before;
        self.total += count;
        if let Some(target) = channel.target {
            self.peers.of_mut(target.peer).queued += count;
        }
        self.weigh(slot);
        self.list(slot);
    }

    fn handled(&mut self, slot: u32, count: u64) {
        if count > 0 {
            self.stats.handled += count;
            self.removed(slot, count);
            let channel = &mut self.channels[slot as usize];
            channel.waits_since_ns = self.now.mono_ns;
            channel.given_up = false;
            let shard = channel.shard;
            self.trunks.tally_mut(shard).left += count;
            self.tell(|| OutboundEvent::Handled { shard, count });
        }
    }

    fn transit_changed(&mut self, slot: u32, before: u64) {
        let channel = &self.channels[slot as usize];
        let Some(target) = channel.target else { return };
        let after = channel.in_transit();
        let peer = self.peers.of_mut(target.peer);
        if peer.up && !(is_on(Mutant::CreditLeak) && after < before) {
            peer.in_transit = peer.in_transit + after as usize - before as usize;
        }
        if after < before {
            self.wake(target.peer);
        }
    }

    /// Puts a channel that may send into its peer's list.
    fn list(&mut self, slot: u32) {
        let channel = &mut self.channels[slot as usize];
        let Some(target) = channel.target else { return };
        if !channel.listed && channel.sendable() {
            channel.listed = true;
            self.peers.of_mut(target.peer).ready.push_back(slot);
            self.wake(target.peer);
        }
    }

    fn wake(&mut self, peer: u32) {
        self.peers.wake(peer, self.config.peer_window);
    }

    fn pause(&mut self, until_ns: u64, slot: u32) {
        self.paused.push((until_ns, slot));
        self.paused_next = self.paused_next.min(until_ns);
    }

    fn end_pauses(&mut self, now_ns: u64) {
        let mut ended = Vec::new();
        self.paused.retain(|&(until_ns, slot)| {
            let over = until_ns <= now_ns;
            if over {
                ended.push((until_ns, slot));
            }
            !over
        });
        self.paused_next = self.paused.iter().map(|&(until_ns, _)| until_ns).min().unwrap_or(u64::MAX);
        for (until_ns, slot) in ended {
            let channel = &mut self.channels[slot as usize];
            // A channel that broke, or paused again since, has another gate.
            if channel.gate == (Gate::BackOff { until_ns }) && !is_on(Mutant::BusyForEver) {
                channel.gate = Gate::Open;
                self.list(slot);
            }
        }
    }

    fn break_channel(&mut self, slot: u32, reason: LostReason, lost_through: u64) {
        self.generation = self.generation.saturating_add(1).min(GENERATION_MAX);
        let channel = &mut self.channels[slot as usize];
        let (shard, generation, after_seq) = (channel.shard, channel.generation, channel.base - 1);
        let messages = channel.break_at(lost_through, self.generation);
        self.trunks.tally_mut(shard).left += messages.len() as u64;
        self.removed(slot, messages.len() as u64);
        if self.routes.of(shard).is_some_and(|route| route.durable) {
            self.durable_losses.extend(messages.iter().map(|message| (message.from_set, shard.set)));
        }
        if is_on(Mutant::LossUntold) {
            return;
        }
        self.stats.lost[reason as usize] += messages.len() as u64;
        self.stats.channels_lost += 1;
        self.tell(|| OutboundEvent::Lost { shard, generation, after_seq, reason, messages });
    }
}
