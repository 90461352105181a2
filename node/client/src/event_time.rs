//! Puts watermarks between the rows of a source. For Ringfleet's own sources; `docs/internals/producers.md` has the reasons.
//!
//! A *lane* is a partition. A row that would move the watermark waits at the head of its lane, until every active lane has such a row.
//! The watermark then moves to the lowest that they allow. So it is the only state to recover, and a replay judges each row alike.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

pub use ringfleet_actor::event_time::END_MS;
use ringfleet_proto::control::{Scalar, TypeReport};

/// The producer under which Python's `warm` gives a set its history.
pub const WARM_PRODUCER: &str = "warm";
/// The rows behind a jump in time that say whether to believe it.
const WITNESSES: usize = 64;
/// Without enough of them, no watermark may be further ahead of this machine's clock.
const AHEAD_MS_MAX: u64 = 60_000;
/// The shortest interval of watermarks, unless the user names one.
const EVERY_MS_DEFAULT: u64 = 1000;

/// The kind of the type's message `Watermark`, if it handles one.
///
/// # Errors
/// That message has other fields.
pub fn watermark_kind(ty: &TypeReport) -> Result<Option<u16>, String> {
    let Some(message) = ty.handles.iter().find(|message| message.name == "Watermark") else { return Ok(None) };
    match &message.fields[..] {
        [time] if time.count == 0 && matches!(time.scalar, Scalar::U64 | Scalar::I64) => Ok(Some(message.kind)),
        _ => Err(format!("the message Watermark of {} must have one field, a time of 64 bits", ty.name)),
    }
}

/// How far watermarks stay behind the rows, and which values they take.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    lateness_ms: u64,
    every_ms: u64,
}

impl Rule {
    /// Watermarks are multiples of `every_ms`, which by default is the lateness, or a second.
    #[must_use]
    pub fn new(lateness_ms: u64, every_ms: Option<u64>) -> Self {
        Self { lateness_ms, every_ms: every_ms.unwrap_or(lateness_ms.max(EVERY_MS_DEFAULT)).max(1) }
    }

    /// The watermark that a row allows.
    #[must_use]
    #[inline]
    pub fn watermark_of(self, time_ms: u64) -> u64 {
        time_ms.saturating_sub(self.lateness_ms) / self.every_ms * self.every_ms
    }

    /// The first time whose row would move this watermark.
    #[must_use]
    pub fn horizon(self, watermark_ms: u64) -> u64 {
        (watermark_ms / self.every_ms + 1).saturating_mul(self.every_ms).saturating_add(self.lateness_ms)
    }
}

/// What is to be expected of a lane beyond the rows that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Supply {
    /// More rows are on their way, or may be.
    More,
    /// It has been read to its present end.
    Quiet,
    /// For so long that the others do not wait for it.
    Idle,
    /// It has no more rows.
    Ended,
}

/// What becomes of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It is sent.
    OnTime,
    /// The watermark has passed it.
    Late,
    /// It is far ahead of the rows that follow it.
    Wild,
    /// The set has it already, or has had it diverted.
    Known,
}

/// What the source does next.
#[derive(Debug)]
pub enum Step<B> {
    /// Deals with these rows of a batch.
    Rows(Arc<B>, Range<usize>, Fate),
    /// Broadcasts this watermark.
    Watermark(u64),
    /// Every row of this batch has had its step.
    Done(Arc<B>),
}

/// What the shard of a row had from earlier sessions.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stored {
    /// Whether its position is past the row.
    pub has_row: bool,
    /// Its watermark.
    pub watermark_ms: u64,
}

#[derive(Debug)]
struct Lane<B> {
    /// Each with the times of its rows.
    batches: VecDeque<(Arc<B>, Vec<u64>)>,
    /// The head's place in the first batch.
    next: usize,
    supply: Supply,
    /// The watermark that the head waits for.
    awaited: Option<u64>,
}

impl<B> Lane<B> {
    fn times(&self) -> impl Iterator<Item = u64> {
        self.batches.iter().flat_map(|(_, times)| times).skip(self.next).copied()
    }

    /// Whether the head, which would move the watermark `from` there `to` there, is wild. `None` until that is known.
    fn is_wild(&self, (from, to): (u64, u64), now_ms: u64) -> Option<bool> {
        let (mut seen, mut balance) = (0, 0_i32);
        for time in self.times().skip(1).take(WITNESSES) {
            seen += 1;
            balance += i32::from((from..to).contains(&time)) - i32::from(time >= to);
        }
        let leaves_present = from <= now_ms && to > now_ms + AHEAD_MS_MAX;
        match self.supply {
            _ if seen == WITNESSES => Some(balance > 0),
            Supply::More => None,
            Supply::Ended if from == 0 => Some(balance > 0),
            _ => Some(balance > 0 || leaves_present),
        }
    }
}

