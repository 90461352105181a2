//! The texts of keys.

use std::collections::BTreeMap;

use ringfleet_node_core::KeyTextStats;
use ringfleet_proto::control::NodeView;

use super::{Page, Result, gauge};

/// What a node's dictionaries hold and have refused.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct KeyTexts {
    stats: KeyTextStats,
    /// By the name of their set.
    texts: BTreeMap<String, u64>,
}

impl KeyTexts {
    pub(crate) fn new(stats: KeyTextStats, view: Option<&NodeView>) -> Self {
        let sets = view.into_iter().flat_map(|view| &view.sets);
        let texts = sets.filter_map(|set| Some((set.name.clone(), *stats.texts.get(&set.set)?))).collect();
        Self { stats, texts }
    }
}

pub(super) fn render(page: &Page, KeyTexts { stats, texts }: &KeyTexts) -> Result<()> {
    page.now("ringfleet_key_text_bytes", "Memory of the texts of keys", stats.bytes)?;
    page.now("ringfleet_key_text_budget_bytes", "The memory budget for the texts of keys", stats.budget_bytes)?;
    let by_set = page.gauge("ringfleet_set_key_texts", "Texts of keys that the node keeps", &["set"])?;
    for (set, &count) in texts {
        by_set.with_label_values(&[set]).set(gauge(count));
    }
    let refused = page.counter("ringfleet_key_texts_refused_total", "Texts of keys that were refused", &["reason"])?;
    refused.with_label_values(&["collision"]).inc_by(stats.collisions);
    refused.with_label_values(&["full"]).inc_by(stats.full);
    Ok(())
}
