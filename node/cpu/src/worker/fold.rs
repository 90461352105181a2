//! Combiners at the receiver: merging the messages that a hot actor gets from one input within one batch (C3, C6, C7).
//!
//! Such a message is put off until another message to its actor comes, or the input's turn ends. The parts stay in their ring meanwhile.
//! If the handler does not simply succeed on the merged message, they are handled one by one, so faults and verdicts are those of the parts.
#![allow(unsafe_code)]

use ringfleet_abi::limits::STATE_BYTES_MAX;
use ringfleet_abi::{Combiner, Consumer, Envelope, Flags, Hlc};
use ringfleet_actor::Ctx;
use ringfleet_actor::loaded::ActorType;

use super::Core;
use super::answer::Origin;
use super::execute::{NOTHING, state_of};
use crate::memory::HeapRing;
use crate::sets::Handler;

const MARK_BITS: u32 = 8;
/// An actor is hot after so many messages in one turn of an input.
const HOT_AFTER: u32 = 4;
/// A merged message costs two handler runs.
const PARTS_MIN: usize = 3;

/// The combiners of the kinds that a type handles. None if it broadcasts: one such handler may use up the room that is kept for the rest.
/// None for a wide type either, whose state is too large to try a merged message on a copy.
pub(crate) fn combiners_of(ty: &ActorType) -> Box<[(u16, Combiner)]> {
    let combiners = ty.handled_combiners();
    if combiners.is_empty() || ty.descriptor().width != ringfleet_actor::Width::Lane || ty.may_broadcast() {
        Box::default()
    } else {
        combiners.into()
    }
}

/// The actor that a place of the table has last seen.
#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    key: u64,
    turn: u32,
    messages: u32,
    set: u16,
    /// Its place in [`Folds::open`], if messages are put off.
    fold: Option<u16>,
}

#[derive(Debug, Default)]
struct Fold {
    merged: Envelope,
    /// Their places in the input.
    parts: Vec<u32>,
    mark: usize,
}

/// The messages that are put off.
#[derive(Debug, Default)]
pub(super) struct Folds {
    /// Direct-mapped by actor; empty until a set has combiners.
    marks: Vec<Mark>,
    /// The first `open_count` are in use. The others keep their memory.
    open: Vec<Fold>,
    open_count: usize,
    turn: u32,
    /// The ingress position of the input's first slot; `None` for a ring.
    position: Option<u64>,
    /// A copy of a state, aligned as handlers need it.
    state: Vec<u128>,
}

impl Folds {
    /// Begins an input's turn.
    #[inline]
    pub(super) fn begin(&mut self, position: Option<u64>) {
        (self.turn, self.position) = (self.turn.wrapping_add(1), position);
    }

    #[inline]
    pub(super) fn any(&self) -> bool {
        self.open_count != 0
    }

    fn open(&mut self, mark: usize, merged: &Envelope, at: u32) {
        if self.open_count == self.open.len() {
            self.open.push(Fold::default());
        }
        let fold = &mut self.open[self.open_count];
        (fold.merged, fold.mark) = (*merged, mark);
        fold.parts.push(at);
        self.marks[mark].fold = Some(self.open_count as u16);
        self.open_count += 1;
    }
}

