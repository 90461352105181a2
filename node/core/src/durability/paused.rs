//! Shards that a cut or a recovery has taken out of service, and their images (C5, C7).

use ringfleet_abi::limits::HLC_AHEAD_MS_MAX;
use ringfleet_abi::{Control, DeviceIndex, Epoch, KeySpace, LostReason, ShardId, Status, TransferError};
use ringfleet_proto::durable::ShardImage;
use ringfleet_proto::now::{NS_PER_MS, Now};

use super::recovery::NO_ROOM_REMEDY;
use super::{Context, Durable, Group};
use crate::action::{Action, RestoreTimers};
use crate::limits::MIGRATION_RETRY_MS;
use crate::residence::{Residence, Resident, State, explain};

/// A copy stops all shards of a GPU worker. Beside shards that run, it must end long before their backlog counts as overload (C9).
const COPY_BYTES_MAX: u64 = 16 << 20;
/// The bytes that a device keeps for an actor beside its state.
const RECORD_OVERHEAD_BYTES: u64 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Assigning,
    /// The device has the shard's actors, if there are any.
    Filled,
    Capturing,
    /// The shard's actors are in the image.
    Emptied,
    Restoring,
    /// The device copies the shard's actors, and keeps them.
    Copying,
    /// The shard's actors are in the image and on the device.
    Copied,
    /// The shard's actors are in the image, and the device frees its memory for a change of its type.
    Releasing,
    Released,
    Reassigning,
}

/// A resident shard that takes no messages from rings or channels.
#[derive(Debug)]
pub(super) struct Paused {
    epoch: Epoch,
    pub step: Step,
    pub image: Option<ShardImage>,
    /// When this node captured the image.
    captured_ns: Option<u64>,
    /// The Unix time by which the image had been captured, if it comes from the store.
    pub stored_ms: Option<u64>,
    /// The earliest time for the next restore.
    restore_ns: u64,
    /// Why the device refused the last capture or restore.
    pub refusal: Option<TransferError>,
}

impl Paused {
    fn new(epoch: Epoch, step: Step) -> Self {
        Self { epoch, step, image: None, captured_ns: None, stored_ms: None, restore_ns: 0, refusal: None }
    }

    /// The least time that has passed since its image was captured, so that no timer fires early.
    fn elapsed_ms(&self, now: Now) -> u32 {
        let elapsed_ms = match self.captured_ns {
            Some(since_ns) => now.mono_ns.saturating_sub(since_ns) / NS_PER_MS,
            // Another clock has told that time (C6). Any stored image is older than the 1 ms by which its delays were rounded up.
            None => {
                self.stored_ms.map_or(0, |ms| now.wall_ms.saturating_sub(ms).saturating_sub(HLC_AHEAD_MS_MAX)).max(1)
            }
        };
        elapsed_ms.try_into().unwrap_or(u32::MAX)
    }

    pub(super) fn timers(&self) -> u64 {
        self.image.as_ref().map_or(0, |image| image.timers.into())
    }
}

impl Durable {
    /// Routes a running shard through the agent. A flush of its device must follow.
    pub(super) fn pause_shard(&mut self, shard: ShardId, cx: &mut Context<'_>) {
        let Some((slot, resident)) = cx.residence.resident(shard) else { return };
        cx.residence.pause(slot, resident, cx.effects);
        self.paused.insert(shard, Paused::new(resident.epoch, Step::Filled));
    }

    /// Assigns a shard that no message can reach yet.
    pub(super) fn assign_paused(&mut self, shard: ShardId, cx: &mut Context<'_>) {
        let Some(placed) = cx.residence.placed(shard).filter(|placed| !cx.residence.is_on_lost(placed)) else {
            return;
        };
        match cx.residence.worker_of(placed.member, placed.worker) {
            Some(place) => {
                cx.residence.add_resident(shard, placed.epoch, placed.member, place, State::Paused, cx.effects);
                self.paused.insert(shard, Paused::new(placed.epoch, Step::Assigning));
            }
            None => {
                let device = DeviceIndex(placed.member as u16);
                cx.effects.push(Action::AssignFailed { device, shard, epoch: placed.epoch });
            }
        }
    }

    pub fn set_timerless_types(&mut self, state_bytes: Vec<Option<usize>>) {
        self.timerless_types = state_bytes;
    }

