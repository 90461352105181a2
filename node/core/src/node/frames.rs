//! Links that come and go, and the dispatch of each frame to the part that it is for (C2, C9, C11).

use bytes::Bytes;
use ringfleet_abi::{Incarnation, SessionId};
use ringfleet_control::tenants::Scope;
use ringfleet_control::{NodeView, Role};
use ringfleet_proto::now::Now;
use ringfleet_proto::peer::{CloseReason, Lane, LinkId, PeerIdentity, Source};
use ringfleet_proto::wire::key_texts::Request as KeyRequest;
use ringfleet_proto::wire::producers::{Marks, Request as ProducerRequest};
use ringfleet_proto::wire::streams::{Refusal, Request};
use ringfleet_proto::wire::transfer::Transfer;
use ringfleet_proto::wire::{Deliver, Frame, decode, decode_at};

use super::poll::Polled;
use super::{NodeProto, SELF_LINK};
use crate::action::Action;
use crate::buffers::FrameBytes;
use crate::error::ProtocolError;
use crate::links::Link;
use crate::marks::FrameMarks;
use crate::reading::{Ahead, ReadFrame};

impl NodeProto {
    // ---- links ----

    /// A link is up: the shell has checked certificate, session and Hello, and agreed on this version of the data protocol.
    pub fn link_up(&mut self, now: Now, link: LinkId, peer: PeerIdentity, version: u16) {
        self.link_up_in(now, link, peer, version, Scope::default());
    }

    /// A link is up as for [`NodeProto::link_up`], and its client reaches this scope instead of all of the tenant `default`.
    pub fn link_up_in(&mut self, now: Now, link: LinkId, peer: PeerIdentity, version: u16, scope: Scope) {
        assert!(link != SELF_LINK, "the highest link id is the node's link to itself");
        if let Some(old) = self.links.to_peer(peer) {
            self.close(now, old, CloseReason::Replaced);
        }
        self.links.insert(link, peer, version, scope);
        self.inbound.set_link(peer.source(), Some(link));
        match peer {
            PeerIdentity::Node { incarnation, .. } => {
                if self.links.is_fenced(incarnation.0, self.residence.view_index()) {
                    return self.close(now, link, CloseReason::Fenced);
                }
                self.links.request_view(incarnation.0, self.residence.view_index(), &mut self.effects);
                self.links.activate(link, peer);
                self.outbound.peer_up(now, incarnation, version);
                self.flow.mark_stale();
            }
            PeerIdentity::Client { session } => {
                self.links.activate(link, peer);
                self.egress().session_connected(session);
                self.with_durable(|durable, cx| durable.offer_unclaimed(session, cx));
            }
        }
    }

    /// Sets the role in the certificate of a link that is up. Until then the link counts as [`Role::Client`].
    pub fn set_link_role(&mut self, link: LinkId, role: Role) {
        if let Some(link) = self.links.get_mut(link) {
            link.role = role;
        }
    }

    /// A link is down.
    pub fn link_down(&mut self, now: Now, link: LinkId) {
        let Some((peer, was_current)) = self.links.remove(now, link, &mut self.effects) else { return };
        if was_current {
            self.trunk_handler().detach_sources(|source| source == peer.source());
            self.inbound.set_link(peer.source(), None);
        }
        match peer {
            PeerIdentity::Node { incarnation, .. } if was_current => {
                self.outbound.peer_down(incarnation);
                self.flow.mark_stale();
            }
            PeerIdentity::Node { .. } => {}
            PeerIdentity::Client { .. } => {
                self.topics.link_down(now.mono_ns, link);
                self.scans.link_down(link);
            }
        }
    }

    /// An [`Action::Connect`] did not succeed.
    pub fn connect_failed(&mut self, now: Now, incarnation: Incarnation) {
        self.links.redial(now, incarnation);
    }

    fn close(&mut self, now: Now, link: LinkId, reason: CloseReason) {
        if self.links.get(link).is_some() {
            self.link_down(now, link);
            self.effects.push(Action::Close { link, reason });
        }
    }

