//! The watermark generator of Ringfleet's own sources: bounded out-of-orderness, with idle partitions and outliers.
//!
//! A row that would advance the watermark blocks its partition, until every active partition is blocked by such a row. The
//! watermark then advances to the lowest value that those rows allow. This aligns the partitions, so the watermark is the only
//! state to recover, and a replay classifies each row as the first run did. `docs/internals/producers.md` has the reasons.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

pub use ringfleet_actor::event_time::END_MS;
use ringfleet_proto::control::{Scalar, TypeReport};

/// The producer under which Python's `warm` gives a set its history.
pub const WARM_PRODUCER: &str = "warm";
/// How many of the rows after a jump in time decide whether the jump is an outlier.
const OUTLIER_LOOKAHEAD_ROWS: usize = 64;
/// If fewer rows follow a jump, the jump may take the watermark at most this far past this machine's clock.
const CLOCK_SKEW_MS_MAX: u64 = 60_000;
/// The shortest default interval between watermarks.
const EVERY_MS_DEFAULT: u64 = 1000;

/// The kind of the message `Watermark`, if the actor type handles one.
///
/// # Errors
/// If the message's fields are not one time of 64 bits.
pub fn watermark_kind(ty: &TypeReport) -> Result<Option<u16>, String> {
    let Some(message) = ty.handles.iter().find(|message| message.name == "Watermark") else { return Ok(None) };
    match &message.fields[..] {
        [time] if time.count == 0 && matches!(time.scalar, Scalar::U64 | Scalar::I64) => Ok(Some(message.kind)),
        _ => Err(format!("the message Watermark of {} must have one field, a time of 64 bits", ty.name)),
    }
}

/// The watermark strategy: how far watermarks stay behind the rows, and which values they take.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    lateness_ms: u64,
    every_ms: u64,
}

impl Rule {
    /// Watermarks are multiples of `every_ms`, which by default is the lateness, and at least a second.
    #[must_use]
    pub fn new(lateness_ms: u64, every_ms: Option<u64>) -> Self {
        Self { lateness_ms, every_ms: every_ms.unwrap_or(lateness_ms.max(EVERY_MS_DEFAULT)).max(1) }
    }

    /// The highest watermark that a row of this time allows: its time less the lateness, rounded down.
    #[must_use]
    #[inline]
    pub fn watermark_of(self, time_ms: u64) -> u64 {
        time_ms.saturating_sub(self.lateness_ms) / self.every_ms * self.every_ms
    }

    /// The earliest time at which a row would advance this watermark.
    #[must_use]
    pub fn horizon(self, watermark_ms: u64) -> u64 {
        (watermark_ms / self.every_ms + 1).saturating_mul(self.every_ms).saturating_add(self.lateness_ms)
    }
}

/// The read state of a partition: whether more rows will follow those that the [`Pacer`] has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Supply {
    /// More rows are on their way, or may be. The test for outliers waits for them.
    More,
    /// The partition has been read to its present end. It still holds the watermark back.
    Quiet,
    /// The partition has been quiet for the idle timeout, and no longer holds the watermark back.
    Idle,
    /// The partition will get no more rows.
    Ended,
}

/// The classification of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The row is sent.
    OnTime,
    /// The row is before the watermark, and is diverted.
    Late,
    /// The row is an outlier, far ahead of the rows that follow it, and is diverted.
    Wild,
    /// The row is a duplicate: an earlier session or a history has sent or diverted it.
    Known,
}

/// What the source does next.
#[derive(Debug)]
pub enum Step<B> {
    /// Send, divert or skip these rows of a batch.
    Rows(Arc<B>, Range<usize>, Fate),
    /// Broadcast this watermark.
    Watermark(u64),
    /// Release this batch, all of whose rows have had their steps.
    Done(Arc<B>),
}

/// What the shard of a row has stored in earlier sessions of the producer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stored {
    /// Whether the shard's position in the row's partition is past the row.
    pub has_row: bool,
    /// The shard's watermark.
    pub watermark_ms: u64,
}

