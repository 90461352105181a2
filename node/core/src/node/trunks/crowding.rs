//! A link waits for a worker that its trunk has crowded, as long as that costs the other workers little (C9).
//!
//! Under full load some worker is always a little behind. Detaching its channels would cost far more than letting it catch up, while
//! the transport holds the sender back. A worker that is slow for good leaves the others idle, and is detached after all.

use std::collections::BTreeMap;

use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::peer::Source;

use super::{LOOK_NS, Worker};
use crate::inbound::Notice;
use crate::limits::TRUNK_STARVED_MS;
use crate::node::NodeProto;

/// How long a source is watched after it last crowded a worker.
const WATCHED_NS: u64 = 1_000 * NS_PER_MS;

#[derive(Debug, Default)]
pub(super) struct Crowd {
    workers: Vec<Worker>,
    last_ns: u64,
    /// Rises at twice the rate at which it falls.
    starved_ns: u64,
}

pub(super) type Crowds = BTreeMap<Source, Crowd>;

impl NodeProto {
    /// Whether half of the worker's queue is in use.
    #[inline]
    fn is_crowded(&self, now: Now, (device, worker): Worker) -> bool {
        let queue = self.residence.queue(device, worker);
        queue.pending() * 2 >= queue.pending_max(now.mono_ns, self.config.pending_worker_max)
    }

    /// A trunk of this source has just given the worker rows.
    #[inline]
    pub(super) fn note_crowding(&mut self, now: Now, source: Source, worker: Worker) {
        if self.is_crowded(now, worker) {
            let crowd = self.trunks.crowds.entry(source).or_default();
            crowd.last_ns = now.mono_ns;
            if !crowd.workers.contains(&worker) {
                crowd.workers.push(worker);
            }
        }
    }

    /// Whether the source's next frame waits.
    #[inline]
    pub(in crate::node) fn has_crowded(&self, now: Now, source: Source) -> bool {
        self.trunks.crowds.get(&source).is_some_and(|it| it.workers.iter().any(|&worker| self.is_crowded(now, worker)))
    }

    /// Detaches the workers for which a link has waited while others had nothing to do.
    pub(super) fn look_at_crowds(&mut self, now: Now) {
        if self.trunks.crowds.is_empty() {
            return;
        }
        let is_any_idle = self.residence.all_queues().any(|queue| queue.shards > 0 && queue.depth() == 0);
        for (source, mut crowd) in std::mem::take(&mut self.trunks.crowds) {
            let late: Vec<Worker> = crowd.workers.iter().copied().filter(|&it| self.is_crowded(now, it)).collect();
            let is_starving = is_any_idle && !late.is_empty();
            crowd.starved_ns =
                if is_starving { crowd.starved_ns + LOOK_NS } else { crowd.starved_ns.saturating_sub(LOOK_NS / 2) };
            if crowd.starved_ns >= TRUNK_STARVED_MS * NS_PER_MS {
                self.detach_workers(Notice::Busy, |trunk, worker| trunk.of == source && late.contains(&worker));
            } else if now.mono_ns < crowd.last_ns + WATCHED_NS {
                self.trunks.crowds.insert(source, crowd);
            }
        }
    }
}
