//! Samples the keys that a worker's messages are for; [`ringfleet_device::hot_keys`] finds the hottest among them.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use ringfleet_abi::hash::mix64;
use ringfleet_abi::{Consumer, SetId};
use ringfleet_device::hot_keys::{KEY_SAMPLE_SHIFT, KEY_SAMPLES, KeySample};

use crate::memory::HeapRing;

/// The newest samples of a worker that the host has not taken.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeySamples(Arc<Mutex<VecDeque<KeySample>>>);

impl KeySamples {
    pub(crate) fn take(&self) -> Vec<KeySample> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).drain(..).collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct Sampler {
    samples: KeySamples,
    tick: u64,
    /// Slots to pass before this tick's sample.
    skip: Option<u64>,
    /// Slots since the tick began, and since the last sample.
    in_tick: u64,
    unsampled: u32,
}

impl Sampler {
    pub(super) fn new(samples: KeySamples) -> Self {
        Self { samples, ..Self::default() }
    }

    /// The first `count` slots of the input have been taken.
    #[inline]
    pub(super) fn note(&mut self, input: &Consumer<HeapRing>, count: u32, now_ns: u64) {
        let slots = u64::from(count);
        if now_ns >> KEY_SAMPLE_SHIFT != self.tick && slots != 0 {
            // Over several batches if there are many, so that a short input is not picked as often as a long one.
            self.skip = Some(mix64(now_ns) % slots.max(self.in_tick / 4));
            (self.tick, self.in_tick) = (now_ns >> KEY_SAMPLE_SHIFT, 0);
        }
        (self.in_tick, self.unsampled) = (self.in_tick + slots, self.unsampled.saturating_add(count));
        if let Some(skip) = self.skip {
            self.skip = skip.checked_sub(slots);
            if self.skip.is_none() {
                self.sample(input, skip as u32);
            }
        }
    }

    #[cold]
    fn sample(&mut self, input: &Consumer<HeapRing>, at: u32) {
        let slot = input.peek_ref(at);
        let set = if slot.is_continuation() || slot.is_broadcast() { SetId::NONE.0 } else { slot.to_set };
        let mut samples = self.samples.0.lock().unwrap_or_else(PoisonError::into_inner);
        if samples.len() == KEY_SAMPLES {
            samples.pop_front();
        }
        samples.push_back(KeySample { key: slot.to_key, messages: std::mem::take(&mut self.unsampled), set, lap: 0 });
    }
}
