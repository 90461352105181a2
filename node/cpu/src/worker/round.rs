//! One round, and what an idle worker watches.

use std::sync::atomic::Ordering;

use ringfleet_abi::limits::{HLC_AHEAD_MS_MAX, OVERLOAD_AFTER_MS};
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::status::BATCH_BUCKETS;
use ringfleet_abi::{Hlc, SetId};
use ringfleet_device::profile::Phase;

use super::{Lull, NS_PER_MS, Round, Worker, phase};
use crate::parker::publish_fence;

/// The most that one round adds to the time for which a spill stood still: a worker that did not run for a second has
/// not been overloaded for a second, its peers may have stood still with it.
const STALL_STEP_NS_MAX: u64 = 10 * NS_PER_MS;

/// The most batches of one round, and the time after which it begins no further one, nor a wide actor's handler.
const BATCHES_MAX: u32 = 8;
pub(super) const BATCHES_NS_MAX: u64 = 2 * NS_PER_MS;

/// For so long, full batches of ingress share one wake-up of the driver, each of which costs the agent a turn and an acknowledgement.
const UNANNOUNCED_NS_MAX: u64 = NS_PER_MS / 2;

pub(super) const OVERLOAD_NS: u64 = OVERLOAD_AFTER_MS * NS_PER_MS;

/// Whose an input is.
#[derive(Clone, Copy)]
enum From {
    Actors,
    Clients,
}

impl Worker {
    /// Does one round, and wakes the driver if there is something for it.
    pub(crate) fn round(&mut self) -> Round {
        let page = &self.page.workers[self.core.index as usize];
        self.rounds += 1;
        page.rounds.store(self.rounds, Ordering::Relaxed);
        let ended = self.one_round();
        let done = self.core.out.counters.ingress_done;
        if done != self.announced.0 && !matches!(ended, Round::Worked) {
            (self.core.driver_news, self.announced) = (true, (done, self.last_round_ns));
        }
        // This is for rounds that end before they publish, and for the batches before a rest.
        if std::mem::take(&mut self.core.driver_news) {
            publish_fence();
            self.page.driver.wake();
        }
        ended
    }

    fn one_round(&mut self) -> Round {
        // Acquire: pairs with the release of a renewal; the controls submitted before it are seen below.
        self.lease_seen_ns = self.page.lease_ns.load(Ordering::Acquire);
        let now_ns = self.clock.monotonic_ns();
        let since_last_ns = now_ns.saturating_sub(self.last_round_ns);
        self.last_round_ns = now_ns;
        self.core.now_ns = now_ns;
        self.core.stopwatch.begin_round(now_ns);
        let controls = self.take_controls();
        let now_ns = self.core.now_ns;
        if self.ended || self.page.stop.load(Ordering::Acquire) {
            return self.end();
        }
        if is_over(self.lease_clock_ns(now_ns), self.lease_seen_ns) {
            self.fence();
            return if controls { Round::Worked } else { Round::Idle { until_ns: u64::MAX } };
        }
        self.unfence();
        if self.is_standing() {
            return if controls { Round::Worked } else { Round::Idle { until_ns: self.lease_seen_ns } };
        }
        if let Some(round) = self.halting_round(now_ns) {
            return round;
        }
        let wall = Hlc::from_wall_ms(self.clock.wall_ms()).0;
        self.core.now_hlc = self.core.now_hlc.max(wall);
        // The last stamp of that millisecond: what the agent lets in (`check_ahead`) is not refused here.
        self.core.hlc_max = wall.saturating_add(Hlc::from_wall_ms(HLC_AHEAD_MS_MAX + 1).0 - 1);

        let moved = self.core.out.drain();
        self.draw_budget();
        let skipped = self.follow_hand_back_orders();
        self.lull = self.lull.and_then(|lull| lull.continued(controls || skipped, now_ns));
        let fired = self.core.fire_timers(self.timer_quota());
        let searched = self.core.expire();
        self.note_stall(moved, since_last_ns);
        self.core.stopwatch.lap(Phase::Upkeep);
        let taken = self.take_batches(now_ns);
        self.note_markers();

        let did = controls || moved || skipped || fired || searched || taken > 0 || self.is_unpublished();
        if did && !self.publish(taken, now_ns) {
            return Round::Idle { until_ns: u64::MAX };
        }
        self.report_flow();
        if !did {
            return self.resting();
        }
        self.core.stopwatch.end_round();
        Round::Worked
    }

