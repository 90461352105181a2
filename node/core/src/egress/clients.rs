//! Output for clients: replies and published messages (C4, C11).

use ringfleet_abi::{DeadReason, Envelope, SessionId, SetId, Verdict, VerdictBody};
use ringfleet_proto::peer::LinkId;
use ringfleet_proto::wire::streams::{BULK_SINCE, STREAMS_SINCE};

use super::Egress;
use crate::effects::Effects;
use crate::replies::Replier;

/// The first version of the data protocol that carries a message of several slots.
fn since(first: &Envelope) -> u16 {
    if first.is_bulk() { BULK_SINCE } else { STREAMS_SINCE }
}

impl Egress<'_> {
    /// Sends a session that has just connected the total of its failed tells, and the replies that have waited for it.
    pub fn session_connected(&mut self, session: SessionId) {
        if let Some(totals) = self.replies.failed_tells(session) {
            self.reply(&totals.to_envelope());
        }
        let parked = self.parked.take_for(session);
        parked.chunk_by(|_, next| next.is_continuation()).for_each(|message| self.reply_message(message));
    }

    /// Publishes a message, or sends a reply unless the journal holds it.
    pub(super) fn egress_to_client(&mut self, message: &[Envelope]) {
        let Some(topic) = message[0].as_publish() else {
            // A journal holds all slots of a reply or none.
            if self.is_too_long(message)
                || !message.iter().all(|slot| self.durable.hold_reply(slot, self.residence, self.ledger))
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
        if self.links.get(link).is_some_and(|link| !self.links.borders.may_hear(&link.client_scope, first)) {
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

    /// Hands an envelope to the link of the session that it is for. False if there is none.
    pub(super) fn reply(&mut self, envelope: &Envelope) -> bool {
        let (mut replier, effects) = self.replier();
        replier.reply(envelope, effects)
    }

    #[inline]
    pub(super) fn replier(&mut self) -> (Replier<'_>, &mut Effects) {
        let Self { now, lease, replies, links, traffic, effects, .. } = self;
        (Replier::new(*now, lease, replies, links, traffic), effects)
    }
}