    /// Whether a drained shard can stay on its device during a cut, so that it needs no restore. Only timers could still run its actors.
    fn can_copy(&self, resident: &Resident, cx: &Context<'_>) -> bool {
        let Some(set) = cx.residence.set(resident.shard.set) else { return false };
        let timerless = set.type_index.and_then(|ty| *self.timerless_types.get(usize::from(ty))?);
        let Some(state_bytes) = timerless.filter(|_| !resident.was_given_timers) else { return false };
        let actors = match set.keys {
            // Without a limit the size is a guess: the shard may have doubled since its last image.
            KeySpace::Hashed => match (cx.residence.actors_per_shard(), self.last_actors.get(&resident.shard)) {
                (u32::MAX, Some(&last)) => 2 * u64::from(last),
                (limit, _) => limit.into(),
            },
            KeySpace::Dense { .. } => set.keys.keys_per_shard(set.shards),
        };
        let are_all_paused = self.paused.len() == cx.residence.resident_count();
        are_all_paused || actors.saturating_mul(state_bytes as u64 + RECORD_OVERHEAD_BYTES) <= COPY_BYTES_MAX
    }

    /// Takes the image of a drained shard.
    pub(super) fn capture_paused(&mut self, shard: ShardId, cx: &mut Context<'_>) {
        let can_copy = cx.residence.resident(shard).is_some_and(|(_, resident)| self.can_copy(&resident, cx));
        self.take_image(shard, can_copy, cx);
    }

    pub(super) fn take_image(&mut self, shard: ShardId, can_copy: bool, cx: &mut Context<'_>) {
        let Some((_, resident)) = cx.residence.resident(shard) else { return };
        let Some(paused) = self.paused.get_mut(&shard) else { return };
        let epoch = resident.device_epoch;
        let (step, control) = if can_copy {
            (Step::Copying, Control::Snapshot { shard, epoch })
        } else {
            (Step::Capturing, Control::Capture { shard, epoch })
        };
        paused.step = step;
        cx.residence.submit(resident.device, control, cx.effects);
    }

    /// Restores the group's images, and retries those that a device refuses. Returns whether none is left.
    pub(super) fn restore_paused(&mut self, group: &mut Group, cx: &mut Context<'_>) -> bool {
        let (is_done, problem) = self.restore_shards(&group.shards, cx);
        self.jobs.extend(group.set_problem(problem));
        is_done
    }

    /// Restores these shards' images. Returns whether none is left, and why a device refuses if one does.
    pub(super) fn restore_shards(&mut self, shards: &[ShardId], cx: &mut Context<'_>) -> (bool, Option<String>) {
        let (mut is_done, mut refused) = (true, None);
        for &shard in shards {
            let is_on_device = |paused: &Paused| matches!(paused.step, Step::Filled | Step::Copied);
            let Some(paused) = self.paused.get(&shard).filter(|paused| !is_on_device(paused)) else {
                continue;
            };
            is_done = false;
            refused = refused.or(paused.refusal.map(|why| (shard, why)));
            let (restore_ns, elapsed_ms) = (paused.restore_ns, paused.elapsed_ms(cx.now));
            let Some(image) = paused.image.clone().filter(|_| paused.step == Step::Emptied) else { continue };
            if cx.residence.resident(shard).is_none() || !self.has_passed(cx.now, restore_ns) {
                continue;
            }
            cx.residence.restore_image(shard, image, RestoreTimers::Running { elapsed_ms }, cx.effects);
            self.paused.entry(shard).and_modify(|paused| paused.step = Step::Restoring);
        }
        let problem = refused.map(|(shard, why)| {
            let problem = format!("a device cannot restore shard {shard}: {}", explain(why));
            match why {
                // The clock was set back under a running shard. A recovery sets the timestamps back too.
                TransferError::StampAhead => format!("{problem}; if that clock is right, restart the node"),
                TransferError::NoRoom => format!("{problem}; {NO_ROOM_REMEDY}"),
                _ => problem,
            }
        });
        (is_done, problem)
    }

    /// Puts a paused shard back into service.
    pub(super) fn unpause(&mut self, shard: ShardId, cx: &mut Context<'_>) {
        if let (Some(_), Some((slot, resident))) = (self.paused.remove(&shard), cx.residence.resident(shard)) {
            cx.residence.unpause(slot, resident);
        }
    }

