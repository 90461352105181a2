//! From an envelope to its handling, and what comes of it.
#![allow(unsafe_code)]

use std::ops::Range;
use std::slice;
use std::sync::atomic::Ordering;

use crate::sets::Handler;
use ringfleet_abi::envelope::FLAGS_SHIFT;
use ringfleet_abi::limits::{BROADCAST_SLOTS_MAX, SET_SHARDS_MAX};
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{
    Combiner, Consumer, DeadReason, Draws, Envelope, Failure, Flags, Hlc, RestartMode, SetId, Verdict,
};
use ringfleet_actor::{Ctx, Fault, Target, TypeDescriptor, Width};

use super::answer::Origin;
use super::compound::is_compound;
use super::long::begins_stretch;
use super::round::BATCHES_NS_MAX;
use super::{Core, NS_PER_MS, Outbox, slots_of};
use crate::arena::{Header, SlotRef};
use crate::memory::HeapRing;
use crate::outbound::Pushed;
use crate::sets::{LANE_HOLD, SetTable};
use crate::timers::Timer;

/// How many messages ahead an actor is fetched from memory. A handling takes 30 to 60 ns and memory 100 to 200, so
/// eight are enough; sixteen and thirty-two were no faster. Staging one for each handled was a third faster than
/// staging sixteen at once: a burst of fetches fills the processor's miss buffers and then stands still.
pub(super) const AHEAD: u32 = 8;

/// From so many shards on, their own fields do not stay in the cache, and finding an actor is a chain of three misses.
pub(super) const COLD_SHARDS_MIN: usize = 512;
/// Those chains are followed for so many messages in one short loop, in which the processor overlaps them.
pub(super) const WARMED_AT_ONCE: u32 = 32;
/// The most of a state that is fetched ahead of a long message.
const FETCHED_BYTES_MAX: usize = 1024;
const LINE_BYTES: usize = 64;

/// In the own lane this flag marks a fired timer; it is the next of `fired`.
const FIRED: Flags = Flags::SPARE;

/// Whether this slot of a lane is a fired timer. Broadcasts have the flag too.
pub(super) fn is_fired(envelope: &Envelope) -> bool {
    envelope.flags().has(FIRED) && !envelope.is_broadcast()
}

/// Flags of what is no plain message.
const SPECIAL_BITS: u16 = (Flags::MARKER.bits() | Flags::CONTROL.bits()) << FLAGS_SHIFT;

/// What staging found out. A hint: the handling looks again at who lies in the slot.
#[derive(Clone, Copy)]
pub(super) struct Staged {
    slot: Option<SlotRef>,
    ty: Option<&'static TypeDescriptor>,
    is_gate_open: bool,
    /// Its type handles messages that merge.
    folds: bool,
}

pub(super) const NOTHING: Staged = Staged { slot: None, ty: None, is_gate_open: false, folds: false };

impl Staged {
    /// Fetches the further lines of the state too.
    #[inline(always)]
    pub(super) fn with_whole_state(self) -> Self {
        if let (Some(slot), Some(ty)) = (self.slot, self.ty) {
            for at in (LINE_BYTES..ty.state_bytes.min(FETCHED_BYTES_MAX)).step_by(LINE_BYTES) {
                prefetch(slot.state.as_ptr().wrapping_add(at));
            }
        }
        self
    }
}

/// Hints the processor to fetch a line that will be written.
#[inline(always)]
fn prefetch<T>(at: *const T) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a prefetch reads nothing; any address is allowed.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(at.cast());
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = at;
}

impl Core {
    /// Handles the messages that begin in the first `count` slots of a ring between workers; says how many slots it took.
    pub(super) fn run_ring(&mut self, input: &mut Consumer<HeapRing>, count: u32) -> u32 {
        self.run(input, count, false, Self::take_from_ring)
    }

    /// The same for the ingress.
    pub(super) fn run_ingress(&mut self, input: &mut Consumer<HeapRing>, count: u32) -> u32 {
        self.run(input, count, true, Self::take_from_ingress)
    }

