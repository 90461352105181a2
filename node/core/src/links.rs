//! The node's links to other nodes and to clients: dialling with backoff, and frames that wait for a view or a lease (C2, C9, C11).
//!
//! Of two nodes, the one with the lower id dials, so each pair has one link. A peer's new link replaces its old one.

use std::collections::VecDeque;

use ringfleet_abi::backoff::Backoff;
use ringfleet_abi::{Envelope, Incarnation, NodeId, SessionId, SetId};
use ringfleet_control::tenants::Scope;
use ringfleet_control::{NodeView, Role};
use ringfleet_proto::map::IdMap;
use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::peer::{LinkId, PeerIdentity};
use ringfleet_proto::wire::PROTOCOL_MIN;

use crate::action::Action;
use crate::borders::{Borders, ClientScope};
use crate::effects::Effects;
use crate::error::ProtocolError;
use crate::limits::{CONNECT_MS_FIRST, CONNECT_MS_MAX, HELD_FRAMES_MAX, VIEW_WAIT_MS_MAX};
use crate::marks::FrameMarks;

#[derive(Debug)]
pub(crate) struct Link {
    pub peer: PeerIdentity,
    /// The version of the data protocol that both ends agreed on.
    pub version: u16,
    pub role: Role,
    /// The peer's scope, if it is a client.
    pub client_scope: ClientScope,
    /// Whether the log has warned that the link's version is too old for the messages of actors.
    pub warned: bool,
    /// Frames that wait for a newer view or for the own lease, in order.
    held: VecDeque<Vec<u8>>,
    /// When a link whose first frame waits for a view is given up.
    held_until_ns: u64,
    /// A begun frame of replies.
    pub replies: Vec<u8>,
    /// The marks of the next frame of messages, if that frame is a producer's.
    pub marks: Option<FrameMarks>,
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
    node: NodeId,
    addr: String,
    /// When to connect; `None` while connecting or connected.
    at_ns: Option<u64>,
    backoff_ms: u64,
}

impl Dial {
    fn back_off(&mut self, now: Now) {
        self.backoff_ms = Backoff::new(CONNECT_MS_FIRST, CONNECT_MS_MAX).after(self.backoff_ms);
        self.at_ns = Some(now.mono_ns + self.backoff_ms * NS_PER_MS);
    }
}

#[derive(Debug, Default)]
pub(crate) struct Links {
    all: IdMap<u64, Link>,
    /// The current link to each node, by incarnation.
    nodes: IdMap<u64, LinkId>,
    /// The current link to each client, by session.
    clients: IdMap<u32, LinkId>,
    /// The nodes that this node dials, by incarnation.
    dials: IdMap<u64, Dial>,
    /// How many links hold frames.
    holding: u32,
    /// The incarnations in the view.
    members: IdMap<u64, ()>,
    /// The newest view that a peer has made this node ask for.
    asked_index: u64,
    /// The borders between tenants, which decide the sets that a link's client reaches.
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
        self.borders.may_hear(&link.client_scope, reply).then_some((id, link))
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

