//! A link waits for a worker that its trunk has crowded, as long as that costs the other workers little (C9).
//!
//! Under full load some worker is always a little behind. Detaching its channels would cost far more than letting it catch up, while
//! the transport holds the sender back. A worker that is slow for good leaves the others idle, and is detached after all.

use std::collections::BTreeMap;

use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::peer::Source;

use super::{LOOK_NS, TrunkHandler, Trunks, Worker};
use crate::config::NodeConfig;
use crate::inbound::Notice;
use crate::limits::TRUNK_STARVED_MS;
use crate::residence::Residence;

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

/// Whether half of the worker's queue is in use.
#[inline]
fn is_crowded(now: Now, (device, worker): Worker, residence: &Residence, config: &NodeConfig) -> bool {
    let queue = residence.queue(device, worker);
    queue.pending() * 2 >= queue.pending_max(now.mono_ns, config.pending_worker_max)
}

impl Trunks {
    /// Whether the source's next frame waits for a worker that its trunks have filled.
    #[inline]
    pub fn has_crowded(&self, now: Now, source: Source, residence: &Residence, config: &NodeConfig) -> bool {
        let is_behind = |&worker: &Worker| is_crowded(now, worker, residence, config);
        self.crowds.get(&source).is_some_and(|crowd| crowd.workers.iter().any(is_behind))
    }
}

impl TrunkHandler<'_> {
    /// A trunk of this source has just given the worker rows.
    #[inline]
    pub(super) fn note_crowding(&mut self, source: Source, worker: Worker) {
        if is_crowded(self.now, worker, self.residence, self.config) {
            let crowd = self.trunks.crowds.entry(source).or_default();
            crowd.last_ns = self.now.mono_ns;
            if !crowd.workers.contains(&worker) {
                crowd.workers.push(worker);
            }
        }
    }

    /// Detaches the workers for which a link has waited while others had nothing to do.
    pub(super) fn look_at_crowds(&mut self) {
        if self.trunks.crowds.is_empty() {
            return;
        }
        let now = self.now;
        let is_any_idle = self.residence.all_queues().any(|queue| queue.shards > 0 && queue.depth() == 0);
        for (source, mut crowd) in std::mem::take(&mut self.trunks.crowds) {
            let late: Vec<Worker> =
                crowd.workers.iter().copied().filter(|&it| is_crowded(now, it, self.residence, self.config)).collect();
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