    /// Takes messages of an input in order, with their actors fetched [`AHEAD`] slots ahead, and the table entries that lead to them
    /// twice as far. Ends early at a message that has to wait, or when the spill is overdrawn.
    #[inline(always)]
    fn run(
        &mut self,
        input: &mut Consumer<HeapRing>,
        count: u32,
        is_ingress: bool,
        take: impl Fn(&mut Self, &Envelope, Staged),
    ) -> u32 {
        let mut taken = 0;
        self.has_closed_gate = false;
        self.folds.begin(is_ingress.then_some(self.ingress_taken));
        loop {
            taken = self.run_staged(input, taken, count, is_ingress, &take);
            if self.folds.any() {
                self.close_folds(input);
            }
            let staged_end = taken;
            if taken < count {
                taken = self.take_bulk(input, taken, count, is_ingress);
            }
            if taken < count {
                taken = self.take_long(input, taken, count, is_ingress);
            }
            if taken == staged_end || taken >= count || self.out.is_overdrawn() {
                break;
            }
        }
        self.sampler.note(input, taken, self.now_ns);
        input.release(taken);
        self.credit_handled(self.credited.0);
        taken
    }

    /// The part of [`Core::run`] from slot `first` up to a bulk message or a stretch of long ones. Returns where it has ended.
    #[inline(always)]
    fn run_staged(
        &mut self,
        input: &mut Consumer<HeapRing>,
        first: u32,
        count: u32,
        is_ingress: bool,
        take: &impl Fn(&mut Self, &Envelope, Staged),
    ) -> u32 {
        let mut taken = first;
        let mut staged = [NOTHING; AHEAD as usize];
        let mut warm_at = if self.sets.shards_most >= COLD_SHARDS_MIN { first } else { u32::MAX };
        for at in first..count.min(first + 2 * AHEAD) {
            self.stage_table(input.peek_ref(at));
        }
        for at in first..count.min(first + AHEAD) {
            staged[(at % AHEAD) as usize] = self.stage(input.peek_ref(at));
        }
        for at in first..count {
            if at == warm_at {
                warm_at += WARMED_AT_ONCE;
                self.warm_shards(input, at + 2 * AHEAD..count.min(warm_at + 2 * AHEAD));
            }
            if at + 2 * AHEAD < count {
                self.stage_table(input.peek_ref(at + 2 * AHEAD));
                // The worker has just written its ingress.
                if !is_ingress {
                    prefetch(input.peek_ref((at + 3 * AHEAD).min(count - 1)));
                }
            }
            let place = (at % AHEAD) as usize;
            let found = staged[place];
            if at + AHEAD < count {
                staged[place] = self.stage(input.peek_ref(at + AHEAD));
            }
            if at < taken {
                continue;
            }
            let envelope = input.peek_ref(at);
            if is_compound(envelope) {
                if envelope.is_bulk() || begins_stretch(input, at, count) {
                    break;
                }
                if self.folds.any() {
                    self.close_folds(input);
                }
                let Some(slots) = self.take_compound(input, at, is_ingress, found) else { break };
                taken += slots;
            } else if (found.folds | self.folds.any())
                && self.put_off(input, at, !is_ingress || self.is_surely_admitted(envelope, found))
            {
                taken += 1;
            } else if is_on(Mutant::BatchReordered) && (at ^ 1) < count && !is_compound(input.peek_ref(at ^ 1)) {
                take(self, input.peek_ref(at ^ 1), NOTHING);
                taken += 1;
            } else {
                take(self, envelope, found);
                taken += 1;
            }
            if self.out.is_overdrawn() {
                break;
            }
        }
        taken
    }

    /// Credits a run of handlers to their set, and begins a run of `next`.
    fn credit_handled(&mut self, next: u16) {
        let (set, messages) = std::mem::replace(&mut self.credited, (next, 0));
        if let Some(handled) = self.sets.get(set).map(|entry| &entry.count.handled) {
            // One writer, and a number to be shown.
            handled.store(handled.load(Ordering::Relaxed) + messages, Ordering::Relaxed);
        }
    }

    /// Fires at most `most` due timers into the own lane; says whether any.
    pub(super) fn fire_timers(&mut self, most: u64) -> bool {
        if most == 0 {
            return false;
        }
        let now_ms = self.now_ns / NS_PER_MS;
        let mut fired = 0;
        while fired < most {
            let Some(timer) = self.timers.pop_due(now_ms) else { break };
            fired += 1;
            if self.timer_target(&timer).is_none() {
                self.out.dead(&timer.envelope, DeadReason::ActorGone);
                continue;
            }
            let mut envelope = timer.envelope;
            envelope.set_flags(envelope.flags().with(FIRED));
            self.fired.entry(envelope.from_set).or_default().push_back(Some(timer));
            self.out.push(self.index, &envelope);
        }
        fired > 0
    }

    /// The actor that set the timer, if it is still that one.
    pub(super) fn timer_target(&self, timer: &Timer) -> Option<SlotRef> {
        let slot = self.find(&timer.envelope)?;
        // SAFETY: slots of resident shards, see `SlotRef`.
        let (header, generation) = unsafe { (slot.header.as_ref(), slot.keep.as_ref().generation) };
        let same = holds(header, timer.envelope.to_key) && !header.has_failed() && generation == timer.generation;
        same.then_some(slot)
    }

