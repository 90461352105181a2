//! Delayed acknowledgements. Most answers go at once, but those that only say "accepted" wait to be piggybacked on one that says more.
//! So an ask costs one packet each way.

use ringfleet_proto::limits::FRAME_ANSWERS_MAX;
use ringfleet_proto::now::Now;
use ringfleet_proto::peer::{LinkId, Source};
use ringfleet_proto::wire::Answer;

use super::Inbound;
use crate::limits::ACCEPTED_DELAY_NS;

#[derive(Debug, Default)]
pub(crate) struct Acks {
    batch: Vec<Answer>,
    /// The time until which the queued answers wait; `None` if there are none.
    hold_ns: Option<u64>,
    is_flushing: bool,
}

impl Acks {
    /// Ends the delay of the answers that are queued now.
    pub fn flush(&mut self) {
        self.is_flushing = true;
    }

    /// When the queued answers are sent.
    pub fn due_ns(&self, inbound: &Inbound) -> u64 {
        self.hold_ns.filter(|_| !inbound.has_urgent()).unwrap_or(0)
    }

    /// The next frame's worth of answers to one sender, if their delay is over.
    pub fn poll(&mut self, now: Now, inbound: &mut Inbound) -> Option<(LinkId, Source, &[Answer])> {
        if inbound.has_due() {
            self.hold_ns.get_or_insert(now.mono_ns + ACCEPTED_DELAY_NS);
            if now.mono_ns < self.due_ns(inbound) && !self.is_flushing {
                return None;
            }
            self.batch.clear();
            if let Some((link, source)) = inbound.poll_answers(FRAME_ANSWERS_MAX, &mut self.batch) {
                self.is_flushing = true;
                return Some((link, source, &self.batch));
            }
        }
        (self.is_flushing, self.hold_ns) = (false, None);
        None
    }
}
