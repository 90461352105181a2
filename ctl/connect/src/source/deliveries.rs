//! Counts the messages that the set has taken. One that is sent again, as after a full shard, counts once.

use std::collections::{BTreeMap, BTreeSet};

use ringfleet_abi::SetId;

use super::position;

#[derive(Default)]
pub(super) struct Deliveries {
    set: Option<SetId>,
    /// By partition: every message below this position has been sent by some attempt.
    sent_below: BTreeMap<u32, u64>,
    sent: u64,
    /// The partitions in which this attempt has not come that far.
    behind: BTreeSet<u32>,
    counted: u64,
}

impl Deliveries {
    /// An attempt reads from these offsets. A set that was declared again takes every message anew.
    pub(super) fn start(&mut self, set: SetId, offsets: &BTreeMap<u32, i64>) {
        if self.set != Some(set) {
            *self = Self { set: Some(set), ..Self::default() };
        }
        self.behind = offsets.keys().copied().collect();
        offsets.iter().for_each(|(&partition, &offset)| self.reach(partition, position::of(offset, 0)));
    }

    /// Consecutive messages of one partition have been sent.
    pub(super) fn send(&mut self, origins: &[(u32, u64)]) {
        let Some(&(partition, last)) = origins.last() else { return };
        let below = self.sent_below.get(&partition).copied().unwrap_or(0);
        self.sent += origins.iter().filter(|(_, position)| *position >= below).count() as u64;
        self.reach(partition, last + 1);
    }

    /// The attempt has sent everything below this position.
    pub(super) fn reach(&mut self, partition: u32, position: u64) {
        let below = self.sent_below.entry(partition).or_default();
        if position >= *below {
            *below = position;
            self.behind.remove(&partition);
        }
    }

    /// How many more are known to be taken, while so many messages of this attempt are not acknowledged.
    pub(super) fn take_new(&mut self, outstanding: u64) -> u64 {
        let known = if self.behind.is_empty() { self.sent.saturating_sub(outstanding) } else { 0 };
        let new = known.saturating_sub(self.counted);
        self.counted += new;
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_message_counts_when_it_is_taken_and_only_once() {
        let origins: Vec<_> = (0..10).map(|offset| (3, position::of(offset, 0))).collect();
        let mut deliveries = Deliveries::default();
        deliveries.start(SetId(1), &[(3, 0)].into());
        deliveries.send(&origins[..8]);
        assert_eq!(deliveries.take_new(6), 2);
        deliveries.start(SetId(1), &[(3, 3)].into());
        deliveries.send(&origins[3..5]);
        assert_eq!(deliveries.take_new(0), 0);
        deliveries.send(&origins[5..]);
        assert_eq!([deliveries.take_new(1), deliveries.take_new(0), deliveries.take_new(0)], [7, 1, 0]);
        deliveries.start(SetId(2), &[(3, 0)].into());
        deliveries.send(&origins);
        assert_eq!(deliveries.take_new(0), 10);
    }
}
