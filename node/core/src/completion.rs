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
use crate::worker_queue::{QueuedRun, What, WorkerQueue};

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

    /// Books out what workers are done with.
    pub fn finish_done(&mut self, device: DeviceIndex, worker: WorkerIndex) {
        while let Some(run) = self.residence.queue_mut(device, worker).pop_done() {
            if run.what == What::Marker {
                self.residence.settled(run.resident, 1, self.effects);
                continue;
            }
            let count = u64::from(run.count);
            if let What::Rows { trunk, block } = run.what {
                self.trunks.finished(trunk, block, run.count, self.now, self.inbound);
                self.residence.queue_mut(device, worker).take_rejected(&run, count);
                self.count_done(device, worker, count);
                self.ledger.pending_now -= count;
                continue;
            }
            let counted = self.durable.acknowledge_done(&run, self.residence, self.inbound, self.dictionaries);
            self.apply_positions(&run, counted);
            let counted = counted + self.residence.queue_mut(device, worker).take_rejected(&run, counted);
            match run.what {
                What::Dead(reason) => self.ledger.dead[reason as usize] += counted,
                // The ledger has them already, from their first time.
                What::Repeats => self.took_back(&run, counted),
                _ => self.count_done(device, worker, counted),
            }
            self.took_back(&run, count - counted);
            self.booked_out(&run);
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

    /// C7: a member's workers are gone, with it or because this incarnation ends, and will not be done with what was accepted for
    /// them. What clients sent is lost with it, and they are told so by whoever succeeds it; what nodes sent they still own and report
    /// themselves. Nothing of it is acknowledged (C4).
    pub fn give_up_pending(&mut self, member: usize, reason: LostReason) -> u64 {
        self.trunk_handler().detach_shards(|resident| resident.member == member);
        let workers = self.residence.workers_of(member).iter_mut();
        let runs: Vec<QueuedRun> = workers.flat_map(WorkerQueue::give_up).collect();
        let mut lost = 0;
        for run in runs.iter().filter(|run| run.what != What::Marker) {
            let count = u64::from(run.count);
            let counted = self.inbound.lose(run.source, run.filter, run.first_seq + count - 1, count);
            match run.what {
                What::Dead(reason) => self.ledger.dead[reason as usize] += counted,
                What::Messages if run.client => {
                    self.ledger.lost[reason as usize] += counted;
                    lost += counted;
                }
                _ => self.took_back(run, counted),
            }
            self.took_back(run, count - counted);
            self.ledger.pending_now -= count;
        }
        lost
    }

    fn took_back(&mut self, run: &QueuedRun, count: u64) {
        if is_on(Mutant::TakenBackUncounted) {
            return;
        }
        self.ledger.taken_back += count;
        if run.client {
            self.ledger.taken_back_clients += count;
        }
    }

    fn booked_out(&mut self, run: &QueuedRun) {
        let count = u64::from(run.count);
        self.ledger.pending_now -= count;
        self.residence.settled(run.resident, count, self.effects);
    }

    /// A run that no worker has seen goes back to its sender with an answer made of (shard, generation, attempt, at).
    pub fn withdrawn(&mut self, run: &QueuedRun, answer: impl Fn(ShardId, u32, u32, u64) -> Answer) {
        if self.inbound.take_back(run.filter, run.first_seq)
            && let Some((shard, generation, attempt, at)) = self.inbound.position(run.filter)
        {
            self.inbound.refuse_by(run.filter, answer(shard, generation, attempt, at));
        }
        self.unqueued(run);
    }

    /// Books out a run that no worker has seen, and that has left its queue.
    pub fn unqueued(&mut self, run: &QueuedRun) {
        self.inbound.withdraw(run.source, u64::from(run.count));
        self.durable.journal_withdrawn(run, self.residence);
        self.took_back(run, u64::from(run.count));
        self.booked_out(run);
    }

    /// A device has refused the message of a client at a position of its ingress (C3, C9).
    pub fn refused(&mut self, device: DeviceIndex, body: VerdictBody) {
        let Some(queue) = self.residence.queues_mut(device).get(usize::from(body.worker)) else { return };
        // No client is attached to a shard whose gate is closed, so this happens once for many refusals.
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
            self.withdrawn(&back, certain_busy);
        }
    }

    /// A worker has skipped its ingress from a position on.
    pub fn skipped(&mut self, device: DeviceIndex, body: VerdictBody) {
        let gated = self.residence.gated().to_vec();
        let Some(queue) = self.residence.queues_mut(device).get_mut(usize::from(body.worker)) else { return };
        queue.skipped(body.position);
        // The worker would have refused these, and their filters have gone back already.
        for run in queue.withdraw(|run| run.client && gated.contains(&run.resident)) {
            self.withdrawn(&run, certain_busy);
        }
    }

    /// Gives everything that no worker has seen back to its senders.
    pub fn send_back(&mut self, slot: u32) {
        self.trunk_handler().detach_stopped();
        let Some(resident) = self.residence.at(slot) else { return };
        let placed = self.residence.placed(resident.shard).unwrap_or_default();
        let queue = self.residence.queue_mut(resident.device, resident.worker);
        for run in queue.withdraw(|run| run.resident == slot && run.what != What::Marker) {
            let moved = |shard, generation, attempt, at| Answer::Moved {
                shard,
                generation,
                attempt,
                at,
                certain: true,
                epoch: placed.epoch,
                hint: NodeId(placed.node),
            };
            self.withdrawn(&run, moved);
        }
    }
}
