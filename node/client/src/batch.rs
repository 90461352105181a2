//! Many asks with one deadline, one wake-up and one buffer for their replies.
//!
//! A batch enters the session's queue in *parts*: as many asks as the window has room for, with consecutive numbers. So the driver finds
//! the place of a reply by a subtraction, and an ask has no timer, channel or allocation of its own.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringfleet_abi::limits::PAYLOAD_BYTES_MAX;
use ringfleet_abi::slots::slots_for_payload;
use ringfleet_abi::{ActorId, Envelope, Flags};
use ringfleet_actor::AnyMessage;
use ringfleet_env::Instant;
use tokio::sync::Notify;

use crate::columns::alike;
use crate::error::{AskError, RefusedReason, TellError, UnknownReason};
use crate::session::{Session, Shared, State, Tell, check};

/// Asks of batches have the numbers from here on, and single asks those below.
pub(crate) const BATCHED_FIRST: u32 = 1 << 31;
/// How long a batch waits beyond its deadline for the driver to say which asks were taken back. The driver answers in its next turn.
const GIVE_UP_WAIT: Duration = Duration::from_millis(50);
/// Asks of one part. It bounds how long the session's lock is held.
const PART_MAX: usize = 4096;
/// Parts whose numbers are not reused because a reply may still come. At the bound the oldest is released.
const RETIRED_MAX: usize = 4096;

/// One reply of [`Replies`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyRef<'a> {
    /// The ID of the message type.
    pub kind: u16,
    /// The encoded message.
    pub payload: &'a [u8],
}

impl ReplyRef<'_> {
    /// Decodes the reply. Returns `None` if it is not an `M`.
    #[must_use]
    pub fn message<M: AnyMessage>(&self) -> Option<M> {
        M::from_payload(self.payload).filter(|_| self.kind == M::DESCRIPTOR.kind)
    }
}

#[derive(Clone, Copy, Debug)]
enum End {
    /// Where its payload lies.
    Reply { kind: u16, len: u32, at: usize },
    /// Which error.
    Error(usize),
}

/// The error of every ask that has no other end when its batch returns.
const NO_END: End = End::Error(usize::MAX);

/// The result of each ask of [`Session::ask_many`], in the order asked.
#[derive(Clone, Debug)]
pub struct Replies {
    ends: Vec<End>,
    payloads: Vec<u8>,
    errors: Vec<AskError>,
    otherwise: AskError,
}

impl Replies {
    fn new(asks: usize) -> Self {
        let otherwise = AskError::Unknown(UnknownReason::Deadline);
        Self { ends: vec![NO_END; asks], payloads: Vec::new(), errors: Vec::new(), otherwise }
    }

    /// The number of asks.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether the batch had no asks.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The result of the ask at this index.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<Result<ReplyRef<'_>, &AskError>> {
        self.ends.get(index).map(|end| self.read(*end))
    }

    /// The results of all asks.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Result<ReplyRef<'_>, &AskError>> {
        self.ends.iter().map(|end| self.read(*end))
    }

    #[inline]
    fn read(&self, end: End) -> Result<ReplyRef<'_>, &AskError> {
        match end {
            End::Reply { kind, len, at } => Ok(ReplyRef { kind, payload: &self.payloads[at..at + len as usize] }),
            End::Error(at) => Err(self.errors.get(at).unwrap_or(&self.otherwise)),
        }
    }

    /// Does nothing once the caller has taken the replies.
    #[inline]
    pub(crate) fn answer(&mut self, index: usize, kind: u16, payload: &[u8]) {
        if let Some(end) = self.ends.get_mut(index) {
            *end = End::Reply { kind, len: payload.len() as u32, at: self.payloads.len() };
            self.payloads.extend_from_slice(payload);
        }
    }

    /// The same for a reply of one slot, without a call to copy it.
    #[inline]
    pub(crate) fn answer_in_slot(&mut self, index: usize, reply: &Envelope) {
        if let Some(end) = self.ends.get_mut(index) {
            let (at, len) = (self.payloads.len(), reply.payload_len());
            *end = End::Reply { kind: reply.kind, len: len as u32, at };
            if at == 0 {
                // The others are probably as long.
                self.payloads.reserve(self.ends.len() * len + PAYLOAD_BYTES_MAX);
            }
            self.payloads.extend_from_slice(&reply.payload);
            self.payloads.truncate(at + len);
        }
    }

    /// Likewise.
    pub(crate) fn fail(&mut self, indices: Range<usize>, error: AskError) {
        if let Some(ends) = self.ends.get_mut(indices) {
            if self.errors.last() != Some(&error) {
                self.errors.push(error);
            }
            ends.fill(End::Error(self.errors.len() - 1));
        }
    }
}

