//! The hottest keys of a device, estimated from samples.
//!
//! A busy worker samples one message in each tick of 2^[`KEY_SAMPLE_SHIFT`] ns, about 240 a second, and notes how many it has taken since
//! the last. So the cost does not grow with the rate, and a key that gets a few percent of its worker's messages stands out.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ringfleet_abi::SetId;
pub use ringfleet_kernels::layout::{KEY_SAMPLE_SHIFT, KEY_SAMPLES, KeySample};

/// The most keys that are reported for one set.
pub const HOT_KEYS_PER_SET: usize = 8;
/// The most keys that a device process or a node reports.
pub const HOT_KEYS_MAX: usize = 128;
/// A key with fewer samples in a window may have got them by chance.
const SAMPLES_MIN: usize = 6;
const WINDOW_NS: u64 = 1_000_000_000;
/// A worker keeps no older samples.
const KEPT_NS: u64 = (KEY_SAMPLES as u64) << KEY_SAMPLE_SHIFT;

/// An actor that gets a large part of its worker's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HotKey {
    /// Its set.
    pub set: SetId,
    /// Its key.
    pub key: u64,
    /// An estimate of the messages that it got, before any merged there.
    pub per_second: u32,
}

impl HotKey {
    /// An actor with this rate.
    #[must_use]
    pub fn new(set: SetId, key: u64, per_second: u32) -> Self {
        Self { set, key, per_second }
    }
}

/// Adds up the rates of equal keys, and keeps the highest within the limits, in descending order.
pub fn hottest(keys: impl IntoIterator<Item = HotKey>) -> Vec<HotKey> {
    let mut rates: BTreeMap<(SetId, u64), u32> = BTreeMap::new();
    for HotKey { set, key, per_second } in keys {
        let rate = rates.entry((set, key)).or_default();
        *rate = rate.saturating_add(per_second);
    }
    let mut keys: Vec<HotKey> = rates.into_iter().map(|((set, key), rate)| HotKey::new(set, key, rate)).collect();
    keys.sort_by_key(|key| Reverse(key.per_second));
    let mut kept: BTreeMap<SetId, usize> = BTreeMap::new();
    keys.retain(|key| {
        let count = kept.entry(key.set).or_default();
        *count += 1;
        *count <= HOT_KEYS_PER_SET
    });
    keys.truncate(HOT_KEYS_MAX);
    keys
}

/// The hottest keys of the last whole window.
#[derive(Debug, Default)]
pub struct HotKeyWindow {
    began_ns: Option<u64>,
    keys: Vec<HotKey>,
}

impl HotKeyWindow {
    /// Whether it is time for [`HotKeyWindow::close`]. The first call begins the first window.
    pub fn is_over(&mut self, now_ns: u64) -> bool {
        now_ns.saturating_sub(*self.began_ns.get_or_insert(now_ns)) >= WINDOW_NS
    }

    /// Ends the window with the samples that each worker has taken in it, and begins the next.
    pub fn close(&mut self, now_ns: u64, workers: impl IntoIterator<Item = Vec<KeySample>>) {
        let began_ns = self.began_ns.replace(now_ns).unwrap_or(now_ns);
        let window_ns = now_ns.saturating_sub(began_ns).clamp(WINDOW_NS, KEPT_NS);
        let mut keys = Vec::new();
        for mut samples in workers {
            samples.sort_unstable_by_key(|sample| (sample.key, sample.set, sample.messages));
            let by_actor = samples.chunk_by(|a, b| (a.key, a.set) == (b.key, b.set));
            for same in by_actor.filter(|same| same.len() >= SAMPLES_MIN && SetId(same[0].set) != SetId::NONE) {
                // The median, because the sample that ends another key's burst stands for all of that.
                let KeySample { key, set, messages, .. } = same[same.len() / 2];
                let rate = u128::from(messages) * same.len() as u128 * 1_000_000_000 / u128::from(window_ns);
                keys.push(HotKey::new(SetId(set), key, rate.try_into().unwrap_or(u32::MAX)));
            }
        }
        self.keys = hottest(keys);
    }

    /// The keys, hottest first.
    #[must_use]
    pub fn keys(&self) -> Vec<HotKey> {
        self.keys.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples(set: u16, key: u64, messages: u32, count: usize) -> Vec<KeySample> {
        vec![KeySample { key, messages, set, lap: 0 }; count]
    }

    #[test]
    fn a_window_names_keys_that_recur_and_a_burst_of_others_does_not_inflate_them() {
        let uniform = (100..300).flat_map(|key| samples(1, key, 1000, 1)).collect();
        let first = [samples(1, u64::MAX, 1000, 30), samples(2, u64::MAX, 1000, 5), samples(0, 0, 9, 9), uniform];
        let second = [samples(1, 7, 2, 20), samples(1, 7, 1_000_000, 1)];
        let mut window = HotKeyWindow::default();
        assert!(!window.is_over(5) && !window.is_over(WINDOW_NS) && window.is_over(WINDOW_NS + 5));
        window.close(WINDOW_NS + 5, [first.concat(), second.concat()]);
        assert_eq!(window.keys(), [HotKey::new(SetId(1), u64::MAX, 30_000), HotKey::new(SetId(1), 7, 42)]);
        // A late reader finds only the newest samples.
        window.close(10 * WINDOW_NS, [samples(1, 7, 1 << 12, KEY_SAMPLES)]);
        assert_eq!(window.keys(), [HotKey::new(SetId(1), 7, 1_000_000_000 >> (KEY_SAMPLE_SHIFT - 12))]);
        window.close(11 * WINDOW_NS, [Vec::new()]);
        assert_eq!(window.keys(), []);
    }

    #[test]
    fn equal_keys_add_up_and_both_limits_keep_the_hottest() {
        let of_set =
            |set: u16| (1..=20).map(move |key| HotKey::new(SetId(set), key.into(), u32::from(set) * 100 + key));
        let keys = hottest((1..=30).flat_map(of_set).chain([HotKey::new(SetId(1), 1, u32::MAX)]));
        assert_eq!(keys[..2], [HotKey::new(SetId(1), 1, u32::MAX), HotKey::new(SetId(30), 20, 3020)]);
        assert_eq!((keys[HOT_KEYS_PER_SET + 1], keys.len()), (HotKey::new(SetId(29), 20, 2920), HOT_KEYS_MAX));
    }
}
