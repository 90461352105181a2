//! Hands the measurements of [`crate::telemetry`] to the agent.

use ringfleet_abi::DeviceIndex;

use super::NodeProto;
use crate::telemetry::{Histogram, SetTraffic};

#[doc(hidden)]
impl NodeProto {
    /// Traffic by set id since the last call.
    pub fn take_traffic(&mut self) -> Vec<(u16, SetTraffic)> {
        self.traffic.take(self.now.mono_ns, |set| self.sets.get(usize::from(set)).is_some_and(Option::is_some))
    }

    /// For each worker of a device: the depth of its ingress queue, and the delays since the last call.
    pub fn take_queue_delays(&mut self, device: DeviceIndex) -> impl ExactSizeIterator<Item = (u64, Histogram)> {
        let queues = self.devices[usize::from(device.0)].workers.iter_mut();
        queues.map(|queue| (queue.depth(), std::mem::take(&mut queue.timer.delay)))
    }
}