/// What the caller of a batch and the driver share.
#[derive(Debug)]
pub(crate) struct Batch {
    replies: Mutex<Replies>,
    /// Parts that have not ended.
    parts: AtomicUsize,
    last_part_ended: Notify,
    is_given_up: AtomicBool,
}

impl Batch {
    pub(crate) fn replies(&self) -> MutexGuard<'_, Replies> {
        self.replies.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_given_up(&self) -> bool {
        // Relaxed: the session's lock orders it.
        self.is_given_up.load(Ordering::Relaxed)
    }

    fn is_open(&self) -> bool {
        // Acquire: pairs with the release where a part is dropped.
        self.parts.load(Ordering::Acquire) > 0
    }

    async fn ended(&self) {
        while self.is_open() {
            self.last_part_ended.notified().await;
        }
    }
}

/// Asks of a batch with consecutive numbers. It is dropped when all have ended, or the session has.
#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) batch: Arc<Batch>,
    /// The number of its first ask, and that ask's index in the batch.
    pub(crate) first: u32,
    pub(crate) index: usize,
    pub(crate) len: usize,
}

impl Drop for Part {
    fn drop(&mut self) {
        // Release: pairs with the acquire in `Batch::is_open`.
        if self.batch.parts.fetch_sub(1, Ordering::Release) == 1 {
            self.batch.last_part_ended.notify_one();
        }
    }
}

/// The numbers of parts. They come round within minutes at full speed, so those of asks that may still be answered are skipped (C4).
#[derive(Debug, Default)]
pub(crate) struct Numbers {
    next: u32,
    /// First and last of each range in use.
    used: BTreeMap<u32, u32>,
    retired: VecDeque<u32>,
}

impl Numbers {
    /// The first of `count` free numbers, at least one.
    fn take(&mut self, count: u32) -> u32 {
        loop {
            let first = self.next.max(BATCHED_FIRST);
            let Some(last) = first.checked_add(count - 1) else {
                self.next = 0;
                continue;
            };
            let taken = self.used.range(..=last).next_back().map(|(_, end)| *end).filter(|end| *end >= first);
            self.next = taken.unwrap_or(last).wrapping_add(1);
            if taken.is_none() {
                self.used.insert(first, last);
                return first;
            }
        }
    }

    /// The part that begins at `first` has ended.
    pub(crate) fn release(&mut self, first: u32, may_be_answered: bool) {
        assert!(self.used.contains_key(&first), "C4: a part of a batch ends once");
        if !may_be_answered {
            self.used.remove(&first);
            return;
        }
        self.retired.push_back(first);
        if self.retired.len() > RETIRED_MAX
            && let Some(oldest) = self.retired.pop_front()
        {
            self.used.remove(&oldest);
        }
    }
}

