//! Turning the rows of a trunk that wait for a worker into runs of their own channels (C3).

use std::collections::VecDeque;

use ringfleet_runs::{Part, Sharding};

use super::{QueuedRun, RunKind, RunOwner, WorkerQueue};

impl WorkerQueue {
    /// Whether such a run is not finished.
    pub fn has(&self, kind: RunKind) -> bool {
        self.runs.iter().any(|run| run.kind == kind)
    }

    /// The shard of each row of a trunk's run.
    fn shards_of(&self, run: &QueuedRun, sharding: Sharding, into: &mut Vec<u16>) {
        let (first, in_ring) = ((run.start - self.done_total) as usize, self.in_ring.len());
        let end = first + run.count as usize;
        let pending = self.pending.parts(first.saturating_sub(in_ring)..end.saturating_sub(in_ring));
        for part in self.in_ring.parts(first.min(in_ring)..end.min(in_ring)).chain(pending) {
            let Part::Packed(run, rows) = part else { unreachable!("C3: the rows of a trunk stay packed") };
            run.slice(rows).shards(sharding, into);
        }
    }

    /// Offers the unfinished rows of a trunk, the newest first, each with its block and its shard. `claim` returns the channel that takes it.
    /// The trunk has no more than `rows` of them, so older runs stay untouched.
    pub fn claim_rows(
        &mut self,
        (trunk, mut rows): (u32, u64),
        sharding: Sharding,
        mut claim: impl FnMut(u32, u16) -> Option<RunOwner>,
    ) {
        let (mut runs, mut shards) = (VecDeque::<QueuedRun>::new(), Vec::new());
        while let Some(mut run) = self.runs.pop_back_if(|_| rows > 0) {
            if let RunKind::Rows { trunk: of, block } = run.kind
                && of == trunk
            {
                assert!(!self.is_skipping(), "C3: a worker skips only what its channels account for");
                rows -= run.positions();
                shards.clear();
                self.shards_of(&run, sharding, &mut shards);
                for (row, &shard) in shards.iter().enumerate().rev() {
                    let Some(RunOwner { resident, source, client, filter, first_seq }) = claim(block, shard) else {
                        continue;
                    };
                    let (row, kind) = (row as u64, RunKind::Messages);
                    if row + 1 < run.positions() {
                        runs.push_front(run.tail(row + 1));
                    }
                    // Adjacent slots of one channel stay one run, so that moving it does not slice a long message.
                    let is_last = row + 1 == shards.len() as u64;
                    let next = runs.pop_front_if(|next| !is_last && next.kind == kind && next.filter == filter);
                    let (start, count) = (run.start + row, 1 + next.map_or(0, |next| next.count));
                    runs.push_front(QueuedRun { kind, resident, source, client, filter, first_seq, count, start });
                    run = run.head(row);
                }
            }
            if run.count > 0 {
                runs.push_front(run);
            }
        }
        self.runs.append(&mut runs);
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{ActorId, Envelope, Flags, KeySpace, SessionId, SetId};
    use ringfleet_runs::Run;

    use super::*;

    #[test]
    fn the_slots_of_a_claimed_long_message_stay_one_run() {
        let tell = |key| {
            let (from, to) = (ActorId::client(SessionId(7), 0), ActorId::new(SetId(1), key));
            Envelope::new(from, to, 1, Flags::NONE, &[]).expect("fits").split(&[1; 80]).collect::<Vec<_>>()
        };
        let (mut queue, rows) = (WorkerQueue::new(64), RunKind::Rows { trunk: 0, block: 0 });
        queue.push_run(Run::of(&[0, 9, 1, 2].map(tell).concat()));
        queue.record_run(rows, RunOwner::NONE, 12);
        let mut first_seq = 10;
        queue.claim_rows((0, 12), Sharding::new(KeySpace::Dense { count: 10 }, 2), |_, shard| {
            (shard == 0).then(|| {
                first_seq -= 1;
                RunOwner { first_seq, ..RunOwner::NONE }
            })
        });
        let runs: Vec<_> = queue.runs.iter().map(|run| (run.kind, run.start, run.count)).collect();
        assert_eq!(runs, [(RunKind::Messages, 0, 3), (rows, 3, 3), (RunKind::Messages, 6, 6)]);
        assert_eq!([queue.runs[0].first_seq, queue.runs[2].first_seq], [1, 4]);
    }
}
