//! The open single asks of a session: their numbers, callers and deadlines (C4).

use std::time::Duration;

use ringfleet_abi::limits::STATE_BYTES_MAX;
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

#[derive(Debug)]
struct Single {
    waiter: Waiter,
    sent: Sent,
    /// Partial replies so far.
    parts: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct Singles {
    open: IdMap<u32, Single>,
    last_number: u32,
    /// At or before the earliest deadline, but for [`SCAN_INTERVAL`].
    scan_at: Option<Instant>,
    /// Asks that have ended since one was opened.
    ended: usize,
}

impl Singles {
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Whether several callers wait, or were just answered and may ask again.
    pub(super) fn has_several_callers(&self) -> bool {
        self.open.len() + self.ended > 1
    }

    /// Takes in an ask and returns its number.
    pub(super) fn open(&mut self, waiter: Waiter) -> u32 {
        loop {
            // Numbers come round after two billion asks; 0 means tell.
            self.last_number = ((self.last_number + 1) % BATCHED_FIRST).max(1);
            if !self.open.contains_key(&self.last_number) {
                break;
            }
        }
        self.scan_at = Some(self.scan_at.map_or(waiter.deadline, |at| at.min(waiter.deadline)));
        self.ended = 0;
        self.open.insert(self.last_number, Single { waiter, sent: Sent::default(), parts: Vec::new() });
        self.last_number
    }

    pub(super) fn get(&self, number: u32) -> Option<Sent> {
        self.open.get(&number).map(|single| single.sent)
    }

    /// Remembers where an open ask lies.
    pub(super) fn note(&mut self, number: u32, sent: Sent) {
        self.open.entry(number).and_modify(|single| single.sent = sent);
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Sent> {
        self.open.values().map(|single| &single.sent)
    }

    pub(super) fn all_mut(&mut self) -> impl Iterator<Item = &mut Sent> {
        self.open.values_mut().map(|single| &mut single.sent)
    }

    /// Keeps a part of an inspected state for the reply that follows.
    pub(super) fn add_part(&mut self, number: u32, part: &[u8]) {
        if let Some(single) = self.open.get_mut(&number).filter(|single| single.parts.len() < STATE_BYTES_MAX) {
            single.parts.extend_from_slice(part);
        }
    }

    /// Ends an ask; one that has ended before is left alone.
    pub(super) fn end(&mut self, number: u32, result: Result<Received, AskError>) {
        if let Some(Single { waiter, parts, .. }) = self.open.remove(&number) {
            self.ended += 1;
            // The caller may have stopped waiting.
            let _ = waiter.end.send(result.map(|reply| Answer { reply, parts }));
        }
    }

    /// A caller has stopped waiting.
    pub(super) fn note_given_up(&mut self, now: Instant) {
        let due = if self.open.len() <= SCAN_AT_ONCE_MAX { now } else { now + SCAN_INTERVAL };
        self.scan_at = self.scan_at.map(|at| at.min(due));
    }

    /// When [`Singles::unwanted`] may find an ask.
    pub(super) fn scan_at(&self) -> Option<Instant> {
        self.scan_at
    }

    /// The asks whose deadline has passed or whose caller has gone. The caller of this must end them.
    pub(super) fn unwanted(&mut self, now: Instant) -> Vec<u32> {
        let (mut numbers, mut earliest) = (Vec::new(), Instant::FAR_FUTURE);
        for (&number, Single { waiter, .. }) in &self.open {
            if waiter.deadline <= now || waiter.end.is_closed() {
                numbers.push(number);
            } else {
                earliest = earliest.min(waiter.deadline);
            }
        }
        self.scan_at = (numbers.len() < self.open.len()).then(|| earliest.max(now + SCAN_INTERVAL));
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
}
