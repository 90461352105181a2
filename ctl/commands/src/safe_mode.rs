//! Which GPUs of a node are in safe mode and why, from its metrics.

use std::fmt;

use ringfleet_proto::control::GpuReport;
use serde::Serialize;

use crate::metrics::Metrics;

const INFO: &str = "ringfleet_gpu_safe_mode_info";
const REQUESTED: &str = "requested";

/// A GPU in safe mode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct SafeGpu {
    /// Its name on its node, such as `gpu-0`.
    pub name: String,
    pub uuid: String,
    /// `kernel_fault`, `hang`, `failed_check` or `requested`.
    pub cause: String,
    pub why: String,
}

impl SafeGpu {
    /// Those of a node.
    pub(crate) fn of_node(metrics: &Metrics) -> impl Iterator<Item = Self> {
        metrics.named(INFO).map(|sample| {
            // The texts go to a terminal.
            let label = |name| sample.label(name).unwrap_or_default().replace(char::is_control, " ");
            Self { name: label("device"), uuid: label("uuid"), cause: label("cause"), why: label("why") }
        })
    }

    /// Those among a device's GPUs. Empty if its node has not answered.
    pub(crate) fn of_device(metrics: Option<&Metrics>, gpus: &[GpuReport]) -> Vec<Self> {
        let all = metrics.into_iter().flat_map(Self::of_node);
        all.filter(|safe| gpus.iter().any(|gpu| gpu.uuid == safe.uuid)).collect()
    }
}

/// Words that follow "in safe mode".
impl fmt::Display for SafeGpu {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.cause.as_str() {
            REQUESTED => write!(f, "on request: {}", self.why),
            cause => write!(f, "after a {}: {}", cause.replace('_', " "), self.why),
        }
    }
}