impl Session {
    /// Asks many actors, in order, and waits for all of them, at most `limit` (C4). Each ask ends as [`Session::ask`] would, and an
    /// invalid one is refused without affecting the others. A batch may be larger than the session's window.
    ///
    /// Keep a few batches in flight for the highest rate. Dropping the future cancels the asks that no node has accepted.
    pub async fn ask_many(&self, asks: &[Tell<'_>], limit: Duration) -> Replies {
        let env = &self.shared.env;
        let deadline = env.now() + limit;
        let batch = Arc::new(Batch {
            replies: Mutex::new(Replies::new(asks.len())),
            parts: AtomicUsize::new(0),
            last_part_ended: Notify::new(),
            is_given_up: AtomicBool::new(false),
        });
        let give_up = GiveUp { shared: &self.shared, batch: &batch };
        self.queue_batch(asks, &batch, deadline).await;
        if env.timeout_at(deadline, batch.ended()).await.is_err() {
            // Which asks can still be taken back, only the driver knows.
            drop(give_up);
            let _ = env.timeout(GIVE_UP_WAIT, batch.ended()).await;
        }
        let mut replies = std::mem::replace(&mut *batch.replies(), Replies::new(0));
        if let Some(reason) = &self.shared.lock().ended {
            replies.otherwise = AskError::Unknown(UnknownReason::Ended(reason.clone()));
        }
        replies
    }

    /// Queues each ask, or ends it as refused.
    async fn queue_batch(&self, asks: &[Tell<'_>], batch: &Arc<Batch>, deadline: Instant) {
        let env = &self.shared.env;
        let (mut index, mut awaited_sets) = (0, Vec::new());
        while index < asks.len() {
            match self.shared.take_part(asks, index, batch) {
                Ok(0) => _ = env.timeout_at(deadline, self.wait_for_room()).await,
                Ok(taken) => index += taken,
                Err(TellError::NoSuchSet { set }) if !awaited_sets.contains(&set) => {
                    awaited_sets.push(set);
                    let _ = env.timeout_at(deadline, self.wait_for_set(set)).await;
                    continue;
                }
                Err(error) => {
                    batch.replies().fail(index..index + 1, AskError::Refused(RefusedReason::NotSent(error)));
                    index += 1;
                }
            }
            if index < asks.len() && deadline <= env.now() {
                return batch.replies().fail(index..asks.len(), AskError::Refused(RefusedReason::Deadline));
            }
        }
    }
}

impl Shared {
    /// Queues the valid asks from `index` on that there is room for, and says how many. Fails if the first is invalid.
    fn take_part(&self, asks: &[Tell<'_>], index: usize, batch: &Arc<Batch>) -> Result<usize, TellError> {
        let mut state = self.lock();
        state.check_open()?;
        let asks = &asks[index..asks.len().min(index + PART_MAX)];
        let (mut set, mut route) = (asks[0].set, state.route(asks[0].set)?);
        check(&asks[0], route)?;
        let room = self.room(&state, &asks[0], asks.len());
        let len = if room < route.sorted_min() { 0 } else { alike(&asks[..room], route) };
        if len >= route.sorted_min() {
            let part = state.open_part(batch, index, len);
            state.count_alike(&asks[0], len);
            drop(state);
            self.queue_tells(&asks[..len], route, Some(part));
            return Ok(len);
        }
        let (mut slots, mut len) = (state.slots(), 0);
        while let Some(ask) = asks.get(len).filter(|_| slots < self.window) {
            if ask.set != set {
                let Ok(other) = state.route(ask.set) else { break };
                (set, route) = (ask.set, other);
            }
            if check(ask, route).is_err() {
                break;
            }
            slots += slots_for_payload(ask.payload) as u64;
            len += 1;
        }
        if len == 0 {
            return Ok(0);
        }
        let part = state.open_part(batch, index, len);
        let first = part.first;
        state.parts.push(part);
        for (ask, number) in asks[..len].iter().zip(first..=u32::MAX) {
            state.push(ActorId::client(self.session, number), ask, Flags::ASK);
        }
        drop(state);
        self.work.notify_one();
        Ok(len)
    }
}

impl State {
    /// Numbers so many asks of a batch, from this index on.
    fn open_part(&mut self, batch: &Arc<Batch>, index: usize, len: usize) -> Part {
        batch.parts.fetch_add(1, Ordering::Relaxed);
        Part { batch: batch.clone(), first: self.numbers.take(len as u32), index, len }
    }
}

/// Has the driver end a batch, however its caller stops waiting.
struct GiveUp<'a> {
    shared: &'a Shared,
    batch: &'a Batch,
}

impl Drop for GiveUp<'_> {
    fn drop(&mut self) {
        if self.batch.is_open() {
            self.batch.is_given_up.store(true, Ordering::Relaxed);
            self.shared.give_up();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_come_round_past_open_parts_and_those_that_may_still_be_answered() {
        let mut numbers = Numbers::default();
        let [answered, unknown, open] = [10, 10, 10].map(|count| numbers.take(count));
        assert_eq!([answered, unknown, open], [0, 10, 20].map(|at| BATCHED_FIRST + at));
        numbers.release(answered, false);
        numbers.release(unknown, true);
        numbers.next = u32::MAX - 4;
        assert_eq!(numbers.take(5), u32::MAX - 4);
        assert_eq!(numbers.take(6), answered);
        assert_eq!(numbers.take(6), open + 10);
        for _ in 0..RETIRED_MAX {
            let first = numbers.take(1);
            numbers.release(first, true);
        }
        numbers.next = unknown;
        assert_eq!(numbers.take(10), unknown, "C9: retired parts are bounded");
    }
}
