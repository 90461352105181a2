//! The watermark generator of Ringfleet's own sources: bounded out-of-orderness, with idle partitions and outliers.
//!
//! A row that would advance the watermark blocks its partition, until every active partition is blocked by such a row. The
//! watermark then advances to the lowest value that those rows allow. This aligns the partitions, so the watermark is the only
//! state to recover. `docs/internals/producers.md` has the reasons, and `trial` decides which rows are outliers.

mod coverage;
#[cfg(test)]
mod tests;
mod trial;

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::mutants::{Mutant, is_on};
pub use ringfleet_actor::event_time::END_MS;
use ringfleet_proto::control::{Scalar, TypeReport};

pub use self::coverage::{Coverage, Spans};
use self::trial::{CLOCK_SKEW_MS_MAX, FAR_MS, GATHER_MS, OUTLAST, RETURN_ROWS, Scene, Trial, VOTERS, Verdict};
pub use crate::producer::{Watermarker, Writer};

/// The producer under which Python's `warm` gives a set its history.
pub const WARM_PRODUCER: &str = "warm";
/// The memory for the rows that wait while a jump in time is judged. At the bound, the jump is judged by those.
const LOOKAHEAD_BYTES: usize = 128 << 20;
const LOOKAHEAD_ROWS_MIN: usize = 16 << 10;
/// What a waiting row takes besides its message, and as how many rows the rest of its batch counts.
const ROW_EXTRA_BYTES: usize = 48;
const BATCH_EXTRA_ROWS: usize = 8;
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
    /// The partition breaks off at a bad row. The rows from a far leap on get no step, because their return may lie behind that.
    Broken,
}

/// The reason why a source cannot go on: its rows return into a leap that the watermark has taken on too little evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Halt(pub Range<u64>);

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Range { start, end } = self.0;
        write!(
            f,
            "the watermark has followed a wrong clock from {start} to {end}, and the rows that return from it would be late"
        )
    }
}

/// Where the rows come from, which says whether those that follow exist already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// All rows exist.
    File,
    /// Only a pause shows that the writer has no further rows yet.
    Pipe,
    /// [`Supply`] says how far the rows exist, and they never end.
    Topic,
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

#[derive(Debug)]
struct Buffered<B> {
    batch: Arc<B>,
    /// The time of each row.
    times: Vec<u64>,
    /// The rows without a time that wait with them.
    untimed_rows: usize,
    /// The clock at the first plan that had it.
    arrived_ms: Option<u64>,
}

/// The buffered rows of one partition. The *head* is the first row that has no step yet.
#[derive(Debug)]
struct Partition<B> {
    batches: VecDeque<Buffered<B>>,
    /// The index of the head in the first batch.
    head: usize,
    /// The sum of the batches' rows without a time.
    untimed_rows: usize,
    supply: Supply,
    /// The watermark that must be broadcast before the head, if the head blocks the partition.
    blocked_until: Option<u64>,
    /// The trial of the head, while further rows may change its verdict.
    trial: Option<Trial>,
    /// A run that was found wild: how many rows its trial has heard from the head on, and the time from which they are of the run.
    wild_run: (usize, u64),
    /// The time of the last row that was on time.
    previous_ms: Option<u64>,
    has_had_rows: bool,
    /// The time that records without a row have reached behind its last row.
    passed_ms: Option<u64>,
    /// Since when all its rows have come from wrong clocks, and whether that has lasted for the idle timeout.
    astray_since_ms: Option<u64>,
    is_astray: bool,
    /// The late rows inside a doubted leap since the last one that was on time.
    returned_rows: usize,
    halt: Option<Halt>,
}

impl<B> Partition<B> {
    fn new() -> Self {
        Self {
            batches: VecDeque::new(),
            head: 0,
            untimed_rows: 0,
            supply: Supply::More,
            blocked_until: None,
            trial: None,
            wild_run: (0, 0),
            previous_ms: None,
            has_had_rows: false,
            passed_ms: None,
            astray_since_ms: None,
            is_astray: false,
            returned_rows: 0,
            halt: None,
        }
    }

