//! Takes back the messages that a worker has been given and has not read (C3).
//!
//! ```text
//!   before:   | done | handled meanwhile | skipped | pending |
//!   after:    | done | handled meanwhile |   gap   | skipped | pending |
//!                                       from     until
//! ```
//! The worker counts the gap as done, and no run lies in it. Nothing is pushed until then, so nothing overtakes what was skipped.

use std::collections::VecDeque;

use ringfleet_abi::Envelope;
use ringfleet_runs::Queue;

use super::{QueuedRun, WorkerQueue};

/// The end of a worker's queue at some time, to find out later whether the worker is behind.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Watch {
    pub since_ns: u64,
    /// The position behind all that was accepted then.
    pub mark: u64,
    /// Whether the awaited shards were put first then.
    pub is_reordered: bool,
}

impl WorkerQueue {
    /// Begins a new watch.
    pub fn watch_from(&mut self, since_ns: u64, is_reordered: bool) {
        self.watch = Some(Watch { since_ns, mark: self.accepted_total(), is_reordered });
    }

    /// The unfinished runs that begin before a position.
    pub fn runs_before(&self, position: u64) -> impl Iterator<Item = &QueuedRun> {
        self.runs.iter().take_while(move |run| run.start < position)
    }

    /// The unfinished envelopes before a position. Not for a worker that is skipping.
    pub fn envelopes_before(&self, position: u64) -> impl Iterator<Item = Envelope> {
        self.in_ring.iter().chain(self.pending.iter()).take(position.saturating_sub(self.done_total) as usize)
    }

    pub fn is_skipping(&self) -> bool {
        self.skip_until.is_some()
    }

    /// Stops pushing. Returns the position up to which the worker is to skip, unless it is there.
    pub fn begin_skip(&mut self) -> Option<u64> {
        self.skip_until = Some(self.pushed_total);
        (self.done_total < self.pushed_total).then_some(self.pushed_total)
    }

    /// The worker has skipped from this position on. Only its first report of that counts.
    pub fn skipped(&mut self, from: u64) {
        let kept = from.checked_sub(self.done_total).filter(|&kept| kept < self.in_ring.len() as u64);
        let (Some(until), Some(kept)) = (self.skip_until, kept) else { return };
        let mut again = Queue::default();
        self.in_ring.parts(kept as usize..self.in_ring.len()).for_each(|part| again.push_part(part));
        self.in_ring.truncate(kept as usize);
        again.append(&mut self.pending);
        self.pending = again;
        let (gap, mut runs) = (until - from, VecDeque::with_capacity(self.runs.len() + 1));
        for mut run in std::mem::take(&mut self.runs) {
            if run.start < from && from < run.end() {
                runs.push_back(run.head(from - run.start));
                run = run.tail(from - run.start);
            }
            run.start += if run.start >= from { gap } else { 0 };
            runs.push_back(run);
        }
        self.runs = runs;
        self.awaited += if self.awaited > from { gap } else { 0 };
        self.timer.truncate(from);
    }

    /// Whether a skip has just ended. The device then has nothing of this queue.
    #[inline]
    pub fn end_skip(&mut self) -> bool {
        self.skip_until.take_if(|until| *until <= self.done_total).is_some()
    }

    /// Lets `arrange` reorder the runs, each with its envelopes, and take some out. The device must have none of them.
    pub fn rearrange<T>(&mut self, arrange: impl FnOnce(&mut Vec<(QueuedRun, Queue)>) -> T) -> T {
        assert!(self.done_total == self.pushed_total, "C3: only runs that no worker has are reordered");
        let was_awaited = self.is_awaited();
        let with_envelopes = |run: QueuedRun| {
            let mut envelopes = Queue::default();
            self.pending.move_front(run.positions() as usize, &mut envelopes);
            (run, envelopes)
        };
        let mut runs: Vec<_> = std::mem::take(&mut self.runs).into_iter().map(with_envelopes).collect();
        let result = arrange(&mut runs);
        for (run, mut envelopes) in runs {
            self.runs.push_back(QueuedRun { start: self.accepted_total(), ..run });
            self.pending.append(&mut envelopes);
        }
        if was_awaited {
            self.await_accepted();
        }
        self.timer.truncate(self.pushed_total);
        result
    }
}
