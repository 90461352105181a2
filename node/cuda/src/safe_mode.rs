//! Safe mode: a GPU without its optional paths, whose kernels are neither linked nor optimised. `docs/reference/gpu-switches.md` lists them.
//!
//! The agent decides when a GPU needs it (`ringfleet_process::supervision`), and starts that device process with [`VARIABLE`] set to `on`.

use std::ffi::{OsStr, OsString};

use crate::error::CudaError;

/// The environment variable of the [`Setting`].
pub const VARIABLE: &str = "RINGFLEET_GPU_SAFE_MODE";

/// The value of each switch in safe mode, whatever the environment says.
const OVERRIDES: [(&str, &str); 7] = [
    ("RINGFLEET_GPU_START", "empty"),
    ("RINGFLEET_GPU_HOT_PATH", "off"),
    ("RINGFLEET_GPU_TIMING", "off"),
    ("RINGFLEET_GPU_STEALING", "block"),
    ("RINGFLEET_GPU_CLUSTERS", "off"),
    ("RINGFLEET_GPU_RUN_READS", "direct"),
    ("RINGFLEET_NVSHMEM_MOVES", "stores"),
];

/// Leaves out the paths that have no switch (`SAFE_MODE` in `kernels/device/config.cuh`), and gives safe mode's kernels cache keys of their own.
pub(crate) const COMPILER_OPTION: &str = "-DRF_SAFE_MODE=1";

/// When a GPU runs in safe mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    /// After a kernel fault, a hang or a failed start check.
    Auto,
    /// From its first start.
    On,
    /// Never.
    Off,
}

impl Setting {
    /// Parses the value of [`VARIABLE`].
    ///
    /// # Errors
    /// [`CudaError::Setting`].
    pub fn parse(value: Option<&OsStr>) -> Result<Self, CudaError> {
        match &*value.unwrap_or_default().to_string_lossy() {
            "" | "auto" => Ok(Self::Auto),
            "on" => Ok(Self::On),
            "off" => Ok(Self::Off),
            other => Err(CudaError::Setting { variable: VARIABLE, value: other.into(), allowed: "auto, on or off" }),
        }
    }
}

/// Whether the GPUs of this process run in safe mode.
pub(crate) fn is_on() -> Result<bool, CudaError> {
    Ok(Setting::parse(std::env::var_os(VARIABLE).as_deref())? == Setting::On)
}

/// The value of a switch: safe mode's, or else the environment's. A wrong [`VARIABLE`] is reported when a kernel is built.
pub(crate) fn switch(variable: &str) -> Option<OsString> {
    let forced = OVERRIDES.iter().find(|(name, _)| *name == variable).filter(|_| is_on() == Ok(true));
    forced.map(|(_, value)| value.into()).or_else(|| std::env::var_os(variable))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_auto_and_a_wrong_value_names_the_right_ones() {
        let parse = |value: &str| Setting::parse(Some(value.as_ref()));
        assert_eq!([Setting::parse(None), parse(""), parse("auto")], [const { Ok(Setting::Auto) }; 3]);
        assert_eq!([parse("on"), parse("off")], [Ok(Setting::On), Ok(Setting::Off)]);
        let error = parse("1").expect_err("no setting").to_string();
        assert_eq!(error, "RINGFLEET_GPU_SAFE_MODE is `1`; it can be auto, on or off");
    }
}
