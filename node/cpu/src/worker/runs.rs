//! Packed runs at a worker's two ends: it expands those of its ingress, and sorts its egress into bundles (C3).
//!
//! Descriptors travel in channels beside the rings. Each is sent before the ring is published, so the other side finds it there, and
//! the rings bound the channels.

use std::sync::mpsc::{Receiver, Sender};

use ringfleet_abi::{Consumer, Envelope, Flags, Producer, SetId, ShardId};
use ringfleet_runs::{Bundle, Destination, Divider, MIXED_SHARDS_MIN, Run, Sorter, begins_long, is_simple};

use crate::memory::HeapRing;
use crate::outbound::Lane;
use crate::sets::SetTable;

/// The kind of the control envelope that stands for a run in the ingress ring.
const KIND_RUN: u16 = u16::MAX;
/// Shorter runs cost the agent more than their messages would one by one.
const MEAN_RUN_MIN: usize = 6;
/// Fewer messages are not worth a buffer of their own.
const BUNDLE_MIN: usize = 16;
/// They stay in the first-level cache while their columns are filled in.
const EXPANDED_AT_ONCE: usize = 128;

/// What the port puts into the ingress ring in place of a run.
pub(crate) fn run_marker() -> Envelope {
    let mut marker = Envelope { kind: KIND_RUN, ..Envelope::default() };
    marker.set_flags(Flags::CONTROL);
    marker
}

/// Moves the ingress into a ring that only the worker uses, with the slots of each message of a run.
#[derive(Debug)]
pub(crate) struct Intake {
    slots: Consumer<HeapRing>,
    runs: Receiver<Run>,
    /// What is left of the run that is being expanded.
    run: Option<Run>,
    expanded: Producer<HeapRing>,
    scratch: Box<[Envelope]>,
}

impl Intake {
    pub(crate) fn new(slots: Consumer<HeapRing>, runs: Receiver<Run>, expanded: Producer<HeapRing>) -> Self {
        Self { slots, runs, run: None, expanded, scratch: vec![Envelope::default(); EXPANDED_AT_ONCE].into() }
    }

    /// Fills the worker's ring.
    pub(super) fn fill(&mut self) {
        let (ready, mut taken) = (self.slots.poll(), 0);
        let mut room = if ready == 0 && self.run.is_none() { 0 } else { self.expanded.free() as usize };
        while room > 0 {
            if let Some(run) = &mut self.run {
                let count = run.len().min(room).min(EXPANDED_AT_ONCE);
                run.expand(&mut self.scratch[..count]);
                self.scratch[..count].iter().for_each(|envelope| _ = self.expanded.push(envelope));
                run.skip(count);
                room -= count;
                self.run.take_if(|run| run.is_empty());
                continue;
            }
            if taken == ready {
                break;
            }
            let slot = self.slots.peek_ref(taken);
            taken += 1;
            if slot.is_control() && slot.kind == KIND_RUN {
                self.run = self.runs.try_recv().ok();
            }
            if self.run.is_none() {
                room -= usize::from(self.expanded.push(slot));
            }
        }
        self.slots.release(taken);
        self.expanded.publish();
    }
}

/// Offers the host a bundle in place of the slots that the worker publishes.
#[derive(Debug)]
pub(crate) struct Packer {
    /// Each with the position of its first slot in the egress ring.
    bundles: Sender<(u64, Bundle)>,
    published: u64,
    sorter: Sorter,
    divider: Divider,
}

impl Packer {
    pub(crate) fn new(bundles: Sender<(u64, Bundle)>) -> Self {
        Self { bundles, published: 0, sorter: Sorter::default(), divider: Divider::default() }
    }

    /// Called before each publication of the egress lane.
    pub(super) fn pack(&mut self, egress: &Lane, sets: &SetTable, is_wanted: bool) {
        let (position, slots) = (self.published, egress.unpublished());
        let count = slots.len();
        self.published += count as u64;
        if !is_wanted || count < BUNDLE_MIN {
            return;
        }
        let shard_of = |envelope: &Envelope| {
            let map = &sets.get(envelope.to_set)?.map;
            let index = map.shard_of(envelope.to_key)?;
            Some((ShardId::new(SetId(envelope.to_set), index), map.first_key(index)))
        };
        let is_mixed = |set| sets.get(set).is_some_and(|entry| entry.map.shards() >= MIXED_SHARDS_MIN);
        let destination = |envelope: &Envelope| match is_mixed(envelope.to_set) {
            true => {
                (is_simple(envelope) || begins_long(envelope)).then_some((Destination::Set(SetId(envelope.to_set)), 0))
            }
            false => Destination::of(envelope, || shard_of(envelope)),
        };
        let is_first_mixed = slots.clone().next().is_some_and(|first| is_mixed(first.to_set));
        let mixed = if is_first_mixed { Sorter::mix(slots.clone()) } else { None };
        if let Some(mut bundle) = mixed.or_else(|| self.sorter.sort(slots, MEAN_RUN_MIN, destination)) {
            self.divider.divide_bundle(&mut bundle);
            // A port that is gone reads nothing.
            let _ = self.bundles.send((position, bundle));
        }
    }
}
