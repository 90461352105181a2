//! What a GPU's hardware offers beyond what the kernel needs. It is only shown: no result depends on it.

use std::fmt;

use ringfleet_ir::floats::FORMATS;
use serde::{Deserialize, Serialize};

use super::driver::attribute;
use super::error::CudaError;
use super::nvml::Nvml;
use super::sys::{CUdevice, CUdevice_attribute};

/// The lowest compute capability with cluster launch control. The driver has no attribute for it.
const LAUNCH_CONTROL_SINCE: (u32, u32) = (10, 0);

/// The capabilities of one GPU.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Capabilities {
    /// The narrow floats that it has instructions for.
    pub formats: Vec<String>,
    /// Whether it runs thread block clusters.
    pub clusters: bool,
    /// Whether it has cluster launch control.
    pub launch_control: bool,
    /// The generation of its NVLinks, such as `4.0`. `None` if no link is up, or NVML does not say.
    pub nvlink_generation: Option<String>,
    /// Whether confidential computing is on. `None` if NVML does not say.
    pub confidential_computing: Option<bool>,
}

impl Capabilities {
    /// The names of the labels of a metric that carries them.
    pub const LABELS: [&str; 5] =
        ["formats", "clusters", "launch_control", "nvlink_generation", "confidential_computing"];

    /// Asks the driver, and NVML if it is there.
    pub(crate) fn of(device: CUdevice, uuid: &str, nvml: Option<&Nvml>) -> Result<Self, CudaError> {
        let compute = (
            attribute(device, CUdevice_attribute::CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MAJOR)?,
            attribute(device, CUdevice_attribute::CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MINOR)?,
        );
        // An old driver refuses the question, and `doctor` must still be able to say that it is old.
        let clusters =
            attribute(device, CUdevice_attribute::CU_DEVICE_ATTRIBUTE_CLUSTER_LAUNCH).is_ok_and(|it| it != 0);
        Ok(Self {
            clusters,
            nvlink_generation: nvml.and_then(|nvml| nvml.nvlink_generation(uuid)).map(str::to_owned),
            confidential_computing: nvml.and_then(Nvml::confidential_computing),
            ..Self::of_architecture(compute)
        })
    }

    /// What follows from the compute capability alone.
    fn of_architecture(compute: (u32, u32)) -> Self {
        let formats = FORMATS.iter().filter(|format| compute >= format.hardware_since);
        Self {
            formats: formats.map(|format| format.name.to_owned()).collect(),
            launch_control: compute >= LAUNCH_CONTROL_SINCE,
            ..Self::default()
        }
    }

    /// The values of [`Capabilities::LABELS`]. What is not known is empty.
    #[must_use]
    pub fn to_labels(&self) -> [String; 5] {
        [
            self.formats.join(" "),
            self.clusters.to_string(),
            self.launch_control.to_string(),
            self.nvlink_generation.clone().unwrap_or_default(),
            self.confidential_computing.map(|on| on.to_string()).unwrap_or_default(),
        ]
    }

    /// The inverse of [`Capabilities::to_labels`].
    #[must_use]
    pub fn from_labels([formats, clusters, launch_control, nvlink, confidential]: [&str; 5]) -> Self {
        Self {
            formats: formats.split_whitespace().map(str::to_owned).collect(),
            clusters: clusters == "true",
            launch_control: launch_control == "true",
            nvlink_generation: (!nvlink.is_empty()).then(|| nvlink.to_owned()),
            confidential_computing: confidential.parse().ok(),
        }
    }
}

impl fmt::Display for Capabilities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unless = |has: bool| if has { "" } else { "no " };
        let formats = if self.formats.is_empty() { "no narrow floats".to_owned() } else { self.formats.join(" ") };
        write!(f, "{formats}, {}clusters, {}launch control", unless(self.clusters), unless(self.launch_control))?;
        if let Some(generation) = &self.nvlink_generation {
            write!(f, ", NVLink {generation}")?;
        }
        match self.confidential_computing {
            Some(on) => write!(f, ", confidential computing {}", if on { "on" } else { "off" }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_and_launch_control_follow_the_architecture() {
        let of = |compute| {
            let found = Capabilities::of_architecture(compute);
            (found.formats.join(" "), found.launch_control)
        };
        let (ada, blackwell) = ("F16 BF16 F8E4M3 F8E5M2", "F16 BF16 F8E4M3 F8E5M2 F6E3M2 F6E2M3 F4E2M1");
        assert_eq!(of((7, 5)), ("F16".to_owned(), false));
        assert_eq!(of((8, 6)), ("F16 BF16".to_owned(), false));
        assert_eq!([of((8, 9)), of((9, 0))], [(ada.to_owned(), false), (ada.to_owned(), false)]);
        assert_eq!([of((10, 0)), of((12, 0))], [(blackwell.to_owned(), true), (blackwell.to_owned(), true)]);
    }

    #[test]
    fn what_is_unknown_stays_unknown_in_labels_and_is_left_out_of_text() {
        let without_nvml = Capabilities::of_architecture((8, 0));
        let known = Capabilities {
            clusters: true,
            nvlink_generation: Some("4.0".into()),
            confidential_computing: Some(false),
            ..without_nvml.clone()
        };
        assert_eq!(without_nvml.to_string(), "F16 BF16, no clusters, no launch control");
        assert_eq!(known.to_string(), "F16 BF16, clusters, no launch control, NVLink 4.0, confidential computing off");
        for capabilities in [without_nvml, known] {
            assert_eq!(
                Capabilities::from_labels(capabilities.to_labels().each_ref().map(String::as_str)),
                capabilities
            );
        }
    }
}
