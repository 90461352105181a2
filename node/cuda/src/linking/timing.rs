//! Times the builds that a new installation waits for. It needs no GPU.
#![allow(unsafe_code)]

use std::path::Path;

use ringfleet_env::{Clock, SystemClock};
use ringfleet_kernels::{Arch, DeviceType, Geometry};
use serde::Serialize;

use crate::compile::{Cancel, linker};
use crate::error::CudaError;
use crate::{prebuilt, trial};

/// One kernel, compiled and linked.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Step {
    /// The type that was deployed. `None` for the start kernel.
    pub deployed: Option<String>,
    /// Of this process and of its compilers, in user and system mode.
    pub cpu_seconds: f64,
    /// Elapsed time.
    pub seconds: f64,
}

fn cpu_seconds() -> f64 {
    let of = |who| {
        // SAFETY: the struct consists of integers, and the pointer is to a local.
        let usage = unsafe {
            let mut usage: libc::rusage = std::mem::zeroed();
            libc::getrusage(who, &raw mut usage);
            usage
        };
        [usage.ru_utime, usage.ru_stime].iter().map(|time| time.tv_sec as f64 + time.tv_usec as f64 / 1e6).sum::<f64>()
    };
    of(libc::RUSAGE_SELF) + of(libc::RUSAGE_CHILDREN)
}

/// Builds what a device builds with the prebuilt runtime in `folder` and this empty cache: its start kernel, and then a further kernel
/// as each of the types is deployed. An edit costs as much as a deployment.
///
/// # Errors
/// There is no such runtime or no linker, or a type is wide or does not compile.
pub fn time_builds(
    folder: &Path,
    (major, minor): (u32, u32),
    geometry: &Geometry,
    types: &[DeviceType],
    cache: &Path,
) -> Result<Vec<Step>, CudaError> {
    let refuse = |log| CudaError::Compile { log };
    if let Some(wide) = types.iter().find(|ty| ty.is_wide()) {
        return Err(refuse(format!("`{}` is a wide type, and those are not linked", wide.name)));
    }
    let now = || (cpu_seconds(), SystemClock.monotonic_ns() as f64 / 1e9);
    let (mut before, mut steps) = (now(), Vec::new());
    linker::require()?;
    let runtime = prebuilt::runtime(folder, Arch { major, minor })?.map_err(refuse)?;
    for count in 0..=types.len() {
        let deployed = &types[..count];
        runtime.link(geometry, &trial::with_probe(deployed)?, cache, &Cancel::default())?;
        let after = now();
        let deployed = deployed.last().map(|ty| ty.name.clone());
        steps.push(Step { deployed, cpu_seconds: after.0 - before.0, seconds: after.1 - before.1 });
        before = after;
    }
    Ok(steps)
}
