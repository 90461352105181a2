//! Overflow queues: where messages wait that do not fit their ring (C3, C9).
//!
//! There is one FIFO queue per sending set. That keeps each sender's order, lets sets take turns so that one's backlog does not delay the
//! others, and tells whom the memory is charged to. Long queues lie in pages of their own mapping, which go back to the operating system.
#![allow(unsafe_code)]

use std::alloc::{Layout, handle_alloc_error};
use std::collections::VecDeque;

use ringfleet_abi::{Envelope, SetId};

use crate::memory::Region;

/// Envelopes in a page: 1 MiB.
const PAGE: usize = 16384;
/// Envelopes that a queue keeps on the heap before it takes pages.
const HEAD_MAX: usize = 8192;
/// Envelopes that one set drains before the next set's turn.
const QUANTUM: usize = 128;

#[derive(Debug)]
struct Page(Region);

impl Page {
    #[inline]
    fn slots(&mut self) -> &mut [Envelope; PAGE] {
        // SAFETY: the region has this size, is page-aligned and zeroed, and is only reached through `self`. Any bytes are an envelope.
        unsafe { self.0.base().cast().as_mut() }
    }
}

/// A worker's pages. It keeps a few spare ones, so that a long queue that moves makes no system calls.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    spare: Vec<Page>,
    in_use: usize,
}

impl Pages {
    #[cold]
    fn take(&mut self) -> Page {
        self.in_use += 1;
        let layout = Layout::new::<[Envelope; PAGE]>();
        self.spare
            .pop()
            .unwrap_or_else(|| Page(Region::zeroed(layout.size()).unwrap_or_else(|_| handle_alloc_error(layout))))
    }

    #[cold]
    fn give(&mut self, page: Option<Page>) {
        self.in_use -= 1;
        self.spare.extend(page);
        self.spare.truncate(4 + self.in_use / 8);
    }
}

/// What one set sent: `head`, then positions `start..end` of the pages.
#[derive(Debug, Default)]
struct Queue {
    set: u16,
    head: VecDeque<Envelope>,
    pages: VecDeque<Page>,
    start: usize,
    end: usize,
    /// How many at the front were queued before the last barrier.
    before_barrier: usize,
}

impl Queue {
    fn len(&self) -> usize {
        self.head.len() + self.end - self.start
    }

    #[inline]
    fn push(&mut self, envelope: &Envelope, pages: &mut Pages) {
        if self.end == 0 && self.head.len() < HEAD_MAX {
            return self.head.push_back(*envelope);
        }
        if self.end.is_multiple_of(PAGE) {
            self.pages.push_back(pages.take());
        }
        self.pages[self.end / PAGE].slots()[self.end % PAGE] = *envelope;
        self.end += 1;
    }

    fn extend(&mut self, mut slots: &[Envelope], pages: &mut Pages) {
        if self.end == 0 {
            let (fitting, rest) = slots.split_at(slots.len().min(HEAD_MAX - self.head.len()));
            self.head.extend(fitting);
            slots = rest;
        }
        while !slots.is_empty() {
            if self.end.is_multiple_of(PAGE) {
                self.pages.push_back(pages.take());
            }
            let room = &mut self.pages[self.end / PAGE].slots()[self.end % PAGE..];
            let (fitting, rest) = slots.split_at(slots.len().min(room.len()));
            room[..fitting.len()].copy_from_slice(fitting);
            (self.end, slots) = (self.end + fitting.len(), rest);
        }
    }

    /// The oldest envelopes that are contiguous.
    fn front(&mut self) -> &[Envelope] {
        match self.pages.front_mut() {
            Some(page) if self.head.is_empty() => &page.slots()[self.start..self.end.min(PAGE)],
            _ => self.head.as_slices().0,
        }
    }

