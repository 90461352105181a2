//! The loss and return of a device while its node lives (C2, C3, C4, C6, C7, C9, C10). Each start of a device is a *generation*.
//!
//! ```text
//!   here, g --device_lost--> gone, g --nothing of it in flight--> ReportDevice{g, down}
//!                             |                                        |
//!                             +---------------device_back--------------+
//!                                             v
//!                                        here, g + 1 --nothing of g in flight--> ReportDevice{g + 1, up}
//!                                                    --a view that has it--> takes shards
//! ```
//! The shell calls [`NodeProto::device_lost`] after it has handed over everything that the device published, and takes nothing more from
//! it. So the device has no further effect, and only its earlier work remains to be settled:
//!
//! * **Its shards (C2)** are forgotten at once, without a release. Senders get `Moved` and wait for a view with a new epoch. Nothing is
//!   assigned in place of a lost device until a view has the current generation.
//! * **Messages accepted for them (C3, C4, C7).** Those that no worker finished are not acknowledged, and their filters are dropped. The
//!   new epoch breaks every sender's channel, and the sender learns what may have been executed. Clients' messages count as lost here,
//!   and nodes' messages at their sender.
//! * **Messages that they sent (C3, C6).** Their actors restart elsewhere, empty, as soon as the coordinator knows. Their new messages
//!   must not overtake the old ones, and must have higher timestamps. So a loss is reported like a release (`residence::leaving`): after
//!   every message was handled or reported lost, and after every clock has passed every timestamp given here.
//! * **Bounds (C9, C10).** The wait for receivers ends after `LOST_MS_MAX`. Channels that still hold such a message are then broken, and
//!   lose all that may have been executed, including messages of other devices. A frame in flight may still arrive, but it is refused
//!   once the lease under which it was sent has ended. Until then the node reports no loss and no release, of any device; a lost node
//!   takes as long. Messages to shards on a lost device of this node are given up at once, because no worker would take them. (As with a
//!   lost node and with `OPEN_MS_MAX`, a receiver that is even further behind may handle an accepted message after the successor's.)
//!
//! The shards, channels and queues of the node's other devices are not affected.
//!
//! **Members.** Several GPUs may form one device. Each is then a member that can be lost alone, and coordinators see it as a device. Any
//! other device has one member. All of the above holds per member. The rest of the device keeps running, with routes that avoid the lost
//! member. Its peers may take its messages until they have closed their rings, so the wait for the clocks begins then (C2, C3, C6).
//!
//! A loss is final: a device that comes back is a new one, without state.

use ringfleet_abi::{DeviceIndex, LostReason};
use ringfleet_proto::now::Now;

use super::NodeProto;
use crate::ledger::DeviceAccount;
use crate::residence::{Resident, State};

impl NodeProto {
    /// A device with one member is gone with everything that was on it. All that it had published must have been handed over, and nothing
    /// of it may be afterwards.
    pub fn device_lost(&mut self, now: Now, device: DeviceIndex) -> DeviceAccount {
        self.now = now;
        assert!(self.config.devices[usize::from(device.0)].members == 1, "C2: members are lost one by one");
        self.vacate(device, self.residence.member_at(device, 0));
        self.effects.cancel_for(device);
        self.flow.reset_device(device);
        let account = self.residence.reset_device(device, false);
        self.resume_after_loss();
        self.member_closed(now, device, 0);
        account
    }

    /// A member of a device is gone with everything that was on it, and nothing more of it will be handed over. Gives the messages that its
    /// workers were done with (C7).
    pub fn member_lost(&mut self, now: Now, device: DeviceIndex, nth: u16) -> u64 {
        self.now = now;
        let member = self.residence.member_at(device, nth);
        self.vacate(device, member);
        let done = self.residence.reset_queues(member);
        self.resume_after_loss();
        done
    }

    /// The peers of a lost member take nothing more from it.
    pub fn member_closed(&mut self, now: Now, device: DeviceIndex, nth: u16) {
        self.now = now;
        self.residence.mark_closed(self.residence.member_at(device, nth), now);
        self.report_handovers();
    }

    /// A new device, of the same size, has taken the place of one that was lost.
    pub fn device_back(&mut self, now: Now, device: DeviceIndex) {
        self.now = now;
        self.flow.reset_device(device);
        self.residence.reset_device(device, true);
        self.residence.submit(device, self.lease.control(), &mut self.effects);
        self.residence.send_new_sets(&mut self.effects);
        self.residence.commit_routes(&mut self.effects);
        self.member_back(now, device, 0);
    }

    /// A new member has taken the place of one that was closed. Its device tells it what the others know.
    pub fn member_back(&mut self, now: Now, device: DeviceIndex, nth: u16) {
        self.now = now;
        let workers = self.residence.mark_back(self.residence.member_at(device, nth), now);
        self.flow.reset_workers(device, workers);
        self.report_handovers();
    }

    /// Whether any member of any device is here.
    #[must_use]
    pub fn has_workers(&self) -> bool {
        self.residence.has_workers()
    }

    /// Forgets the shards of a member that is gone, and the messages that were accepted for them.
    fn vacate(&mut self, device: DeviceIndex, member: usize) {
        let workers = self.residence.mark_lost(member);
        self.flow.reset_workers(device, workers);
        self.completion().give_up_pending(member, LostReason::ShardRestarted);
        self.backlog_handler().lose_returned_with(member);
        self.topics.note_loss();
        self.durable.lose_shadows_on(device);
        // A migration keeps the filters of its shard, which may yet resume on another device.
        let is_gone = |(_, resident): (u32, Resident)| resident.member == member && resident.state != State::Paused;
        self.inbound.forget_shards(|shard| self.residence.resident(shard).is_some_and(is_gone));
        let mut shards = Vec::new();
        for (slot, resident) in self.residence.residents_of(member) {
            if resident.state == State::Paused {
                self.migrations.device_lost(resident.shard, &mut self.effects);
            }
            self.residence.drop_lost(slot, resident, &mut self.effects);
            shards.push((resident.shard, resident.epoch));
        }
        self.residence.leave_with(member, &shards, self.now, &self.outbound);
    }

    /// Takes the steps that have waited for shards which were lost.
    fn resume_after_loss(&mut self) {
        self.residence.remove_sets(&mut self.effects);
        self.residence.commit_routes(&mut self.effects);
        self.report_handovers();
        self.residence.report_applied(&mut self.effects);
    }
}