    /// Closes the link of a fenced sender, after its answers.
    fn refuse_fenced(&mut self, now: Now, link: LinkId) {
        while let Polled::Action(action) = {
            self.acks.flush();
            self.poll_answers(now)
        } {
            self.effects.push(action);
        }
        self.close(now, link, CloseReason::Fenced);
    }

    /// Dials the new members of a view, and closes the links to those that it has fenced.
    pub(super) fn connect_members(&mut self, now: Now, view: &NodeView) {
        self.links.update_dials(now, view, self.config.node);
        for link in self.links.to_fenced(view.index) {
            self.close(now, link, CloseReason::Fenced);
        }
        self.links.dial(now, &mut self.effects);
    }

    // ---- frames ----

    /// A frame has come. Ask [`NodeProto::can_read_data`] before reading one from a data lane.
    ///
    /// # Errors
    /// [`ProtocolError`]: the link is down for the protocol now, and an [`Action::Close`] follows.
    pub fn handle_frame(&mut self, now: Now, link: LinkId, lane: Lane, frame: &[u8]) -> Result<(), ProtocolError> {
        self.handle_bytes(now, link, lane, FrameBytes::borrowed(frame))
    }

    /// A frame has come as for [`NodeProto::handle_frame`], but runs refer to the frame itself and not to a copy.
    ///
    /// # Errors
    /// As for [`NodeProto::handle_frame`].
    pub fn handle_shared_frame(
        &mut self,
        now: Now,
        link: LinkId,
        lane: Lane,
        frame: &Bytes,
    ) -> Result<(), ProtocolError> {
        self.handle_bytes(now, link, lane, FrameBytes::shared(frame, Ahead::default()))
    }

    /// The same for a frame of the data lane that the link's [`FrameReader`](crate::FrameReader) has prepared.
    ///
    /// # Errors
    /// As for [`NodeProto::handle_frame`].
    pub fn handle_read_frame(&mut self, now: Now, link: LinkId, frame: ReadFrame) -> Result<(), ProtocolError> {
        self.handle_bytes(now, link, Lane::Data, FrameBytes::shared(&frame.bytes, frame.ahead))
    }

    fn handle_bytes(&mut self, now: Now, link: LinkId, lane: Lane, frame: FrameBytes<'_>) -> Result<(), ProtocolError> {
        if self.links.get(link).is_none() {
            return Err(ProtocolError::UnknownLink);
        }
        let result = self.take_frame(now, link, lane, frame);
        if result.is_err() {
            self.close(now, link, CloseReason::ProtocolError);
        }
        result
    }

    fn take_frame(&mut self, now: Now, id: LinkId, lane: Lane, mut frame: FrameBytes<'_>) -> Result<(), ProtocolError> {
        let bytes = frame.bytes;
        let Some(link) = self.links.get(id) else { return Err(ProtocolError::UnknownLink) };
        let peer = link.peer;
        if let Some(transfer) = Transfer::decode(link.version, bytes)? {
            let (Lane::Answers | Lane::Bulk, Source::Node(from)) = (lane, peer.source()) else {
                return Err(ProtocolError::WrongLane);
            };
            self.now = now;
            self.with_migrations(|migrations, cx| migrations.handle_transfer(id, from, transfer, cx));
            return Ok(());
        }
        if let Some(request) = Request::decode(link.version, bytes)? {
            let (Lane::Answers, Source::Client(session)) = (lane, peer.source()) else {
                return Err(ProtocolError::WrongLane);
            };
            self.now = now;
            self.handle_request(id, session, request);
            return Ok(());
        }
        if let Some(request) = KeyRequest::decode(link.version, bytes)? {
            match (lane, request) {
                _ if !peer.source().is_client() => return Err(ProtocolError::WrongLane),
                // A naming stays in order with the messages around it.
                (Lane::Data, KeyRequest::Name { placement_index, .. }) => {
                    if link.is_holding() || self.must_wait_for(now, placement_index) {
                        return self.hold(now, id, bytes, placement_index);
                    }
                }
                (Lane::Answers, KeyRequest::Lookup { .. }) => {}
                _ => return Err(ProtocolError::WrongLane),
            }
            self.now = now;
            self.with_dictionaries(|dictionaries, cx| dictionaries.handle_request(id, request, cx));
            return Ok(());
        }
        if let Some(request) = ProducerRequest::decode(link.version, bytes)? {
            let (Lane::Answers, Source::Client(session)) = (lane, peer.source()) else {
                return Err(ProtocolError::WrongLane);
            };
            self.now = now;
            let is_granted = request.is_of_feed() && self.links.is_guest(id, request.shard.set);
            let may_serve = (is_granted || self.links.may_read(id, request.shard.set)) && !self.is_fenced(now);
            self.with_durable(|durable, cx| durable.handle_producer((id, session), request, may_serve, cx));
            return Ok(());
        }
        let marks = match frame.ahead.marks.take() {
            None => Marks::decode(link.version, bytes)?.map(FrameMarks::from),
            indexed => indexed,
        };
        if let Some(marks) = marks {
            if lane != Lane::Data || !peer.source().is_client() {
                return Err(ProtocolError::WrongLane);
            }
            if link.is_holding() {
                return self.hold(now, id, bytes, 0);
            }
            if let Some(link) = self.links.get_mut(id) {
                link.marks = Some(marks);
            }
            return Ok(());
        }
        self.take_channel_frame(now, (id, peer), lane, decode_at(link.version, bytes)?, frame)
    }

