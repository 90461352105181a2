//! The agent's open links: it carries their frames to the protocol, and the protocol's frames to them (C9).

use std::collections::BTreeMap;

use ringfleet_abi::{Incarnation, NodeId};
use ringfleet_node_core::{NodeProto, ProtocolError, RoundRobin};
use ringfleet_proto::{Lane, LinkId, Now};
use tokio::sync::mpsc;

use crate::links::{Link, LinkEvent, Links};

/// Link events taken in one turn.
const LINK_EVENTS_PER_TURN: usize = 512;

pub(super) struct Connections {
    links: BTreeMap<LinkId, Link>,
    events: mpsc::Receiver<LinkEvent>,
    dialler: Links,
    /// The order in which the links' data frames are read.
    round_robin: RoundRobin,
    /// Buffers of sent frames, on their way back to the protocol.
    spares: Vec<Vec<u8>>,
}

impl Connections {
    pub fn new(dialler: Links, events: mpsc::Receiver<LinkEvent>) -> Self {
        Self { links: BTreeMap::new(), events, dialler, round_robin: RoundRobin::default(), spares: Vec::new() }
    }

    pub fn get(&self, id: LinkId) -> Option<&Link> {
        self.links.get(&id)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Link> {
        self.links.values()
    }

    pub fn dial(&self, node: NodeId, incarnation: Incarnation, addr: String) {
        self.dialler.dial(node, incarnation, addr);
    }

    /// Reports links that came and went, and frames of answers, to the protocol. Returns whether there were any.
    pub fn take_events(&mut self, now: Now, proto: &mut NodeProto) -> bool {
        let mut taken = 0;
        while taken < LINK_EVENTS_PER_TURN
            && let Ok(event) = self.events.try_recv()
        {
            taken += 1;
            match event {
                LinkEvent::Up(link) => {
                    tracing::info!(peer = %link.peer_name, link = %link.id, version = link.version, "link up");
                    proto.link_up_in(now, link.id, link.peer, link.version, link.scope.clone());
                    link.role().into_iter().for_each(|role| proto.set_link_role(link.id, role));
                    self.links.insert(link.id, *link);
                }
                LinkEvent::Answers(id, frame) => {
                    self.handle_frame(id, || proto.handle_shared_frame(now, id, Lane::Answers, &frame))
                }
                LinkEvent::Down(id, why) => {
                    if let Some(link) = self.links.remove(&id) {
                        tracing::info!(peer = %link.peer_name, link = %id, %why, "link down");
                        proto.link_down(now, id);
                    }
                }
                LinkEvent::DialFailed(incarnation, why) => {
                    tracing::debug!(%incarnation, %why, "link not made");
                    proto.connect_failed(now, incarnation);
                }
            }
        }
        taken > 0
    }

    /// Gives the protocol the data frames that it has room for, round-robin. Returns whether there were any.
    pub fn take_frames(&mut self, now: Now, proto: &mut NodeProto) -> bool {
        let mut round_robin = std::mem::take(&mut self.round_robin);
        round_robin.begin(self.links.iter().filter(|(_, link)| !link.data.is_empty()).map(|(&id, _)| id));
        let progress = round_robin.read(|id| {
            if !proto.can_read_data(now, id) {
                return false;
            }
            let Some(Ok(frame)) = self.links.get_mut(&id).map(|link| link.data.try_recv()) else { return false };
            self.handle_frame(id, || proto.handle_read_frame(now, id, frame));
            true
        });
        self.round_robin = round_robin;
        progress
    }

    fn handle_frame(&mut self, id: LinkId, handle: impl FnOnce() -> Result<(), ProtocolError>) {
        if !self.links.contains_key(&id) {
            return;
        }
        if let Err(error) = handle() {
            let peer = self.links.get(&id).map_or("", |link| link.peer_name.as_str());
            tracing::warn!(%peer, link = %id, %error, "link closed");
            self.close(id, &error.to_string());
        }
    }

    pub fn close(&mut self, id: LinkId, reason: &str) {
        if let Some(link) = self.links.remove(&id) {
            link.close(reason);
        }
    }

    /// Closes every link, because the node leaves.
    pub fn close_all(&mut self, now: Now, proto: &mut NodeProto) {
        for (id, link) in std::mem::take(&mut self.links) {
            link.close("the node is leaving");
            proto.link_down(now, id);
        }
    }

    /// Lets `queue` give a link something to send. A link whose send queue is full is closed.
    pub fn send(&mut self, now: Now, link: LinkId, proto: &mut NodeProto, queue: impl FnOnce(&Link) -> bool) {
        if !self.links.get(&link).is_none_or(queue) {
            tracing::warn!(%link, "peer does not read what it is sent");
            self.close(link, "the peer does not read what it is sent");
            proto.link_down(now, link);
        }
    }

    /// Gives the buffers of sent frames back to the protocol.
    pub fn recycle_frames(&mut self, proto: &mut NodeProto) {
        self.links.values().for_each(|link| link.take_spares(&mut self.spares));
        self.spares.drain(..).for_each(|spare| proto.recycle(spare));
    }
}