    /// Whether the watermark waits for this partition.
    fn is_active(&self) -> bool {
        !self.batches.is_empty() || (matches!(self.supply, Supply::More | Supply::Quiet) && !self.is_idle())
    }

    fn is_idle(&self) -> bool {
        self.batches.is_empty() && (self.supply == Supply::Idle || (self.supply == Supply::Quiet && self.is_astray))
    }

    /// Whether rows without a time fill the memory. They say nothing about the head, so it waits for no further rows.
    fn is_crowded(&self, is_full: bool) -> bool {
        is_full && self.untimed_rows >= LOOKAHEAD_ROWS_MIN / 2
    }

    /// Whether the head is far ahead, and later rows may still show that it is wild.
    fn is_in_far_doubt(&self) -> bool {
        self.blocked_until.is_some() && self.trial.as_ref().is_some_and(Trial::is_far)
    }

    /// Whether the head, which lies inside this doubted leap, is only a straggler. If not, the partition waits for more rows or halts.
    fn is_straggling(&mut self, leap: &Range<u64>, is_full: bool) -> bool {
        let next = self.batches.iter().flat_map(|it| &it.times).skip(self.head).take(VOTERS);
        let (count, inside) = next.fold((0, 0), |(all, inside), it| (all + 1, inside + usize::from(leap.contains(it))));
        self.halt = (self.returned_rows + inside >= RETURN_ROWS).then(|| Halt(leap.clone()));
        let awaits_rows =
            inside == count && matches!(self.supply, Supply::More | Supply::Quiet) && !self.is_crowded(is_full);
        let is_straggling = self.halt.is_none() && !awaits_rows;
        self.returned_rows += usize::from(is_straggling);
        is_straggling
    }

    /// Judges the head, which would advance the watermark.
    fn judge(&mut self, scene: &Scene, head_ms: u64) -> Verdict {
        let (Rule { lateness_ms, every_ms }, next_ms) = (scene.rule, scene.rule.watermark_of(head_ms));
        let follows_on =
            self.previous_ms.is_none_or(|it| head_ms.saturating_sub(it) <= lateness_ms + CLOCK_SKEW_MS_MAX);
        if next_ms - scene.watermark_ms <= lateness_ms + every_ms && (follows_on || !scene.enters_future(next_ms)) {
            self.trial = None;
            return Verdict::Real;
        }
        // A negative time, read as unsigned, lands here too.
        if head_ms >= END_MS || (self.wild_run.0 > 0 && head_ms >= self.wild_run.1) {
            return Verdict::Wild;
        }
        let mut trial = self.trial.take().unwrap_or_else(|| Trial::new(scene, head_ms, self.previous_ms));
        let mut unheard = self.batches.iter().flat_map(|it| &it.times).skip(self.head + 1 + trial.heard());
        let verdict = unheard.find_map(|time| trial.hear(*time)).unwrap_or_else(|| {
            let arrived_ms = self.batches.front().and_then(|it| it.arrived_ms).unwrap_or(0);
            let is_cut_short = self.supply == Supply::More && self.is_crowded(scene.is_full);
            let supply = if is_cut_short { Supply::Quiet } else { self.supply };
            trial.close(scene, supply, scene.now_ms.saturating_sub(arrived_ms))
        });
        match verdict {
            // Otherwise each row of the run would have all that follow it heard again.
            Verdict::Wild if trial.heard() > VOTERS => self.wild_run = (trial.heard(), trial.run_from_ms()),
            Verdict::Wild | Verdict::Real => {}
            Verdict::Doubted | Verdict::Open => self.trial = Some(trial),
        }
        verdict
    }
}

