//! Counts each row of a producer once, however often a rewind has it read again (C7).
//!
//! A partition is read in ascending order, so a row is new if it lies above all that were counted. The same holds for the dead letters of one
//! shard, whose NACKs name their records.

use std::collections::BTreeMap;
use std::ops::Range;

use ringfleet_abi::Envelope;
use ringfleet_actor::AnyMessage;
use ringfleet_actor::event_time::Watermark;
use ringfleet_proto::wire::failed_tells::sequence_of;

use super::Producer;
use crate::rows::{Causes, RowCounts, Unsent, add_cause, total};
use crate::session::Shared;

/// The rows of one partition.
#[derive(Debug, Default)]
pub(super) struct Counted {
    /// Every row below this position has been counted.
    below: u64,
    /// No row from this position on has been sent.
    sent_below: u64,
    /// Like `below` for records that give no row, which a source deals with ahead of the rows around them.
    unreadable_below: u64,
    sent: u64,
    earlier: u64,
}

impl Counted {
    /// Counts a record that was sent, or that its shard had already.
    #[inline]
    pub(super) fn take(&mut self, position: u64, is_sent: bool) {
        if position < self.below {
            return;
        }
        self.below = position + 1;
        if is_sent {
            (self.sent, self.sent_below) = (self.sent + 1, position + 1);
        } else {
            self.earlier += 1;
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) partitions: BTreeMap<u32, Counted>,
    /// Rows that were not sent, and all rows of earlier sets of the same name.
    settled: RowCounts,
    /// The dead letters of earlier sessions.
    dead: Causes,
    /// How many of the sent rows are known to be handled.
    handled: u64,
}

#[doc(hidden)]
impl Producer {
    /// Counts the rows at these positions, which the source does not send. Call it in order with [`Producer::send`].
    pub fn count_unsent(&mut self, partition: u32, positions: Range<u64>, why: Unsent) {
        if !positions.is_empty() {
            let below = &mut self.ledger.partitions.entry(partition).or_default().below;
            self.ledger.settled.add_unsent(why, positions.end.saturating_sub(positions.start.max(*below)));
            *below = positions.end.max(*below);
        }
    }

    /// Counts a record that could not be read as one row. These have an order of their own.
    pub fn count_unreadable(&mut self, partition: u32, position: u64, why: Unsent) {
        let below = &mut self.ledger.partitions.entry(partition).or_default().unreadable_below;
        self.ledger.settled.add_unsent(why, u64::from(position >= *below));
        *below = (position + 1).max(*below);
    }

    /// Its records that became dead letters since it was opened.
    #[must_use]
    pub fn dead_letters(&self) -> Causes {
        let set = self.set();
        let mut dead = self.claim.session.shared.lock().dead.causes(set, |kind| kind != Watermark::DESCRIPTOR.kind);
        self.ledger.dead.iter().for_each(|(cause, count)| add_cause(&mut dead, cause, *count));
        dead
    }

    /// What has become of its rows since it was opened.
    pub fn rows(&mut self) -> RowCounts {
        // In this order, because a NACK precedes the acknowledgement of its record.
        let (counters, dead) = (self.counters(), self.dead_letters());
        let Ledger { partitions, settled, handled, .. } = &mut self.ledger;
        let sent: u64 = partitions.values().map(|it| it.sent).sum();
        let alive = sent.saturating_sub(total(&dead));
        // Until this session has come as far as the earlier ones, any of their rows may still have to be sent again.
        if partitions.iter().all(|(number, it)| self.partitions.get(number).map_or(0, |now| now.next) >= it.sent_below)
        {
            *handled = alive.saturating_sub(counters.sent - counters.acked).max(*handled);
        }
        let mut counts = settled.clone();
        counts.add_unsent(Unsent::Earlier, partitions.values().map(|it| it.earlier).sum());
        counts.add_sent(sent, &dead, alive.saturating_sub(*handled));
        counts
    }
}

impl Producer {
    /// Carries the counts of the session that has ended over to the `next`. Another set takes every row anew.
    pub(super) fn carry_ledger(&mut self, next: &Shared) {
        let set = next.feed().set;
        if set == self.set() {
            self.ledger.dead = self.dead_letters();
            let dead_below = std::mem::take(&mut self.claim.session.shared.feed().dead_below);
            next.feed().dead_below = dead_below;
        } else {
            let mut settled = self.rows();
            settled.abandon_pending();
            self.ledger = Ledger { settled, ..Ledger::default() };
        }
    }
}

impl Shared {
    /// The position of the record that this NACK is of, and whether the producer has counted its failure before a rollback.
    pub(crate) fn failed_record(&self, nack: &Envelope) -> Option<(u64, bool)> {
        let (sequence, actor) = (self.feed.get().and_then(|_| sequence_of(nack))?, nack.from());
        let route = self.lock().route(actor.set).ok()?;
        let (shard, mut feed) = (route.keys.shard_of(route.shards, actor.key)?.0, self.try_feed()?);
        let (partition, position) = feed.channels.get(usize::from(shard))?.origin(sequence)?;
        let below = feed.dead_below.entry((shard, partition)).or_default();
        Some((position, position < std::mem::replace(below, position.saturating_add(1).max(*below))))
    }
}
