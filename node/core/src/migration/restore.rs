//! Brings this node's copy of a captured shard to where the view wants it (C2, C3, C8).

use std::collections::BTreeSet;

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{Control, DeadReason, DeviceIndex, Epoch, SetId};
use ringfleet_control::migration::{Location, MigrationEvent, MigrationPhase};
use ringfleet_proto::now::NS_PER_MS;

use super::{Context, Migration, Step};
use crate::action::RestoreTimers;
use crate::residence::{Resident, State, shard_of};

#[derive(Clone, Copy, Debug)]
enum Goal {
    /// The migration is undecided: the copy occupies its room there, and executes nothing.
    Reserve(Location, Epoch),
    /// The shard is this node's, and runs there.
    Run(Location, Epoch),
    /// The shard is not this node's, and its copy here is dropped.
    Discard,
}

impl Migration {
    /// `None` while a failed migration waits for the decision.
    fn goal(&self, cx: &Context<'_>) -> Option<Goal> {
        let view = self.view;
        let at_target = match view.phase {
            MigrationPhase::Committed => true,
            MigrationPhase::Aborted => false,
            _ => self.is_target,
        };
        let (location, epoch) =
            if at_target { (view.target, Epoch(view.epoch + 1)) } else { (view.source, Epoch(view.epoch)) };
        if !view.phase.is_decided() {
            if is_on(Mutant::MigrationResumesEarly) && self.times.sent.is_some() {
                return Some(Goal::Run(location, epoch));
            }
            return (!self.failed).then_some(Goal::Reserve(location, epoch));
        }
        let placed = cx.residence.placed(self.shard()).unwrap_or_default();
        // A shard that is to be released runs first, if it can, so that the ordinary release delivers what it sent.
        let is_ours = (placed.incarnation, placed.epoch) == (cx.residence.incarnation(), epoch)
            && !cx.residence.is_on_lost(&placed)
            && (placed.resident || self.retry_ns.is_none());
        Some(if is_ours { Goal::Run(location, epoch) } else { Goal::Discard })
    }

    pub(super) fn pursue_goal(&mut self, cx: &mut Context<'_>) -> Option<Step> {
        let goal = self.goal(cx)?;
        let resident = cx.residence.resident(self.shard()).map(|(_, resident)| resident);
        let (Goal::Reserve(location, epoch) | Goal::Run(location, epoch)) = goal else {
            if self.step != Step::Absent {
                return Some(self.evict(resident?, cx));
            }
            if resident.is_none() {
                cx.inbound.forget_shard(self.shard());
            }
            return Some(Step::Finished);
        };
        match resident {
            None => self.assign_copy(location, epoch, cx),
            // An earlier residence of the shard is still being released.
            Some(_) if self.step == Step::Absent => None,
            Some(resident) if resident.epoch != epoch => Some(self.evict(resident, cx)),
            Some(resident) if matches!(goal, Goal::Run(..)) => self.run(resident, cx),
            Some(resident) => self.reserve(resident, cx),
        }
    }

    fn assign_copy(&mut self, location: Location, epoch: Epoch, cx: &mut Context<'_>) -> Option<Step> {
        let (shard, member) = (self.shard(), usize::from(location.device));
        let place = cx.residence.worker_of(member, location.worker);
        let Some((device, worker)) = place.filter(|_| cx.residence.takes_shards(member)) else {
            cx.effects.extend(self.fail("the target's device is not running".to_owned(), false));
            return None;
        };
        if !self.is_due(cx.now, self.retry_ns.unwrap_or(0)) {
            return None;
        }
        cx.residence.reserve_device_epoch(shard, Epoch(self.view.epoch));
        cx.residence.add_resident(shard, epoch, member, (device, worker), State::Paused, cx.effects);
        Some(Step::Assigning)
    }

    fn evict(&self, resident: Resident, cx: &mut Context<'_>) -> Step {
        if self.step == Step::Loaded && self.timers() > 0 {
            return self.unload(resident, cx);
        }
        let release = Control::Release { shard: resident.shard, epoch: resident.device_epoch };
        cx.residence.submit(resident.device, release, cx.effects);
        Step::Releasing
    }

    fn unload(&self, resident: Resident, cx: &mut Context<'_>) -> Step {
        self.submit_capture(resident, None, cx);
        Step::Unloading
    }

