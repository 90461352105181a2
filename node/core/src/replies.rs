//! Batching of replies into one frame per client link, and each session's count of failed tells (C4).

use std::collections::BTreeMap;

use ringfleet_abi::{Envelope, SessionId};
use ringfleet_proto::limits::FRAME_REPLIES_MAX;
use ringfleet_proto::now::Now;
use ringfleet_proto::peer::{Lane, LinkId};
use ringfleet_proto::wire::failed_tells::FailedTells;
use ringfleet_proto::wire::{LONG_RUNS_SINCE, PACKED_SINCE, RepliesWriter, pack_replies, write_reply_run};
use ringfleet_runs::Run;

use crate::action::Action;
use crate::effects::Effects;
use crate::lease::Lease;
use crate::links::{Link, Links};
use crate::telemetry::TrafficMeter;

/// Sessions whose failed tells are counted; the oldest session is forgotten first. A cluster has no more open at once.
const FAILING_SESSIONS_MAX: usize = 65_536;

#[derive(Debug, Default)]
pub(crate) struct Replies {
    /// Links on which a frame of replies was begun.
    replying: Vec<LinkId>,
    /// The failed tells of each session, for its next connection.
    failed_tells: BTreeMap<SessionId, FailedTells>,
}

impl Replies {
    pub fn failed_tells(&self, session: SessionId) -> Option<FailedTells> {
        self.failed_tells.get(&session).copied()
    }

    /// The next begun frame of replies.
    pub fn poll(&mut self, links: &mut Links, effects: &mut Effects) -> Option<Action> {
        while let Some(id) = self.replying.pop() {
            let Some(link) = links.get_mut(id) else { continue };
            if !link.replies.is_empty() {
                let frame = finish(link, effects);
                return Some(Action::Send { link: id, lane: Lane::Answers, frame });
            }
        }
        None
    }
}

/// Takes a link's begun frame, packed if its version allows that.
fn finish(link: &mut Link, effects: &mut Effects) -> Vec<u8> {
    let plain = std::mem::take(&mut link.replies);
    if link.version < PACKED_SINCE {
        return plain;
    }
    let mut packed = effects.spare_frame();
    pack_replies(&plain, &mut packed);
    effects.recycle(plain);
    packed
}

/// The parts of a node that sending a reply needs.
pub(crate) struct Replier<'a> {
    now_ns: u64,
    lease_end_ms: u64,
    replies: &'a mut Replies,
    links: &'a mut Links,
    traffic: &'a mut TrafficMeter,
}

impl<'a> Replier<'a> {
    #[inline]
    pub fn new(
        now: Now,
        lease: &Lease,
        replies: &'a mut Replies,
        links: &'a mut Links,
        traffic: &'a mut TrafficMeter,
    ) -> Self {
        Self { now_ns: now.mono_ns, lease_end_ms: lease.end_wall_ms(), replies, links, traffic }
    }

    /// The connected sessions, in ascending order.
    pub fn sessions(&self) -> Vec<SessionId> {
        self.links.sessions()
    }

    /// Hands an envelope to the link of the session that it is for. False if there is none.
    pub fn reply(&mut self, envelope: &Envelope, effects: &mut Effects) -> bool {
        let Some((session, _)) = envelope.to().as_client() else { return false };
        if let Some(failed) = FailedTells::of_nack(envelope) {
            self.replies.failed_tells.entry(session).or_default().add(&failed);
            if self.replies.failed_tells.len() > FAILING_SESSIONS_MAX {
                self.replies.failed_tells.pop_first();
            }
        }
        self.traffic.replied(self.now_ns, envelope.to_key);
        self.append(session, std::slice::from_ref(envelope), effects)
    }

    /// Sends a run of one set's replies behind the session's begun frame. False if the session has no link that takes such a run.
    pub fn send_run(&mut self, session: SessionId, run: &Run, effects: &mut Effects) -> bool {
        let found = self.links.for_reply(session, &run.base.envelope());
        let since = if run.layout().is_long() { LONG_RUNS_SINCE } else { PACKED_SINCE };
        let Some((id, link)) = found.filter(|(_, link)| link.version >= since) else { return false };
        if !link.replies.is_empty() {
            let frame = finish(link, effects);
            effects.answer(id, frame);
        }
        let slots = FRAME_REPLIES_MAX - FRAME_REPLIES_MAX % run.stride();
        for first in (0..run.len()).step_by(slots) {
            let mut frame = effects.spare_frame();
            write_reply_run(&mut frame, session, self.lease_end_ms, run, first..run.len().min(first + slots));
            effects.answer(id, frame);
        }
        self.traffic.replied_run(self.now_ns, session, run);
        true
    }

    /// Appends one set's replies to the session's begun frame, and sends each frame that is full. False if the session has no link.
    pub fn append(&mut self, session: SessionId, mut replies: &[Envelope], effects: &mut Effects) -> bool {
        let Some((id, link)) = replies.first().and_then(|first| self.links.for_reply(session, first)) else {
            return false;
        };
        while !replies.is_empty() {
            if link.replies.is_empty() {
                link.replies = effects.spare_frame();
                RepliesWriter::new(&mut link.replies, session, self.lease_end_ms);
                self.replies.replying.push(id);
            }
            let mut writer = RepliesWriter::resume(&mut link.replies);
            let (fitting, rest) = replies.split_at(replies.len().min(FRAME_REPLIES_MAX - writer.count()));
            if writer.envelopes(fitting) == FRAME_REPLIES_MAX {
                let frame = finish(link, effects);
                effects.answer(id, frame);
            }
            replies = rest;
        }
        true
    }
}
