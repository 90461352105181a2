//! What clients ask of a node besides messages: subscriptions and exports, and who may restart actors (C11).

use ringfleet_abi::SessionId;

use super::NodeProto;
use crate::action::Action;
use crate::control::Role;
use crate::peer::{Lane, LinkId};
use crate::wire::streams::{Refusal, Request, Response};

impl NodeProto {
    /// Sets the role in the certificate of a link that is up. Until then it counts as [`Role::Client`].
    pub fn set_link_role(&mut self, link: LinkId, role: Role) {
        if let Some(link) = self.links.get_mut(&link.0) {
            link.role = role;
        }
    }

    /// Requests are keyed by the link's own session, so no client can touch another's.
    pub(super) fn handle_request(&mut self, link: LinkId, session: SessionId, request: Request) {
        match request {
            Request::Subscribe { id, topic, skip, from, consumed } => {
                if !self.topics.subscribe((session, id), link, topic, skip, from.map(|from| (from, consumed))) {
                    self.refuse_request(link, id, Refusal::TooMany);
                }
            }
            Request::Scan { id, shard, from_key, failed_only } => {
                if !self.scans.start(link, id, shard, from_key, failed_only) {
                    self.refuse_request(link, id, Refusal::Retry);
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

    pub(super) fn refuse_request(&mut self, link: LinkId, id: u64, refusal: Refusal) {
        let mut frame = self.spare_frame();
        Response::Refused { id, refusal }.encode(&mut frame);
        self.actions.push_back(Action::Send { link, lane: Lane::Answers, frame });
    }
}
