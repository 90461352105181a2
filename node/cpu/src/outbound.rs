//! A lane: a ring to somewhere, and the order-keeping spill in front of it (C3, C9).
//!
//! A worker has one lane per worker, itself included, and one to the host. A push never waits and never fails: what
//! does not fit the ring is spilled. **Order**: once something is spilled, everything later for this ring goes through the
//! spill, which keeps each sender's order. A marker enters the ring after everything that was pushed before it.
//! A full lane holds up no other. A long message enters the ring only when all its slots fit.
//!
//! Bounds: the worker takes an input only while everything that its handling may push has room in the spill budget it
//! shares over its lanes. Markers stand outside the budget, there is at most one per lane: a newer marker replaces an
//! older one that is still spilled, because it says more (everything before the newer lies before it too).

use std::collections::VecDeque;

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{Envelope, Producer};

use crate::memory::HeapRing;
use crate::overflow::{Overflow, Pages};

/// What a push or a drain did, to be counted by the worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Drained {
    /// Envelopes that went from the spill to the ring, markers not counted.
    pub(crate) envelopes: u32,
    /// Those of them that are messages.
    pub(crate) messages: u32,
    /// Whether anything moved, markers included.
    pub(crate) moved: bool,
}

/// Where a push went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pushed {
    Ring,
    Spill,
}

/// One lane.
#[derive(Debug)]
pub(crate) struct Lane {
    ring: Producer<HeapRing>,
    pub(crate) spill: Overflow,
    /// A marker that waits for the spill's barrier.
    marker: Option<Envelope>,
    /// For each spilled verdict, the lowest position of it and those behind it (egress only).
    verdicts: VecDeque<u64>,
}

impl Lane {
    pub(crate) fn new(ring: Producer<HeapRing>) -> Self {
        Self { ring, spill: Overflow::default(), marker: None, verdicts: VecDeque::new() }
    }

    /// Appends an envelope.
    #[inline]
    pub(crate) fn push(&mut self, envelope: &Envelope, pages: &mut Pages) -> Pushed {
        if (self.spill.is_empty() || is_on(Mutant::SpillOvertaken)) && push_slot(&mut self.ring, envelope) {
            return Pushed::Ring;
        }
        self.push_spill(envelope, pages);
        Pushed::Spill
    }

    /// Appends all slots of a message.
    pub(crate) fn push_message(&mut self, slots: &[Envelope], pages: &mut Pages) -> Pushed {
        if self.spill.is_empty() && self.ring.free() as usize >= slots.len() {
            let is_written = slots.iter().all(|slot| self.ring.push(slot));
            assert!(is_written, "C9: a ring's free slots stay free");
            return Pushed::Ring;
        }
        self.spill.push_message(slots, pages);
        Pushed::Spill
    }

    #[inline(never)]
    fn push_spill(&mut self, envelope: &Envelope, pages: &mut Pages) {
        if envelope.is_control()
            && let Some((_, body)) = envelope.as_verdict()
        {
            // A message that was put off for merging gets its verdict after later ones.
            self.verdicts.iter_mut().rev().take_while(|it| **it > body.position).for_each(|it| *it = body.position);
            self.verdicts.push_back(body.position);
        }
        self.spill.push(envelope, pages);
    }

    /// Appends a marker, in place of an older one that has not left the spill.
    pub(crate) fn push_marker(&mut self, marker: &Envelope) {
        self.spill.set_barrier();
        self.marker = Some(*marker);
        self.pass_marker();
    }

    fn pass_marker(&mut self) -> bool {
        self.marker.take_if(|marker| self.spill.is_past_barrier() && self.ring.push(marker)).is_some()
    }

    /// Whether a push would go into the ring.
    pub(crate) fn has_room(&mut self) -> bool {
        self.spill.is_empty() && (self.ring.credit() > 0 || self.ring.free() > 0)
    }

    /// Whether anything is spilled.
    #[inline]
    pub(crate) fn is_spilling(&self) -> bool {
        !self.spill.is_empty() || self.marker.is_some()
    }

    /// Moves what fits from the spill to the ring, oldest first.
    pub(crate) fn drain(&mut self, pages: &mut Pages) -> Drained {
        // The marker goes first, or a spill that never empties would always take its slot.
        let mut drained = Drained { moved: self.pass_marker(), ..Drained::default() };
        self.spill.drain(pages, |envelope| {
            let fits = push_slot(&mut self.ring, envelope);
            drained.envelopes += u32::from(fits);
            drained.messages += u32::from(fits && !envelope.is_control());
            fits
        });
        self.verdicts.drain(..(drained.envelopes - drained.messages) as usize);
        drained.moved |= self.pass_marker() || drained.envelopes > 0;
        drained
    }