/// The watermark generator: it orders rows and watermarks, and does no I/O. `B` is the caller's batch of rows.
#[derive(Debug)]
pub struct Pacer<B> {
    rule: Rule,
    origin: Origin,
    /// How long a leap in time waits for rows that do not exist yet.
    patience_ms: u64,
    held_rows: usize,
    held_rows_max: usize,
    watermark_ms: u64,
    /// The set has the rows before this time from a history, so they are [`Fate::Known`].
    history_end_ms: u64,
    /// What that history has, if it is known. Other rows before its end are late.
    history: Option<Spans>,
    /// The highest watermark that any shard has stored in an earlier session.
    stored_watermark_ms: u64,
    /// The time of the latest row.
    latest_ms: Option<u64>,
    /// The leaps that the watermark has taken on too little evidence. `None` if it never halts.
    doubts: Option<Vec<Range<u64>>>,
    /// The doubts that only a lack of voters has caused, each with the value of `on_time_rows` that settles it.
    unvoted: VecDeque<(Range<u64>, u64)>,
    on_time_rows: u64,
    partitions: Vec<Partition<B>>,
}

impl<B> Pacer<B> {
    /// A generator for files that are read anew. Its partitions are numbered from 0.
    #[must_use]
    pub fn new(rule: Rule, partitions: usize) -> Self {
        Self {
            rule,
            origin: Origin::File,
            patience_ms: 0,
            held_rows: 0,
            held_rows_max: LOOKAHEAD_BYTES / ROW_EXTRA_BYTES,
            watermark_ms: 0,
            history_end_ms: 0,
            history: None,
            stored_watermark_ms: 0,
            latest_ms: None,
            doubts: None,
            unvoted: VecDeque::new(),
            on_time_rows: 0,
            partitions: (0..partitions).map(|_| Partition::new()).collect(),
        }
    }

    /// Reads from this origin, in which a leap in time waits up to `idle_after` for further rows.
    #[must_use]
    pub fn reading(self, origin: Origin, idle_after: Duration) -> Self {
        Self { origin, patience_ms: u64::try_from(idle_after.as_millis()).unwrap_or(u64::MAX), ..self }
    }

    /// Bounds the rows that wait, for messages of this size and so many pacers at a time.
    #[must_use]
    pub fn holding(self, row_bytes: usize, pacers: usize) -> Self {
        let rows = LOOKAHEAD_BYTES / (row_bytes + ROW_EXTRA_BYTES) / pacers.max(1);
        Self { held_rows_max: rows.max(LOOKAHEAD_ROWS_MIN), ..self }
    }

    /// Resumes a source whose shards have stored watermarks from `lowest_ms` to `highest_ms`, and a history up to `history_end_ms`.
    #[must_use]
    pub fn resuming(self, (lowest_ms, highest_ms): (u64, u64), history_end_ms: u64) -> Self {
        Self { watermark_ms: lowest_ms.max(history_end_ms), history_end_ms, stored_watermark_ms: highest_ms, ..self }
    }

    /// Takes the rows that the history cannot have for late. See [`Watermarker::history`].
    #[must_use]
    pub fn following(self, history: Option<Spans>) -> Self {
        Self { history, ..self }
    }

    /// Makes it [halt](Pacer::halt) if rows return into a doubted leap, also into one of an earlier pacer's [`Pacer::doubts`].
    #[must_use]
    pub fn doubting(self, doubts: Vec<Range<u64>>) -> Self {
        Self { doubts: Some(doubts), ..self }
    }

    /// The leaps that the watermark has taken on too little evidence, until it has outlasted them.
    #[must_use]
    pub fn doubts(&self) -> &[Range<u64>] {
        self.doubts.as_deref().unwrap_or_default()
    }

    /// Why a partition has stopped for good, before the rows that would be late.
    #[must_use]
    pub fn halt(&self) -> Option<&Halt> {
        self.partitions.iter().find_map(|it| it.halt.as_ref())
    }

    /// The time of the latest row that it has been given.
    #[must_use]
    pub fn latest_ms(&self) -> Option<u64> {
        self.latest_ms
    }

    /// Whether any row has no step yet.
    #[must_use]
    pub fn holds_rows(&self) -> bool {
        self.held_rows > 0
    }

