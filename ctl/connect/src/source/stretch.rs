//! The rows of a batch as the pacer sees them: only those that have an event time.
//!
//! A row without a time, such as a tombstone, leaves right after the row that precedes it in its partition. So it keeps its order,
//! is never late, and has no say about the watermark.

use std::ops::Range;
use std::sync::Arc;

use ringfleet_client::event_time::Fate;

/// Consecutive rows of a batch. Either none has a time, or the first one has.
pub(super) struct Stretch<B> {
    pub batch: Arc<B>,
    pub rows: Range<usize>,
    /// The number in the batch of each row that has a time.
    timed: Vec<usize>,
    /// Whether the batch ends with it.
    pub is_last: bool,
}

/// Consecutive rows of a batch with their fate, which is `None` if they have no time.
pub(super) type Run = (Range<usize>, Option<Fate>);

impl<B> Stretch<B> {
    /// The one or two stretches of a batch whose rows have these times, each with the times that it has.
    ///
    /// Leading rows without a time are a stretch of their own, so that they do not wait for the row behind them.
    pub(super) fn all_of(batch: B, times: &[Option<u64>]) -> impl Iterator<Item = (Self, Vec<u64>)> {
        let (batch, timed) = (Arc::new(batch), Vec::from_iter((0..times.len()).filter(|at| times[*at].is_some())));
        let first = timed.first().copied().unwrap_or(0);
        let leading =
            (first > 0).then(|| Self { batch: batch.clone(), rows: 0..first, timed: Vec::new(), is_last: false });
        let rest = Self { batch, rows: first..times.len(), timed, is_last: true };
        leading.map(|it| (it, Vec::new())).into_iter().chain([(rest, times.iter().flatten().copied().collect())])
    }

    /// The number in the batch of the row that the pacer knows by this one.
    pub(super) fn row(&self, timed: usize) -> usize {
        self.timed[timed]
    }

    pub(super) fn untimed_rows(&self) -> usize {
        self.rows.len() - self.timed.len()
    }

    /// The rows that leave when the pacer has given this fate to some timed ones.
    pub(super) fn runs(&self, timed: Range<usize>, fate: Fate) -> Vec<Run> {
        let end = self.timed.get(timed.end).copied().unwrap_or(self.rows.end);
        let (mut runs, mut next) = (Vec::new(), self.row(timed.start));
        for run in self.timed[timed].chunk_by(|one, other| one + 1 == *other) {
            runs.extend([(next..run[0], None), (run[0]..run[0] + run.len(), Some(fate))]);
            next = run[0] + run.len();
        }
        runs.push((next..end, None));
        runs.retain(|(rows, _)| !rows.is_empty());
        runs
    }

    /// The rows that no timed one has taken along, and that leave when the pacer is done with the stretch.
    pub(super) fn rest(&self) -> Option<Run> {
        (self.timed.is_empty() && !self.rows.is_empty()).then(|| (self.rows.clone(), None))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ringfleet_client::event_time::{Origin, Pacer, Rule, Step, Stored, Supply};

    use super::*;

    type Times = Vec<Option<u64>>;

    fn pacer(partitions: usize) -> Pacer<Stretch<Times>> {
        Pacer::new(Rule::new(0, Some(10)), partitions).reading(Origin::Topic, Duration::from_secs(10))
    }

    /// `rows` are times, and `x` for a row without one.
    fn push(pacer: &mut Pacer<Stretch<Times>>, partition: usize, rows: &str) {
        let times = Vec::from_iter(rows.split_whitespace().map(|row| row.parse().ok()));
        for (stretch, times) in Stretch::all_of(times.clone(), &times) {
            let untimed = stretch.untimed_rows();
            pacer.push_with_untimed(partition, stretch, times, untimed);
        }
    }

    /// The rows that leave, with `L` before a late one, and the watermarks in brackets.
    fn plan(pacer: &mut Pacer<Stretch<Times>>) -> String {
        let mut words = Vec::new();
        for step in pacer.plan(1 << 40, |_, _| Stored::default()) {
            let (runs, stretch) = match step {
                Step::Rows(stretch, rows, fate) => (stretch.runs(rows, fate), stretch),
                Step::Done(stretch) => (Vec::from_iter(stretch.rest()), stretch),
                Step::Watermark(time_ms) => {
                    words.push(format!("[{time_ms}]"));
                    continue;
                }
            };
            for (rows, fate) in runs {
                let mark = if fate == Some(Fate::Late) { "L" } else { "" };
                assert!(stretch.batch[rows.clone()].iter().all(|time| time.is_some() == fate.is_some()));
                words.extend(stretch.batch[rows].iter().map(|it| it.map_or("x".into(), |it| format!("{mark}{it}"))));
            }
        }
        words.join(" ")
    }

    #[test]
    fn a_row_without_a_time_waits_only_for_the_rows_before_it_in_its_partition() {
        let mut pacer = pacer(2);
        (0..2).for_each(|partition| pacer.set_supply(partition, Supply::Quiet));
        push(&mut pacer, 0, "x 1 x x 2 3 x 12 x 4 x");
        assert_eq!(plan(&mut pacer), "x 1 x x 2 3 x");
        push(&mut pacer, 1, "x x");
        assert_eq!(plan(&mut pacer), "x x");
        push(&mut pacer, 1, "x 15");
        assert_eq!(plan(&mut pacer), "x [10] 12 x L4 x 15");
    }

    #[test]
    fn rows_without_a_time_do_not_pile_up_behind_a_jump() {
        let (mut pacer, tombstones) = (pacer(1).holding(1 << 30, 1), "x ".repeat(4096));
        push(&mut pacer, 0, "1 900000");
        assert_eq!(plan(&mut pacer), "1");
        let waited = (0..100).position(|_| {
            push(&mut pacer, 0, &tombstones);
            plan(&mut pacer).starts_with("[900000] 900000 x")
        });
        assert_eq!((waited, pacer.holds_rows()), (Some(3), false));
    }
}
