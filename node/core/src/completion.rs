//! The end of an accepted message's time in a worker's queue (C3, C4, C7).
//!
//! | Outcome | The sender gets | The ledger counts it as |
//! |---|---|---|
//! | The worker has finished it | An acknowledgement, after the journal if its set has one | `ingress_done` |
//! | Validation has rejected it | An acknowledgement, in its turn | `dead` |
//! | The device has refused it, or its shard leaves | `Busy` or `Moved`, and sends it again | `taken_back` |
//! | The worker is lost | Nothing, until a view breaks its channel | `lost` for a client, `taken_back` for a node |

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{DeviceIndex, LostReason, NodeId, ShardId, VerdictBody, WorkerIndex};
use ringfleet_proto::now::Now;
use ringfleet_proto::wire::Answer;

use crate::config::NodeConfig;
use crate::durability::Durable;
use crate::effects::Effects;
use crate::inbound::Inbound;
use crate::key_texts::Dictionaries;
use crate::ledger::Ledger;
use crate::producers::Producers;
use crate::residence::Residence;
use crate::trunks::{TrunkHandler, Trunks};
use crate::worker_queue::{QueuedRun, RunKind, WorkerQueue};

/// The parts of the node that change when messages leave a worker's queue.
pub(crate) struct Completion<'a> {
    pub now: Now,
    pub config: &'a NodeConfig,
    pub residence: &'a mut Residence,
    pub inbound: &'a mut Inbound,
    pub trunks: &'a mut Trunks,
    pub durable: &'a mut Durable,
    pub dictionaries: &'a mut Dictionaries,
    pub producers: &'a mut Producers,
    pub ledger: &'a mut Ledger,
    pub effects: &'a mut Effects,
}

/// The refusal of a channel's messages from `at` on, which were certainly not executed.
pub(crate) fn certain_busy(shard: ShardId, generation: u32, attempt: u32, at: u64) -> Answer {
    Answer::Busy { shard, generation, attempt, at, certain: true }
}

