//! Delayed acknowledgements: answers to senders go out in batches, at most once per [`ACK_INTERVAL_NS`] unless a flush is forced.

use crate::inbound::{Inbound, busy};
use crate::limits::{ACK_INTERVAL_NS, FRAME_ANSWERS_MAX};
use crate::now::Now;
use crate::peer::{LinkId, Source};
use crate::wire::{Answer, RunHeader};

#[derive(Debug, Default)]
pub(super) struct Acks {
    batch: Vec<Answer>,
    /// When acknowledgements may be sent again.
    next_ns: u64,
    /// Until when those that only say "accepted" wait for ones that say "handled"; 0 if there are none.
    hold_ns: u64,
    is_flushing: bool,
}

impl Acks {
    /// Ends the delay of the answers that are queued now.
    pub fn flush(&mut self) {
        self.is_flushing = true;
    }

    /// When the queued answers are sent.
    pub fn due_ns(&self, inbound: &Inbound) -> u64 {
        if inbound.has_urgent() { self.next_ns } else { self.next_ns.max(self.hold_ns) }
    }

    /// The next frame's worth of answers to one sender, if their delay is over.
    pub fn poll(&mut self, now: Now, inbound: &mut Inbound) -> Option<(LinkId, Source, &[Answer])> {
        if !inbound.has_due() {
            self.is_flushing = false;
            return None;
        }
        if self.hold_ns == 0 {
            self.hold_ns = now.mono_ns + ACK_INTERVAL_NS;
        }
        if now.mono_ns < self.due_ns(inbound) && !self.is_flushing {
            return None;
        }
        self.batch.clear();
        let Some((link, source)) = inbound.poll_answers(FRAME_ANSWERS_MAX, &mut self.batch) else {
            (self.is_flushing, self.next_ns, self.hold_ns) = (false, now.mono_ns + ACK_INTERVAL_NS, 0);
            return None;
        };
        self.is_flushing = true;
        Some((link, source, &self.batch))
    }
}

/// Refuses a run with `Busy`, at the position that its channel's filter has reached.
pub(super) fn answer_busy(inbound: &mut Inbound, source: u32, run: &RunHeader) {
    let (at, certain) = inbound.next_of(source, run);
    inbound.queue(source, busy(run, at, certain));
}
