//! Drives [`Residence`](crate::residence::Residence) towards the view, and tells it which shards migration or recovery controls.

use ringfleet_abi::{DeviceIndex, Epoch, ShardId, Status};
use ringfleet_control::NodeView;

use super::NodeProto;

impl NodeProto {
    /// Brings sets and shards to the placement of the view.
    pub(super) fn place(&mut self, view: &NodeView) {
        self.residence.adopt(view, &mut self.effects);
        // Shards that leave first: their routes must lead away before anything new is routed.
        let resident: Vec<ShardId> = self.residence.residents().map(|resident| resident.shard).collect();
        let leaving: Vec<u32> = resident.into_iter().filter_map(|shard| self.take_step(shard)).collect();
        leaving.into_iter().for_each(|slot| self.completion().send_back(slot));
        // Sets are removed before any shard is assigned, because that may make room for a set whose shards are to live
        // here now.
        self.residence.remove_sets(&mut self.effects);
        self.residence.send_new_sets(&mut self.effects);
        for shard in &view.shards {
            if shard.incarnation == self.config.incarnation.0 {
                self.reconcile(shard.shard_id());
            }
        }
        self.residence.commit_routes(&mut self.effects);
        self.residence.report_applied(&mut self.effects);
    }

    /// Takes the next step of one shard towards the placement of the view.
    pub(super) fn reconcile(&mut self, shard: ShardId) {
        if let Some(slot) = self.take_step(shard) {
            self.completion().send_back(slot);
        }
    }

    /// Lets residence take a shard's next step. Returns the shard's slot if its queued messages must be sent back.
    fn take_step(&mut self, shard: ShardId) -> Option<u32> {
        let (is_migrating, is_recovering) = (self.migrations.controls(shard), self.durable.is_recovering(shard.set));
        let must_wait = is_recovering || self.durable.awaits_type(shard.set);
        self.residence.reconcile(shard, is_migrating, must_wait, &mut self.effects)
    }

    /// Handles a status that no migration, checkpoint or flow control has taken.
    pub(super) fn handle_placement_status(&mut self, device: DeviceIndex, status: Status) {
        match status {
            Status::Assigned { shard, epoch, .. } => self.residence.assigned(device, shard, epoch),
            Status::AssignFailed { shard, epoch } => {
                self.residence.assign_failed(device, shard, epoch, &mut self.inbound, &mut self.effects)
            }
            Status::RouteFlushed { version } => {
                if self.residence.return_flushed(device, version, &mut self.effects) {
                    self.backlog_handler().requeue_returned(device);
                    self.residence.flushed(device, version, self.now, &self.outbound, &mut self.effects);
                    self.report_handovers();
                }
            }
            Status::Released { shard, epoch } => self.released(device, shard, epoch),
            // No migration waits for these statuses any more.
            Status::Captured { .. } | Status::Restored { .. } | Status::TransferFailed { .. } => {}
            // Logged and counted by the shell; nothing to decide.
            Status::Started { .. }
            | Status::ActorFailed { .. }
            | Status::ActorFailedAt { .. }
            | Status::Fenced
            | Status::Unfenced
            | Status::WorkerLost { .. }
            | Status::WorkerStalled { .. }
            | Status::WorkerResumed { .. }
            | Status::Backlog { .. }
            | Status::Blocked { .. }
            | Status::DeadLetters(_)
            | Status::Spans(_)
            | Status::SpansLost { .. }
            | Status::TableLoaded { .. }
            | Status::TableFailed { .. }
            | Status::TableBound { .. }
            | Status::Shadow { .. }
            | Status::Stopped => {}
        }
        self.settle_routes();
        self.residence.commit_routes(&mut self.effects);
        self.residence.report_applied(&mut self.effects);
    }

    fn released(&mut self, device: DeviceIndex, shard: ShardId, device_epoch: Epoch) {
        let released =
            self.residence.released(device, shard, device_epoch, self.now, &mut self.inbound, &mut self.effects);
        let Some(epoch) = released else { return };
        // The view may want it here again, at a later epoch.
        if self.residence.placed(shard).is_some_and(|placed| placed.epoch != epoch) {
            self.reconcile(shard);
        }
        self.residence.remove_sets(&mut self.effects);
    }

    pub(super) fn settle_routes(&mut self) {
        self.residence.settle_routes(self.now, &self.outbound, &mut self.effects);
    }

    pub(super) fn report_handovers(&mut self) {
        self.residence.report_handovers(self.now, &self.lease, &mut self.outbound, &mut self.effects);
    }

    /// Shards that the view has here and that no device could take, until they are placed elsewhere.
    #[must_use]
    pub fn shards_failed(&mut self) -> usize {
        if self.residence.is_complete() {
            return 0;
        }
        self.residence.shards_failed(|shard| {
            self.migrations.controls(shard) || self.durable.is_recovering(shard.set) || self.is_retyping(shard.set)
        })
    }

    /// Shards that live here and to which actors of their own device send through the agent.
    #[must_use]
    pub fn shards_detoured(&self) -> usize {
        self.residence.shards_detoured()
    }
}
