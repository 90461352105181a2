//! The node's links to other nodes and to clients: dialling with backoff, and frames that wait for a view or a lease (C2, C9, C11).
//!
//! Of two nodes, the one with the lower id dials, so each pair has one link. A peer's new link replaces its old one.

use std::collections::VecDeque;

use ringfleet_abi::backoff::Backoff;
use ringfleet_abi::{Envelope, Incarnation, SessionId};
use ringfleet_control::tenants::Scope;
use ringfleet_control::{NodeView, Role};
use ringfleet_proto::map::IdMap;
use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::peer::{CloseReason, LinkId, PeerIdentity, Source};
use ringfleet_proto::wire::key_texts::Request;
use ringfleet_proto::wire::producers::Marks;
use ringfleet_proto::wire::{Frame, PROTOCOL_MIN, decode};

use super::borders::{Borders, Visitor};
use super::buffers::FrameBytes;
use super::effects::Effects;
use super::{NodeProto, ProtocolError};
use crate::action::Action;
use crate::limits::{CONNECT_MS_FIRST, CONNECT_MS_MAX, HELD_FRAMES_MAX, VIEW_WAIT_MS_MAX};

#[derive(Debug)]
pub(super) struct Link {
    pub peer: PeerIdentity,
    /// The version of the data protocol that both ends agreed on.
    pub version: u16,
    pub role: Role,
    /// Of a client.
    pub visitor: Visitor,
    /// Whether the log says that its version is too old for what actors send.
    pub warned: bool,
    /// Frames that wait for a younger view or for the own lease, in order.
    held: VecDeque<Vec<u8>>,
    /// When a link whose first frame waits for a view is given up.
    held_until_ns: u64,
    /// A begun frame of replies.
    pub replies: Vec<u8>,
    /// Those of the next frame of messages, if that is a producer's.
    pub marks: Option<Marks>,
}

impl Link {
    pub fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    fn held_until_ns(&self) -> Option<u64> {
        (!self.held.is_empty()).then_some(self.held_until_ns)
    }
}

#[derive(Debug)]
struct Dial {
    node: ringfleet_abi::NodeId,
    addr: String,
    /// When to connect; `None` while connecting or connected.
    at_ns: Option<u64>,
    pause_ms: u64,
}

impl Dial {
    fn pause(&mut self, now: Now) {
        self.pause_ms = Backoff::new(CONNECT_MS_FIRST, CONNECT_MS_MAX).after(self.pause_ms);
        self.at_ns = Some(now.mono_ns + self.pause_ms * NS_PER_MS);
    }
}

#[derive(Debug, Default)]
pub(super) struct Links {
    all: IdMap<u64, Link>,
    /// By incarnation.
    nodes: IdMap<u64, LinkId>,
    /// By session.
    clients: IdMap<u32, LinkId>,
    /// By incarnation.
    dials: IdMap<u64, Dial>,
    /// How many links hold frames.
    holding: u32,
    /// The incarnations in the view.
    members: IdMap<u64, ()>,
    /// The newest view that a peer has made this node ask for.
    asked_index: u64,
    /// Which sets their clients reach.
    pub borders: Borders,
}

impl Links {
    #[inline]
    pub fn get(&self, link: LinkId) -> Option<&Link> {
        self.all.get(&link.0)
    }

    #[inline]
    pub fn get_mut(&mut self, link: LinkId) -> Option<&mut Link> {
        self.all.get_mut(&link.0)
    }

    pub fn to_node(&self, incarnation: u64) -> Option<LinkId> {
        self.nodes.get(&incarnation).copied()
    }

    pub fn to_nodes(&self) -> impl Iterator<Item = LinkId> {
        self.nodes.values().copied()
    }

    #[inline]
    pub fn to_client(&self, session: SessionId) -> Option<LinkId> {
        self.clients.get(&session.0).copied()
    }

    /// The link of a session, unless the reply is from a set that its client must not hear (C11).
    #[inline]
    pub fn for_reply(&mut self, session: SessionId, reply: &Envelope) -> Option<(LinkId, &mut Link)> {
        let id = *self.clients.get(&session.0)?;
        let link = self.all.get_mut(&id.0)?;
        self.borders.may_hear(&link.visitor, reply).then_some((id, link))
    }

    /// The connected sessions, in ascending order.
    pub fn sessions(&self) -> Vec<SessionId> {
        let mut sessions: Vec<SessionId> = self.clients.keys().copied().map(SessionId).collect();
        sessions.sort_unstable();
        sessions
    }

    /// The version of a link; the oldest for one that is gone, to which nothing is sent any more.
    pub fn version_of(&self, link: LinkId) -> u16 {
        self.get(link).map_or(PROTOCOL_MIN, |link| link.version)
    }

    pub fn see_members(&mut self, view: &NodeView) {
        self.members = view.members.iter().map(|member| (member.incarnation, ())).collect();
    }

    pub fn is_member(&self, incarnation: u64) -> bool {
        self.members.contains_key(&incarnation)
    }

