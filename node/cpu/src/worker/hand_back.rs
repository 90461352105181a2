//! Giving unread messages back to the host, so that a move or a checkpoint need not wait until they are handled (C3, C7, C8).
//! See [`ringfleet_abi::Control::SkipIngress`] and [`ringfleet_abi::Control::ReturnRings`].
//!
//! A broadcast that has begun is at the head of its input, and is finished first.

use std::sync::atomic::Ordering;

use ringfleet_abi::answer::STAMP_RETURNED;
use ringfleet_abi::{Consumer, Envelope, WorkerIndex};

use super::compound::{Framing, frame};
use super::execute::is_fired;
use super::{Core, NS_PER_MS, Worker, slots_of};
use crate::memory::HeapRing;
use crate::sync::{AtomicBool, AtomicU64};
use crate::timers::Timer;

/// The host's last orders. They are shared and not queued, so they are never refused. Relaxed: they publish nothing, and a worker that
/// has taken a later control sees them by that ring's acquire.
#[derive(Debug, Default)]
pub(crate) struct HandBackOrders {
    skip_until: AtomicU64,
    returns_rings: AtomicBool,
}

impl HandBackOrders {
    pub(crate) fn skip_until(&self, position: u64) {
        self.skip_until.store(position, Ordering::Relaxed);
    }

    pub(crate) fn return_rings(&self, is_on: bool) {
        self.returns_rings.store(is_on, Ordering::Relaxed);
    }
}

/// The orders as of this round.
#[derive(Debug, Default)]
pub(super) struct HandBack {
    skip_until: u64,
    pub(super) returns_rings: bool,
}

impl Worker {
    /// Reads the orders, after the round's controls. Returns whether it has skipped anything.
    pub(super) fn follow_hand_back_orders(&mut self) -> bool {
        let orders = &self.page.workers[usize::from(self.core.index)].hand_back;
        let returns_rings = orders.returns_rings.load(Ordering::Relaxed);
        if returns_rings && !self.hand_back.returns_rings {
            self.core.unfire_timers();
            self.counters_changed = true;
        }
        self.hand_back = HandBack { skip_until: orders.skip_until.load(Ordering::Relaxed), returns_rings };
        self.is_handing_back(true) && self.skip_ingress()
    }

    /// Whether nothing new of the ingress, or else of the rings, may be handled.
    #[inline]
    pub(super) fn is_handing_back(&self, is_ingress: bool) -> bool {
        if is_ingress { self.core.ingress_taken < self.hand_back.skip_until } else { self.hand_back.returns_rings }
    }

    /// Stands in for handling the first `count` slots of an input. Says how many it took.
    #[cold]
    pub(super) fn hand_back(&mut self, at: usize, count: u32) -> u32 {
        let is_ingress = at + 1 == self.inputs.len();
        let (core, input) = (&mut self.core, &mut self.inputs[at]);
        match (core.expansions.contains_key(&at), is_ingress) {
            (true, true) => core.run_ingress(input, 1),
            (true, false) => core.run_ring(input, 1),
            // The next round skips it.
            (false, true) => {
                self.counters_changed = true;
                0
            }
            (false, false) => core.return_ring(input, count),
        }
    }

    #[cold]
    fn skip_ingress(&mut self) -> bool {
        let (at, from) = (self.inputs.len() - 1, self.core.ingress_taken);
        if self.core.expansions.contains_key(&at) {
            return false;
        }
        loop {
            self.intake.fill();
            let count = u64::from(self.inputs[at].poll()).min(self.hand_back.skip_until - self.core.ingress_taken);
            if count == 0 {
                break;
            }
            self.inputs[at].release(count as u32);
            self.core.ingress_taken += count;
        }
        let has_skipped = self.core.ingress_taken > from;
        if has_skipped {
            self.core.out.push_verdict(&Envelope::skipped(WorkerIndex(self.core.index), from));
        }
        has_skipped
    }
}

impl Core {
    /// Sends the messages that begin in the first `count` slots of a ring to the egress. Says how many slots it took.
    fn return_ring(&mut self, input: &mut Consumer<HeapRing>, count: u32) -> u32 {
        let mut taken = 0;
        while taken < count && !self.out.is_overdrawn() {
            let first = input.peek(taken);
            if first.is_control() || is_fired(&first) {
                // No timer is left to handle: see `unfire_timers`.
                self.take_special(&first);
                taken += 1;
                continue;
            }
            let Some(framing) = frame(input, taken) else { break };
            let slots = if framing == Framing::Whole { slots_of(&first) as u32 } else { 1 };
            for at in taken..taken + slots {
                let slot = input.peek(at);
                self.out.push(self.out.egress, &Envelope { hlc: slot.hlc | STAMP_RETURNED, ..slot });
            }
            self.out.counters.ring_in += u64::from(slots);
            // The markers behind it flush the routes only when the host can read it.
            self.out.lanes[usize::from(self.out.egress)].spill.set_barrier();
            taken += slots;
        }
        input.release(taken);
        taken
    }

    /// Puts the timers that wait in the own lane back into the wheel, ahead of those that are due. C7: they count as restored, and
    /// their slots as captured.
    #[cold]
    fn unfire_timers(&mut self) {
        let fired: Vec<Timer> = self.fired.values_mut().flatten().filter_map(Option::take).collect();
        if fired.is_empty() {
            return;
        }
        self.out.counters.timers_restored += fired.len() as u64;
        let due: Vec<Timer> = std::iter::from_fn(|| self.timers.pop_due(self.now_ns / NS_PER_MS)).collect();
        fired.into_iter().chain(due).for_each(|timer| self.timers.set(timer));
    }
}