    /// Inputs of which there is room for all that they may send; of clients' only while that leaves half of the fixed spill to what
    /// actors send each other.
    fn quota(&self, from: From) -> u32 {
        let (out, base) = (&self.core.out, self.budget.spill_base);
        // One handling pushes at most its sends and one verdict.
        let each = u64::from(self.core.sets.max_sends()) + 1;
        let kept = match from {
            From::Actors => 0,
            From::Clients => (base / 2).min(base.saturating_sub(each)),
        };
        (out.spill_max.saturating_sub(kept + out.spill_used) / each).min(self.batch.into()) as u32
    }

    /// Timers that may fire now. They are new work like clients' messages, but cannot be refused, so after a while they get more room.
    fn timer_quota(&self) -> u64 {
        if self.budget.pause_timers || self.hand_back.returns_rings || self.core.timers.len() == 0 {
            return 0;
        }
        let (out, base) = (&self.core.out, self.budget.spill_base);
        let kept = if self.is_crowded_for_long() { base / 4 } else { base / 2 };
        let fired: usize = self.core.fired.values().map(|timers| timers.len()).sum();
        out.spill_max
            .saturating_sub(kept + out.spill_used)
            .min(base.saturating_sub(fired as u64))
            .min(self.batch.into())
    }

    /// Notes for how long there has been no room for clients, and for how long none for anybody while nothing left the spill.
    fn note_stall(&mut self, moved: bool, since_last_ns: u64) {
        let step_ns = since_last_ns.min(STALL_STEP_NS_MAX);
        let stands = !moved && self.quota(From::Actors) == 0;
        self.stalled_ns = if stands { self.stalled_ns.saturating_add(step_ns) } else { 0 };
        let crowded = self.quota(From::Clients) == 0;
        self.crowded_ns = if crowded { self.crowded_ns.saturating_add(step_ns) } else { 0 };
    }

    fn is_crowded_for_long(&self) -> bool {
        self.crowded_ns >= OVERLOAD_NS
    }

    /// Takes a batch, and further ones while that only makes the runs to other devices longer.
    fn take_batches(&mut self, begun_ns: u64) -> u32 {
        self.core.out.is_late = false;
        self.core.out.recorder.look(&self.page.workers[self.core.index as usize].spans);
        let mut taken = self.take_batch();
        for batches in 1..BATCHES_MAX {
            let is_full = taken >= batches * self.batch;
            if !is_full || !self.sends_only_to_other_devices() || self.clock.monotonic_ns() > begun_ns + BATCHES_NS_MAX
            {
                break;
            }
            taken += self.take_batch();
        }
        taken
    }

    /// Takes inputs and handles them: a batch at most, and only as many as have room. Says how many slots and copies of broadcasts that were.
    fn take_batch(&mut self) -> u32 {
        if self.core.out.recorder.is_behind() {
            return 0;
        }
        self.intake.fill();
        self.core.stopwatch.lap(Phase::Stage);
        let sources = self.inputs.len();
        let (refused, crowded) = (self.core.out.counters.refused, self.is_crowded_for_long());
        let (mut taken, mut next_first) = (0, None);
        for turn in 0..sources {
            let at = (self.first + turn) % sources;
            let is_ingress = at + 1 == sources;
            let quota = self.quota(From::Actors);
            let input = &mut self.inputs[at];
            let most = quota.min(self.batch.saturating_sub(taken));
            let count = if most == 0 || self.core.out.is_late { 0 } else { input.poll().min(most) };
            let count = match &self.lull {
                Some(lull) if !self.is_handing_back(is_ingress) => lull.admitted(&self.inputs[at], count),
                _ => count,
            };
            if count == 0 {
                continue;
            }
            let copies = if is_ingress && !crowded { self.quota(From::Clients).clamp(1, most) } else { most };
            (self.core.source, self.core.copies_left) = (at, copies);
            taken += if self.is_handing_back(is_ingress) {
                self.hand_back(at, count)
            } else if !is_ingress {
                self.core.run_ring(&mut self.inputs[at], count)
            } else if crowded {
                self.core.run_ingress_of_actors(&mut self.inputs[at], count)
            } else {
                let count = self.admitted(count);
                self.core.run_ingress(&mut self.inputs[at], count)
            };
            taken += copies - self.core.copies_left;
            next_first = self.core.out.is_late.then_some(at + 1);
        }
        self.core.out.flush_combined(&self.core.sets);
        self.core.stopwatch.lap(Phase::Handle);
        self.first = next_first.unwrap_or(self.first + 1) % sources;
        let overload = crowded && self.core.out.counters.refused > refused;
        self.core.out.counters.overload_rounds += u64::from(overload);
        taken
    }