impl Completion<'_> {
    #[inline]
    pub fn trunk_handler(&mut self) -> TrunkHandler<'_> {
        let Self { now, config, durable, trunks, residence, inbound, effects, .. } = self;
        TrunkHandler { now: *now, config, durable, trunks, residence, inbound, effects }
    }

    /// Acknowledges and counts the runs that a worker has finished.
    pub fn complete_finished(&mut self, device: DeviceIndex, worker: WorkerIndex) {
        while let Some(run) = self.residence.queue_mut(device, worker).pop_done() {
            if run.kind == RunKind::Marker {
                self.residence.sub_outstanding(run.resident, 1, self.effects);
                continue;
            }
            let count = u64::from(run.count);
            if let RunKind::Rows { trunk, block } = run.kind {
                self.trunks.finished(trunk, block, run.count, self.now, self.inbound);
                self.residence.queue_mut(device, worker).take_rejected(&run, count);
                self.count_done(device, worker, count);
                self.ledger.pending_now -= count;
                continue;
            }
            let counted = self.durable.acknowledge_done(&run, self.residence, self.inbound, self.dictionaries);
            self.apply_positions(&run, counted);
            let counted = counted + self.residence.queue_mut(device, worker).take_rejected(&run, counted);
            match run.kind {
                RunKind::Dead(reason) => self.ledger.dead[reason as usize] += counted,
                // The ledger counted these records when they first came.
                RunKind::Repeats => self.count_taken_back(&run, counted),
                _ => self.count_done(device, worker, counted),
            }
            self.count_taken_back(&run, count - counted);
            self.release(&run);
        }
        self.residence.open_gates(device, worker);
    }

    /// Raises the producer's positions by the first `executed` envelopes of a finished run, which its journal has just logged.
    #[inline]
    fn apply_positions(&mut self, run: &QueuedRun, executed: u64) {
        if run.client
            && executed > 0
            && !self.producers.is_empty()
            && let Some(resident) = self.residence.at(run.resident)
            && let Some(change) = self.producers.apply(resident.shard, run, executed)
        {
            self.durable.journal_producer(&resident, change);
        }
    }

    #[inline]
    fn count_done(&mut self, device: DeviceIndex, worker: WorkerIndex, count: u64) {
        self.ledger.ingress_done += count;
        self.residence.account_mut(device).ingress_done += count;
        self.residence.queue_mut(device, worker).messages_done += count;
    }

    /// Drops the accepted messages of a member's workers, because the member is lost or this incarnation ends (C7).
    ///
    /// None of them is acknowledged (C4). Clients' messages count as lost, and the shards' next owners tell the clients so.
    /// Nodes still own their messages, and report them themselves. Returns how many are lost.
    pub fn give_up_pending(&mut self, member: usize, reason: LostReason) -> u64 {
        self.trunk_handler().detach_shards(|resident| resident.member == member);
        let workers = self.residence.workers_of(member).iter_mut();
        let runs: Vec<QueuedRun> = workers.flat_map(WorkerQueue::give_up).collect();
        let mut lost = 0;
        for run in runs.iter().filter(|run| run.kind != RunKind::Marker) {
            let count = u64::from(run.count);
            let counted = self.inbound.lose(run.source, run.filter, run.first_seq + count - 1, count);
            match run.kind {
                RunKind::Dead(reason) => self.ledger.dead[reason as usize] += counted,
                RunKind::Messages if run.client => {
                    self.ledger.lost[reason as usize] += counted;
                    lost += counted;
                }
                _ => self.count_taken_back(run, counted),
            }
            self.count_taken_back(run, count - counted);
            self.ledger.pending_now -= count;
        }
        lost
    }

    fn count_taken_back(&mut self, run: &QueuedRun, count: u64) {
        if is_on(Mutant::TakenBackUncounted) {
            return;
        }
        self.ledger.taken_back += count;
        if run.client {
            self.ledger.taken_back_clients += count;
        }
    }

    fn release(&mut self, run: &QueuedRun) {
        let count = u64::from(run.count);
        self.ledger.pending_now -= count;
        self.residence.sub_outstanding(run.resident, count, self.effects);
    }

    /// Returns a run that no worker has seen to its sender, with an answer made of (shard, generation, attempt, at).
    pub fn take_back(&mut self, run: &QueuedRun, answer: impl Fn(ShardId, u32, u32, u64) -> Answer) {
        if self.inbound.take_back(run.filter, run.first_seq)
            && let Some((shard, generation, attempt, at)) = self.inbound.position(run.filter)
        {
            self.inbound.refuse_by(run.filter, answer(shard, generation, attempt, at));
        }
        self.count_dequeued(run);
    }

    /// Counts a run as taken back that has left its queue before a worker saw it.
    pub fn count_dequeued(&mut self, run: &QueuedRun) {
        self.inbound.withdraw(run.source, u64::from(run.count));
        self.durable.journal_withdrawn(run, self.residence);
        self.count_taken_back(run, u64::from(run.count));
        self.release(run);
    }

    /// Goes back to the message of a client that a device has refused at a position of its ingress, and closes the gate of its shard (C3, C9).
    pub fn handle_busy(&mut self, device: DeviceIndex, body: VerdictBody) {
        let Some(queue) = self.residence.queues_mut(device).get(usize::from(body.worker)) else { return };
        // No client's channel is attached to a shard whose gate is closed, so the worker is detached once for many refusals.
        let slot = queue.at(body.position).map(|(run, _)| run.resident);
        if slot.is_some_and(|slot| self.residence.at(slot).is_none_or(|resident| resident.gate_until.is_none())) {
            self.trunk_handler().detach_worker(device, WorkerIndex(body.worker), true);
        }
        let queue = self.residence.queue(device, WorkerIndex(body.worker));
        let Some((run, seq)) = queue.at(body.position) else { return };
        let pushed = queue.pushed_total();
        if self.inbound.take_back(run.filter, seq)
            && let Some((shard, generation, attempt, next)) = self.inbound.position(run.filter)
        {
            self.inbound.refuse_by(run.filter, certain_busy(shard, generation, attempt, next));
        }
        if !self.residence.close_gate(run.resident, pushed) {
            return;
        }
        let queue = self.residence.queue_mut(device, WorkerIndex(body.worker));
        let slot = run.resident;
        for back in queue.withdraw(|run| run.client && run.resident == slot) {
            self.take_back(&back, certain_busy);
        }
    }

    /// Handles a worker's report that it has skipped its ingress from a position on.
    pub fn handle_skipped(&mut self, device: DeviceIndex, body: VerdictBody) {
        let gated = self.residence.gated().to_vec();
        let Some(queue) = self.residence.queues_mut(device).get_mut(usize::from(body.worker)) else { return };
        queue.skipped(body.position);
        // The worker would have refused these, and their filters have gone back already.
        for run in queue.withdraw(|run| run.client && gated.contains(&run.resident)) {
            self.take_back(&run, certain_busy);
        }
    }

    /// Answers `Moved` to the messages of a leaving shard that no worker has seen.
    pub fn send_back(&mut self, slot: u32) {
        self.trunk_handler().detach_stopped();
        let Some(resident) = self.residence.at(slot) else { return };
        let placed = self.residence.placed(resident.shard).unwrap_or_default();
        let queue = self.residence.queue_mut(resident.device, resident.worker);
        for run in queue.withdraw(|run| run.resident == slot && run.kind != RunKind::Marker) {
            let moved = |shard, generation, attempt, at| Answer::Moved {
                shard,
                generation,
                attempt,
                at,
                certain: true,
                epoch: placed.epoch,
                hint: NodeId(placed.node),
            };
            self.take_back(&run, moved);
        }
    }
}
