//! `procint.step`: one edge of the directly-follows graph, with its waiting times.

use ringfleet_actor::prelude::*;

/// Eight buckets for each power of two, up to 2^49 ms. That is more than 10,000 years.
const BUCKETS: usize = 376;

/// Cases have taken this step. Workers merge those of one bucket.
#[message]
pub struct Waited {
    /// The sum of their waits.
    #[combine(sum)]
    pub total_ms: u64,
    /// The shortest.
    #[combine(min)]
    pub min_ms: u64,
    /// The longest.
    #[combine(max)]
    pub max_ms: u64,
    /// How many there are.
    #[combine(sum)]
    pub count: u32,
    /// The [`bucket`] of each wait.
    pub bucket: u16,
    /// Whether the cases have had the step's second activity before.
    pub is_repeat: bool,
    /// Whether they have had it exactly once.
    pub is_first_repeat: bool,
}

/// A wait's place in the histogram, from its four leading bits.
#[device_fn]
pub fn bucket(waited_ms: u64) -> u16 {
    let shift = 60 - (waited_ms | 8).leading_zeros();
    (8 * shift as u64 + (waited_ms >> shift)).min(BUCKETS as u64 - 1) as u16
}

/// The key has the first activity in bits 16 to 31, and the second below.
#[actor(name = "procint.step", max_sends = 1, init = zero)]
pub struct Step {
    /// The sum of the waits.
    pub total_ms: u128,
    /// The shortest.
    pub min_ms: u64,
    /// The longest.
    pub max_ms: u64,
    /// How often it was taken.
    pub count: u32,
    /// How often it repeated an activity of its case.
    pub repeats: u32,
    /// How often that was the case's first repeat of the activity.
    pub first_repeats: u32,
    histogram: [u32; BUCKETS],
}

#[handlers]
impl Step {
    fn on_waited(&mut self, m: &Waited, _ctx: &mut Ctx) {
        self.min_ms = if self.count == 0 { m.min_ms } else { self.min_ms.min(m.min_ms) };
        self.max_ms = self.max_ms.max(m.max_ms);
        self.total_ms += m.total_ms as u128;
        self.count += m.count;
        self.repeats += m.count * m.is_repeat as u32;
        self.first_repeats += m.count * m.is_first_repeat as u32;
        self.histogram[m.bucket as usize] += m.count;
    }
}

impl Step {
    /// The shortest wait that this share of the waits does not exceed, within a sixteenth.
    #[must_use]
    pub fn percentile_ms(&self, percent: u64) -> u64 {
        let (rank, mut below) = ((u64::from(self.count) * percent).div_ceil(100), 0);
        let reaches_rank = |count: &u32| {
            below += u64::from(*count);
            below >= rank
        };
        let bucket = self.histogram.iter().position(reaches_rank).unwrap_or_default() as u64;
        let shift = (bucket / 8).saturating_sub(1);
        (((bucket - 8 * shift) << shift) + (1 << shift) / 2).clamp(self.min_ms, self.max_ms)
    }
}
