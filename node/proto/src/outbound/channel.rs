//! One channel: the messages of one source to one shard, in order (C3).
//!
//! ```text
//!   sequences:   1 ......... base ........ accepted ....... sent ......... maybe ......... end
//!                handled     |<----------------- unacked: kept ----------------------->|
//!                            |<- need not be sent again ->|<- in transit ->|
//!                            |<------ may have been executed ------>|<- provably not executed ->|
//!
//!   Open --Busy(n)--> BackOff --time--> Open          (rewind to n, attempt + 1)
//!   Open --Moved(n)--> Moved --younger view--> Open   (rewind to n, attempt + 1)
//!   any --link up again--> same, rewind to base, attempt + 1
//!   any --ChannelLost | node lost | other residence | set deleted--> Open, generation + 1, numbering from 1
//! ```
//!
//! **Messages in doubt.** `maybe_through` is the highest sequence number of this generation that was sent and not refused since. A refusal at
//! n means that the receiver has accepted exactly the numbers below n, so it lowers `maybe_through` to n - 1, with two conditions:
//!
//! * The refusal must name the current attempt. One of an earlier attempt does not cover messages that were sent since.
//! * A receiver that has lost its filter (the shard left, or the session expired) can vouch for the current attempt only. It may have
//!   executed messages of earlier attempts before it lost the filter.
//!
//! When a channel breaks, messages up to `maybe_through` are reported lost. Later ones were certainly not executed, so they are kept and
//! renumbered. A client may cancel only such later messages.

use ringfleet_abi::backoff::Backoff;
use ringfleet_abi::{Envelope, Epoch, ShardId};
use ringfleet_runs::{Part, Queue, begins_long, is_simple};

use crate::limits::{BACKOFF_MS_FIRST, BACKOFF_MS_MAX, TRUNK_REST_MS_FIRST, TRUNK_REST_MS_MAX};
use crate::now::NS_PER_MS;
use crate::wire::{ATTEMPT_RETRY_NOW, Answer, DeliverWriter, RunHeader};

/// Where a channel's messages go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Target {
    /// Slot of the peer.
    pub peer: u32,
    /// The residence.
    pub epoch: Epoch,
}

/// Whether a channel may send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gate {
    /// Yes.
    Open,
    /// After a pause.
    BackOff {
        /// When, in monotonic ns.
        until_ns: u64,
    },
    /// When a view younger than this index, or one with this epoch, still gives a route.
    Moved {
        /// The view when the refusal came.
        view_index: u64,
        /// The residence that the receiver knows of.
        epoch: Epoch,
    },
}

/// A channel's part in a trunk. Its own queue and marks cover only what it had when it joined.
#[derive(Clone, Copy, Debug)]
pub(super) struct Joined {
    pub trunk: u32,
    /// The position behind its last slot then.
    pub end: u64,
    /// Whether the trunk's link carries long runs.
    pub has_long_messages: bool,
}

impl Joined {
    /// Whether the trunk takes a slot. It takes the later slots of a message if it has taken the first.
    #[inline]
    pub fn takes(&self, slot: &Envelope) -> bool {
        is_simple(slot) || self.has_long_messages && (begins_long(slot) || slot.is_continuation())
    }