    /// How many of the first `count` envelopes of the ingress come before the first message of a client that has no room.
    fn admitted(&self, count: u32) -> u32 {
        let mut clients = self.quota(From::Clients);
        if clients >= count {
            return count;
        }
        let ingress = &self.inputs[self.inputs.len() - 1];
        let has_room = |at: &u32| {
            let is_client = ingress.peek_ref(*at).from_client();
            let room = !is_client || clients > 0;
            clients -= u32::from(is_client && room);
            room
        };
        (0..count).take_while(has_room).count() as u32
    }

    /// Whether all that waits for the round's end leaves this device for other actors.
    fn sends_only_to_other_devices(&self) -> bool {
        let Some((egress, others)) = self.core.out.lanes.split_last() else { return false };
        self.page.sorts_egress.load(Ordering::Relaxed)
            && !egress.is_spilling()
            && egress.unpublished().next().is_some_and(|first| first.to_set != SetId::CLIENT.0)
            && !others.iter().any(|lane| lane.is_unpublished())
    }

    /// Whether it is paused, or halted for a shadow.
    fn is_standing(&self) -> bool {
        self.paused || self.halt.as_ref().is_some_and(|halt| halt.is_answered)
    }

    pub(super) fn is_unpublished(&self) -> bool {
        self.counters_changed || self.core.out.lanes.iter().any(|lane| lane.is_unpublished())
    }

    /// Shows what the round did, unless the lease has ended meanwhile.
    pub(super) fn publish(&mut self, taken: u32, started_ns: u64) -> bool {
        self.counters_changed = true;
        let counters = &mut self.core.out.counters;
        let now_ns = self.clock.monotonic_ns();
        self.published_ns = now_ns;
        if taken > 0 {
            counters.batches += 1;
            counters.batch_sizes[(taken.ilog2() as usize).min(BATCH_BUCKETS - 1)] += 1;
            counters.busy_ns += now_ns.saturating_sub(started_ns);
            self.lull = Lull::after_batch(self.core.credited.0, started_ns, now_ns).or(self.lull);
        }
        let lease_ns = self.page.lease_ns.load(Ordering::Acquire);
        if is_over(self.lease_clock_ns(now_ns), lease_ns) {
            // A worker that is fenced sleeps until the word is another one than it saw last: one that ended the lease in the middle of a
            // round was seen here. Else a lease that comes back with the deadline that it had at the round's begin would be no news.
            self.lease_seen_ns = lease_ns;
            self.fence();
            return false;
        }
        let workers = self.page.workers.len();
        self.core.driver_news |= self.core.out.recorder.hand_over(&self.page.workers[self.core.index as usize].spans);
        self.packer.pack(
            &self.core.out.lanes[workers],
            &self.core.sets,
            self.page.sorts_egress.load(Ordering::Relaxed),
        );
        let mut woken = [0u64; WORDS];
        let mut any = false;
        for (at, lane) in self.core.out.lanes.iter_mut().enumerate() {
            if !lane.publish() {
                continue;
            }
            if at == workers {
                self.core.driver_news = true;
            } else if at != self.core.index as usize {
                woken[at / 64] |= 1 << (at % 64);
                any = true;
            }
        }
        self.publish_flushed();
        let core = &mut self.core;
        let oldest_verdict = core.out.lanes[core.out.egress as usize].oldest_verdict();
        // A verdict that is still spilled holds the acknowledgement back: it would be read too late (C4).
        let done = oldest_verdict.map_or(core.ingress_taken, |at| at.min(core.ingress_taken));
        let may_wait = taken >= self.batch
            && done < self.announced.0 + self.unannounced_max
            && now_ns < self.announced.1 + UNANNOUNCED_NS_MAX
            // The wake-up would wait for the next round, which a wide actor or a control can make long.
            && !core.sets.has_wide
            && self.control.poll() == 0;
        core.driver_news |= done != self.announced.0 && !may_wait;
        if core.driver_news {
            self.announced = (done, now_ns);
        }
        core.out.counters.ingress_done = done;
        core.out.counters.timers_now = u64::from(core.timers.len());
        self.page.workers[core.index as usize].counters.publish(&core.out.counters);
        self.counters_changed = false;
        let driver_news = std::mem::take(&mut core.driver_news);
        if any || driver_news {
            publish_fence();
            for (word, mut bits) in woken.into_iter().enumerate() {
                while bits != 0 {
                    self.page.workers[word * 64 + bits.trailing_zeros() as usize].parker.wake();
                    bits &= bits - 1;
                }
            }
            if driver_news {
                self.page.driver.wake();
            }
        }
        true
    }