    /// Removes the first `count` of [`Queue::front`].
    fn advance(&mut self, count: usize, pages: &mut Pages) {
        self.before_barrier = self.before_barrier.saturating_sub(count);
        if !self.head.is_empty() {
            self.head.drain(..count);
            return;
        }
        self.start += count;
        if self.start == self.end.min(PAGE) {
            pages.give(self.pages.pop_front());
            (self.start, self.end) = (0, self.end - self.start);
        }
    }

    fn pop_back(&mut self, pages: &mut Pages) -> Option<Envelope> {
        let Some(page) = self.pages.back_mut() else { return self.head.pop_back() };
        self.end -= 1;
        let envelope = page.slots()[self.end % PAGE];
        if self.end == self.start {
            (self.start, self.end) = (0, 0);
        }
        if self.end.is_multiple_of(PAGE) {
            pages.give(self.pages.pop_back());
        }
        Some(envelope)
    }
}

/// The queues in front of one ring. None of them is empty.
#[derive(Debug, Default)]
pub(crate) struct Overflow {
    queues: Vec<Queue>,
    turn: usize,
}

impl Overflow {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Replies, publishes and verdicts share the queue of [`SetId::CLIENT`], which is never shed.
    #[inline]
    fn queue_of(&mut self, envelope: &Envelope) -> &mut Queue {
        let set = if envelope.to_set == SetId::CLIENT.0 { envelope.to_set } else { envelope.from_set };
        let at = self.queues.iter().position(|queue| queue.set == set).unwrap_or_else(|| {
            self.queues.push(Queue { set, ..Queue::default() });
            self.queues.len() - 1
        });
        &mut self.queues[at]
    }

    #[inline]
    pub(crate) fn push(&mut self, envelope: &Envelope, pages: &mut Pages) {
        self.queue_of(envelope).push(envelope, pages);
    }

    /// Appends all slots of a message.
    pub(crate) fn push_message(&mut self, slots: &[Envelope], pages: &mut Pages) {
        self.queue_of(&slots[0]).extend(slots, pages);
    }

    /// Offers envelopes to `take` until it refuses one.
    #[inline]
    pub(crate) fn drain(&mut self, pages: &mut Pages, mut take: impl FnMut(&Envelope) -> bool) {
        while self.drain_turn(pages, &mut take) {}
    }

    /// Offers one set's next envelopes. Returns false if none was taken. A turn that ends inside a message continues with the next call.
    #[inline]
    pub(crate) fn drain_turn(&mut self, pages: &mut Pages, mut take: impl FnMut(&Envelope) -> bool) -> bool {
        let Some(at) = self.turn.checked_rem(self.queues.len()) else { return false };
        let queue = &mut self.queues[at];
        let front = queue.front();
        let taken = front.iter().take(QUANTUM).take_while(|envelope| take(envelope)).count();
        let Some(last) = front[..taken].last() else { return false };
        self.turn = at + usize::from(last.following_slots() == 0);
        queue.advance(taken, pages);
        if queue.len() == 0 {
            self.queues.remove(at);
            self.turn = at;
        }
        true
    }

    /// Removes the newest quarter of what `set` sent, in whole messages, newest slot first.
    pub(crate) fn shed(&mut self, set: SetId, pages: &mut Pages, mut dropped: impl FnMut(Envelope)) {
        if let Some(queue) = self.queues.iter_mut().find(|queue| queue.set == set.0) {
            let kept = queue.len() - queue.len().div_ceil(4);
            while let Some(slot) = queue.pop_back(pages) {
                dropped(slot);
                if queue.len() <= kept && !slot.is_continuation() {
                    break;
                }
            }
            queue.before_barrier = queue.before_barrier.min(queue.len());
        }
        self.queues.retain(|queue| queue.len() > 0);
    }

    /// Visits every envelope, each set's in order.
    pub(crate) fn for_each(&mut self, mut visit: impl FnMut(&Envelope)) {
        for queue in &mut self.queues {
            let paged = queue.pages.iter_mut().flat_map(|page| page.slots().iter()).take(queue.end).skip(queue.start);
            queue.head.iter().chain(paged).for_each(&mut visit);
        }
    }