/// The buffered rows of one partition. The *head* is the first row that has no step yet.
#[derive(Debug)]
struct Partition<B> {
    /// The batches, each with the times of its rows.
    batches: VecDeque<(Arc<B>, Vec<u64>)>,
    /// The index of the head in the first batch.
    head: usize,
    supply: Supply,
    /// The watermark that must be broadcast before the head, if the head blocks the partition.
    blocked_until: Option<u64>,
}

impl<B> Partition<B> {
    /// Whether the watermark waits for this partition.
    fn is_active(&self) -> bool {
        !self.batches.is_empty() || matches!(self.supply, Supply::More | Supply::Quiet)
    }

    /// Whether the head, which would make the watermark jump over `jump`, is an outlier. `None` if more rows are needed to tell.
    ///
    /// The following rows vote: one inside the jump would become late and votes against the head, and one beyond the jump votes
    /// for the head. If too few rows follow, a jump from the past into the clock's future is an outlier too, unless it would be
    /// the first watermark of a finished file.
    fn head_is_outlier(&self, jump: Range<u64>, now_ms: u64) -> Option<bool> {
        let (mut voters, mut votes_against) = (0, 0_i32);
        let times = self.batches.iter().flat_map(|(_, times)| times);
        for time in times.skip(self.head + 1).take(OUTLIER_LOOKAHEAD_ROWS) {
            voters += 1;
            votes_against += i32::from(jump.contains(time)) - i32::from(*time >= jump.end);
        }
        let enters_future = jump.start <= now_ms && jump.end > now_ms + CLOCK_SKEW_MS_MAX;
        match self.supply {
            _ if voters == OUTLIER_LOOKAHEAD_ROWS => Some(votes_against > 0),
            Supply::More => None,
            Supply::Ended if jump.start == 0 => Some(votes_against > 0),
            _ => Some(votes_against > 0 || enters_future),
        }
    }
}

/// The watermark generator: it orders rows and watermarks, and does no I/O. `B` is the caller's batch of rows.
#[derive(Debug)]
pub struct Pacer<B> {
    rule: Rule,
    watermark_ms: u64,
    /// The set has the rows before this time from a history, so they are [`Fate::Known`].
    history_end_ms: u64,
    /// The highest watermark that any shard has stored in an earlier session.
    stored_watermark_ms: u64,
    partitions: Vec<Partition<B>>,
}

impl<B> Pacer<B> {
    /// A generator for a source that starts anew. Its partitions are numbered from 0.
    #[must_use]
    pub fn new(rule: Rule, partitions: usize) -> Self {
        let empty = |_| Partition { batches: VecDeque::new(), head: 0, supply: Supply::More, blocked_until: None };
        let partitions = (0..partitions).map(empty).collect();
        Self { rule, watermark_ms: 0, history_end_ms: 0, stored_watermark_ms: 0, partitions }
    }

    /// Resumes a source whose shards have stored watermarks from `lowest_ms` to `highest_ms`, and a history up to `history_end_ms`.
    #[must_use]
    pub fn resuming(self, (lowest_ms, highest_ms): (u64, u64), history_end_ms: u64) -> Self {
        Self { watermark_ms: lowest_ms.max(history_end_ms), history_end_ms, stored_watermark_ms: highest_ms, ..self }
    }

    /// The last watermark, or 0.
    #[must_use]
    pub fn watermark_ms(&self) -> u64 {
        self.watermark_ms
    }

    /// Whether the source should read another batch of this partition. A blocked partition wants none, which bounds the memory.
    #[must_use]
    pub fn wants(&self, partition: usize) -> bool {
        self.partitions[partition].blocked_until.is_none()
    }

    /// Appends a batch to a partition. `times` has the event time of each row.
    pub fn push(&mut self, partition: usize, batch: B, times: Vec<u64>) {
        self.partitions[partition].batches.push_back((Arc::new(batch), times));
    }