    /// Finds the actor of a message and fetches it.
    #[inline(always)]
    pub(super) fn stage(&self, envelope: &Envelope) -> Staged {
        if !envelope.is_continuation()
            && let Some(entry) = self.sets.get(envelope.to_set)
            && let Some(index) = entry.map.shard_of(envelope.to_key)
            && let Some(shard) = entry.local[index.0 as usize].as_deref()
            && let Some(slot) = shard.hint(entry.arena.layout(), envelope.to_key)
        {
            prefetch(slot.header.as_ptr());
            prefetch(slot.state.as_ptr());
            let folds = !entry.combiners.is_empty();
            return Staged { slot: Some(slot), ty: entry.ty, is_gate_open: !shard.gate_closed, folds };
        }
        NOTHING
    }

    /// Fetches the shards of these slots, and the lists of those that may have several blocks.
    #[inline(never)]
    pub(super) fn warm_shards(&self, input: &Consumer<HeapRing>, slots: impl Iterator<Item = u32>) {
        for envelope in slots.map(|at| input.peek_ref(at)) {
            if let Some(entry) = self.sets.get(envelope.to_set)
                && let Some(index) = entry.map.shard_of(envelope.to_key)
                && let Some(shard) = entry.local[index.0 as usize].as_deref()
            {
                // Unlike the read that finds the list, a prefetch does not wait for the shard.
                prefetch(if entry.has_small_shards { std::ptr::from_ref(shard).cast() } else { shard.blocks_line() });
            }
        }
    }

    /// Fetches the table entry that finding the actor will read.
    #[inline(always)]
    pub(super) fn stage_table(&self, envelope: &Envelope) {
        if !envelope.is_continuation()
            && let Some(entry) = self.sets.get(envelope.to_set)
            && entry.map.is_hashed()
            && let Some(index) = entry.map.shard_of(envelope.to_key)
            && let Some(shard) = &entry.local[index.0 as usize]
        {
            prefetch(shard.table_line(envelope.to_key));
        }
    }

    /// The slot of a message's actor, if that is active or has failed.
    pub(super) fn find_live(&self, envelope: &Envelope) -> Option<SlotRef> {
        // SAFETY: slots of resident shards, see `SlotRef`.
        self.find(envelope).filter(|slot| holds(unsafe { slot.header.as_ref() }, envelope.to_key))
    }

    /// The slot of a message's actor.
    fn find(&self, envelope: &Envelope) -> Option<SlotRef> {
        let entry = self.sets.get(envelope.to_set)?;
        let index = entry.map.shard_of(envelope.to_key)?;
        entry.local[index.0 as usize].as_deref()?.locate(entry.arena.layout(), envelope.to_key)
    }

    #[inline(always)]
    fn take_from_ring(&mut self, envelope: &Envelope, staged: Staged) {
        if envelope.bits & SPECIAL_BITS != 0 {
            return self.take_special(envelope);
        }
        self.out.counters.ring_in += 1;
        self.deliver(envelope, &[], staged, Origin::Ring);
    }

    #[inline(always)]
    fn take_from_ingress(&mut self, envelope: &Envelope, staged: Staged) {
        let origin = self.next_origin(envelope);
        if envelope.is_control() {
            self.open_gate(envelope);
        } else if self.is_surely_admitted(envelope, staged) || self.admit(envelope, origin) {
            self.deliver(envelope, &[], staged, origin);
        }
    }

    #[inline(always)]
    pub(super) fn is_surely_admitted(&self, envelope: &Envelope, staged: Staged) -> bool {
        staged.is_gate_open & !self.has_closed_gate & (envelope.hlc <= self.hlc_max)
    }

    /// Takes the slots of this message off the ingress.
    #[inline]
    pub(super) fn next_origin(&mut self, envelope: &Envelope) -> Origin {
        let position = self.ingress_taken;
        self.ingress_taken += slots_of(envelope);
        Origin::Ingress(position)
    }

    /// Handles a message: the actor is there in all but the first of its messages. `long` is the payload if it has several slots.
    #[inline(always)]
    pub(super) fn deliver(&mut self, envelope: &Envelope, long: &[u8], staged: Staged, origin: Origin) {
        if let (Some(slot), Some(ty)) = (staged.slot, staged.ty) {
            // SAFETY: no shard has left since staging, for that is done between batches.
            let header = unsafe { slot.header.as_ref() };
            if holds(header, envelope.to_key) && !header.has_failed() {
                self.accept(envelope, origin);
                self.handle(envelope, long, slot, ty, origin);
                return;
            }
        }
        self.deliver_slowly(envelope, long, origin);
    }

