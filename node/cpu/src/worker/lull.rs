//! A pause in a slow set's work, so that a move or a checkpoint waits for one slow batch and not for one in each of its steps.
//!
//! A worker that finds an order of the host behind a slow batch starts no further handler of that batch's set while orders keep coming.
//! Each input stops at that set's first message, so no order changes (C3). The pause is never longer than the batch was.

use ringfleet_abi::Consumer;

use super::NS_PER_MS;
use crate::memory::HeapRing;

/// A batch is slow from this duration on. A checkpoint waits about as long for each step.
const SLOW_NS: u64 = 250 * NS_PER_MS;
/// The wait for a further order is this part of the batch's duration.
const GAP_DIVISOR: u64 = 4;

#[derive(Clone, Copy, Debug)]
pub(super) struct Lull {
    set: u16,
    gap_ns: u64,
    /// When it ends unless another order comes, and when it ends in any case.
    until_ns: u64,
    limit_ns: u64,
}

impl Lull {
    /// What may follow a batch that ended with a handler of `set`.
    #[inline]
    pub(super) fn after_batch(set: u16, started_ns: u64, now_ns: u64) -> Option<Self> {
        let taken_ns = now_ns.saturating_sub(started_ns);
        let limit_ns = now_ns.saturating_add(taken_ns);
        (taken_ns >= SLOW_NS).then_some(Self { set, gap_ns: taken_ns / GAP_DIVISOR, until_ns: now_ns, limit_ns })
    }

    /// The lull in a new round, unless it is over.
    pub(super) fn continued(mut self, has_order: bool, now_ns: u64) -> Option<Self> {
        if has_order {
            self.until_ns = now_ns.saturating_add(self.gap_ns).min(self.limit_ns);
        }
        (now_ns < self.until_ns).then_some(self)
    }

    /// How many of the first `count` slots of an input may be taken.
    #[cold]
    pub(super) fn admitted(&self, input: &Consumer<HeapRing>, count: u32) -> u32 {
        let may_pass = |at: &u32| input.peek_ref(*at).is_control() || input.peek_ref(*at).to_set != self.set;
        (0..count).take_while(may_pass).count() as u32
    }
}
