//! The open single asks of a session: their numbers, callers and deadlines (C4).
//!
//! An ask lies in a table at the low bits of its number, and gets the next number whose place is free. So asks that are open together
//! lie together in memory.

use std::time::Duration;

use ringfleet_abi::limits::WIDE_STATE_BYTES_MAX;
use ringfleet_env::Instant;
use ringfleet_proto::map::IdMap;

use super::asks::Sent;
use crate::batch::BATCHED_FIRST;
use crate::error::AskError;
use crate::single::{Answer, Received, Waiter};

/// The least time between two scans for unwanted asks, each of which reads every open one.
const SCAN_INTERVAL: Duration = Duration::from_millis(1);
/// So few are scanned at once whenever a caller goes.
const SCAN_AT_ONCE_MAX: usize = 256;
/// The smallest table, and the largest that stays when it is empty.
const PLACES_MIN: usize = 16;
const IDLE_PLACES_MAX: usize = 8192;

#[derive(Debug)]
struct Single {
    number: u32,
    waiter: Waiter,
    sent: Sent,
}

#[derive(Debug, Default)]
pub(super) struct Singles {
    /// A power of two of places, at most three quarters full.
    places: Vec<Option<Single>>,
    open: usize,
    /// The partial replies so far, by number.
    parts: IdMap<u32, Vec<u8>>,
    last_number: u32,
    /// At or before the earliest deadline, but for [`SCAN_INTERVAL`].
    scan_at: Option<Instant>,
    /// Asks that have ended since one was opened.
    ended: usize,
}

impl Singles {
    pub(super) fn is_empty(&self) -> bool {
        self.open == 0
    }

    /// Whether several callers wait, or were just answered and may ask again.
    pub(super) fn has_several_callers(&self) -> bool {
        self.open + self.ended > 1
    }

    #[inline]
    fn place_of(&self, number: u32) -> usize {
        number as usize & self.places.len().wrapping_sub(1)
    }

    #[inline]
    fn find(&self, number: u32) -> Option<&Single> {
        self.places.get(self.place_of(number))?.as_ref().filter(|single| single.number == number)
    }

    /// Doubles the table. Numbers that differ in their low bits also differ in one more.
    fn grow(&mut self) {
        let larger = std::iter::repeat_with(|| None).take((2 * self.places.len()).max(PLACES_MIN)).collect();
        for single in std::mem::replace(&mut self.places, larger).into_iter().flatten() {
            let place = self.place_of(single.number);
            self.places[place] = Some(single);
        }
    }

    /// Takes in an ask and returns its number.
    pub(super) fn open(&mut self, waiter: Waiter) -> u32 {
        if 4 * self.open >= 3 * self.places.len() {
            self.grow();
        }
        let place = loop {
            // Numbers come round after two billion; 0 means tell.
            self.last_number = ((self.last_number + 1) % BATCHED_FIRST).max(1);
            let place = self.place_of(self.last_number);
            if self.places[place].is_none() {
                break place;
            }
        };
        self.scan_at = Some(self.scan_at.map_or(waiter.deadline, |at| at.min(waiter.deadline)));
        (self.open, self.ended) = (self.open + 1, 0);
        self.places[place] = Some(Single { number: self.last_number, waiter, sent: Sent::default() });
        self.last_number
    }

    pub(super) fn get(&self, number: u32) -> Option<Sent> {
        self.find(number).map(|single| single.sent)
    }