    /// Handles a message whose actor was not where staging looked, or that cannot be handled.
    #[cold]
    fn deliver_slowly(&mut self, envelope: &Envelope, long: &[u8], origin: Origin) {
        let activations = self.out.counters.activations;
        let found = self.whereabouts(envelope).and_then(|(slot, ty)| match slot {
            Some(slot) => Ok((slot, ty)),
            // A message that no handler takes activates nobody.
            None if !takes(ty, envelope) && !envelope.is_child_failed() => Err(DeadReason::BadMessage),
            None => self.activate(envelope, ty),
        });
        match found {
            Err(DeadReason::ShardFull) => self.shard_full(envelope, origin),
            Err(reason) => {
                let failure = self.find_live(envelope).and_then(failure_of).unwrap_or_default();
                self.reject(envelope, origin, reason, failure);
            }
            Ok((slot, ty)) => {
                self.accept(envelope, origin);
                // Nor does one whose contents are invalid, or that is skipped.
                if !self.handle(envelope, long, slot, ty, origin) && self.out.counters.activations != activations {
                    self.out.counters.activations = activations;
                    self.remove(envelope, slot);
                }
            }
        }
    }

    /// The live actor of a message, `None` if it has to be activated, or why it cannot be handled here.
    pub(super) fn whereabouts(
        &self,
        envelope: &Envelope,
    ) -> Result<(Option<SlotRef>, &'static TypeDescriptor), DeadReason> {
        let (entry, shard, ty) = self.sets.open_shard(envelope)?;
        let Some(slot) = shard.locate(entry.arena.layout(), envelope.to_key) else { return Ok((None, ty)) };
        // SAFETY: slots of resident shards, see `SlotRef`.
        let header = unsafe { slot.header.as_ref() };
        match holds(header, envelope.to_key) {
            true if header.has_failed() => Err(DeadReason::ActorFailed),
            true => Ok((Some(slot), ty)),
            false => Ok((None, ty)),
        }
    }

    pub(super) fn activate(
        &mut self,
        envelope: &Envelope,
        ty: &'static TypeDescriptor,
    ) -> Result<(SlotRef, &'static TypeDescriptor), DeadReason> {
        let entry = self.sets.get_mut(envelope.to_set).ok_or(DeadReason::NoSuchSet)?;
        let index = entry.map.shard_of(envelope.to_key).ok_or(DeadReason::NoSuchKey)?;
        let shard = entry.local[index.0 as usize].as_deref_mut().ok_or(DeadReason::NotResident)?;
        let slot = match entry.is_recovering {
            true => shard.insert(&mut entry.arena, envelope.to_key),
            false if shard.live >= entry.border.actors_per_shard => return Err(DeadReason::ShardFull),
            false => shard.activate(&mut entry.arena, envelope.to_key),
        };
        let slot = slot.map_err(|_| DeadReason::ShardFull)?;
        // SAFETY: the slot has room for a state of the set's type, and this worker alone touches it.
        let state = unsafe { state_of(slot, ty) };
        if ty.width == Width::Lane {
            Handler(ty, entry.code.as_deref()).init(state)
        } else {
            state.fill(0)
        }
        // SAFETY: as above.
        unsafe { (*slot.keep.as_ptr()).draws = Draws::new(entry.tag) };
        entry.count_actors(1);
        self.out.counters.activations += 1;
        self.out.counters.actors_now += 1;
        self.count_memory();
        Ok((slot, ty))
    }

