//! The profile counters of devices, and the shares of time that follow from them.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::metrics::Metrics;

const WORKERS: &str = "ringfleet_profile_worker_seconds_total";
const PHASES: &str = "ringfleet_profile_phase_seconds_total";
const HANDLERS: &str = "ringfleet_profile_handler_seconds_total";
const HOST: &str = "ringfleet_profile_host_seconds_total";
const COPIES: &str = "ringfleet_profile_copies_total";
const COPY_BYTES: &str = "ringfleet_profile_copy_bytes_total";
const COPY_SECONDS: &str = "ringfleet_profile_copy_seconds_total";
/// The phase that handlers are part of.
const HANDLE: &str = "handle";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Gpu,
    Cpu,
}

/// Counters by their name, their phase, direction or type, and their message.
#[derive(Debug, Default)]
pub(super) struct Reading(BTreeMap<(&'static str, String, String), f64>);

/// Where the time went.
#[derive(Debug, Serialize)]
pub(super) struct Times {
    pub worker_seconds: f64,
    /// Longest first, and `idle` last. They add up to `worker_seconds`.
    pub workers: Vec<WorkerRow>,
    pub host: Vec<HostRow>,
    pub copies: Vec<CopyRow>,
}

#[derive(Debug, Serialize)]
pub(super) struct WorkerRow {
    pub phase: String,
    pub actor_type: Option<String>,
    /// The name of the message that it takes.
    pub handler: Option<String>,
    pub seconds: f64,
    pub share: f64,
}

#[derive(Debug, Serialize)]
pub(super) struct HostRow {
    pub phase: String,
    pub seconds: f64,
}

#[derive(Debug, Serialize)]
pub(super) struct CopyRow {
    pub direction: String,
    pub count: u64,
    pub bytes: u64,
    pub seconds: f64,
}

impl Reading {
    pub(super) fn by_device(page: &Metrics) -> BTreeMap<u32, Self> {
        let mut devices: BTreeMap<u32, Self> = BTreeMap::new();
        for name in [WORKERS, PHASES, HANDLERS, HOST, COPIES, COPY_BYTES, COPY_SECONDS] {
            for sample in page.named(name).filter(|sample| sample.value.is_finite()) {
                let Some(device) = sample.label("device").and_then(|label| label.parse().ok()) else { continue };
                let part = ["phase", "direction", "type"].into_iter().find_map(|label| sample.label(label));
                let [part, message] = [part, sample.label("message")].map(|text| text.unwrap_or_default().to_owned());
                devices.entry(device).or_default().0.insert((name, part, message), sample.value);
            }
        }
        devices
    }

    /// What has been added since an earlier reading; `None` if the device has not run. One that has restarted counts from zero.
    pub(super) fn since(mut self, earlier: Option<&Self>) -> Option<Self> {
        if let Some(earlier) = earlier.filter(|earlier| earlier.value(WORKERS, "") <= self.value(WORKERS, "")) {
            for (key, value) in &mut self.0 {
                *value = (*value - earlier.0.get(key).unwrap_or(&0.0)).max(0.0);
            }
        }
        (self.value(WORKERS, "") > 0.0).then_some(self)
    }

    pub(super) fn sum<'a>(readings: impl Iterator<Item = &'a Self>) -> Self {
        let mut sum = Self::default();
        for (key, value) in readings.flat_map(|reading| &reading.0) {
            *sum.0.entry(key.clone()).or_default() += value;
        }
        sum
    }

    /// Only a GPU has a host.
    pub(super) fn kind(&self) -> Kind {
        if self.0.keys().any(|(name, ..)| *name == HOST) { Kind::Gpu } else { Kind::Cpu }
    }

    pub(super) fn times(&self) -> Times {
        let mut host: Vec<_> =
            self.rows(HOST).map(|(phase, _, seconds)| HostRow { phase: phase.into(), seconds }).collect();
        host.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
        let copies = self.rows(COPIES).map(|(direction, _, count)| CopyRow {
            direction: direction.into(),
            count: count as u64,
            bytes: self.value(COPY_BYTES, direction) as u64,
            seconds: self.value(COPY_SECONDS, direction),
        });
        Times { worker_seconds: self.value(WORKERS, ""), workers: self.worker_rows(), host, copies: copies.collect() }
    }

    /// Phases and handlers are separate estimates, so a part may exceed its whole. It is scaled down then.
    fn worker_rows(&self) -> Vec<WorkerRow> {
        let sum = |name| self.rows(name).map(|(_, _, seconds)| seconds).sum::<f64>();
        let (all, busy, handling) = (self.value(WORKERS, ""), sum(PHASES), self.value(PHASES, HANDLE));
        let in_handlers = sum(HANDLERS);
        let row = |phase: &str, handler: Option<(&str, &str)>, seconds: f64| {
            let (actor_type, handler) = handler.map(|(ty, message)| (ty.to_owned(), message.to_owned())).unzip();
            let share = seconds / busy.max(all);
            WorkerRow { phase: phase.into(), actor_type, handler, seconds: share * all, share }
        };
        let phases = self
            .rows(PHASES)
            .map(|(phase, _, seconds)| row(phase, None, if phase == HANDLE { seconds - in_handlers } else { seconds }));
        let handlers = self.rows(HANDLERS).map(|(ty, message, seconds)| {
            row(HANDLE, Some((ty, message)), seconds * (handling / in_handlers).min(1.0))
        });
        let mut rows: Vec<_> = phases.chain(handlers).filter(|row| row.seconds > 0.0).collect();
        rows.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
        rows.push(row("idle", None, (all - busy).max(0.0)));
        rows
    }

    fn value(&self, name: &'static str, part: &str) -> f64 {
        self.0.get(&(name, part.to_owned(), String::new())).copied().unwrap_or(0.0)
    }

    /// The counters of this name that have moved.
    fn rows(&self, name: &'static str) -> impl Iterator<Item = (&str, &str, f64)> {
        let moved = self.0.iter().filter(move |((of, ..), value)| *of == name && **value > 0.0);
        moved.map(|((_, part, message), value)| (part.as_str(), message.as_str(), *value))
    }
}
