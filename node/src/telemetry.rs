//! Accumulates per-set and per-device measurements across incarnations.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ringfleet_abi::{SetId, WorkerCounters};
use ringfleet_env::Instant;
use ringfleet_gpu::hot_keys::HotKey;
use ringfleet_gpu::profile::{Activity, Profile};
use ringfleet_node_core::NodeProto;
use ringfleet_node_core::RunStats;
use ringfleet_node_core::telemetry::{Histogram, SetTraffic};
use ringfleet_proto::control::NodeView;

use crate::drops::SetDrops;
use crate::packages::Catalog;
use crate::{agent::device_index, pump::Pump};

/// Worker skew is computed over windows of this length.
const SKEW_WINDOW: Duration = Duration::from_secs(1);

/// Measurements for the metrics page.
#[derive(Clone, Debug, Default)]
pub struct Telemetry {
    /// The sets of the current view.
    pub(crate) sets: BTreeMap<SetId, SetTelemetry>,
    /// By the device's position in the configuration.
    pub(crate) devices: BTreeMap<usize, DeviceTelemetry>,
    pub(crate) runs: RunStats,
    /// The time that the agent's loop has spent in its turns.
    pub(crate) loop_busy: Duration,
    /// By the agent's device.
    pub(crate) hot_keys: BTreeMap<usize, Vec<HotKey>>,
    /// By the device's position in the configuration. A restarted device counts from zero again.
    pub(crate) profiles: BTreeMap<usize, Arc<Profile>>,
    /// The names of each handler's type and message.
    pub(crate) handlers: Arc<BTreeMap<Activity, (&'static str, &'static str)>>,
    view_index: u64,
    window_end: Instant,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct SetTelemetry {
    pub name: String,
    /// Whether its policy is `skip`.
    pub skips: bool,
    pub traffic: SetTraffic,
    pub handled: u64,
    pub drops: SetDrops,
    /// The last count of each device. A restarted device counts from zero again.
    last_handled: BTreeMap<usize, u64>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct DeviceTelemetry {
    pub ingress_depth: u64,
    pub queue_delay: Histogram,
    pub worker_skew: f64,
    /// Messages that each worker had handled when the window began.
    window_start: Vec<u64>,
}

impl Telemetry {
    /// Adds the traffic since the last call, and drops the series of deleted sets.
    pub(crate) fn collect_sets(&mut self, proto: &mut NodeProto, view: Option<&NodeView>) {
        if let Some(view) = view.filter(|view| view.index != self.view_index) {
            self.view_index = view.index;
            let mut known = std::mem::take(&mut self.sets);
            for set in &view.sets {
                let new =
                    || SetTelemetry { name: set.name.clone(), skips: set.failures.skips(), ..SetTelemetry::default() };
                self.sets.insert(SetId(set.set), known.remove(&SetId(set.set)).unwrap_or_else(new));
            }
        }
        for (set, new) in proto.take_traffic() {
            if let Some(SetTelemetry { traffic, .. }) = self.sets.get_mut(&SetId(set)) {
                traffic.from_clients += new.from_clients;
                traffic.from_nodes += new.from_nodes;
                traffic.ask_duration.merge(&new.ask_duration);
            }
        }
    }

    /// Adds the measurements of the agent's device `at`, whose members have `places` in the configuration.
    pub(crate) fn collect_device(&mut self, proto: &mut NodeProto, at: usize, places: &[usize], pump: Option<&Pump>) {
        let mut queues = proto.take_queue_delays(device_index(at));
        let workers = queues.len() / places.len();
        for place in places {
            let device = self.devices.entry(*place).or_default();
            device.ingress_depth = 0;
            for (depth, delay) in queues.by_ref().take(workers) {
                device.ingress_depth += depth;
                device.queue_delay.merge(&delay);
            }
        }
        self.hot_keys.insert(at, pump.map(Pump::hot_keys).unwrap_or_default());
        let Some(pump) = pump else {
            return self.sets.values_mut().for_each(|set| _ = set.last_handled.remove(&at));
        };
        for (set, count) in pump.handled_by_set() {
            if let Some(set) = self.sets.get_mut(&set) {
                set.handled += count.saturating_sub(set.last_handled.insert(at, count).unwrap_or(0));
            }
        }
    }

    /// The actor types have changed.
    pub(crate) fn forget_handlers(&mut self) {
        self.handlers = Arc::default();
    }

    /// Takes the profiles of a device whose members have `places` in the configuration.
    pub(crate) fn collect_profiles(&mut self, types: &Catalog, places: &[usize], pump: Option<&Pump>) {
        if self.handlers.is_empty() {
            let types = types.all().into_iter().map(|ty| ty.descriptor());
            let names = types.flat_map(|ty| ty.kinds.iter().map(move |kind| (ty.name, kind)));
            self.handlers =
                Arc::new(names.map(|(ty, kind)| (Activity::handler(ty, kind.kind), (ty, kind.name))).collect());
        }
        let profiles = places.iter().zip(pump.map(Pump::profiles).unwrap_or_default());
        self.profiles.extend(profiles.filter_map(|(place, profile)| Some((*place, profile?))));
    }

    /// Adds what has passed by reference since the last call.
    pub(crate) fn collect_runs(&mut self, proto: &mut NodeProto) {
        let (new, all) = (proto.take_run_stats(), &mut self.runs);
        for (all, new) in [(&mut all.ingress, new.ingress), (&mut all.egress, new.egress)] {
            *all = (all.0 + new.0, all.1 + new.1);
        }
        (all.buffer_bytes, all.compactions) = (new.buffer_bytes, all.compactions + new.compactions);
        all.trunks.messages += new.trunks.messages;
        all.trunks.detached += new.trunks.detached;
        all.trunks.channels = new.trunks.channels;
    }

    /// Recomputes each device's skew when a window has ended.
    pub(crate) fn update_skew(&mut self, now: Instant, counters: &[Vec<WorkerCounters>]) {
        if now < self.window_end {
            return;
        }
        self.window_end = now + SKEW_WINDOW;
        for (place, workers) in counters.iter().enumerate() {
            let device = self.devices.entry(place).or_default();
            device.window_start.resize(workers.len(), 0);
            let (mut busiest, mut total) = (0, 0);
            for (start, worker) in device.window_start.iter_mut().zip(workers) {
                let handled = worker.handled.saturating_sub(std::mem::replace(start, worker.handled));
                busiest = handled.max(busiest);
                total += handled;
            }
            device.worker_skew = busiest as f64 * workers.len() as f64 / total.max(1) as f64;
        }
    }

    /// The incarnation has ended: gauges fall to zero, and the next devices count from zero.
    pub(crate) fn reset_devices(&mut self) {
        (self.runs.buffer_bytes, self.runs.trunks.channels) = (0, 0);
        self.hot_keys.clear();
        self.sets.values_mut().for_each(|set| set.last_handled.clear());
        for device in self.devices.values_mut() {
            *device = DeviceTelemetry { queue_delay: device.queue_delay.clone(), ..DeviceTelemetry::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skew_reflects_the_last_window_only() {
        let mut telemetry = Telemetry::default();
        let windows = [([9, 9, 9, 9], 1.0), ([109, 9, 9, 9], 4.0), ([119, 19, 9, 9], 2.0), ([119, 19, 9, 9], 0.0)];
        for (window, (handled, skew)) in (0..).zip(windows) {
            let workers = handled.map(|handled| WorkerCounters { handled, ..WorkerCounters::default() });
            telemetry.update_skew(Instant::ZERO + SKEW_WINDOW * window, &[workers.to_vec()]);
            assert_eq!(telemetry.devices[&0].worker_skew, skew);
        }
    }
}
