//! The directory's shards, counted in one pass: a report has a row for each of up to thousands of devices and sets.

use std::collections::{BTreeMap, BTreeSet};

use ringfleet_proto::control::{Directory, ShardState};

/// Shards without an owner are not counted.
#[derive(Default)]
pub(super) struct ShardCounts {
    /// By incarnation and device.
    devices: BTreeMap<(u64, u16), u64>,
    /// By set, with the incarnations that its shards name.
    sets: BTreeMap<u16, (u64, BTreeSet<u64>)>,
}

impl ShardCounts {
    pub(super) fn of(directory: &Directory) -> Self {
        let mut counts = Self::default();
        for shard in &directory.shards {
            let (of_set, owners) = counts.sets.entry(shard.set).or_default();
            owners.insert(shard.incarnation);
            if shard.state != ShardState::Pending {
                *of_set += 1;
                *counts.devices.entry((shard.incarnation, shard.device)).or_default() += 1;
            }
        }
        counts
    }

    pub(super) fn total(&self) -> u64 {
        self.devices.values().sum()
    }

    pub(super) fn on_node(&self, incarnation: u64) -> u64 {
        self.devices.range((incarnation, 0)..=(incarnation, u16::MAX)).map(|(_, count)| count).sum()
    }

    pub(super) fn on_device(&self, incarnation: u64, device: u16) -> u64 {
        self.devices.get(&(incarnation, device)).copied().unwrap_or(0)
    }

    pub(super) fn of_set(&self, set: u16) -> u64 {
        self.sets.get(&set).map_or(0, |(count, _)| *count)
    }

    pub(super) fn owners(&self, set: u16) -> impl Iterator<Item = u64> {
        self.sets.get(&set).into_iter().flat_map(|(_, owners)| owners.iter().copied())
    }
}
