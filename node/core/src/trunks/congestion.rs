//! A link waits for a worker that its trunk has congested, as long as that costs the other workers little (C9).
//!
//! Under full load some worker is always a little behind. Detaching its channels would cost far more than letting it catch up, while
//! the transport holds the sender back. A worker that is slow for good leaves the others idle, and is detached after all.

use std::collections::BTreeMap;

use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::peer::Source;

use super::{CHECK_INTERVAL_NS, TrunkHandler, Trunks, Worker};
use crate::config::NodeConfig;
use crate::inbound::Notice;
use crate::limits::TRUNK_STARVED_MS;
use crate::residence::Residence;

/// How long a source is watched after it last congested a worker.
const WATCHED_NS: u64 = 1_000 * NS_PER_MS;

#[derive(Debug, Default)]
pub(super) struct Congestion {
    workers: Vec<Worker>,
    last_ns: u64,
    /// A leaky bucket of the time for which other workers have been idle. It fills at twice the rate at which it drains.
    starved_ns: u64,
}

pub(super) type CongestionBySource = BTreeMap<Source, Congestion>;

/// Whether half of the worker's queue is in use.
#[inline]
fn is_congested(now: Now, (device, worker): Worker, residence: &Residence, config: &NodeConfig) -> bool {
    let queue = residence.queue(device, worker);
    queue.pending() * 2 >= queue.pending_max(now.mono_ns, config.pending_worker_max)
}

impl Trunks {
    /// Whether the source's next frame waits for a worker that its trunks have filled.
    #[inline]
    pub fn has_congested(&self, now: Now, source: Source, residence: &Residence, config: &NodeConfig) -> bool {
        let is_behind = |&worker: &Worker| is_congested(now, worker, residence, config);
        self.congested.get(&source).is_some_and(|entry| entry.workers.iter().any(is_behind))
    }
}

impl TrunkHandler<'_> {
    /// A trunk of this source has just given the worker rows.
    #[inline]
    pub(super) fn note_congestion(&mut self, source: Source, worker: Worker) {
        if is_congested(self.now, worker, self.residence, self.config) {
            let entry = self.trunks.congested.entry(source).or_default();
            entry.last_ns = self.now.mono_ns;
            if !entry.workers.contains(&worker) {
                entry.workers.push(worker);
            }
        }
    }

    /// Detaches the workers for which a link has waited while others had nothing to do.
    pub(super) fn check_congestion(&mut self) {
        if self.trunks.congested.is_empty() {
            return;
        }
        let now = self.now;
        let is_any_idle = self.residence.all_queues().any(|queue| queue.shards > 0 && queue.depth() == 0);
        for (source, mut entry) in std::mem::take(&mut self.trunks.congested) {
            let late: Vec<Worker> = entry
                .workers
                .iter()
                .copied()
                .filter(|&it| is_congested(now, it, self.residence, self.config))
                .collect();
            let is_starving = is_any_idle && !late.is_empty();
            entry.starved_ns = if is_starving {
                entry.starved_ns + CHECK_INTERVAL_NS
            } else {
                entry.starved_ns.saturating_sub(CHECK_INTERVAL_NS / 2)
            };
            let own = self.trunks.iter().filter(|(_, trunk)| trunk.sender == source);
            let patience = own.map(|(_, trunk)| trunk.patience()).max().unwrap_or(1);
            if entry.starved_ns >= patience * TRUNK_STARVED_MS * NS_PER_MS {
                self.detach_workers(Notice::Busy, |trunk, worker| trunk.sender == source && late.contains(&worker));
            } else if now.mono_ns < entry.last_ns + WATCHED_NS {
                self.trunks.congested.insert(source, entry);
            }
        }
    }
}
