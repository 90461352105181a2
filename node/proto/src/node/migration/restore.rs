//! Brings this node's copy of a captured shard to where the view wants it (C2, C3, C8).

use std::collections::BTreeSet;

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{Control, DeadReason, DeviceIndex, Epoch, SetId, ShardId};

use super::{Migration, RestoreTimers, Step};
use crate::action::Action;
use crate::control::migration::{Location, MigrationEvent, MigrationPhase};
use crate::node::deliver::shard_of;
use crate::node::residence::{Resident, State};
use crate::node::{NodeProto, ShardImage};
use crate::now::NS_PER_MS;

#[derive(Clone, Copy, Debug)]
enum Goal {
    /// Undecided: occupy the room there, and execute nothing.
    Reserve(Location, Epoch),
    /// The shard is ours.
    Run(Location, Epoch),
    /// It is not.
    Discard,
}

impl NodeProto {
    /// `None` while a failed migration waits for the decision.
    fn goal(&self, migration: &Migration) -> Option<Goal> {
        let view = migration.view;
        let at_target = match view.phase {
            MigrationPhase::Committed => true,
            MigrationPhase::Aborted => false,
            _ => migration.is_target,
        };
        let (location, epoch) =
            if at_target { (view.target, Epoch(view.epoch + 1)) } else { (view.source, Epoch(view.epoch)) };
        if !view.phase.is_decided() {
            if is_on(Mutant::MigrationResumesEarly) && migration.times.sent.is_some() {
                return Some(Goal::Run(location, epoch));
            }
            return (!migration.failed).then_some(Goal::Reserve(location, epoch));
        }
        let placed = self.placement.of(migration.shard()).copied().unwrap_or_default();
        // A shard that is to be released runs first, if it can, so that the ordinary release delivers what it sent.
        let is_ours = (placed.incarnation, placed.epoch) == (self.config.incarnation.0, epoch)
            && !placed.is_on_lost(&self.members)
            && (placed.resident || migration.retry_ns.is_none());
        Some(if is_ours { Goal::Run(location, epoch) } else { Goal::Discard })
    }

    pub(super) fn pursue_goal(&mut self, migration: &mut Migration) -> Option<Step> {
        let goal = self.goal(migration)?;
        let resident = self.resident(migration.shard()).map(|(_, resident)| resident);
        let (Goal::Reserve(location, epoch) | Goal::Run(location, epoch)) = goal else {
            if migration.step != Step::Absent {
                return Some(self.evict(migration, resident?));
            }
            if resident.is_none() {
                self.inbound.forget_shard(migration.shard());
            }
            return Some(Step::Finished);
        };
        match resident {
            None => self.assign_copy(migration, location, epoch),
            // An earlier residence of the shard is still being released.
            Some(_) if migration.step == Step::Absent => None,
            Some(resident) if resident.epoch != epoch => Some(self.evict(migration, resident)),
            Some(resident) if matches!(goal, Goal::Run(..)) => self.run(migration, resident),
            Some(resident) => self.reserve(migration, resident),
        }
    }

    fn assign_copy(&mut self, migration: &mut Migration, location: Location, epoch: Epoch) -> Option<Step> {
        let (shard, member) = (migration.shard(), usize::from(location.device));
        let usable = self.members.get(member).filter(|member| member.takes_shards());
        let Some((device, worker)) = usable.and_then(|member| member.worker(location.worker)) else {
            self.actions.extend(migration.fail("the target's device is not running".to_owned(), false));
            return None;
        };
        if !migration.is_due(self.now, migration.retry_ns.unwrap_or(0)) {
            return None;
        }
        self.device_epochs.entry(shard).or_insert(Epoch(migration.view.epoch));
        self.add_resident(shard, epoch, member, (device, worker), State::Paused);
        Some(Step::Assigning)
    }

    fn evict(&mut self, migration: &Migration, resident: Resident) -> Step {
        if migration.step == Step::Loaded && migration.timers() > 0 {
            return self.unload(migration, resident);
        }
        self.submit(resident.device, Control::Release { shard: resident.shard, epoch: resident.device_epoch });
        Step::Releasing
    }

    fn unload(&mut self, migration: &Migration, resident: Resident) -> Step {
        self.submit_capture(migration, resident);
        Step::Unloading
    }