    /// How long a pipe may pause before the next plan is due, and its supply then.
    #[must_use]
    pub fn pause(&self) -> (Duration, Supply) {
        if self.patience_ms > GATHER_MS && self.partitions.iter().flat_map(|it| &it.trial).any(Trial::is_gathering) {
            return (Duration::from_millis(GATHER_MS), Supply::More);
        }
        (Duration::from_millis(self.patience_ms.max(1)), Supply::Idle)
    }

    /// The partitions that do not hold the watermark back.
    pub fn idle(&self) -> impl Iterator<Item = usize> {
        self.partitions.iter().enumerate().filter(|(_, it)| it.is_idle() && !self.is_behind(it)).map(|(at, _)| at)
    }

    fn is_full(&self) -> bool {
        self.held_rows >= self.held_rows_max
    }

    /// The last watermark, or 0.
    #[must_use]
    pub fn watermark_ms(&self) -> u64 {
        self.watermark_ms
    }

    /// Whether the source should read another batch of this partition. A blocked partition wants none, which bounds the memory,
    /// unless later rows may still show that its head is wild.
    #[must_use]
    pub fn wants(&self, partition: usize) -> bool {
        let partition = &self.partitions[partition];
        partition.halt.is_none()
            && (partition.blocked_until.is_none() || (partition.trial.is_some() && !self.is_full()))
    }

    /// Appends a batch to a partition. `times` has the event time of each row.
    pub fn push(&mut self, partition: usize, batch: B, times: Vec<u64>) {
        self.push_with_untimed(partition, batch, times, 0);
    }

    /// The same for a batch that also has so many rows without a time. Those get no step, but count towards the bound on memory.
    pub fn push_with_untimed(&mut self, partition: usize, batch: B, times: Vec<u64>, untimed_rows: usize) {
        let partition = &mut self.partitions[partition];
        self.held_rows += times.len() + untimed_rows + BATCH_EXTRA_ROWS;
        partition.untimed_rows += untimed_rows;
        self.latest_ms = self.latest_ms.max(times.iter().copied().max());
        partition.has_had_rows |= !times.is_empty();
        partition.blocked_until = partition.blocked_until.filter(|_| partition.trial.is_none());
        partition.batches.push_back(Buffered { batch: Arc::new(batch), times, untimed_rows, arrived_ms: None });
    }

    /// Records that an earlier session has read rows of this partition.
    pub fn set_used(&mut self, partition: usize) {
        self.partitions[partition].has_had_rows = true;
    }

    /// Records whether the partition will get more rows.
    pub fn set_supply(&mut self, partition: usize, supply: Supply) {
        self.partitions[partition].supply = supply;
    }

    /// Records the time of the records that follow a partition's last row and give no row, while such records come.
    ///
    /// They never advance the watermark. But they show that the partition is not idle, and that it has not followed a jump.
    pub fn set_passed(&mut self, partition: usize, time_ms: Option<u64>) {
        self.partitions[partition].passed_ms = time_ms;
    }

    /// Whether such records of a partition are behind the next watermark, so that its next row would be late.
    fn is_behind(&self, partition: &Partition<B>) -> bool {
        let Some(passed_ms) = partition.passed_ms else { return false };
        let Some(next_ms) = self.partitions.iter().filter_map(|it| it.blocked_until).min() else { return false };
        // A time that is late already, or far off, is of another clock.
        let is_near = passed_ms >= self.watermark_ms.max(next_ms.saturating_sub(FAR_MS));
        let doubts_jump = partition.trial.is_some() && !self.is_full() && passed_ms < next_ms;
        is_near && (doubts_jump || (partition.is_idle() && self.rule.watermark_of(passed_ms) < next_ms))
    }

    /// A partition that holds the watermark back while another one is blocked.
    #[must_use]
    pub fn slowest(&self) -> Option<usize> {
        let is_any_blocked = self.partitions.iter().any(|it| it.blocked_until.is_some());
        let holds = |it: &Partition<B>| (it.blocked_until.is_none() && it.is_active()) || self.is_behind(it);
        self.partitions.iter().position(|it| is_any_blocked && holds(it))
    }