    /// The paused shards whose residence has ended, or whose device is lost.
    pub fn unwanted(&self, residence: &Residence) -> Vec<ShardId> {
        let is_unwanted = |&(&shard, paused): &(&ShardId, &Paused)| {
            let placed = residence.placed(shard).filter(|placed| placed.resident && placed.epoch == paused.epoch);
            let is_idle = matches!(paused.step, Step::Filled | Step::Emptied | Step::Copied);
            residence.resident(shard).is_none() || (placed.is_none() && is_idle)
        };
        self.paused.iter().filter(is_unwanted).map(|(&shard, _)| shard).collect()
    }

    /// Gives up an unwanted shard. The caller must reconcile it, which begins its ordinary release.
    pub fn give_up(&mut self, shard: ShardId, cx: &mut Context<'_>) {
        cx.ledger.lost[LostReason::ShardRestarted as usize] += self.paused[&shard].timers();
        if cx.residence.resident(shard).is_none() {
            cx.inbound.forget_shard(shard);
        }
        self.unpause(shard, cx);
    }

    /// Takes the image of a shard that a cut has captured. Gives any other back.
    pub fn handle_captured(
        &mut self,
        device: DeviceIndex,
        shard: ShardId,
        image: ShardImage,
        cx: &mut Context<'_>,
    ) -> Option<ShardImage> {
        let Some(paused) = self.paused.get_mut(&shard) else { return Some(image) };
        self.last_actors.insert(shard, image.actors);
        match paused.step {
            Step::Capturing => {}
            Step::Copying => {
                (paused.step, paused.image) = (Step::Copied, Some(image));
                return None;
            }
            _ => return Some(image),
        }
        cx.ledger.timers_captured += u64::from(image.timers);
        cx.residence.account_mut(device).timers_captured += u64::from(image.timers);
        // A capture rounds delays up by at most 1 ms. Waiting that long keeps old timers ahead of new ones with the same delay.
        paused.restore_ns = if image.timers > 0 { cx.now.mono_ns + NS_PER_MS } else { 0 };
        (paused.step, paused.image, paused.captured_ns) = (Step::Emptied, Some(image), Some(cx.now.mono_ns));
        None
    }

    /// Handles a device's answer about a paused shard or a shadow. Returns false for any other status.
    pub fn handle_status(&mut self, device: DeviceIndex, status: Status, cx: &mut Context<'_>) -> bool {
        if let Status::Shadow { ticket, step, is_done } = status {
            self.shadow_answered(device, ticket, step, is_done);
            return true;
        }
        let (Status::Assigned { shard, epoch, .. }
        | Status::AssignFailed { shard, epoch }
        | Status::Restored { shard, epoch }
        | Status::Released { shard, epoch }
        | Status::TransferFailed { shard, epoch, .. }) = status
        else {
            return false;
        };
        let resident = cx.residence.resident(shard).filter(|(_, it)| (it.device, it.device_epoch) == (device, epoch));
        let (Some((slot, resident)), Some(paused)) = (resident, self.paused.get_mut(&shard)) else {
            return false;
        };
        match (paused.step, status) {
            (Step::Assigning, Status::Assigned { .. }) => paused.step = Step::Filled,
            (Step::Releasing, Status::Released { .. }) => paused.step = Step::Released,
            (Step::Reassigning, Status::Assigned { .. }) => paused.step = Step::Emptied,
            (Step::Assigning | Step::Reassigning, Status::AssignFailed { .. }) => {
                let device = DeviceIndex(resident.member as u16);
                cx.effects.push(Action::AssignFailed { device, shard, epoch: resident.epoch });
                cx.residence.drop_resident(slot, resident);
            }
            (Step::Capturing | Step::Copying, Status::TransferFailed { why, .. }) => {
                (paused.step, paused.refusal) = (Step::Filled, Some(why));
            }
            (Step::Restoring, Status::Restored { .. }) => {
                cx.ledger.timers_restored += paused.timers();
                cx.residence.account_mut(device).timers_restored += paused.timers();
                *paused = Paused::new(paused.epoch, Step::Filled);
            }
            (Step::Restoring, Status::TransferFailed { why, .. }) => {
                (paused.step, paused.refusal) = (Step::Emptied, Some(why));
                paused.restore_ns = cx.now.mono_ns + MIGRATION_RETRY_MS * NS_PER_MS;
            }
            _ => return false,
        }
        true
    }
}