    /// Dispatches the frames that every version of the protocol has: messages, their answers, and a peer's pressure or goodbye.
    #[inline]
    fn take_channel_frame(
        &mut self,
        now: Now,
        (id, peer): (LinkId, PeerIdentity),
        lane: Lane,
        decoded: Frame<'_>,
        frame: FrameBytes<'_>,
    ) -> Result<(), ProtocolError> {
        match (lane, decoded) {
            (Lane::Data, Frame::Deliver(deliver)) => {
                if deliver.header.source != peer.source() {
                    return Err(ProtocolError::WrongSource);
                }
                if self.links.get(id).is_some_and(Link::is_holding) || self.must_hold(now, &deliver) {
                    return self.hold(now, id, frame.bytes, deliver.header.placement_index);
                }
                if !self.deliver(now, id, &deliver, frame) {
                    self.refuse_fenced(now, id);
                }
                Ok(())
            }
            (Lane::Answers, Frame::Pressure(frame)) if !peer.source().is_client() => {
                self.flow.handle_peer_pressure(id, frame.pressure());
                Ok(())
            }
            (Lane::Answers, Frame::Answers(answers)) => {
                let PeerIdentity::Node { incarnation, .. } = peer else {
                    return Err(ProtocolError::WrongLane);
                };
                if answers.source != self.outbound.source() {
                    return Err(ProtocolError::WrongSource);
                }
                self.outbound.handle_answers(now, incarnation, answers.iter());
                self.report_handovers();
                Ok(())
            }
            (Lane::Answers, Frame::Goodbye(_)) => {
                self.link_down(now, id);
                Ok(())
            }
            _ => Err(ProtocolError::WrongLane),
        }
    }

    /// Whether the next frame may be read from the data lane of this link. Ask again after any `handle_*`.
    #[must_use]
    pub fn can_read_data(&self, now: Now, link: LinkId) -> bool {
        let idle = self.links.get(link).is_none_or(|link| !link.is_holding());
        let is_awaited = || self.links.get(link).is_some_and(|link| self.backlog.awaits(now, link.peer.source()));
        let has_room = || self.residence.has_room(now.mono_ns, self.config.pending_worker_max);
        let is_congesting =
            |link: &Link| self.trunks.has_congested(now, link.peer.source(), &self.residence, &self.config);
        let has_congested = || self.links.get(link).is_some_and(is_congesting);
        idle && !self.is_fenced(now) && (has_room() && !has_congested() || is_awaited())
    }

    /// Gives a frame of messages to admission. Returns false if its sender is fenced.
    pub(super) fn deliver(&mut self, now: Now, link: LinkId, deliver: &Deliver<'_>, frame: FrameBytes<'_>) -> bool {
        self.now = now;
        let is_member = self.admission_handler().deliver(link, deliver, frame);
        self.bound_buffers();
        is_member
    }