    /// Starts the connections whose backoff has ended.
    pub fn dial(&mut self, now: Now, effects: &mut Effects) {
        for (incarnation, dial) in &mut self.dials {
            if dial.at_ns.is_some_and(|at_ns| at_ns <= now.mono_ns) {
                dial.at_ns = None;
                effects.push(Action::Connect {
                    node: dial.node,
                    incarnation: Incarnation(*incarnation),
                    addr: dial.addr.clone(),
                });
            }
        }
    }

    /// When a node is dialled next, or a link that waits for a view is given up.
    pub fn due_ns(&self) -> Option<u64> {
        let held = if self.holding == 0 { None } else { self.all.values().filter_map(Link::held_until_ns).min() };
        self.dials.values().filter_map(|dial| dial.at_ns).chain(held).min()
    }
}

impl NodeProto {
    /// A link is up: the shell has checked certificate, session and Hello, and agreed on this version of the data protocol.
    pub fn link_up(&mut self, now: Now, link: LinkId, peer: PeerIdentity, version: u16) {
        self.link_up_in(now, link, peer, version, Scope::default());
    }

    /// The same for a client that reaches this scope, and not all of the tenant `default`.
    #[doc(hidden)]
    pub fn link_up_in(&mut self, now: Now, link: LinkId, peer: PeerIdentity, version: u16, scope: Scope) {
        assert!(link != super::SELF_LINK, "the highest link id is the node's link to itself");
        let old = match peer {
            PeerIdentity::Node { incarnation, .. } => self.links.nodes.get(&incarnation.0).copied(),
            PeerIdentity::Client { session } => self.links.clients.get(&session.0).copied(),
        };
        if let Some(old) = old {
            self.close(now, old, CloseReason::Replaced);
        }
        let (held, replies, visitor) = (VecDeque::new(), Vec::new(), self.links.borders.visitor(scope));
        let fresh = Link {
            peer,
            version,
            role: Role::Client,
            visitor,
            warned: false,
            held,
            held_until_ns: 0,
            replies,
            marks: None,
        };
        self.links.all.insert(link.0, fresh);
        self.inbound.set_link(peer.source(), Some(link));
        match peer {
            PeerIdentity::Node { incarnation, .. } => {
                if incarnation.0 <= self.residence.view_index() && !self.links.members.contains_key(&incarnation.0) {
                    self.close(now, link, CloseReason::Fenced);
                    return;
                }
                if incarnation.0 > self.residence.view_index() {
                    self.need_view(incarnation.0);
                }
                self.links.nodes.insert(incarnation.0, link);
                self.outbound.peer_up(now, incarnation, version);
                self.flow.mark_stale();
                if let Some(dial) = self.links.dials.get_mut(&incarnation.0) {
                    dial.at_ns = None;
                    dial.pause_ms = 0;
                }
            }
            PeerIdentity::Client { session } => {
                self.links.clients.insert(session.0, link);
                if let Some(totals) = self.replies.failed_tells(session) {
                    self.reply(&totals.to_envelope());
                }
                let parked = self.parked.take_for(session);
                parked.chunk_by(|_, next| next.is_continuation()).for_each(|message| self.reply_message(message));
                self.with_durable(|durable, cx| durable.offer_unclaimed(session, cx));
            }
        }
    }

    /// Sets the role in the certificate of a link that is up. Until then it counts as [`Role::Client`].
    pub fn set_link_role(&mut self, link: LinkId, role: Role) {
        if let Some(link) = self.links.get_mut(link) {
            link.role = role;
        }
    }

    /// A link is down.
    pub fn link_down(&mut self, now: Now, link: LinkId) {
        let Some(gone) = self.links.all.remove(&link.0) else { return };
        if !gone.held.is_empty() {
            // What it held was never accepted: its sender sends it again.
            self.links.holding -= 1;
        }
        if gone.replies.capacity() > 0 {
            self.effects.recycle(gone.replies);
        }
        match gone.peer {
            PeerIdentity::Node { incarnation, .. } => {
                if self.links.nodes.get(&incarnation.0) == Some(&link) {
                    self.links.nodes.remove(&incarnation.0);
                    self.detach_sources(|source| source == Source::Node(incarnation));
                    self.inbound.set_link(Source::Node(incarnation), None);
                    self.outbound.peer_down(incarnation);
                    self.flow.mark_stale();
                    if let Some(dial) = self.links.dials.get_mut(&incarnation.0) {
                        dial.pause(now);
                    }
                }
            }
            PeerIdentity::Client { session } => {
                self.topics.link_down(now.mono_ns, link);
                self.scans.link_down(link);
                if self.links.clients.get(&session.0) == Some(&link) {
                    self.links.clients.remove(&session.0);
                    self.detach_sources(|source| source == Source::Client(session));
                    self.inbound.set_link(Source::Client(session), None);
                }
            }
        }
    }

    /// An [`Action::Connect`] did not succeed.
    pub fn connect_failed(&mut self, now: Now, incarnation: Incarnation) {
        if self.links.nodes.contains_key(&incarnation.0) {
            return;
        }
        if let Some(dial) = self.links.dials.get_mut(&incarnation.0) {
            dial.pause(now);
        }
    }