    /// Runs the handler of a live actor. Returns false if no handler takes the message, or it is skipped.
    #[inline(always)]
    pub(super) fn handle(
        &mut self,
        envelope: &Envelope,
        long: &[u8],
        slot: SlotRef,
        ty: &'static TypeDescriptor,
        origin: Origin,
    ) -> bool {
        if envelope.to_set != self.credited.0 {
            self.credit_handled(envelope.to_set);
        }
        // SAFETY: `slot` is the slot of a live actor of this worker; nothing else refers to it while the handler runs.
        let (header, state, keep) =
            unsafe { (&mut *slot.header.as_ptr(), state_of(slot, ty), &mut *slot.keep.as_ptr()) };
        let hlc = if is_on(Mutant::HlcNotRaised) {
            header.hlc().max(self.now_hlc) + 1
        } else if is_on(Mutant::HlcForgotten) {
            envelope.hlc.max(self.now_hlc) + 1
        } else {
            header.hlc().max(envelope.hlc).max(self.now_hlc) + 1
        };
        let entry = self.sets.get(envelope.to_set);
        if entry.is_some_and(|entry| entry.restart.skips()) && ty.width == Width::Lane {
            self.saved.take(state, keep.draws);
        }
        let mut ctx = Ctx::new(envelope.to(), envelope, Hlc(hlc), &mut self.sends, &mut keep.draws);
        if !long.is_empty() {
            ctx.set_payload(long);
        }
        let (mut is_recorded, mut code) = (false, None);
        if let Some(entry) = entry {
            ctx.set_tables(&entry.tables);
            code = entry.code.as_deref();
            self.tenant = entry.border.tenant;
            is_recorded = envelope.flags().has(Flags::TRACE) | entry.is_probed;
            if is_recorded {
                self.out.recorder.begin(envelope, long, header.hlc(), &entry.table_versions);
            }
        }
        let outcome = self.stopwatch.handle(Handler(ty, code), state, envelope, &mut ctx);
        let (stopped, replied, site) = (ctx.stopped(), ctx.replied(), ctx.fault_site());
        if ty.width != Width::Lane {
            self.note_wide(envelope);
        }
        if let Err(fault) = outcome {
            header.set_hlc(hlc);
            return self.fail((envelope, long), slot, ty, origin, fault, site);
        }
        let (sends, slots) = (self.sends.len(), self.sends.slots());
        const { assert!(SET_SHARDS_MAX as usize <= BROADCAST_SLOTS_MAX, "the copies of one slot always fit") };
        if slots > 1
            && slots * self.sets.shards_most > BROADCAST_SLOTS_MAX
            && self.broadcast_slots() > BROADCAST_SLOTS_MAX
        {
            header.set_hlc(hlc);
            return self.fail((envelope, long), slot, ty, origin, Fault::TooManySends, 0);
        }
        // The stamps of the sends are the actor's too: its next handling comes after them.
        header.set_hlc(hlc + sends as u64);
        if sends > 0
            && u64::from(self.timers.len()) + sends as u64 > self.timers_max
            && !self.has_room_for_timers(envelope.to_set, self.timers_sent().into(), 0)
        {
            return self.fail((envelope, long), slot, ty, origin, Fault::TimerFull, 0);
        }
        if is_recorded {
            self.out.recorder.end(hlc, &mut self.sends, state, stopped);
        }
        self.credited.1 += 1;
        self.out.counters.handled += slots_of(envelope);
        if sends > 0 {
            self.out.counters.sent += slots as u64;
            if ty.width != Width::Lane {
                self.send_all_of_wide(envelope, slot);
            } else if self.sends.has_combiners() || !self.out.combined.is_empty() {
                self.send_combining(envelope, slot, 0..slots);
            } else if slots == 1 {
                // The constant range removes the loop.
                self.send_slots::<false>(envelope, slot, 0..1);
            } else {
                self.send_slots::<false>(envelope, slot, 0..slots);
            }
        }
        if origin != Origin::Ring && envelope.flags().has(Flags::ASK) && envelope.from_client() && !replied {
            self.verdict(envelope, origin, Verdict::NoReply, Failure::default());
        }
        if stopped {
            self.remove(envelope, slot);
        }
        true
    }

    /// A wide actor's handler has returned.
    #[inline(never)]
    fn note_wide(&mut self, envelope: &Envelope) {
        self.out.counters.bulk_in += u64::from(envelope.is_bulk());
        self.out.is_late = self.clock.monotonic_ns() > self.now_ns + BATCHES_NS_MAX;
    }

    pub(super) fn timers_sent(&self) -> u32 {
        self.sends.iter().filter(|(target, _)| matches!(target, Target::Timer { .. })).count() as u32
    }

    /// Out of line, so that programs without combiners keep a short loop.
    #[inline(never)]
    fn send_combining(&mut self, handled: &Envelope, slot: SlotRef, slots: Range<usize>) {
        self.send_slots::<true>(handled, slot, slots);
    }

    /// Routes each bulk message once, and not slot by slot.
    #[inline(never)]
    fn send_all_of_wide(&mut self, handled: &Envelope, slot: SlotRef) {
        let mut at = 0;
        while at < self.sends.slots() {
            let (targets, envelopes) = self.sends.parts_mut();
            let end = at + slots_of(&envelopes[at]) as usize;
            if !envelopes[at].is_bulk()
                || matches!(targets[at], Target::Set(_)) && self.sets.is_forbidden(&envelopes[at], self.tenant, handled)
                || !self.out.send_bulk(&self.sets, (targets[at], self.tenant), &mut envelopes[at..end])
            {
                self.send_combining(handled, slot, at..end);
            }
            at = end;
        }
    }