    /// Markers prove what has been consumed.
    fn note_markers(&mut self) {
        for (worker, version) in self.core.markers.drain(..) {
            if let Some(received) = self.routes.received.get_mut(worker as usize) {
                *received = version.max(*received);
            }
        }
    }

    fn publish_flushed(&mut self) {
        let routes = &mut self.routes;
        let mut oldest = routes.received.iter().copied().min().unwrap_or(0).min(routes.adopted);
        if is_on(Mutant::FlushedEarly) {
            oldest = routes.adopted;
        }
        if oldest <= routes.flushed {
            return;
        }
        let egress = &self.core.out.lanes[self.core.out.egress as usize];
        if !egress.spill.is_past_barrier() {
            return;
        }
        routes.flushed = oldest;
        self.core.driver_news = true;
        // Release: pairs with the acquire of the host, which then finds in the egress ring all that was sent there
        // before.
        self.page.workers[self.core.index as usize].flushed.store(oldest, Ordering::Release);
    }

    /// How long the last round that published has taken.
    pub(crate) fn round_ns(&self) -> u64 {
        self.published_ns.saturating_sub(self.last_round_ns)
    }

    /// Whether its next round has nothing but its ingress, and runs only the handlers of lane actors, which have little fuel.
    pub(crate) fn has_only_short_work(&mut self) -> bool {
        let ingress = self.inputs.len() - 1;
        !self.core.sets.has_wide
            && self.control.poll() == 0
            && self.inputs[..ingress].iter_mut().all(|input| input.poll() == 0)
    }

    /// What it waits for if it has nothing to do.
    pub(crate) fn resting(&self) -> Round {
        let out = &self.core.out;
        let is_spilling = out.lanes.iter().any(|lane| lane.is_spilling());
        if is_spilling || self.quota(From::Clients) == 0 || out.recorder.is_behind() || self.lull.is_some() {
            return Round::Blocked;
        }
        let timer_ns = self
            .core
            .timers
            .next_ms()
            .filter(|_| self.timer_quota() > 0)
            .map_or(u64::MAX, |ms| ms.saturating_mul(NS_PER_MS));
        let due_ns = timer_ns.min(self.report_due_ns().unwrap_or(u64::MAX)).min(self.core.expiry.due_ns);
        Round::Idle { until_ns: due_ns.min(if has_fence() { self.lease_seen_ns } else { u64::MAX }) }
    }

    /// Whether something has arrived that the last round did not see.
    pub(crate) fn has_news(&mut self) -> bool {
        let page = &self.page;
        if page.stop.load(Ordering::Acquire)
            || page.lease_ns.load(Ordering::Acquire) != self.lease_seen_ns
            || self.control.poll() > 0
            || (self.running && !self.is_standing() && self.has_new_grant())
        {
            return true;
        }
        if !self.running || self.is_standing() || self.lull.is_some() || self.quota(From::Actors) == 0 {
            return false;
        }
        self.intake.fill();
        let ingress = self.inputs.len() - 1;
        self.inputs[..ingress].iter_mut().any(|input| input.poll() > 0)
            || (self.inputs[ingress].poll() > 0 && self.admitted(1) > 0)
    }

    /// What the end of the lease is compared with.
    fn lease_clock_ns(&self, now_ns: u64) -> u64 {
        if is_on(Mutant::LeaseByWallClock) { self.clock.wall_ms() * NS_PER_MS } else { now_ns }
    }

    fn fence(&mut self) {
        if self.running {
            self.running = false;
            self.set_phase(phase::FENCED);
        }
    }

    fn unfence(&mut self) {
        if !self.running {
            self.running = true;
            (self.stalled_ns, self.crowded_ns) = (0, 0);
            self.set_phase(phase::RUNNING);
        }
    }

    fn end(&mut self) -> Round {
        if !self.ended || self.page.workers[self.core.index as usize].phase.load(Ordering::Relaxed) != phase::ENDED {
            self.ended = true;
            self.set_phase(phase::ENDED);
        }
        Round::Ended
    }

    fn set_phase(&mut self, phase: u32) {
        self.core.driver_news = true;
        // Release: pairs with the acquire of the host's poll.
        self.page.workers[self.core.index as usize].phase.store(phase, Ordering::Release);
    }
}

fn has_fence() -> bool {
    !is_on(Mutant::NoFence) && !is_on(Mutant::NoFenceInDevice)
}

fn is_over(now_ns: u64, lease_ns: u64) -> bool {
    now_ns >= lease_ns && (has_fence() || lease_ns == 0)
}

/// Words of a bit per worker.
const WORDS: usize = (ringfleet_abi::limits::WORKERS_MAX as usize).div_ceil(64);