    pub(super) fn close(&mut self, now: Now, link: LinkId, reason: CloseReason) {
        if self.links.all.contains_key(&link.0) {
            self.link_down(now, link);
            self.effects.push(Action::Close { link, reason });
        }
    }

    /// Closes the link of a fenced sender, after its answers.
    pub(super) fn refuse_fenced(&mut self, now: Now, link: LinkId) {
        while let super::Polled::Action(action) = {
            self.acks.flush();
            self.poll_answers(now)
        } {
            self.effects.push(action);
        }
        self.close(now, link, CloseReason::Fenced);
    }

    /// Begins to dial new members with a higher id, and forgets members that are gone.
    pub(super) fn meet_members(&mut self, now: Now, view: &NodeView) {
        let live = &self.links.members;
        self.links.dials.retain(|incarnation, _| live.contains_key(incarnation));
        for member in &view.members {
            if member.node <= self.config.node.0 || self.links.dials.contains_key(&member.incarnation) {
                continue;
            }
            let connected = self.links.nodes.contains_key(&member.incarnation);
            let dial = Dial {
                node: member.node_id(),
                addr: member.data_addr.clone(),
                at_ns: (!connected).then_some(now.mono_ns),
                pause_ms: 0,
            };
            self.links.dials.insert(member.incarnation, dial);
        }
        let gone: Vec<LinkId> = self
            .links
            .nodes
            .iter()
            .filter(|(incarnation, _)| **incarnation <= view.index && !self.links.members.contains_key(incarnation))
            .map(|(_, link)| *link)
            .collect();
        for link in gone {
            self.close(now, link, CloseReason::Fenced);
        }
        self.links.dial(now, &mut self.effects);
    }

    fn need_view(&mut self, index: u64) {
        if index > self.residence.view_index() && index > self.links.asked_index {
            self.links.asked_index = index;
            self.effects.push(Action::NeedView { index });
        }
    }

    pub(super) fn hold(&mut self, now: Now, id: LinkId, bytes: &[u8], index: u64) -> Result<(), ProtocolError> {
        self.need_view(index);
        let Some(link) = self.links.all.get_mut(&id.0) else { return Err(ProtocolError::UnknownLink) };
        if link.held.len() >= HELD_FRAMES_MAX {
            return Err(ProtocolError::TooManyHeld);
        }
        if link.held.is_empty() {
            self.links.holding += 1;
            link.held_until_ns = now.mono_ns + VIEW_WAIT_MS_MAX * NS_PER_MS;
        }
        link.held.push_back(bytes.to_vec());
        Ok(())
    }

    /// Takes in what has waited and need not wait any more.
    pub(super) fn release_held(&mut self, now: Now) {
        if self.links.holding == 0 {
            return;
        }
        let mut waiting: Vec<LinkId> =
            self.links.all.iter().filter(|(_, link)| !link.held.is_empty()).map(|(id, _)| LinkId(*id)).collect();
        waiting.sort_unstable();
        for id in waiting {
            self.release_link(now, id);
        }
    }

    fn release_link(&mut self, now: Now, id: LinkId) {
        while let Some(link) = self.links.all.get_mut(&id.0) {
            let Some(bytes) = link.held.pop_front() else {
                self.links.holding -= 1;
                return;
            };
            if let Ok(marks @ Some(_)) = Marks::decode(link.version, &bytes) {
                link.marks = marks;
                continue;
            }
            if let Ok(Some(request @ Request::Name { placement_index, .. })) = Request::decode(link.version, &bytes) {
                if self.must_wait_for(now, placement_index) {
                    if let Some(link) = self.links.all.get_mut(&id.0) {
                        link.held.push_front(bytes);
                    }
                    return;
                }
                self.now = now;
                self.handle_key_texts(id, request);
                continue;
            }
            // It was decoded before it was held.
            let Ok(Frame::Deliver(deliver)) = decode(&bytes) else { continue };
            if self.must_hold(now, &deliver) {
                if let Some(link) = self.links.all.get_mut(&id.0) {
                    link.held.push_front(bytes);
                }
                return;
            }
            if !self.deliver(now, id, &deliver, FrameBytes::borrowed(&bytes)) {
                self.links.holding -= 1;
                if let Some(link) = self.links.all.get_mut(&id.0) {
                    link.held.clear();
                }
                self.refuse_fenced(now, id);
                return;
            }
        }
    }

    /// Closes links whose sender has seen a view that does not come. A node without a lease keeps what it holds.
    pub(super) fn give_up_held(&mut self, now: Now) {
        if self.links.holding == 0 {
            return;
        }
        if self.is_fenced(now) {
            let until_ns = now.mono_ns + VIEW_WAIT_MS_MAX * NS_PER_MS;
            self.links.all.values_mut().for_each(|link| link.held_until_ns = until_ns);
            return;
        }
        let late: Vec<LinkId> = self
            .links
            .all
            .iter()
            .filter(|(_, link)| link.held_until_ns().is_some_and(|until_ns| until_ns <= now.mono_ns))
            .map(|(id, _)| LinkId(*id))
            .collect();
        for id in late {
            self.close(now, id, CloseReason::ViewTimeout);
        }
    }
}