    /// Remembers where an open ask lies.
    pub(super) fn note(&mut self, number: u32, sent: Sent) {
        let place = self.place_of(number);
        if let Some(Some(single)) = self.places.get_mut(place)
            && single.number == number
        {
            single.sent = sent;
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Sent> {
        self.places.iter().flatten().map(|single| &single.sent)
    }

    pub(super) fn all_mut(&mut self) -> impl Iterator<Item = &mut Sent> {
        self.places.iter_mut().flatten().map(|single| &mut single.sent)
    }

    /// Keeps a part of an inspected state for the reply that follows.
    pub(super) fn add_part(&mut self, number: u32, part: &[u8]) {
        if self.find(number).is_some()
            && let parts = self.parts.entry(number).or_default()
            && parts.len() < WIDE_STATE_BYTES_MAX
        {
            parts.extend_from_slice(part);
        }
    }

    /// Ends an ask; one that has ended before is left alone.
    pub(super) fn end(&mut self, number: u32, result: Result<Received, AskError>) {
        let place = self.place_of(number);
        let Some(single) = self.places.get_mut(place).and_then(|place| place.take_if(|it| it.number == number)) else {
            return;
        };
        (self.open, self.ended) = (self.open - 1, self.ended + 1);
        let parts = if self.parts.is_empty() { None } else { self.parts.remove(&number) };
        // The caller may have stopped waiting.
        let _ = single.waiter.end.send(result.map(|reply| Answer { reply, parts: parts.unwrap_or_default() }));
        if self.open == 0 && self.places.len() > IDLE_PLACES_MAX {
            self.places = Vec::new();
        }
    }

    /// A caller has stopped waiting.
    pub(super) fn note_given_up(&mut self, now: Instant) {
        let due = if self.open <= SCAN_AT_ONCE_MAX { now } else { now + SCAN_INTERVAL };
        self.scan_at = self.scan_at.map(|at| at.min(due));
    }

    /// When [`Singles::unwanted`] may find an ask.
    pub(super) fn scan_at(&self) -> Option<Instant> {
        self.scan_at
    }

    /// The asks whose deadline has passed or whose caller has gone. The caller of this must end them.
    pub(super) fn unwanted(&mut self, now: Instant) -> Vec<u32> {
        let (mut numbers, mut earliest) = (Vec::new(), Instant::FAR_FUTURE);
        for Single { number, waiter, .. } in self.places.iter().flatten() {
            if waiter.deadline <= now || waiter.end.is_closed() {
                numbers.push(*number);
            } else {
                earliest = earliest.min(waiter.deadline);
            }
        }
        self.scan_at = (numbers.len() < self.open).then(|| earliest.max(now + SCAN_INTERVAL));
        numbers
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(ms)
    }

    #[test]
    fn asks_are_unwanted_at_their_own_deadlines_or_when_their_callers_go() {
        let (mut singles, mut callers) = (Singles::default(), Vec::new());
        let [late, early, dropped] = [900, 50, 700].map(|ms| {
            let (end, caller) = oneshot::channel();
            callers.push(caller);
            singles.open(Waiter { end, deadline: at(ms) })
        });
        let mut expect = |now_ms, numbers: &[u32], next_ms: Option<u64>| {
            assert_eq!(singles.unwanted(at(now_ms)), numbers, "at {now_ms} ms");
            numbers.iter().for_each(|&number| singles.end(number, Ok(Received::new(1, &[]))));
            assert_eq!(singles.scan_at(), next_ms.map(at), "at {now_ms} ms");
        };
        expect(49, &[], Some(50));
        expect(50, &[early], Some(700));
        callers.pop();
        expect(60, &[dropped], Some(900));
        expect(900, &[late], None);
    }

    #[test]
    fn numbers_come_round_past_zero_and_open_asks() {
        let mut singles = Singles::default();
        let open = |singles: &mut Singles| singles.open(Waiter { end: oneshot::channel().0, deadline: at(1) });
        assert_eq!(open(&mut singles), 1);
        singles.last_number = BATCHED_FIRST - 2;
        assert_eq!([open(&mut singles), open(&mut singles)], [BATCHED_FIRST - 1, 2]);
    }

    #[test]
    fn a_late_reply_does_not_end_the_ask_that_has_taken_its_place() {
        let (mut singles, mut callers) = (Singles::default(), Vec::new());
        let mut open = |singles: &mut Singles| {
            let (end, caller) = oneshot::channel();
            callers.push(caller);
            singles.open(Waiter { end, deadline: at(1) })
        };
        let ended = open(&mut singles);
        singles.end(ended, Ok(Received::new(1, &[])));
        // They fill several tables, and one of them has the low bits of `ended` in each.
        singles.last_number = 1 << 20;
        let numbers: Vec<u32> = (0..1000).map(|_| open(&mut singles)).collect();
        singles.end(ended, Ok(Received::new(2, &[])));
        numbers.iter().for_each(|&number| singles.end(number, Ok(Received::new(3, &number.to_le_bytes()))));
        for (mut caller, number) in callers.into_iter().skip(1).zip(numbers) {
            assert_eq!(caller.try_recv().unwrap().unwrap().reply.payload(), number.to_le_bytes());
        }
        assert!(singles.is_empty());
    }
}