    /// Hands on these slots of what a successful handling sent, in order. `COMBINING`: some of it may merge, or messages are buffered for merging.
    #[inline(always)]
    fn send_slots<const COMBINING: bool>(&mut self, handled: &Envelope, slot: SlotRef, slots: Range<usize>) {
        let (targets, envelopes, combiners) = self.sends.parts_with_combiners();
        let mut combiners = combiners.iter().skip_while(|(of, _)| *of < slots.start).peekable();
        for (at, (target, envelope)) in
            slots.clone().zip(targets[slots.clone()].iter().zip(&mut envelopes[slots.clone()]))
        {
            let combiner = if COMBINING { combiners.next_if(|(of, _)| *of == at) } else { None };
            let combiner = combiner.map_or(Combiner::NONE, |(_, combiner)| *combiner);
            match *target {
                Target::Tag(tag) => match self.sets.by_tag(tag, self.tenant) {
                    Some(set) => {
                        envelope.to_set = set;
                        if envelope.is_broadcast() {
                            self.out.flush_combined(&self.sets);
                            self.out.fan_out(&self.sets, envelope);
                        } else if COMBINING {
                            self.out.combine(&self.sets, envelope, combiner);
                        } else {
                            self.out.send(&self.sets, envelope);
                        }
                    }
                    None => self.out.dead(envelope, DeadReason::NoSuchSet),
                },
                Target::Set(set) if set == SetId::NONE || self.sets.is_forbidden(envelope, self.tenant, handled) => {
                    // The other tenant must not see the dead letter either.
                    envelope.to_set = SetId::NONE.0;
                    self.out.dead(envelope, DeadReason::NoReplyTo);
                }
                Target::Set(_) if COMBINING => self.out.combine(&self.sets, envelope, combiner),
                Target::Set(_) => self.out.send(&self.sets, envelope),
                Target::Timer { delay_ms } => {
                    let shard = self.sets.get(envelope.to_set).and_then(|entry| {
                        let index = entry.map.shard_of(envelope.to_key)?;
                        Some(ringfleet_abi::ShardId::new(SetId(envelope.to_set), index).pack())
                    });
                    // SAFETY: the slot of the live actor that set the timer.
                    let generation = unsafe { slot.keep.as_ref().generation };
                    self.timers.set(Timer {
                        // Rounded up, so that at least the delay passes.
                        due_ms: self.now_ns.div_ceil(NS_PER_MS) + u64::from(delay_ms),
                        generation,
                        shard: shard.expect("the actor that set the timer was found through its shard"),
                        envelope: *envelope,
                    });
                }
            }
        }
    }

    /// A handling failed: it sends nothing, and its actor fails unless the message was none of its kinds. What becomes of the actor is
    /// its set's policy: it is restarted, or stays failed, and then the actor of its key in the parent set hears of it.
    /// Returns false if the actor is as it was.
    #[cold]
    fn fail(
        &mut self,
        (envelope, long): (&Envelope, &[u8]),
        slot: SlotRef,
        ty: &'static TypeDescriptor,
        origin: Origin,
        fault: Fault,
        site: u32,
    ) -> bool {
        let child_failed = fault == Fault::BadMessage && envelope.is_child_failed();
        if fault == Fault::BadMessage && !child_failed {
            self.out.recorder.fail(0, None);
            self.dead_letter(envelope, origin, DeadReason::BadMessage, Failure { fault: fault.code(), site: 0 });
            return false;
        }
        let (fault, site) = if child_failed { (Fault::ChildFailed, 0) } else { (fault, site) };
        let failure = Failure { fault: fault.code(), site };
        let budget = self.sets.get(envelope.to_set).map_or(RestartMode::Stop.budget(), |entry| entry.restart);
        if let (RestartMode::Skip { topic }, Width::Lane) = (budget.mode(), ty.width) {
            self.skip((envelope, long), (slot, ty), origin, failure, topic);
            return false;
        }
        self.out.counters.failures += 1;
        self.report_failure(envelope.to_set, envelope.to_key, failure);
        // SAFETY: as in `handle`.
        let (header, keep) = unsafe { (&mut *slot.header.as_ptr(), &mut *slot.keep.as_ptr()) };
        let failed_at = Hlc(header.hlc());
        self.out.recorder.fail(failed_at.0, Some(failure));
        let restarted = budget.take(&mut keep.window, failed_at);
        if restarted {
            self.restart(envelope, slot, ty);
        } else {
            // The stamp of an escalation is the actor's, too.
            header.set_hlc(failed_at.plus((budget.parent != 0).into()).0);
            header.set_failed();
            keep.window = failure.pack();
            if ty.width != Width::Lane {
                // How far its loops had come depends on the device.
                // SAFETY: as in `handle`.
                unsafe { state_of(slot, ty) }.fill(0);
            }
        }
        if child_failed {
            // It has done what it was sent for.
            self.out.counters.handled += slots_of(envelope);
            self.credited.1 += 1;
        } else {
            self.dead_letter(envelope, origin, DeadReason::HandlerFailed, failure);
        }
        if !restarted && budget.parent != 0 {
            self.escalate(envelope, budget.parent, failed_at.plus(1));
        }
        true
    }