    /// Records whether the partition will get more rows.
    pub fn set_supply(&mut self, partition: usize, supply: Supply) {
        self.partitions[partition].supply = supply;
    }

    /// A partition that holds the watermark back while another one is blocked.
    #[must_use]
    pub fn slowest(&self) -> Option<usize> {
        let is_any_blocked = self.partitions.iter().any(|it| it.blocked_until.is_some());
        self.partitions.iter().position(|it| is_any_blocked && it.blocked_until.is_none() && it.is_active())
    }

    /// Returns every step that is possible now, in order.
    ///
    /// `stored` tells what the shard of a batch's row has stored. It is called only for rows that may be late or are outliers.
    pub fn plan(&mut self, now_ms: u64, stored: impl Fn(&B, usize) -> Stored) -> Vec<Step<B>> {
        let mut steps = Vec::new();
        loop {
            (0..self.partitions.len()).for_each(|partition| self.drain(partition, now_ms, &stored, &mut steps));
            let active = self.partitions.iter().filter(|it| it.is_active());
            // `None` is less than any time, so one active partition that is not blocked keeps the watermark where it is.
            let Some(Some(next)) = active.map(|it| it.blocked_until).min() else { return steps };
            self.watermark_ms = next;
            steps.push(Step::Watermark(next));
        }
    }

    /// Appends steps for a partition's rows, until it is empty, is blocked, or needs more rows to judge its head.
    fn drain(&mut self, index: usize, now_ms: u64, stored: &impl Fn(&B, usize) -> Stored, steps: &mut Vec<Step<B>>) {
        let Self { rule, watermark_ms, history_end_ms, stored_watermark_ms, .. } = *self;
        let (partition, horizon) = (&mut self.partitions[index], rule.horizon(watermark_ms));
        // Rows at these times are late for no shard, and do not advance the watermark.
        let surely_on_time = watermark_ms.max(stored_watermark_ms)..horizon;
        partition.blocked_until = partition.blocked_until.filter(|until| *until > watermark_ms);
        while let Some((batch, times)) = partition.batches.front().filter(|_| partition.blocked_until.is_none()) {
            let rest = &times[partition.head..];
            let Some(&time) = rest.first() else {
                steps.extend(partition.batches.pop_front().map(|(batch, _)| Step::Done(batch)));
                partition.head = 0;
                continue;
            };
            let count = rest.iter().take_while(|time| surely_on_time.contains(time)).count();
            let fate = if count > 0 {
                Fate::OnTime
            } else if time < history_end_ms {
                Fate::Known
            } else if time < horizon {
                match stored(batch, partition.head) {
                    Stored { has_row: true, .. } => Fate::Known,
                    shard if time < watermark_ms.max(shard.watermark_ms) => Fate::Late,
                    _ => Fate::OnTime,
                }
            } else {
                let next_watermark_ms = rule.watermark_of(time);
                let is_outlier = if next_watermark_ms - watermark_ms <= rule.lateness_ms + rule.every_ms {
                    Some(false)
                } else if time >= END_MS {
                    // A negative time, read as unsigned, lands here too.
                    Some(true)
                } else {
                    partition.head_is_outlier(watermark_ms..next_watermark_ms, now_ms)
                };
                match is_outlier {
                    Some(true) if stored(batch, partition.head).has_row => Fate::Known,
                    Some(true) => Fate::Wild,
                    Some(false) => {
                        partition.blocked_until = Some(next_watermark_ms);
                        return;
                    }
                    None => return,
                }
            };
            let end = partition.head + count.max(1);
            match steps.last_mut() {
                Some(Step::Rows(last, rows, same)) if *same == fate && Arc::ptr_eq(last, batch) => rows.end = end,
                _ => steps.push(Step::Rows(batch.clone(), partition.head..end, fate)),
            }
            partition.head = end;
        }
    }
}
