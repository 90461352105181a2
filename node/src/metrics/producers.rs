//! Named producers.

use std::collections::BTreeMap;

use ringfleet_node_core::ProducerStats;
use ringfleet_proto::control::NodeView;

use super::{Page, Result, gauge};

/// The producers of a node's shards.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Producers {
    stats: ProducerStats,
    /// By the name of their set.
    names: BTreeMap<String, u64>,
}

impl Producers {
    pub(crate) fn new(stats: ProducerStats, view: Option<&NodeView>) -> Self {
        let sets = view.into_iter().flat_map(|view| &view.sets);
        let names = sets.filter_map(|set| Some((set.name.clone(), *stats.names.get(&set.set)?))).collect();
        Self { stats, names }
    }
}

pub(super) fn render(page: &Page, Producers { stats, names }: &Producers) -> Result<()> {
    let by_set = page.gauge("ringfleet_set_producers", "Named producers that the set keeps positions for", &["set"])?;
    for (set, &count) in names {
        by_set.with_label_values(&[set]).set(gauge(count));
    }
    page.total("ringfleet_producer_records_total", "Records of named producers that were applied", stats.records)?;
    page.total("ringfleet_producer_repeats_total", "Records that a shard dropped as repeats", stats.repeats)?;
    page.total(
        "ringfleet_producer_fenced_total",
        "Runs and requests of fenced producers that were refused",
        stats.fenced,
    )
}