    /// A partition that has leapt far, and waits for the others to follow: they are idle, or its own later rows do not fit in memory.
    #[must_use]
    pub fn leaper(&self) -> Option<usize> {
        self.lone_leaper().or_else(|| self.partitions.iter().position(|it| self.is_full() && it.is_in_far_doubt()))
    }

    /// The partition that has leapt far while the others fell idle. Only one of those, or its own later rows, can confirm that.
    fn lone_leaper(&self) -> Option<usize> {
        let mut active = self.partitions.iter().enumerate().filter(|(_, it)| it.is_active());
        let (at, only) = active.next().filter(|_| active.next().is_none())?;
        (only.is_in_far_doubt() && self.partitions.iter().any(|it| it.is_idle() && it.has_had_rows)).then_some(at)
    }

    /// Returns every step that is possible now, in order.
    ///
    /// `stored` tells what the shard of a batch's row has stored. It is called only for rows that may be late or are outliers.
    pub fn plan(&mut self, now_ms: u64, stored: impl Fn(&B, usize) -> Stored) -> Vec<Step<B>> {
        self.plan_settled(now_ms, stored, |_| true)
    }

    /// The same for a source that learns with a delay which partitions are idle.
    ///
    /// `is_settled` says whether a batch was written before the idle partitions were last found empty. No other batch takes the watermark
    /// past them, because they may have earlier rows by now.
    pub fn plan_settled(
        &mut self,
        now_ms: u64,
        stored: impl Fn(&B, usize) -> Stored,
        is_settled: impl Fn(&B) -> bool,
    ) -> Vec<Step<B>> {
        for partition in &mut self.partitions {
            let new = partition.batches.iter_mut().rev().take_while(|it| it.arrived_ms.is_none());
            new.for_each(|it| it.arrived_ms = Some(now_ms));
            partition.is_astray =
                partition.astray_since_ms.is_some_and(|it| now_ms.saturating_sub(it) >= self.patience_ms);
        }
        let mut steps = Vec::new();
        loop {
            (0..self.partitions.len()).for_each(|partition| self.drain(partition, now_ms, &stored, &mut steps));
            while let Some((leap, _)) = self.unvoted.pop_front_if(|(_, rows)| *rows <= self.on_time_rows) {
                self.doubts.iter_mut().for_each(|doubts| doubts.retain(|it| *it != leap));
            }
            let active = self.partitions.iter().filter(|it| it.is_active());
            // `None` is less than any time, so one active partition that is not blocked keeps the watermark where it is.
            let Some(lowest) = active.min_by_key(|it| it.blocked_until) else { return steps };
            let (Some(next), Some(first)) = (lowest.blocked_until, lowest.batches.front()) else { return steps };
            let passes_idle = self.partitions.iter().any(Partition::is_idle);
            if passes_idle && (!is_settled(&first.batch) || self.lone_leaper().is_some()) {
                return steps;
            }
            if self.partitions.iter().any(|it| self.is_behind(it)) {
                return steps;
            }
            let doubt = lowest.trial.as_ref().and_then(|trial| trial.doubt(self.watermark_ms));
            if let Some(doubts) = &mut self.doubts {
                doubts.retain(|it| next.saturating_sub(it.end) / OUTLAST < it.end - it.start);
                let unvoted = lowest.trial.as_ref().filter(|_| doubt.is_none());
                let unvoted = unvoted.and_then(|trial| trial.unvoted(self.watermark_ms));
                self.unvoted.extend(unvoted.clone().map(|leap| (leap, self.on_time_rows + VOTERS as u64 + 1)));
                doubts.extend(doubt.or(unvoted));
            }
            // Only from the first watermark on is there a time from which a partition can leap.
            if self.watermark_ms == 0 {
                self.partitions.iter_mut().for_each(|it| (it.blocked_until, it.trial) = (None, None));
            }
            self.watermark_ms = next;
            steps.push(Step::Watermark(next));
        }
    }

