//! Stretches of long messages that have one length. Staging counts their messages, and not their slots (C3).

use ringfleet_abi::Consumer;
use ringfleet_abi::limits::{MESSAGE_BYTES_MAX, PAYLOAD_BYTES_MAX};
use ringfleet_runs::{begins_long, complete_long};

use super::answer::Origin;
use super::execute::{AHEAD, COLD_SHARDS_MIN, NOTHING, WARMED_AT_ONCE};
use super::{Core, slots_of};
use crate::memory::HeapRing;

/// Fewer messages are not worth staging anew.
const STRETCH_MIN: usize = AHEAD as usize;

/// The first slots of the long messages from slot `first` on that have the same length and flags, and end before slot `end`.
#[inline]
fn stretch(input: &Consumer<HeapRing>, first: u32, end: u32) -> impl Iterator<Item = u32> {
    let head = input.peek_ref(first);
    let (stride, end) = (slots_of(head) as u32, if begins_long(head) { end } else { first });
    let is_alike = move |at: &u32| at + stride <= end && input.peek_ref(*at).bits == head.bits;
    (first..end).step_by(stride as usize).take_while(is_alike)
}

/// Whether [`Core::take_long`] takes anything from slot `first` on.
#[inline(never)]
pub(super) fn begins_stretch(input: &Consumer<HeapRing>, first: u32, end: u32) -> bool {
    stretch(input, first, end).nth(STRETCH_MIN - 1).is_some()
}

impl Core {
    /// Takes the stretch that begins at slot `first`, if there is one. Returns where it has ended.
    #[inline(never)]
    pub(super) fn take_long(&mut self, input: &mut Consumer<HeapRing>, first: u32, end: u32, is_ingress: bool) -> u32 {
        let count = stretch(input, first, end).count() as u32;
        if count < STRETCH_MIN as u32 {
            return first;
        }
        let (stride, bytes) = (slots_of(input.peek_ref(first)) as u32, input.peek_ref(first).message_len());
        let slot_of = |number: u32| first + number * stride;
        let (mut staged, is_cold) = ([NOTHING; AHEAD as usize], self.sets.shards_most >= COLD_SHARDS_MIN);
        (0..count.min(2 * AHEAD)).for_each(|number| self.stage_table(input.peek_ref(slot_of(number))));
        for (number, staged) in (0..).zip(&mut staged) {
            *staged = self.stage(input.peek_ref(slot_of(number))).with_whole_state();
        }
        // A handler needs its message aligned to 16 bytes.
        let mut payload = [[0_u128; 2]; MESSAGE_BYTES_MAX / PAYLOAD_BYTES_MAX];
        for number in 0..count {
            let (at, place, ahead) = (slot_of(number), (number % AHEAD) as usize, number + 2 * AHEAD);
            if self.out.is_overdrawn() {
                return at;
            }
            if is_cold && number.is_multiple_of(WARMED_AT_ONCE) {
                self.warm_shards(input, (ahead..count.min(ahead + WARMED_AT_ONCE)).map(slot_of));
            }
            if ahead < count {
                self.stage_table(input.peek_ref(slot_of(ahead)));
            }
            let found = staged[place];
            if number + AHEAD < count {
                staged[place] = self.stage(input.peek_ref(slot_of(number + AHEAD))).with_whole_state();
            }
            if !complete_long(input.peek_ref(at), (at + 1..at + stride).map(|at| input.peek_ref(at))) {
                return at + self.take_compound(input, at, is_ingress, found).unwrap_or(0);
            }
            for (chunk, at) in payload.iter_mut().zip(at..at + stride) {
                *chunk = bytemuck::cast(input.peek_ref(at).payload);
            }
            let head = input.peek_ref(at);
            let origin = if is_ingress { self.next_origin(head) } else { Origin::Ring };
            if !is_ingress {
                self.out.counters.ring_in += u64::from(stride);
            }
            if !is_ingress || self.is_surely_admitted(head, found) || self.admit(head, origin) {
                self.deliver(head, &bytemuck::bytes_of(&payload)[..bytes], found, origin);
            }
        }
        slot_of(count)
    }
}
