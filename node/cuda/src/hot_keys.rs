//! Collects the key samples of `kernels/device/sample.cuh`.

use ringfleet_device::hot_keys::{HotKey, HotKeyWindow, KEY_SAMPLES, KeySample};

use super::error::CudaError;
use super::kernel::Resident;

#[derive(Debug, Default)]
pub(crate) struct HotKeyReader {
    window: HotKeyWindow,
    /// What the last read found. Workers overwrite samples in place, so the new ones are those that differ.
    seen: Vec<KeySample>,
}

impl HotKeyReader {
    /// Reads the samples if a window is over.
    pub(crate) fn step(&mut self, gpu: &Resident, now_ns: u64) -> Result<(), CudaError> {
        if !self.window.is_over(now_ns) {
            return Ok(());
        }
        let mut samples = vec![KeySample::default(); gpu.geometry.workers as usize * KEY_SAMPLES];
        gpu.memory.pool.key_samples.read(0, &mut samples, &gpu.copy)?;
        self.seen.resize(samples.len(), KeySample::default());
        let is_new =
            |(now, before): &(&KeySample, &KeySample)| (now.lap, now.messages) != (before.lap, before.messages);
        let workers = samples.chunks(KEY_SAMPLES).zip(self.seen.chunks(KEY_SAMPLES));
        let new = workers.map(|(now, before)| now.iter().zip(before).filter(is_new).map(|(now, _)| *now).collect());
        self.window.close(now_ns, new);
        self.seen = samples;
        Ok(())
    }

    pub(crate) fn keys(&self) -> Vec<HotKey> {
        self.window.keys()
    }
}
