//! Binds channels to nodes as the view and the links change (C2, C3).

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{Epoch, Incarnation, LostReason, NodeId, ShardId};
use ringfleet_runs::Sharding;

use super::channel::{Gate, Target};
use super::peers::Peer;
use super::{Outbound, Route};
use crate::control::view::{Fence, ShardState};
use crate::control::{Durability, NodeView};
use crate::limits::SESSION_IDLE_MS;
use crate::map::IdMap;
use crate::now::{NS_PER_MS, Now};

/// How long a client may resend a channel's first message to another owner, with a margin for clock drift.
const RESEND_MS_MAX: u64 = SESSION_IDLE_MS / 10 * 9;

impl Outbound {
    /// Adopts a view. An older one than the last is ignored.
    pub fn handle_view(&mut self, now: Now, view: &NodeView) {
        self.now = now;
        if view.index < self.view_index {
            return;
        }
        self.view_index = view.index;
        self.leave_for_view(view);
        self.adopt_routes(view);
        for member in &view.members {
            self.peers.add(member.incarnation());
        }
        for slot in 0..self.channels.len() as u32 {
            self.retarget(slot, view);
        }
        self.peers.forget(|peer| view.fence(peer) == Fence::Fenced);
    }

    /// Takes the channels out of their trunks whose shard is not where it was.
    fn leave_for_view(&mut self, view: &NodeView) {
        if self.trunks.all.is_empty() {
            return;
        }
        let is_gone = |(_, peer): &(u32, &Peer)| peer.up && view.fence(peer.incarnation) == Fence::Fenced;
        let gone: Vec<u32> = (0..).zip(self.peers.iter()).filter(is_gone).map(|(slot, _)| slot).collect();
        gone.into_iter().for_each(|peer| self.end_trunks(peer));
        let mut stays = vec![false; self.channels.len()];
        for shard in view.shards.iter().filter(|shard| shard.state == ShardState::Resident) {
            let route = self.routes.of(shard.shard_id()).filter(|route| route.epoch == shard.epoch());
            if let Some(slot) = route.and_then(|route| route.channel.checked_sub(1)) {
                stays[slot as usize] = true;
            }
        }
        let mut slots = self.joined(|_| true);
        slots.retain(|&slot| !stays[slot as usize]);
        self.take_out(&slots);
    }

    /// A link of this protocol version to this start of a node is up: everything un-handled is sent again.
    pub fn peer_up(&mut self, now: Now, incarnation: Incarnation, version: u16) {
        self.now = now;
        self.peer_down(incarnation);
        let peer = self.peers.add(incarnation);
        let link = self.peers.of_mut(peer);
        (link.up, link.version) = (true, version);
        for slot in 0..self.channels.len() as u32 {
            if self.channels[slot as usize].target.is_some_and(|target| target.peer == peer) {
                self.list(slot);
            }
        }
        // Channels that were listed while the link was down are in the peer's list already.
        self.wake(peer);
    }

    /// The link is down: what was in transit may be lost.
    pub fn peer_down(&mut self, incarnation: Incarnation) {
        let Some(peer) = self.peers.find(incarnation) else { return };
        if !std::mem::take(&mut self.peers.of_mut(peer).up) {
            return;
        }
        self.end_trunks(peer);
        for channel in &mut self.channels {
            if channel.target.is_some_and(|target| target.peer == peer) {
                channel.rewind();
                if is_on(Mutant::ResentOutOfOrder) && channel.len() > 1 {
                    channel.unacked.flatten().swap(0, 1);
                }
            }
        }
        self.peers.of_mut(peer).in_transit = 0;
    }

    /// Whether a link to this peer is up.
    #[must_use]
    pub fn is_up(&self, incarnation: Incarnation) -> bool {
        self.peers.find(incarnation).is_some_and(|peer| self.peers.of(peer).up)
    }

    /// The node that owns a shard by the view in use, if somebody does.
    #[must_use]
    pub fn owner(&self, shard: ShardId) -> Option<(NodeId, Incarnation)> {
        let route = self.routes.of(shard)?;
        route.resident.then_some((NodeId(route.node), Incarnation(route.incarnation)))
    }