    pub fn adopt_members(&mut self, view: &NodeView) {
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

/// Links that come and go.
impl Links {
    /// The current link to a peer.
    pub fn to_peer(&self, peer: PeerIdentity) -> Option<LinkId> {
        match peer {
            PeerIdentity::Node { incarnation, .. } => self.to_node(incarnation.0),
            PeerIdentity::Client { session } => self.to_client(session),
        }
    }

    /// Adds a link. Nothing is sent over it until [`Links::activate`].
    pub fn insert(&mut self, id: LinkId, peer: PeerIdentity, version: u16, scope: Scope) {
        let link = Link {
            peer,
            version,
            role: Role::Client,
            client_scope: self.borders.client_scope(scope),
            warned: false,
            held: VecDeque::new(),
            held_until_ns: 0,
            replies: Vec::new(),
            marks: None,
        };
        self.all.insert(id.0, link);
    }

    /// Makes a link the current one to its peer, and stops dialling that peer.
    pub fn activate(&mut self, id: LinkId, peer: PeerIdentity) {
        match peer {
            PeerIdentity::Node { incarnation, .. } => {
                self.nodes.insert(incarnation.0, id);
                if let Some(dial) = self.dials.get_mut(&incarnation.0) {
                    (dial.at_ns, dial.backoff_ms) = (None, 0);
                }
            }
            PeerIdentity::Client { session } => _ = self.clients.insert(session.0, id),
        }
    }

    /// Removes a link, and schedules the next dial if it led to a node. Returns its peer, and whether it was the current link to that peer.
    pub fn remove(&mut self, now: Now, id: LinkId, effects: &mut Effects) -> Option<(PeerIdentity, bool)> {
        let link = self.all.remove(&id.0)?;
        // Held frames were never accepted, so their sender sends them again.
        self.holding -= u32::from(link.is_holding());
        effects.recycle(link.replies);
        let was_current = self.to_peer(link.peer) == Some(id);
        match link.peer {
            _ if !was_current => {}
            PeerIdentity::Node { incarnation, .. } => {
                self.nodes.remove(&incarnation.0);
                self.redial(now, incarnation);
            }
            PeerIdentity::Client { session } => _ = self.clients.remove(&session.0),
        }
        Some((link.peer, was_current))
    }

    /// Schedules another dial of a node that has no link, with exponential backoff.
    pub fn redial(&mut self, now: Now, incarnation: Incarnation) {
        if let Some(dial) = self.dials.get_mut(&incarnation.0).filter(|_| !self.nodes.contains_key(&incarnation.0)) {
            dial.back_off(now);
        }
    }

    /// Schedules a dial of each new member with a higher id than `own`, and forgets members that are gone.
    pub fn update_dials(&mut self, now: Now, view: &NodeView, own: NodeId) {
        self.dials.retain(|incarnation, _| self.members.contains_key(incarnation));
        for member in &view.members {
            if member.node <= own.0 || self.dials.contains_key(&member.incarnation) {
                continue;
            }
            let is_connected = self.nodes.contains_key(&member.incarnation);
            let at_ns = (!is_connected).then_some(now.mono_ns);
            let dial = Dial { node: member.node_id(), addr: member.data_addr.clone(), at_ns, backoff_ms: 0 };
            self.dials.insert(member.incarnation, dial);
        }
    }

    /// Whether the view with this index fences an incarnation: it had joined by then, and is no member.
    pub fn is_fenced(&self, incarnation: u64, view_index: u64) -> bool {
        incarnation <= view_index && !self.is_member(incarnation)
    }

    /// The links to the nodes that the view with this index fences.
    pub fn to_fenced(&self, view_index: u64) -> Vec<LinkId> {
        let fenced = self.nodes.iter().filter(|(incarnation, _)| self.is_fenced(**incarnation, view_index));
        fenced.map(|(_, link)| *link).collect()
    }
}

/// Frames that wait for a view or a lease.
impl Links {
    /// Asks the shell for the view with this index, once, if it is newer than the current one.
    pub fn request_view(&mut self, index: u64, current_index: u64, effects: &mut Effects) {
        if index > current_index && index > self.asked_index {
            self.asked_index = index;
            effects.push(Action::NeedView { index });
        }
    }

    /// Keeps a frame behind the others that its link holds.
    pub fn hold(&mut self, now: Now, id: LinkId, frame: &[u8]) -> Result<(), ProtocolError> {
        let link = self.all.get_mut(&id.0).ok_or(ProtocolError::UnknownLink)?;
        if link.held.len() >= HELD_FRAMES_MAX {
            return Err(ProtocolError::TooManyHeld);
        }
        if link.held.is_empty() {
            self.holding += 1;
            link.held_until_ns = now.mono_ns + VIEW_WAIT_MS_MAX * NS_PER_MS;
        }
        link.held.push_back(frame.to_vec());
        Ok(())
    }

    /// The links that hold frames, in ascending order.
    pub fn with_held_frames(&self) -> Vec<LinkId> {
        let mut links = self.holding_links(|_| true);
        links.sort_unstable();
        links
    }

    /// Takes the oldest frame that a link holds.
    pub fn pop_held(&mut self, id: LinkId) -> Option<Vec<u8>> {
        let link = self.all.get_mut(&id.0)?;
        let frame = link.held.pop_front()?;
        self.holding -= u32::from(link.held.is_empty());
        Some(frame)
    }

    /// Undoes [`Links::pop_held`] for a frame that must wait longer. Its deadline stays.
    pub fn put_back(&mut self, id: LinkId, frame: Vec<u8>) {
        if let Some(link) = self.all.get_mut(&id.0) {
            self.holding += u32::from(link.held.is_empty());
            link.held.push_front(frame);
        }
    }

    /// Restarts the timeout of all held frames.
    pub fn extend_holds(&mut self, now: Now) {
        if self.holding > 0 {
            let until_ns = now.mono_ns + VIEW_WAIT_MS_MAX * NS_PER_MS;
            self.all.values_mut().for_each(|link| link.held_until_ns = until_ns);
        }
    }

    /// The links whose sender has seen a view that has not come in time.
    pub fn timed_out(&self, now: Now) -> Vec<LinkId> {
        self.holding_links(|link| link.held_until_ns <= now.mono_ns)
    }

    fn holding_links(&self, select: impl Fn(&Link) -> bool) -> Vec<LinkId> {
        if self.holding == 0 {
            return Vec::new();
        }
        self.all.iter().filter(|(_, link)| link.is_holding() && select(link)).map(|(id, _)| LinkId(*id)).collect()
    }
}

/// Access control for the client of a link (C11).
impl Links {
    /// Whether the client may see a set's states, keys and producers. A denial is noted for the audit log.
    pub fn may_read(&mut self, id: LinkId, set: SetId) -> bool {
        let is_allowed = self.get(id).is_some_and(|link| self.borders.may_read(&link.client_scope, set));
        if !is_allowed {
            self.borders.deny(id, "read", set);
        }
        is_allowed
    }

    /// Whether the client may send to a set, which is its tenant's or granted to it. A denial is noted for the audit log.
    #[inline]
    pub fn may_send(&mut self, id: LinkId, set: SetId) -> bool {
        let is_allowed = self.get(id).is_some_and(|link| self.borders.may_send(&link.client_scope, set));
        if !is_allowed {
            self.borders.deny(id, "tell", set);
        }
        is_allowed
    }

    /// Whether the set belongs to another tenant, which has granted it to the client's.
    pub fn is_guest(&self, id: LinkId, set: SetId) -> bool {
        self.get(id).is_some_and(|link| self.borders.is_guest(&link.client_scope, set))
    }
}