    fn reserve(&mut self, migration: &mut Migration, resident: Resident) -> Option<Step> {
        let Some(image) = &migration.image else {
            return if self.has_current_routes(resident.device) { self.report_prepared(migration) } else { None };
        };
        // The source takes its timer slots back in case of an abort.
        let wants_room = migration.is_target || image.timers > 0 && migration.retry_ns.is_none();
        if migration.step == Step::Empty && wants_room {
            self.restore(migration, resident, RestoreTimers::Parked);
            return Some(Step::Loading);
        }
        if migration.is_target && migration.times.loaded.is_none() {
            migration.times.loaded = Some(self.now.mono_ns);
            let event = MigrationEvent::Loaded { bytes: image.bytes.len() as u64, actors: image.actors.into() };
            self.actions.push_back(migration.report(event));
        }
        None
    }

    /// Always returns `None`: the next step waits for the coordinator or the source.
    pub(super) fn report_prepared(&mut self, migration: &mut Migration) -> Option<Step> {
        if !std::mem::replace(&mut migration.prepared, true) {
            self.actions.push_back(migration.report(MigrationEvent::Prepared));
        }
        None
    }

    fn run(&mut self, migration: &mut Migration, resident: Resident) -> Option<Step> {
        self.requeue(migration);
        if !self.has_current_routes(resident.device) || self.could_overtake(migration, resident.device) {
            return None;
        }
        if migration.step == Step::Loaded {
            return if migration.timers() == 0 { self.open(migration) } else { Some(self.unload(migration, resident)) };
        }
        // A capture rounds delays up by at most 1 ms. Subtracting that much keeps old timers ahead of new ones with the same delay.
        let since_ns = migration.times.captured.or(migration.times.loaded)?;
        let rounded_ns = if migration.timers() > 0 { since_ns + NS_PER_MS } else { 0 };
        if !migration.is_due(self.now, rounded_ns.max(migration.retry_ns.unwrap_or(0))) {
            return None;
        }
        let elapsed_ms = u32::try_from(self.now.mono_ns.saturating_sub(since_ns) / NS_PER_MS).unwrap_or(u32::MAX);
        self.restore(migration, resident, RestoreTimers::Running { elapsed_ms });
        Some(Step::Starting)
    }

    fn restore(&mut self, migration: &Migration, resident: Resident, timers: RestoreTimers) {
        if let Some(image) = migration.image.clone() {
            self.restore_image(resident.shard, image, timers);
        }
    }

    /// Has the device of a resident shard restore an image.
    pub(in crate::node) fn restore_image(&mut self, shard: ShardId, image: ShardImage, timers: RestoreTimers) {
        let Some((slot, resident)) = self.resident(shard) else { return };
        let was_given_timers = resident.was_given_timers || image.timers > 0;
        self.residents[slot as usize] = Some(Resident { was_given_timers, ..resident });
        let Resident { device, device_epoch: epoch, .. } = resident;
        self.actions.push_back(Action::Restore { device, shard, epoch, image, timers });
    }

    /// Puts the recalled messages into our channels, ahead of anything that the shard sends from now on.
    fn requeue(&mut self, migration: &mut Migration) {
        self.outbound.set_now(self.now);
        if is_on(Mutant::MigrationReordersMessages) {
            migration.messages.make_contiguous().reverse();
        }
        let mut receivers = BTreeSet::new();
        for envelope in std::mem::take(&mut migration.messages) {
            let set = self.sets.get(usize::from(envelope.to_set)).copied().flatten();
            match set.and_then(|set| shard_of(SetId(envelope.to_set), set.keys, set.shards, envelope.to_key)) {
                Some(shard) if self.outbound.requeue(shard, &envelope).is_ok() => _ = receivers.insert(shard),
                _ => self.dead(&envelope, DeadReason::NoSuchSet),
            }
        }
        migration.marks.extend(receivers.into_iter().filter_map(|shard| self.outbound.last_of(shard)));
    }

    /// Whether a requeued message waits for a shard that this device may reach through its rings. Paused shards are reached through
    /// the agent, in order, so two arriving shards never wait for each other.
    fn could_overtake(&self, migration: &mut Migration, device: DeviceIndex) -> bool {
        migration.marks.retain_mut(|mark| {
            if self.outbound.is_renumbered(mark) {
                *mark = self.outbound.last_of(mark.shard()).unwrap_or(*mark);
            }
            let is_direct = |(_, receiver): (u32, Resident)| {
                receiver.device == device && !matches!(receiver.state, State::Paused | State::Assigning)
            };
            self.outbound.is_waiting(mark) && self.resident(mark.shard()).is_some_and(is_direct)
        });
        !migration.marks.is_empty()
    }

    /// Whether the device's workers have routes to all sets, and none to a paused shard.
    pub(in crate::node) fn has_current_routes(&self, device: DeviceIndex) -> bool {
        let port = &self.devices[usize::from(device.0)];
        port.new_sets.is_empty() && port.flushed >= port.barrier
    }
}
