//! The hottest keys of a node, as its `/hotkeys` page lists them.

pub use ringfleet_gpu::hot_keys::HOT_KEYS_PER_SET;
use ringfleet_gpu::hot_keys::hottest;
use serde::{Deserialize, Serialize};

use crate::telemetry::Telemetry;

/// An actor that got a large part of its worker's messages in the last second.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HotKeyRow {
    /// The name of its set.
    pub set: String,
    /// Its key; of a text key, the hash.
    pub key: u64,
    /// The same in hexadecimal, because many readers round numbers above 2^53.
    pub key_hex: String,
    /// An estimate from samples.
    pub messages_per_second: u64,
}

/// Hottest first.
pub(crate) fn rows(telemetry: &Telemetry) -> Vec<HotKeyRow> {
    let keys = hottest(telemetry.hot_keys.values().flatten().copied());
    let rows = keys.into_iter().filter_map(|hot| {
        let (set, key) = (telemetry.sets.get(&hot.set)?.name.clone(), hot.key);
        Some(HotKeyRow { set, key, key_hex: format!("{key:#018x}"), messages_per_second: hot.per_second.into() })
    });
    rows.collect()
}
