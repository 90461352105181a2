//! The asks of a session that have not ended: where each lies in its channel, its reply, and taking it back (C4).

use std::collections::BTreeMap;

use ringfleet_abi::hlc::check_ahead;
use ringfleet_abi::limits::{MESSAGE_BYTES_MAX, PAYLOAD_BYTES_MAX};
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::slots::join;
use ringfleet_abi::{Envelope, Flags, Incarnation, ShardId};
use ringfleet_proto::Now;

use super::Driver;
use super::singles::Singles;
use crate::batch::{BATCHED_FIRST, Part};
use crate::error::{AskError, RefusedReason, UnknownReason};
use crate::single::Received;

/// Where an ask lies that has not ended.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sent {
    pub(super) shard: ShardId,
    /// Of its first slot in its channel, since the session began.
    pub(super) position: u64,
    /// Whether only a newer data protocol carries it.
    pub(super) is_extended: bool,
}

#[derive(Debug)]
struct OpenPart {
    part: Part,
    /// By ask.
    sent: Vec<Sent>,
    /// Apart from `sent`, so that a reply touches little memory.
    is_open: Vec<bool>,
    open: usize,
    /// An ask has ended as unknown, so its reply may still come.
    may_be_answered: bool,
}

impl OpenPart {
    #[inline]
    fn at(&self, number: u32) -> Option<usize> {
        number.checked_sub(self.part.first).map(|at| at as usize).filter(|at| *at < self.part.len)
    }

    fn open_asks(&self) -> impl Iterator<Item = (u32, &Sent)> {
        let asks = (self.part.first..=u32::MAX).zip(&self.sent);
        asks.zip(&self.is_open).filter_map(|(ask, is_open)| is_open.then_some(ask))
    }
}

#[derive(Debug, Default)]
pub(super) struct Asks {
    pub(super) singles: Singles,
    /// By first number.
    parts: BTreeMap<u32, OpenPart>,
}

impl Asks {
    pub(super) fn is_empty(&self) -> bool {
        self.singles.is_empty() && self.parts.is_empty()
    }

    pub(super) fn get(&self, number: u32) -> Option<Sent> {
        if number < BATCHED_FIRST {
            return self.singles.get(number);
        }
        let (_, part) = self.parts.range(..=number).next_back()?;
        part.at(number).filter(|&at| part.is_open[at]).map(|at| part.sent[at])
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Sent> {
        self.singles.all().chain(self.parts.values().flat_map(OpenPart::open_asks).map(|(_, sent)| sent))
    }

    fn all_mut(&mut self) -> impl Iterator<Item = &mut Sent> {
        let batched = self.parts.values_mut().flat_map(|part| part.sent.iter_mut().zip(&part.is_open));
        self.singles.all_mut().chain(batched.filter_map(|(sent, is_open)| is_open.then_some(sent)))
    }

    fn part_of(&mut self, number: u32) -> Option<&mut OpenPart> {
        self.parts.range_mut(..=number).next_back().map(|(_, part)| part).filter(|part| part.at(number).is_some())
    }

    /// Takes in a part. [`Asks::note`] says where its asks lie.
    pub(super) fn open(&mut self, part: Part) {
        let (sent, is_open, open) = (vec![Sent::default(); part.len], vec![true; part.len], part.len);
        self.parts.insert(part.first, OpenPart { part, sent, is_open, open, may_be_answered: false });
    }

    /// Remembers where asks lie, by their numbers.
    pub(super) fn note(&mut self, mut asks: &[(u32, Sent)]) {
        while let Some(&(number, sent)) = asks.first() {
            let Some(part) = self.part_of(number) else {
                self.singles.note(number, sent);
                asks = &asks[1..];
                continue;
            };
            while let [(number, sent), rest @ ..] = asks
                && let Some(at) = part.at(*number)
            {
                part.sent[at] = *sent;
                asks = rest;
            }
        }
    }

    /// The open asks of batches whose callers have stopped waiting.
    pub(super) fn of_given_up_batches(&self) -> impl Iterator<Item = u32> {
        let given_up = self.parts.values().filter(|open| open.part.batch.is_given_up());
        given_up.flat_map(OpenPart::open_asks).map(|(number, _)| number)
    }
}

/// The ask that an envelope answers, if that is of a batch and the envelope begins an actor's reply of at most 512 bytes.
#[inline]
fn batched_reply(envelope: &Envelope) -> Option<u32> {
    let (_, number) = envelope.to().as_client()?;
    let is_first = envelope.payload_len() <= PAYLOAD_BYTES_MAX;
    let is_reply = !envelope.is_control() && !envelope.flags().has(Flags::PARTIAL_REPLY);
    (number >= BATCHED_FIRST && is_first && is_reply).then_some(number)
}

impl Driver {
    /// Ends an ask; one that has ended before is left alone.
    pub(super) fn end_ask(&mut self, number: u32, end: Result<Received, AskError>) {
        self.early.remove(&number);
        if number < BATCHED_FIRST {
            return self.asks.singles.end(number, end);
        }
        let Some(open) = self.asks.part_of(number) else { return };
        let at = (number - open.part.first) as usize;
        if !std::mem::take(&mut open.is_open[at]) {
            return;
        }
        open.open -= 1;
        open.may_be_answered |= matches!(end, Err(AskError::Unknown(_)));
        let index = open.part.index + at;
        match end {
            Ok(reply) => open.part.batch.replies().answer(index, reply.kind, reply.payload()),
            Err(error) => open.part.batch.replies().fail(index..index + 1, error),
        }
        if open.open == 0 {
            let first = open.part.first;
            self.close_part(first);
        }
    }