    /// Appends steps for a partition's rows, until it is empty, is blocked, or needs more rows to judge its head.
    fn drain(&mut self, index: usize, now_ms: u64, stored: &impl Fn(&B, usize) -> Stored, steps: &mut Vec<Step<B>>) {
        let Self { rule, origin, patience_ms, watermark_ms, history_end_ms, stored_watermark_ms, .. } = *self;
        let (partition, horizon) = (&mut self.partitions[index], rule.horizon(watermark_ms));
        // Rows at these times are late for no shard, and do not advance the watermark.
        let surely_on_time = watermark_ms.max(stored_watermark_ms)..horizon;
        partition.blocked_until = partition.blocked_until.filter(|until| *until > watermark_ms);
        while let Some(first) = partition.batches.front().filter(|_| partition.blocked_until.is_none()) {
            let (batch, rest) = (first.batch.clone(), &first.times[partition.head..]);
            let Some(&time) = rest.first() else {
                self.held_rows -= first.times.len() + first.untimed_rows + BATCH_EXTRA_ROWS;
                partition.untimed_rows -= first.untimed_rows;
                partition.batches.pop_front();
                partition.head = 0;
                steps.push(Step::Done(batch));
                continue;
            };
            let count = rest.iter().take_while(|time| surely_on_time.contains(time)).count();
            let (last_ms, is_full) = (rest[count.saturating_sub(1)], self.held_rows >= self.held_rows_max);
            let fate = if count > 0 {
                Fate::OnTime
            } else if time < history_end_ms {
                if is_on(Mutant::WarmedRowsRepeated) {
                    Fate::OnTime
                } else if self.history.as_mut().is_none_or(|it| it.take(time)) || stored(&batch, partition.head).has_row
                {
                    Fate::Known
                } else {
                    Fate::Late
                }
            } else if time < horizon {
                match stored(&batch, partition.head) {
                    Stored { has_row: true, .. } => Fate::Known,
                    shard if time < watermark_ms.max(shard.watermark_ms) => {
                        let leap = self.doubts.iter().flatten().find(|leap| leap.contains(&time));
                        if leap.is_some_and(|leap| !partition.is_straggling(leap, is_full)) {
                            return;
                        }
                        Fate::Late
                    }
                    _ => Fate::OnTime,
                }
            } else {
                match partition.judge(&Scene { rule, origin, now_ms, watermark_ms, is_full, patience_ms }, time) {
                    Verdict::Wild if stored(&batch, partition.head).has_row => Fate::Known,
                    Verdict::Wild => Fate::Wild,
                    Verdict::Real | Verdict::Doubted => {
                        partition.blocked_until = Some(rule.watermark_of(time));
                        return;
                    }
                    Verdict::Open => return,
                }
            };
            let end = partition.head + count.max(1);
            match steps.last_mut() {
                Some(Step::Rows(last, rows, same)) if *same == fate && Arc::ptr_eq(last, &batch) => rows.end = end,
                _ => steps.push(Step::Rows(batch, partition.head..end, fate)),
            }
            partition.previous_ms = Some(last_ms).filter(|_| fate == Fate::OnTime).or(partition.previous_ms);
            // Rows that are only a little late may catch up, if the watermark waits for them.
            if fate == Fate::Wild || (fate == Fate::Late && time.saturating_add(FAR_MS) < watermark_ms) {
                partition.astray_since_ms.get_or_insert(now_ms);
            } else {
                (partition.astray_since_ms, partition.is_astray) = (None, false);
            }
            if fate == Fate::OnTime {
                partition.returned_rows = 0;
                self.on_time_rows += (end - partition.head) as u64;
            }
            partition.wild_run.0 = partition.wild_run.0.saturating_sub(end - partition.head);
            (partition.head, partition.trial) = (end, None);
        }
    }
}