    /// Gives the target of `envelope` its initial state and a new generation.
    pub(super) fn restart(&mut self, envelope: &Envelope, slot: SlotRef, ty: &TypeDescriptor) {
        self.out.counters.restarts += 1;
        // SAFETY: as in `handle`.
        let state = unsafe { state_of(slot, ty) };
        state.fill(0);
        if ty.width == Width::Lane {
            Handler(ty, self.sets.get(envelope.to_set).and_then(|entry| entry.code.as_deref())).init(state);
        }
        if let Some(shard) = self.shard_mut(envelope) {
            shard.renew(slot);
        }
    }

    /// The target of `envelope` has failed for good: the actor of its key in the parent set is told to fail, too. That is a message like
    /// others, so it keeps its place behind what the actor sent there before (C3) and ends somewhere (C7).
    fn escalate(&mut self, envelope: &Envelope, parent: u32, hlc: Hlc) {
        self.out.counters.sent += 1;
        self.out.counters.escalations += 1;
        let mut told = Envelope::child_failed(envelope.to(), hlc, envelope.flags().has(Flags::TRACE));
        match self.sets.by_tag(parent, self.tenant) {
            Some(set) => {
                told.to_set = set;
                self.out.combine(&self.sets, &told, Combiner::NONE);
            }
            None => self.out.dead(&told, DeadReason::NoSuchSet),
        }
    }

    /// The actor has stopped.
    #[cold]
    fn remove(&mut self, envelope: &Envelope, slot: SlotRef) {
        let Some(entry) = self.sets.get_mut(envelope.to_set) else { return };
        let Some(index) = entry.map.shard_of(envelope.to_key) else { return };
        if let Some(shard) = entry.local[index.0 as usize].as_deref_mut() {
            shard.deactivate(entry.arena.layout(), slot);
            entry.count_actors(-1);
            self.out.counters.actors_now -= 1;
        }
    }

    pub(super) fn shard_mut(&mut self, envelope: &Envelope) -> Option<&mut crate::shard::Shard> {
        let entry = self.sets.get_mut(envelope.to_set)?;
        let index = entry.map.shard_of(envelope.to_key)?;
        entry.local[index.0 as usize].as_deref_mut()
    }

    /// Markers and fired timers.
    #[cold]
    pub(super) fn take_special(&mut self, envelope: &Envelope) {
        if self.take_marker(envelope) {
            return;
        }
        self.out.counters.ring_in += 1;
        if !envelope.flags().has(FIRED) {
            // Nothing else with the flag control is sent between workers.
            return self.out.dead(envelope, DeadReason::BadMessage);
        }
        let Some(timer) = self.next_fired(envelope.from_set) else { return };
        match self.timer_target(&timer).zip(self.sets.get(envelope.to_set).and_then(|entry| entry.ty)) {
            Some((slot, ty)) => _ = self.handle(&timer.envelope, &[], slot, ty, Origin::Ring),
            None => self.out.dead(envelope, DeadReason::ActorGone),
        }
    }

    /// The timer of the flagged slot that is taken from the own lane, unless it has been captured.
    fn next_fired(&mut self, set: u16) -> Option<Timer> {
        let fired = self
            .fired
            .entry(set)
            .or_default()
            .pop_front()
            .expect("C3: every flagged slot of the own lane has its entry, in order");
        self.out.counters.timers_captured += u64::from(fired.is_none());
        fired
    }

    pub(super) fn take_marker(&mut self, envelope: &Envelope) -> bool {
        match envelope.as_route_marker() {
            Some((worker, version)) => {
                self.markers.push((worker.0, version));
                true
            }
            None => false,
        }
    }
}

