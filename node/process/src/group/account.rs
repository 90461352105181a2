//! What was lost with members of a group (C7).
//!
//! The counters of a lost member are an old copy. What went in and came out is known exactly, by those who are still there: the driver, and
//! the peers. So what it held is
//!
//! ```text
//!   sent + done for the driver + given by peers (less what they took) - handled - dead-lettered - taken by the driver
//! ```
//!
//! with the timers that came in images, less those that left in some. It
//! ends as dead letters, `device_lost`. The sum is exact whatever the age of the copy; what was handled since may be among the dead
//! letters, and less than nothing is what was sent since. Members that are lost together are one in this: nobody knows what they sent each
//! other. No counter goes back.

use ringfleet_abi::{DeadReason, WorkerCounters, WorkerIndex};

use ringfleet_device::device::{CodeChanges, Device};

/// What has been counted at one place of a group, by all members that were there.
#[derive(Clone, Debug)]
pub(super) struct Account {
    /// The counters of each worker of those that are gone.
    pub(super) past: Vec<WorkerCounters>,
    /// Their changes of code.
    pub(super) changes: CodeChanges,
    /// Envelopes that were pushed for the last one.
    pub(super) pushed: u64,
    /// Messages that were taken from its egress.
    pub(super) taken: u64,
    /// Messages that it sent to peers that are gone, less those that it took from them.
    pub(super) given: i128,
}

/// What is known of lost members whose sum is not made yet.
#[derive(Debug, Default)]
pub(super) struct Estate {
    /// Their last counters, added up.
    counters: WorkerCounters,
    /// Messages that the driver knows them to be done with.
    pub(super) done: u64,
    taken: u64,
    /// Messages that others sent them, less those that they took from them.
    pub(super) given: i128,
}

impl Account {
    pub(super) fn new(workers: u16) -> Self {
        let past = vec![WorkerCounters::default(); workers.into()];
        Self { past, changes: CodeChanges::default(), pushed: 0, taken: 0, given: 0 }
    }

    /// The member is gone: its counters stay as they are.
    pub(super) fn close(&mut self, member: &(impl Device + ?Sized), estate: &mut Estate) {
        for (worker, past) in (0..).zip(&mut self.past) {
            let mut last = WorkerCounters { ingress_done: 0, ..member.counters(WorkerIndex(worker)) };
            last.clear_gauges();
            past.add(&last);
            estate.counters.add(&last);
        }
        self.changes.add(&member.code_changes());
        estate.taken += std::mem::take(&mut self.taken);
        estate.given -= std::mem::take(&mut self.given);
    }

    /// Books at this place what makes the group's counters add up again. Gives the dead letters, and by how much `egress_out` stays above
    /// what the driver has taken.
    pub(super) fn settle(&mut self, Estate { counters: last, done, taken, given }: Estate) -> (u64, u64) {
        let wide = i128::from;
        // One of two counters whose difference is to change by so much goes up.
        let either = |by: i128| (by.max(0) as u64, (-by).max(0) as u64);
        let mut more = WorkerCounters::default();
        let dead: i128 = last.dead.into_iter().map(wide).sum();
        let moved_in = wide(last.timers_restored) - wide(last.timers_captured);
        let ended = wide(last.handled) + wide(last.merged) + dead;
        let held = wide(last.sent) + moved_in + wide(done) + given - ended - wide(taken);
        (more.dead[DeadReason::DeviceLost as usize], more.sent) = either(held);
        (more.ring_in, more.ring_out) = either(last.resting() + given);
        let untaken = last.egress_out.saturating_sub(taken).max(last.ingress_in.saturating_sub(done));
        more.ingress_in = (wide(done) + wide(untaken) - wide(last.ingress_in)) as u64;
        more.egress_out = (wide(taken) + wide(untaken) - wide(last.egress_out)) as u64;
        self.past[0].add(&more);
        (more.dead_total(), untaken)
    }
}