    /// Requests are keyed by the link's own session, so no client can touch another's (C11).
    fn handle_request(&mut self, link: LinkId, session: SessionId, request: Request) {
        match request {
            Request::Subscribe { id, topic, skip, from, consumed } => {
                let to = (link, self.links.version_of(link));
                let client_scope =
                    self.links.get(link).map(|link| &link.client_scope).filter(|it| it.may_subscribe(topic));
                let (topic, from) = (client_scope.map(|it| (it.tenant, topic)), from.map(|from| (from, consumed)));
                if !topic.is_some_and(|topic| self.topics.subscribe((session, id), to, topic, skip, from)) {
                    self.effects.refuse_request(link, id, Refusal::TooMany);
                }
            }
            Request::Scan { id, shard, from_key, failed_only } => {
                // C5: until its journal is replayed, a restored shard lacks messages that were acknowledged.
                let may_scan = self.links.may_read(link, shard.set) && !self.durable.is_recovering(shard.set);
                if !may_scan || !self.scans.start(link, id, shard, from_key, failed_only) {
                    self.effects.refuse_request(link, id, Refusal::Retry);
                }
            }
            Request::Consumed { id, count, idle_view } => {
                if !self.topics.consumed((session, id), count, idle_view) {
                    self.scans.consumed(self.now.mono_ns, link, id, count);
                }
            }
            Request::Cancel { id } => {
                self.topics.cancel((session, id));
                self.scans.cancel(link, id);
            }
        }
    }

    // ---- frames that wait for a view or a lease ----

    /// Whether a frame of messages must wait: as any frame may, or because its sender joined after this node's view.
    fn must_hold(&self, now: Now, deliver: &Deliver<'_>) -> bool {
        self.must_wait_for(now, deliver.header.placement_index)
            || matches!(deliver.header.source, Source::Node(incarnation) if incarnation.0 > self.residence.view_index())
    }

    /// Whether a frame must wait for the lease, or for the view that its sender has seen.
    fn must_wait_for(&self, now: Now, placement_index: u64) -> bool {
        self.is_fenced(now) || self.residence.view_index() == 0 || placement_index > self.residence.view_index()
    }

    fn hold(&mut self, now: Now, link: LinkId, frame: &[u8], placement_index: u64) -> Result<(), ProtocolError> {
        self.links.request_view(placement_index, self.residence.view_index(), &mut self.effects);
        self.links.hold(now, link, frame)
    }

    /// Takes in the held frames that need not wait any more.
    pub(super) fn release_held(&mut self, now: Now) {
        for link in self.links.with_held_frames() {
            self.release_link(now, link);
        }
    }

    fn release_link(&mut self, now: Now, id: LinkId) {
        while let (Some(bytes), Some(link)) = (self.links.pop_held(id), self.links.get_mut(id)) {
            // Each frame was decoded before it was held, so one of these three succeeds.
            if let Ok(Some(marks)) = Marks::decode(link.version, &bytes) {
                link.marks = Some(marks.into());
            } else if let Ok(Some(request @ KeyRequest::Name { placement_index, .. })) =
                KeyRequest::decode(link.version, &bytes)
            {
                if self.must_wait_for(now, placement_index) {
                    return self.links.put_back(id, bytes);
                }
                self.now = now;
                self.with_dictionaries(|dictionaries, cx| dictionaries.handle_request(id, request, cx));
            } else if let Ok(Frame::Deliver(deliver)) = decode(&bytes) {
                if self.must_hold(now, &deliver) {
                    return self.links.put_back(id, bytes);
                }
                if !self.deliver(now, id, &deliver, FrameBytes::borrowed(&bytes)) {
                    return self.refuse_fenced(now, id);
                }
            }
        }
    }

    /// Closes the links whose sender has seen a view that does not come. A node without a lease keeps the frames that it holds.
    pub(super) fn time_out_held_frames(&mut self, now: Now) {
        if self.is_fenced(now) {
            return self.links.extend_holds(now);
        }
        for link in self.links.timed_out(now) {
            self.close(now, link, CloseReason::ViewTimeout);
        }
    }
}