    /// The ingress position of the oldest verdict that is still spilled.
    pub(crate) fn oldest_verdict(&self) -> Option<u64> {
        self.verdicts.front().copied()
    }

    /// Publishes what was written to the ring; says whether there was anything.
    #[inline]
    pub(crate) fn publish(&mut self) -> bool {
        self.ring.publish()
    }

    /// Whether something lies written and unpublished.
    pub(crate) fn is_unpublished(&self) -> bool {
        self.ring.unpublished() > 0
    }

    /// The slots that are written and not yet published.
    #[inline]
    pub(crate) fn unpublished(&self) -> impl ExactSizeIterator<Item = &Envelope> + Clone {
        (0..self.ring.unpublished()).map(|at| self.ring.peek_unpublished(at))
    }

    /// The slot that will be written after `ahead` more.
    #[inline]
    pub(crate) fn slot_address(&self, ahead: u32) -> *const Envelope {
        self.ring.slot_address(ahead)
    }
}

/// Writes a slot if the rest of its message fits too.
#[inline(always)]
fn push_slot(ring: &mut Producer<HeapRing>, slot: &Envelope) -> bool {
    let following = slot.slots_after() as u32;
    (ring.credit() > following || ring.free() > following) && ring.push(slot)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use ringfleet_abi::WorkerIndex;

    use super::*;

    fn message(key: u64) -> Envelope {
        Envelope { to_key: key, kind: 1, ..Envelope::default() }
    }

    proptest! {
        #![proptest_config(ringfleet_seed::cases!())]

        #[test]
        fn a_lane_delivers_what_was_pushed_in_order(steps in prop::collection::vec((0..20u32, 0..12u32), 1..100)) {
            let (producer, mut consumer) = HeapRing::ends(8).expect("memory");
            let mut lane = Lane::new(producer);
            let (mut sent, mut got, mut spilled) = (0u64, 0u64, 0u64);
            for (pushes, takes) in steps {
                spilled -= u64::from(lane.drain(&mut Pages::default()).messages);
                for _ in 0..pushes {
                    if lane.push(&message(sent), &mut Pages::default()) == Pushed::Spill {
                        spilled += 1;
                    }
                    sent += 1;
                }
                lane.publish();
                prop_assert_eq!(lane.spill.lengths().map(|(_, len)| len).sum::<u64>(), spilled);
                for _ in 0..takes {
                    if let Some(envelope) = consumer.pop() {
                        prop_assert_eq!(envelope.to_key, got);
                        got += 1;
                    }
                }
            }
            while got < sent {
                lane.drain(&mut Pages::default());
                lane.publish();
                prop_assert_eq!(consumer.pop().map(|envelope| envelope.to_key), Some(got));
                got += 1;
            }
        }
    }

    fn drain_all(lane: &mut Lane, consumer: &mut ringfleet_abi::Consumer<HeapRing>) -> Vec<u64> {
        let mut order = Vec::new();
        for _ in 0..4 {
            lane.publish();
            while let Some(envelope) = consumer.pop() {
                order.push(envelope.as_route_marker().map_or(envelope.to_key, |(_, version)| 100 + version));
            }
            lane.drain(&mut Pages::default());
        }
        order
    }

    #[test]
    fn a_newer_marker_replaces_a_spilled_one_and_stays_behind_what_was_spilled() {
        let (producer, mut consumer) = HeapRing::ends(8).expect("memory");
        let mut lane = Lane::new(producer);
        for key in 0..9 {
            lane.push(&message(key), &mut Pages::default());
        }
        lane.push_marker(&Envelope::route_marker(WorkerIndex(0), 1));
        lane.push(&message(9), &mut Pages::default());
        lane.push_marker(&Envelope::route_marker(WorkerIndex(0), 2));
        assert_eq!(drain_all(&mut lane, &mut consumer), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 102]);
    }

    #[test]
    fn a_marker_does_not_overtake_the_spill_when_the_ring_has_room_again() {
        let (producer, mut consumer) = HeapRing::ends(8).expect("memory");
        let mut lane = Lane::new(producer);
        for key in 0..10 {
            lane.push(&message(key), &mut Pages::default());
        }
        lane.publish();
        assert_eq!(consumer.pop().map(|envelope| envelope.to_key), Some(0));
        lane.push_marker(&Envelope::route_marker(WorkerIndex(0), 1));
        assert_eq!(drain_all(&mut lane, &mut consumer), [1, 2, 3, 4, 5, 6, 7, 8, 9, 101]);
    }
}