    /// Puts a barrier behind everything that is queued, in place of an earlier one.
    pub(crate) fn set_barrier(&mut self) {
        self.queues.iter_mut().for_each(|queue| queue.before_barrier = queue.len());
    }

    /// Whether everything before the barrier has left.
    pub(crate) fn is_past_barrier(&self) -> bool {
        self.queues.iter().all(|queue| queue.before_barrier == 0)
    }

    /// The length of each set's queue.
    pub(crate) fn lengths(&self) -> impl Iterator<Item = (SetId, u64)> {
        self.queues.iter().map(|queue| (SetId(queue.set), queue.len() as u64))
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::hash::mix64;

    use super::*;

    #[test]
    fn each_set_keeps_its_order_across_pages_and_shedding_and_the_pages_go_back() {
        let (mut overflow, mut pages) = (Overflow::default(), Pages::default());
        let mut model = [VecDeque::new(), VecDeque::new()];
        let (mut next, mut most) = (0, 0);
        for step in 0..300 {
            let dice = mix64(step + 1) as usize;
            let (set, mut count) = (dice % 2, [1, HEAD_MAX, PAGE, 2 * PAGE + 7][(dice >> 8) % 4]);
            match (dice >> 16) % 8 {
                0..2 => {
                    let keys = next + 1..=next + count as u64;
                    let slot = |to_key| Envelope { from_set: set as u16, to_key, ..Envelope::default() };
                    overflow.push_message(&Vec::from_iter(keys.clone().map(slot)), &mut pages);
                    model[set].extend(keys);
                    next += count as u64;
                }
                2..4 => (0..count).for_each(|_| {
                    next += 1;
                    overflow.push(&Envelope { from_set: set as u16, to_key: next, ..Envelope::default() }, &mut pages);
                    model[set].push_back(next);
                }),
                4 => overflow.shed(SetId(set as u16), &mut pages, |envelope| {
                    assert_eq!(model[set].pop_back(), Some(envelope.to_key))
                }),
                _ => overflow.drain(&mut pages, |envelope| {
                    let Some(left) = count.checked_sub(1) else { return false };
                    count = left;
                    assert_eq!(model[usize::from(envelope.from_set)].pop_front(), Some(envelope.to_key));
                    true
                }),
            }
            assert_eq!(overflow.lengths().map(|(_, len)| len as usize).sum::<usize>(), model[0].len() + model[1].len());
            most = most.max(pages.in_use);
        }
        overflow.drain(&mut pages, |_| true);
        assert!(most > 8 && pages.in_use == 0 && pages.spare.len() == 4, "{most} {pages:?}");
    }

    #[test]
    fn turns_and_shedding_leave_long_messages_whole() {
        let (mut overflow, mut pages, mut drained) = (Overflow::default(), Pages::default(), Vec::new());
        let message = |from_set| Envelope { from_set, ..Envelope::default() }.split(&[1; 200]).collect::<Vec<_>>();
        for from_set in [1, 2].repeat(101) {
            message(from_set).iter().for_each(|slot| overflow.push(slot, &mut pages));
        }
        overflow.shed(SetId(1), &mut pages, drop);
        overflow.drain(&mut pages, |slot| {
            drained.push(*slot);
            true
        });
        assert_eq!(drained.len(), (75 + 101) * 7);
        assert!(drained.chunks(7).all(|slots| slots == message(slots[0].from_set)));
    }

    #[test]
    fn a_long_queue_delays_another_set_by_one_turn() {
        let (mut overflow, mut pages, mut order) = (Overflow::default(), Pages::default(), Vec::new());
        for from_set in [1; 1000].into_iter().chain([2]) {
            overflow.push(&Envelope { from_set, ..Envelope::default() }, &mut pages);
        }
        overflow.drain(&mut pages, |envelope| {
            order.push(envelope.from_set);
            true
        });
        assert_eq!(order.iter().position(|set| *set == 2), Some(QUANTUM));
    }
}