    fn close_part(&mut self, first: u32) {
        if let Some(open) = self.asks.parts.remove(&first) {
            self.shared.lock().numbers.release(first, open.may_be_answered);
        }
    }

    /// Takes in a frame of replies whose lease has been checked.
    pub(super) fn handle_replies(&mut self, now: Now, node: Incarnation, mut replies: &[Envelope]) {
        // C6: what the session sends after a reply is stamped later than it. A stamp too far ahead is not merged.
        // `now` may be old, if the driver was busy or descheduled.
        let is_ahead =
            |stamp| check_ahead(stamp, now.wall_ms).is_err() && check_ahead(stamp, self.env.wall_ms()).is_err();
        let stamps = replies.iter().map(Envelope::stamp);
        let mut latest = stamps.clone().max();
        let ahead = latest.filter(|&stamp| is_ahead(stamp));
        if ahead.is_some() {
            latest = stamps.filter(|&stamp| !is_ahead(stamp)).max();
        }
        if let Some(stamp) = latest.filter(|_| !is_on(Mutant::ReplyNotMerged)) {
            // No stamp is ahead of its own time.
            let _ = self.shared.clock.merge(stamp, stamp.wall_ms());
        }
        if let Some(stamp) = ahead {
            tracing::warn!(%stamp, "a reply's timestamp is too far ahead of the local clock");
        }
        while let Some(first) = replies.first() {
            let taken = match first.is_continuation().then(|| self.peers.get_mut(&node)).flatten() {
                Some(peer) => peer.replies.push_middle(replies),
                None => self.answer_part(replies),
            };
            if taken == 0 {
                self.handle_reply(node, *first);
            }
            replies = &replies[taken.max(1)..];
        }
    }

    /// Takes the first envelopes while they are whole replies to one part, with one lock. Returns how many.
    fn answer_part(&mut self, envelopes: &[Envelope]) -> usize {
        let Some(open) = batched_reply(&envelopes[0]).and_then(|number| self.asks.part_of(number)) else { return 0 };
        let (mut taken, mut replies) = (0, open.part.batch.replies());
        // The reply to a journaled ask may have to wait (C5).
        while let Some(envelope) = envelopes.get(taken)
            && let Some(at) = batched_reply(envelope).and_then(|number| open.at(number))
            && open.is_open[at]
            && !(self.has_journal && self.outbound.is_journaled(open.sent[at].shard))
        {
            if envelope.following_slots() == 0 {
                replies.answer_in_slot(open.part.index + at, envelope);
            } else if let Some(payload) = join(&envelopes[taken..], &mut [0; MESSAGE_BYTES_MAX]) {
                replies.answer(open.part.index + at, envelope.kind, payload);
            } else {
                // The next frame has its last slots.
                break;
            }
            (open.is_open[at], open.open) = (false, open.open - 1);
            taken += 1 + envelope.slots_after();
        }
        drop(replies);
        if open.open == 0 {
            let first = open.part.first;
            self.close_part(first);
        }
        taken
    }

    /// Ends asks whose callers have stopped waiting, and takes back those that were provably not executed.
    pub(super) fn take_back(&mut self, numbers: Vec<u32>) {
        let mut asks: Vec<_> =
            numbers.into_iter().filter_map(|number| Some((number, self.asks.get(number)?))).collect();
        // From the back of each channel, so that the positions of the others stay true.
        asks.sort_unstable_by_key(|(_, sent)| std::cmp::Reverse((sent.shard.pack(), sent.position)));
        asks.dedup_by_key(|(number, _)| *number);
        // By shard, in descending order: where slots were removed, and how many.
        let mut gaps: BTreeMap<u32, Vec<(u64, u64)>> = BTreeMap::new();
        let mut ends = Vec::with_capacity(asks.len());
        let (mut messages, mut continuations) = (0, 0);
        for (number, Sent { shard, position, .. }) in asks {
            let left = self.outbound.left(shard);
            let index = position.checked_sub(left).and_then(|index| usize::try_from(index).ok());
            let taken = index.and_then(|index| self.outbound.give_up(shard, index).ok());
            if let Some(following) = taken.map(|first| first.slots_after() as u64) {
                gaps.entry(shard.pack()).or_default().push((position, 1 + following));
                (messages, continuations) = (messages + 1, continuations + following);
            }
            ends.push((number, taken.is_some() || is_on(Mutant::UnknownAsRefused)));
        }
        if messages > 0 {
            self.close_gaps(gaps);
            self.shared.release(continuations);
            self.shared.acknowledge(|counters| counters.acked += messages);
        }
        for (number, is_refused) in ends {
            let end = if is_refused {
                AskError::Refused(RefusedReason::Deadline)
            } else {
                AskError::Unknown(UnknownReason::Deadline)
            };
            self.end_ask(number, Err(end));
        }
    }

    /// What lay behind removed slots has moved up.
    fn close_gaps(&mut self, mut gaps: BTreeMap<u32, Vec<(u64, u64)>>) {
        for gaps in gaps.values_mut() {
            gaps.reverse();
            let mut sum = 0;
            for (_, slots) in gaps {
                sum += *slots;
                *slots = sum;
            }
        }
        for sent in self.asks.all_mut() {
            let Some(gaps) = gaps.get(&sent.shard.pack()) else { continue };
            let before = &gaps[..gaps.partition_point(|(position, _)| *position < sent.position)];
            sent.position -= before.last().map_or(0, |(_, slots)| *slots);
        }
    }
}