impl Core {
    /// Puts off the one-slot message at `at` if it may merge. Otherwise handles what is put off for its actor, and returns false.
    /// `is_admitted`: nothing refuses it.
    #[inline(never)]
    pub(super) fn put_off(&mut self, input: &Consumer<HeapRing>, at: u32, is_admitted: bool) -> bool {
        let envelope = input.peek_ref(at);
        let Some(entry) = self.sets.get(envelope.to_set).filter(|entry| !entry.combiners.is_empty()) else {
            return false;
        };
        // A replayed message or a record may be refused for lack of room, which must come before all later ones.
        let may_merge = is_admitted && envelope.flags() == Flags::NONE && !entry.is_recovering;
        let combiner = entry.combiners.iter().find(|(kind, _)| may_merge && *kind == envelope.kind).map(|it| it.1);
        let folds = &mut self.folds;
        folds.marks.resize(1 << MARK_BITS, Mark::default());
        let place = ((envelope.to_key ^ u64::from(envelope.to_set) << 32).wrapping_mul(0x9E37_79B9_7F4A_7C15)
            >> (64 - MARK_BITS)) as usize;
        let mark = &mut folds.marks[place];
        if (mark.key, mark.set, mark.turn) != (envelope.to_key, envelope.to_set, folds.turn) {
            if mark.fold.is_none() {
                *mark = Mark { key: envelope.to_key, set: envelope.to_set, turn: folds.turn, messages: 1, fold: None };
            }
            return false;
        }
        mark.messages += 1;
        let is_hot = mark.messages > HOT_AFTER;
        let mut has_merged = false;
        if let Some(open) = mark.fold.map(usize::from) {
            let fold = &mut folds.open[open];
            has_merged = combiner.is_some_and(|combiner| combiner.merge(&mut fold.merged, envelope));
            if has_merged {
                fold.parts.push(at);
            } else {
                self.close_fold(input, open);
            }
        }
        if !has_merged {
            if !is_hot || combiner.is_none() {
                return false;
            }
            self.folds.open(place, envelope, at);
        }
        match self.folds.position {
            Some(_) => self.ingress_taken += 1,
            None => self.out.counters.ring_in += 1,
        }
        true
    }

    /// Handles all that is put off.
    #[inline(never)]
    pub(super) fn close_folds(&mut self, input: &Consumer<HeapRing>) {
        while let Some(last) = self.folds.open_count.checked_sub(1) {
            self.close_fold(input, last);
        }
    }

    fn close_fold(&mut self, input: &Consumer<HeapRing>, at: usize) {
        let folds = &mut self.folds;
        folds.open_count -= 1;
        let (last, position) = (folds.open_count, folds.position);
        folds.open.swap(at, last);
        folds.marks[folds.open[at].mark].fold = Some(at as u16);
        folds.marks[folds.open[last].mark].fold = None;
        let (merged, mut parts) = (folds.open[last].merged, std::mem::take(&mut folds.open[last].parts));
        let merges = parts.len() >= PARTS_MIN && self.succeeds(&merged);
        if merges {
            let others = parts.len() as u64 - 1;
            self.out.counters.merged += others;
            self.out.counters.ingress_in += position.map_or(0, |_| others);
            parts.truncate(1);
        }
        for part in parts.drain(..) {
            let origin = position.map_or(Origin::Ring, |first| Origin::Ingress(first + u64::from(part)));
            self.deliver(if merges { &merged } else { input.peek_ref(part) }, &[], NOTHING, origin);
        }
        self.folds.open[last].parts = parts;
    }

    /// Runs the handler on a copy of the state. False if it fails or stops, or sets a timer, for which there may be no room.
    fn succeeds(&mut self, envelope: &Envelope) -> bool {
        let Ok((Some(slot), ty)) = self.whereabouts(envelope) else { return false };
        // SAFETY: the slot of a live actor of this worker, whose handler does not run.
        let (header, state, keep) = unsafe { (slot.header.as_ref(), state_of(slot, ty), slot.keep.as_ref()) };
        self.folds.state.resize(STATE_BYTES_MAX / size_of::<u128>(), 0);
        let copy = &mut bytemuck::cast_slice_mut(&mut self.folds.state)[..state.len()];
        copy.copy_from_slice(state);
        let (hlc, mut draws) = (header.hlc().max(envelope.hlc).max(self.now_hlc) + 1, keep.draws);
        let mut ctx = Ctx::new(envelope.to(), envelope, Hlc(hlc), &mut self.sends, &mut draws);
        let Some(entry) = self.sets.get(envelope.to_set) else { return false };
        ctx.set_tables(&entry.tables);
        Handler(ty, entry.code.as_deref()).call(copy, envelope, &mut ctx).is_ok()
            && !ctx.stopped()
            && self.timers_sent() == 0
    }
}