impl Outbox {
    /// Routes a message by its set and key.
    #[inline(always)]
    pub(super) fn send(&mut self, sets: &SetTable, envelope: &Envelope) {
        if envelope.to_set == SetId::CLIENT.0 {
            return self.send_to_client(envelope);
        }
        let Some(entry) = sets.get(envelope.to_set) else { return self.dead(envelope, DeadReason::NoSuchSet) };
        let Some(index) = entry.map.shard_of(envelope.to_key) else {
            return self.dead(envelope, DeadReason::NoSuchKey);
        };
        let lane = entry.routes[index.0 as usize];
        self.push(lane, envelope);
        if let Some(lane) = self.lanes.get(lane as usize) {
            prefetch(lane.slot_address(RING_AHEAD));
        }
    }

    /// Sends all slots of a message, unless it is held or dead.
    fn send_bulk(&mut self, sets: &SetTable, (target, tenant): (Target, u16), slots: &mut [Envelope]) -> bool {
        let (set, key) = (slots[0].to_set, slots[0].to_key);
        let set = if let Target::Tag(tag) = target { sets.by_tag(tag, tenant) } else { Some(set) };
        let lane = match set {
            Some(set) if set == SetId::CLIENT.0 => (key as u32 != 0).then_some(self.egress),
            _ => set.and_then(|set| sets.get(set)).and_then(|it| Some(it.routes[it.map.shard_of(key)?.0 as usize])),
        };
        let Some((set, lane)) = set.zip(lane).filter(|(_, lane)| *lane < LANE_HOLD) else { return false };
        // Nothing that waits to be merged may be overtaken (C3).
        self.flush_combined(sets);
        slots.iter_mut().for_each(|slot| slot.to_set = set);
        let count = slots.len() as u64;
        match self.lanes[lane as usize].push_message(slots, &mut self.pages) {
            Pushed::Ring if lane == self.egress => self.counters.egress_out += count,
            Pushed::Ring => self.counters.ring_out += count,
            Pushed::Spill => self.count_spilled(count),
        }
        true
    }

    /// Sends what was held and need not be any more, oldest first; says whether there was any. Called between two batches, when routes have
    /// been adopted: nothing has been sent by them yet, so nothing overtakes it (C3).
    pub(super) fn release_held(&mut self, sets: &SetTable) -> bool {
        let mut held = std::mem::take(&mut self.held);
        let (mut turn, mut released) = (Vec::new(), false);
        while held.drain_turn(&mut self.pages, |envelope| {
            turn.push(*envelope);
            true
        }) {
            for envelope in turn.drain(..) {
                if sets.holds(&envelope) {
                    self.held.push(&envelope, &mut self.pages);
                    continue;
                }
                self.counters.spill_now -= 1;
                self.spill_used -= 1;
                self.send(sets, &envelope);
                released = true;
            }
        }
        released
    }

    fn send_to_client(&mut self, envelope: &Envelope) {
        // Ask number 0 is a tell: nobody waits for an answer.
        if envelope.to_key as u32 == 0 {
            return self.dead(envelope, DeadReason::NoReplyTo);
        }
        self.push(self.egress, envelope);
    }
}

/// How many slots ahead of the next write a ring is fetched.
const RING_AHEAD: u32 = 8;

#[inline(always)]
fn holds(header: &Header, key: u64) -> bool {
    header.is_live() && header.key == key
}

/// Why and where the actor in a slot has failed, if it has.
pub(super) fn failure_of(slot: SlotRef) -> Option<Failure> {
    // SAFETY: slots of resident shards, see `SlotRef`.
    let (header, keep) = unsafe { (slot.header.as_ref(), slot.keep.as_ref()) };
    header.has_failed().then(|| Failure::unpack(keep.window))
}

/// Whether the type has a handler of this kind and length.
fn takes(ty: &TypeDescriptor, envelope: &Envelope) -> bool {
    ty.kinds.iter().any(|kind| kind.kind == envelope.kind && kind.bytes == envelope.message_len())
}

/// The state in a slot.
///
/// # Safety
/// The slot was laid out for states of `ty`, belongs to a resident shard of this worker, and no other reference to its
/// state exists.
#[inline(always)]
pub(super) unsafe fn state_of<'a>(slot: SlotRef, ty: &TypeDescriptor) -> &'a mut [u8] {
    // SAFETY: the layout gives every slot `state_bytes` of its own, aligned to 16; the rest is the caller's promise.
    unsafe { slice::from_raw_parts_mut(slot.state.as_ptr(), ty.state_bytes) }
}