    fn reserve(&mut self, resident: Resident, cx: &mut Context<'_>) -> Option<Step> {
        if self.image.is_none() && self.pieces.is_empty() {
            return if cx.residence.has_current_routes(resident.device) { self.report_prepared() } else { None };
        }
        // The source takes its timer slots back in case of an abort.
        let wants_room = self.step == Step::Empty && (self.is_target || self.timers() > 0 && self.retry_ns.is_none());
        if wants_room && self.restore_piece(resident, cx) {
            return Some(Step::LoadingPiece);
        }
        let image = self.image.as_ref()?;
        if wants_room {
            self.restore(resident, RestoreTimers::Parked, cx);
            return Some(Step::Loading);
        }
        if self.is_target && self.times.loaded.is_none() {
            self.times.loaded = Some(cx.now.mono_ns);
            let event = MigrationEvent::Loaded { bytes: self.image_bytes(), actors: image.actors.into() };
            self.events.push(event);
        }
        None
    }

    /// Always returns `None`: the next step waits for the coordinator or the source.
    pub(super) fn report_prepared(&mut self) -> Option<Step> {
        if !std::mem::replace(&mut self.prepared, true) {
            self.events.push(MigrationEvent::Prepared);
        }
        None
    }

    fn run(&mut self, resident: Resident, cx: &mut Context<'_>) -> Option<Step> {
        self.requeue(cx);
        if !cx.residence.has_current_routes(resident.device) || self.could_overtake(resident.device, cx) {
            return None;
        }
        if self.step == Step::Loaded {
            return if self.timers() == 0 { self.open(cx) } else { Some(self.unload(resident, cx)) };
        }
        // A capture rounds delays up by at most 1 ms. Subtracting that much keeps old timers ahead of new ones with the same delay.
        let since_ns = self.times.captured.or(self.times.loaded.and(self.times.arriving))?;
        let rounded_ns = if self.timers() > 0 { since_ns + NS_PER_MS } else { 0 };
        if !self.is_due(cx.now, rounded_ns.max(self.retry_ns.unwrap_or(0))) {
            return None;
        }
        if self.restore_piece(resident, cx) {
            return Some(Step::LoadingPiece);
        }
        let elapsed_ms = u32::try_from(cx.now.mono_ns.saturating_sub(since_ns) / NS_PER_MS).unwrap_or(u32::MAX);
        self.restore(resident, RestoreTimers::Running { elapsed_ms }, cx);
        Some(Step::Starting)
    }

    /// Gives the device the next piece before the last, if there is one.
    fn restore_piece(&self, resident: Resident, cx: &mut Context<'_>) -> bool {
        let Some(piece) = self.pieces.get(self.pieces_loaded).cloned() else { return false };
        cx.residence.restore_image(resident.shard, piece, RestoreTimers::Parked, cx.effects);
        true
    }

    fn restore(&self, resident: Resident, timers: RestoreTimers, cx: &mut Context<'_>) {
        if let Some(image) = self.image.clone() {
            cx.residence.restore_image(resident.shard, image, timers, cx.effects);
        }
    }

    /// Puts the recalled messages into our channels, ahead of anything that the shard sends from now on.
    fn requeue(&mut self, cx: &mut Context<'_>) {
        cx.outbound.set_now(cx.now);
        if is_on(Mutant::MigrationReordersMessages) {
            self.messages.make_contiguous().reverse();
        }
        let mut receivers = BTreeSet::new();
        for envelope in std::mem::take(&mut self.messages) {
            let set = cx.residence.set(SetId(envelope.to_set));
            match set.and_then(|set| shard_of(SetId(envelope.to_set), set.keys, set.shards, envelope.to_key)) {
                Some(shard) if cx.outbound.requeue(shard, &envelope).is_ok() => _ = receivers.insert(shard),
                _ => cx.dead_letters.record(&[envelope], DeadReason::NoSuchSet, cx.ledger),
            }
        }
        self.marks.extend(receivers.into_iter().filter_map(|shard| cx.outbound.last_of(shard)));
    }

    /// Whether a requeued message waits for a shard that this device may reach through its rings. Paused shards are reached through
    /// the agent, in order, so two arriving shards never wait for each other. So are detoured ones, until that message is handled.
    fn could_overtake(&mut self, device: DeviceIndex, cx: &Context<'_>) -> bool {
        self.marks.retain_mut(|mark| {
            if cx.outbound.is_renumbered(mark) {
                *mark = cx.outbound.last_of(mark.shard()).unwrap_or(*mark);
            }
            let is_direct = |(slot, receiver): (u32, Resident)| {
                receiver.device == device
                    && !matches!(receiver.state, State::Paused | State::Assigning)
                    && !cx.residence.is_detoured(device, slot)
            };
            cx.outbound.is_waiting(mark) && cx.residence.resident(mark.shard()).is_some_and(is_direct)
        });
        !self.marks.is_empty()
    }
}