    #[inline]
    pub fn takes_part(&self, part: &Part<'_>) -> bool {
        match part {
            Part::Plain(slots) => slots.iter().all(|slot| self.takes(slot)),
            Part::Packed(run, _) => self.has_long_messages || !run.layout().is_long(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Channel {
    pub shard: ShardId,
    pub generation: u32,
    pub attempt: u32,
    /// Sequence of the first kept message; everything before is handled.
    pub base: u64,
    pub unacked: Queue,
    /// Slots that were ever put ahead of waiting ones, whose sequences rose by as many.
    pub inserted: u64,
    /// Highest sequence sent in this attempt, or base - 1.
    pub sent_through: u64,
    /// Highest sequence that the peer has said to have accepted, or base - 1.
    pub accepted_through: u64,
    /// Highest sequence that may have been accepted, or base - 1.
    pub maybe_through: u64,
    /// `maybe_through` when this attempt began.
    pub carried_through: u64,
    pub target: Option<Target>,
    /// Whether the view gives the route of `target` now.
    pub open: bool,
    pub gate: Gate,
    pub backoff_ms: u64,
    /// Whether it stands in its peer's list of channels with something to send.
    pub listed: bool,
    /// Whether it is above half of its bound.
    pub half_full: bool,
    /// Since when it has waited for something of it to be handled, in monotonic ns.
    pub waits_since_ns: u64,
    /// Whether it was given up as undeliverable and nothing of it was handled since.
    pub given_up: bool,
    /// Whether the current [`super::Appender`] has added to it.
    pub is_unbooked: bool,
    pub joined: Option<Joined>,
    /// Whether the last run that it was given had many messages.
    pub has_long_runs: bool,
    /// Whether it has left a trunk with sent rows, which nothing may acknowledge to it.
    pub must_resend: bool,
    /// Until when it joins no trunk, and how long that rest is.
    pub rests_until_ns: u64,
    pub rest_ms: u64,
    /// Whether its slot is free.
    pub free: bool,
}

impl Channel {
    pub fn new(shard: ShardId, generation: u32) -> Self {
        Self {
            shard,
            generation,
            attempt: 1,
            base: 1,
            unacked: Queue::default(),
            inserted: 0,
            sent_through: 0,
            accepted_through: 0,
            maybe_through: 0,
            carried_through: 0,
            target: None,
            open: false,
            gate: Gate::Open,
            backoff_ms: 0,
            listed: false,
            half_full: false,
            waits_since_ns: 0,
            given_up: false,
            is_unbooked: false,
            joined: None,
            has_long_runs: false,
            must_resend: false,
            rests_until_ns: 0,
            rest_ms: 0,
            free: false,
        }
    }

    /// The slots, other than the first, of the messages that end at or before sequence `through`.
    pub fn continuations(&self, through: u64) -> u64 {
        let count = (through.saturating_sub(self.base - 1) as usize).min(self.len());
        self.unacked.continuations(0..self.unacked.last_boundary(count)) as u64
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.unacked.len()
    }

    /// Sequence of the last kept message, or base - 1.
    pub fn end(&self) -> u64 {
        self.base - 1 + self.unacked.len() as u64
    }

    /// Whether the receiver may have a memory of this generation.
    pub fn used(&self) -> bool {
        self.base > 1 || self.maybe_through >= self.base
    }

    pub fn in_transit(&self) -> u64 {
        self.sent_through.saturating_sub(self.accepted_through)
    }

    pub fn sendable(&self) -> bool {
        self.open && self.gate == Gate::Open && self.sent_through < self.end()
    }

    /// Drops everything through `handled` and skips what the peer has accepted. Returns how many were handled.
    pub fn acknowledge(&mut self, accepted: u64, handled: u64) -> Option<u64> {
        if accepted > self.maybe_through || handled > accepted {
            return None;
        }
        if accepted < self.accepted_through && accepted >= self.base - 1 {
            // The peer accepted more and took it back (its device refused it), and the refusal named an earlier attempt of
            // ours. Without this line nobody would send those messages again.
            self.sent_through = accepted;
            self.accepted_through = accepted;
            self.next_attempt();
        }
        if accepted > self.accepted_through {
            self.accepted_through = accepted;
            self.sent_through = self.sent_through.max(accepted);
            self.backoff_ms = 0;
        }
        let mut count = (handled + 1).saturating_sub(self.base);
        // A message leaves whole, so that a loss report names all that was not handled whole.
        while count > 0 && self.unacked.following_slots(count as usize - 1) > 0 {
            count -= 1;
        }
        self.unacked.drop_front(count as usize);
        self.base += count;
        self.carried_through = self.carried_through.max(self.base - 1);
        self.unacked.shrink();
        self.check();
        Some(count)
    }

    /// Nothing from `at` on was accepted in this attempt; a receiver that remembers the channel is `certain` that nothing from
    /// `at` on was accepted in earlier ones either.
    pub fn refused(&mut self, attempt: u32, at: u64, certain: bool) -> bool {
        if attempt != self.attempt || (certain && at < self.base) || at > self.maybe_through + 1 {
            return false;
        }
        if at < self.base {
            // A receiver without a filter refuses a run from its start, which a late acknowledgement of an earlier attempt has
            // passed. The rest of the run was refused too, and no other answer will come for it.
            self.rewind();
            return true;
        }
        self.sent_through = at - 1;
        self.accepted_through = at - 1;
        self.maybe_through = if certain { at - 1 } else { self.carried_through.max(at - 1) };
        self.next_attempt();
        true
    }

    /// Position in the queue of the first message that was provably not executed.
    pub fn unexecuted(&self) -> usize {
        (self.maybe_through + 1 - self.base) as usize
    }

    pub fn back_off(&mut self, now_ns: u64) -> u64 {
        self.backoff_ms = Backoff::new(BACKOFF_MS_FIRST, BACKOFF_MS_MAX).after(self.backoff_ms);
        let until_ns = now_ns + self.backoff_ms * NS_PER_MS;
        self.gate = Gate::BackOff { until_ns };
        until_ns
    }

    /// Whether an answer of its generation concerns more than the runs that it has sent itself, or ends its attempt.
    pub fn must_leave_for(&self, answer: &Answer) -> bool {
        match *answer {
            _ if self.joined.is_none() => false,
            Answer::Ack { accepted_through: accepted, .. } => {
                accepted > self.maybe_through || (self.base - 1..self.accepted_through).contains(&accepted)
            }
            Answer::Busy { attempt: ATTEMPT_RETRY_NOW, at: 0, .. } => false,
            Answer::Busy { attempt, .. } | Answer::Moved { attempt, .. } | Answer::ChannelLost { attempt, .. } => {
                attempt == self.attempt
            }
        }
    }

    /// Begins a rest from trunks, which is longer if the last one has just ended.
    pub fn rest(&mut self, now_ns: u64) {
        let is_in_a_row = now_ns < self.rests_until_ns + TRUNK_REST_MS_MAX * NS_PER_MS;
        let last_ms = if is_in_a_row { self.rest_ms } else { 0 };
        self.rest_ms = Backoff::new(TRUNK_REST_MS_FIRST, TRUNK_REST_MS_MAX).after(last_ms);
        self.rests_until_ns = now_ns + self.rest_ms * NS_PER_MS;
    }

    /// All that it keeps has been handled, and so many rows of its trunk behind that.
    pub fn skip_handled(&mut self, rows: u64) {
        let through = self.end() + rows;
        self.unacked.truncate(0);
        (self.base, self.backoff_ms) = (through + 1, 0);
        (self.accepted_through, self.sent_through) = (through, through);
        (self.maybe_through, self.carried_through) = (through, through);
    }

    /// Appends a row of the trunk that it has left. Sent rows come first.
    pub fn take_row(&mut self, envelope: &Envelope, is_sent: bool) {
        self.unacked.push(envelope);
        if is_sent {
            (self.sent_through, self.maybe_through, self.must_resend) = (self.end(), self.end(), true);
        }
    }

    /// Everything kept must be sent again: what was in transit may be lost with its link.
    pub fn rewind(&mut self) {
        self.sent_through = self.base - 1;
        self.accepted_through = self.base - 1;
        self.next_attempt();
    }

    fn next_attempt(&mut self) {
        assert!(self.joined.is_none(), "C3: a channel stays in its attempt while it is in a trunk");
        self.attempt = self.attempt.wrapping_add(1);
        self.must_resend = false;
        self.carried_through = self.maybe_through;
        self.check();
    }

    /// Ends this generation; messages through `lost_through` are given out, the others numbered from 1 in `generation`.
    pub fn break_at(&mut self, lost_through: u64, generation: u32) -> Vec<Envelope> {
        let count = (lost_through.min(self.end()) + 1).saturating_sub(self.base);
        let lost = self.unacked.range(0..count as usize).collect();
        self.unacked.drop_front(count as usize);
        self.unacked.shrink();
        self.generation = generation;
        self.base = 1;
        self.sent_through = 0;
        self.accepted_through = 0;
        self.maybe_through = 0;
        self.carried_through = 0;
        self.gate = Gate::Open;
        self.next_attempt();
        lost
    }

    /// Writes the next run: `room` envelopes at most, and the rest of the last message if the frame holds that. Returns how many; they
    /// count as sent. None: the next is a bulk message that needs a frame of its own.
    pub fn send(&mut self, writer: &mut DeliverWriter<'_>, room: usize, epoch: Epoch) -> usize {
        let first_seq = self.sent_through + 1;
        let from = (first_seq - self.base) as usize;
        let last = self.len().min(from + room) - 1;
        let mut end = self.len().min(last + 1 + self.unacked.following_slots(last));
        if end - from > writer.capacity() {
            end = self.unacked.last_boundary(last).max(from);
        }
        if end == from {
            return 0;
        }
        let Self { shard, generation, attempt, .. } = *self;
        let header = RunHeader { shard, count: (end - from) as u32, generation, attempt, epoch, first_seq };
        let count = writer.run_from(&header, &self.unacked, from..end);
        self.sent_through += count as u64;
        self.maybe_through = self.maybe_through.max(self.sent_through);
        count
    }

    /// C3, C4: the order of the marks on which re-sending and taking back rely.
    fn check(&self) {
        let floor = self.base - 1;
        assert!(
            floor <= self.accepted_through
                && self.accepted_through <= self.sent_through
                && self.sent_through <= self.maybe_through
                && self.maybe_through <= self.end(),
            "C3: marks of channel {} out of order: base {} accepted {} sent {} maybe {} end {}",
            self.shard,
            self.base,
            self.accepted_through,
            self.sent_through,
            self.maybe_through,
            self.end(),
        );
    }
}