/// Decides the order of rows and watermarks. `B` is the caller's batch of rows.
#[derive(Debug)]
pub struct Pacer<B> {
    rule: Rule,
    watermark_ms: u64,
    /// Earlier rows are [`Fate::Known`].
    from_ms: u64,
    /// No shard has a higher watermark from earlier sessions.
    stored_ms: u64,
    lanes: Vec<Lane<B>>,
}

impl<B> Pacer<B> {
    /// For a source that starts anew.
    #[must_use]
    pub fn new(rule: Rule, lanes: usize) -> Self {
        let lane = |_| Lane { batches: VecDeque::new(), next: 0, supply: Supply::More, awaited: None };
        Self { rule, watermark_ms: 0, from_ms: 0, stored_ms: 0, lanes: (0..lanes).map(lane).collect() }
    }

    /// Goes on where the shards have watermarks from `lowest_ms` to `highest_ms`, and have had the history before `from_ms`.
    #[must_use]
    pub fn resuming(self, (lowest_ms, highest_ms): (u64, u64), from_ms: u64) -> Self {
        Self { watermark_ms: lowest_ms.max(from_ms), from_ms, stored_ms: highest_ms, ..self }
    }

    /// The last watermark, or 0.
    #[must_use]
    pub fn watermark_ms(&self) -> u64 {
        self.watermark_ms
    }

    /// Whether the lane should get another batch. One that is ahead of the others should not, which bounds the memory.
    #[must_use]
    pub fn wants(&self, lane: usize) -> bool {
        self.lanes[lane].awaited.is_none()
    }

    /// Appends a batch to a lane.
    pub fn push(&mut self, lane: usize, batch: B, times: Vec<u64>) {
        self.lanes[lane].batches.push_back((Arc::new(batch), times));
    }

    /// Says what is to be expected of a lane.
    pub fn set_supply(&mut self, lane: usize, supply: Supply) {
        self.lanes[lane].supply = supply;
    }

    /// A lane that others wait for.
    #[must_use]
    pub fn slowest(&self) -> Option<usize> {
        let is_any_held = self.lanes.iter().any(|lane| lane.awaited.is_some());
        self.lanes.iter().position(|lane| is_any_held && lane.awaited.is_none() && !is_passed_over(lane))
    }

    /// Every step that is possible now. `stored` is asked only about rows that may be late.
    pub fn plan(&mut self, now_ms: u64, stored: impl Fn(&B, usize) -> Stored) -> Vec<Step<B>> {
        let mut steps = Vec::new();
        loop {
            (0..self.lanes.len()).for_each(|lane| self.drain(lane, now_ms, &stored, &mut steps));
            let active = self.lanes.iter().filter(|lane| !is_passed_over(lane));
            // `None` is less than any time.
            let Some(Some(next)) = active.map(|lane| lane.awaited).min() else { return steps };
            self.watermark_ms = next;
            steps.push(Step::Watermark(next));
        }
    }

    fn drain(&mut self, lane: usize, now_ms: u64, stored: &impl Fn(&B, usize) -> Stored, steps: &mut Vec<Step<B>>) {
        let Self { rule, watermark_ms, from_ms, stored_ms, .. } = *self;
        let (lane, horizon) = (&mut self.lanes[lane], rule.horizon(watermark_ms));
        lane.awaited = lane.awaited.filter(|awaited| *awaited > watermark_ms);
        while let Some((batch, times)) = lane.batches.front().filter(|_| lane.awaited.is_none()) {
            let rest = &times[lane.next..];
            let Some(&time) = rest.first() else {
                steps.extend(lane.batches.pop_front().map(|(batch, _)| Step::Done(batch)));
                lane.next = 0;
                continue;
            };
            let count = rest.iter().take_while(|time| (watermark_ms.max(stored_ms)..horizon).contains(time)).count();
            let fate = if count > 0 {
                Fate::OnTime
            } else if time < from_ms {
                Fate::Known
            } else if time < horizon {
                match stored(batch, lane.next) {
                    Stored { has_row: true, .. } => Fate::Known,
                    shard if time < watermark_ms.max(shard.watermark_ms) => Fate::Late,
                    _ => Fate::OnTime,
                }
            } else {
                let to = rule.watermark_of(time);
                let is_near = to - watermark_ms <= rule.lateness_ms + rule.every_ms;
                // A negative time is beyond the end.
                match if is_near || time >= END_MS { Some(!is_near) } else { lane.is_wild((watermark_ms, to), now_ms) }
                {
                    Some(true) if stored(batch, lane.next).has_row => Fate::Known,
                    Some(true) => Fate::Wild,
                    is_wild => return lane.awaited = is_wild.map(|_| to),
                }
            };
            let end = lane.next + count.max(1);
            match steps.last_mut() {
                Some(Step::Rows(last, rows, same)) if *same == fate && Arc::ptr_eq(last, batch) => rows.end = end,
                _ => steps.push(Step::Rows(batch.clone(), lane.next..end, fate)),
            }
            lane.next = end;
        }
    }
}

fn is_passed_over<B>(lane: &Lane<B>) -> bool {
    lane.batches.is_empty() && matches!(lane.supply, Supply::Idle | Supply::Ended)
}
