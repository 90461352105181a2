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
        let (mut runs, mut shards) = (VecDeque::new(), Vec::new());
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
                    let start = run.start + row;
                    runs.push_front(QueuedRun { kind, resident, source, client, filter, first_seq, count: 1, start });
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