    pub(super) fn adopt_routes(&mut self, view: &NodeView) {
        let old = std::mem::take(&mut self.routes);
        for set in &view.sets {
            let journaled = self.source.is_client() && set.durability == Durability::Journal;
            let durable = !self.source.is_client() && set.durability != Durability::Volatile;
            self.routes.add_set(set.set_id(), set.shards, Route { journaled, durable, ..Route::default() });
            self.trunks.add_set(set.set_id(), Sharding::new(set.keys.into(), set.shards));
        }
        let live: IdMap<u64, ()> = view.members.iter().map(|member| (member.incarnation, ())).collect();
        for shard in &view.shards {
            let Some(route) = self.routes.of_mut(shard.shard_id()) else { continue };
            *route = Route {
                incarnation: shard.incarnation,
                node: shard.node,
                epoch: shard.epoch(),
                origin: Epoch(shard.epoch.saturating_sub(shard.moves.into())),
                resident: shard.state == ShardState::Resident && live.contains_key(&shard.incarnation),
                journaled: route.journaled,
                durable: route.durable,
                channel: 0,
            };
        }
        for (slot, channel) in self.channels.iter().enumerate() {
            // A freed slot's shard may have a new channel: the old table says which slot is in use.
            if old.of(channel.shard).is_some_and(|route| route.channel == slot as u32 + 1)
                && let Some(route) = self.routes.of_mut(channel.shard)
            {
                route.channel = slot as u32 + 1;
            }
        }
    }

    /// Points a channel to where the view in use has its shard.
    pub(super) fn retarget(&mut self, slot: u32, view: &NodeView) {
        if self.channels[slot as usize].free {
            return;
        }
        let channel = &self.channels[slot as usize];
        let before = channel.in_transit();
        let Some(route) = self.routes.of(channel.shard).copied() else {
            let end = channel.end();
            self.break_channel(slot, LostReason::SetDeleted, end);
            self.transit_changed(slot, before);
            self.unbind(slot);
            self.channels[slot as usize].free = true;
            self.free.push(slot);
            return;
        };
        if let Some(target) = channel.target {
            let gone = view.fence(self.peers.of(target.peer).incarnation) == Fence::Fenced;
            if gone || route.epoch > target.epoch {
                let has_migrated = route.resident && route.origin <= target.epoch;
                // The old owner may have expired this session's filter, and the new one would take a resend from 1 for new messages.
                let waited_ms = self.now.mono_ns.saturating_sub(channel.waits_since_ns) / NS_PER_MS;
                let is_stale = self.source.is_client() && channel.base == 1 && waited_ms >= RESEND_MS_MAX;
                if channel.used() && (is_stale || !has_migrated && !route.journaled) {
                    let reason = if gone { LostReason::NodeLost } else { LostReason::ShardRestarted };
                    let through =
                        if is_on(Mutant::ExecutedSentAgain) { channel.base - 1 } else { channel.maybe_through };
                    self.break_channel(slot, reason, through);
                } else {
                    self.channels[slot as usize].rewind();
                }
                self.transit_changed(slot, before);
                self.unbind(slot);
            }
        }
        self.bind(slot);
    }

    /// Takes a channel off its peer. Nothing of it is in transit any more.
    pub(super) fn unbind(&mut self, slot: u32) {
        let channel = &mut self.channels[slot as usize];
        channel.open = false;
        channel.gate = Gate::Open;
        if let Some(target) = channel.target.take() {
            let listed = std::mem::take(&mut channel.listed);
            let peer = self.peers.of_mut(target.peer);
            if listed {
                peer.ready.retain(|&ready| ready != slot);
            }
            peer.queued -= self.channels[slot as usize].len();
        }
    }

    /// Opens or closes a channel by the route of the view in use.
    pub(super) fn bind(&mut self, slot: u32) {
        let channel = &mut self.channels[slot as usize];
        let Some(route) = self.routes.of(channel.shard).copied() else { return };
        channel.open = route.resident && !self.frozen.contains(&channel.shard.set);
        if !route.resident {
            return;
        }
        if channel.target.is_none() {
            let peer = self.peers.add(Incarnation(route.incarnation));
            channel.target = Some(Target { peer, epoch: route.epoch });
            let peer = self.peers.of_mut(peer);
            peer.queued += channel.len();
        }
        if let Gate::Moved { view_index, epoch } = channel.gate
            && (self.view_index > view_index || route.epoch >= epoch)
        {
            channel.gate = Gate::Open;
        }
        self.resume(slot);
    }
}
