//! The kernel that a device process starts with. Its only type is the [probe](trial::with_probe) of the start check, so a start compiles none of
//! the program's types.
//!
//! It is linked to a [`prebuilt`] runtime, or else to one that the device builds. If that fails to build, load or pass the check, the
//! device builds this kernel and all later ones whole.

use std::path::Path;
use std::sync::Arc;

use ringfleet_env::Clock;
use ringfleet_kernels::{Arch, DeviceType, Geometry, Variant};
use serde::{Deserialize, Serialize};

use crate::code::Linking;
use crate::compile::{Cancel, compile_cached, linker, nvrtc_version};
use crate::driver::Gpu;
use crate::engine::Host;
use crate::error::CudaError;
use crate::kernel::{Loaded, unit_of};
use crate::linking::Runtime;
use crate::prebuilt::{self, Target};
use crate::sharing;
use crate::trial::{self, StartCheck, Trial};

const MODE_VARIABLE: &str = "RINGFLEET_GPU_START";
/// By this variable an agent tells a device process why a linked kernel has ended its predecessor.
pub const LINK_FAILURE_VARIABLE: &str = "RINGFLEET_LINK_FAILURE";

fn wants_linking() -> Result<bool, CudaError> {
    match &*crate::safe_mode::switch(MODE_VARIABLE).unwrap_or_default().to_string_lossy() {
        // The last two are released values, from before there was linking.
        "" | "linked" | "all" | "portable" => Ok(true),
        "empty" => Ok(false),
        other => {
            Err(CudaError::Setting { variable: MODE_VARIABLE, value: other.to_owned(), allowed: "`linked` or `empty`" })
        }
    }
}

/// Where a GPU's first kernel came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Source {
    /// It was linked to a runtime from `ringfleet compile`.
    Prebuilt,
    /// It was linked to a runtime from the cache of an earlier start.
    Cached,
    /// It was linked to a runtime that was compiled at this start.
    Built,
    /// It was built whole, as all later kernels will be.
    Empty,
}

impl Source {
    /// The value of the metric's label.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Prebuilt => "prebuilt",
            Self::Cached => "cached",
            Self::Built => "built",
            Self::Empty => "empty",
        }
    }
}

/// How a GPU got its first kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartKernel {
    /// Where it came from.
    pub source: Source,
    /// The time to find or build it, and to load it.
    pub took_ms: u64,
    /// How it did in the start check.
    pub check: StartCheck,
}

/// A first kernel, loaded and checked.
pub(crate) struct Start {
    pub(crate) loaded: Loaded,
    pub(crate) linking: Linking,
    pub(crate) kernel: StartKernel,
}

/// A first kernel that has loaded.
struct Candidate {
    loaded: Loaded,
    cubin: Vec<u8>,
    linking: Linking,
    source: Source,
}

/// What a first kernel is built for.
struct Builder<'a> {
    gpu: &'a Arc<Gpu>,
    geometry: &'a Geometry,
    types: &'a [DeviceType],
    cache: &'a Path,
}

impl Builder<'_> {
    fn load(&self, cubin: Vec<u8>, linking: Linking, source: Source) -> Result<Candidate, CudaError> {
        Ok(Candidate { loaded: Loaded::new(self.gpu, self.geometry, &cubin)?, cubin, linking, source })
    }

    fn link_to(&self, runtime: Runtime, source: Source) -> Result<Candidate, String> {
        let cubin = runtime.link(self.geometry, self.types, self.cache, &Cancel::default());
        cubin.and_then(|cubin| self.load(cubin, Linking::On(runtime), source)).map_err(|error| error.to_string())
    }

    /// `warn` is told of each prebuilt runtime that could not be used.
    fn linked(&self, warn: fn(String)) -> Result<Candidate, String> {
        if let Some(why) = std::env::var_os(LINK_FAILURE_VARIABLE) {
            return Err(why.to_string_lossy().into_owned());
        }
        let text = |error: CudaError| error.to_string();
        linker::require().map_err(text)?;
        let (capability, shared_bytes) = (self.gpu.capability, self.gpu.fitness.shared_bytes());
        let (target, (cuda, _)) =
            (Target { capability, shared_bytes, geometry: *self.geometry }, nvrtc_version().map_err(text)?);
        for (file, runtime) in prebuilt::candidates(&prebuilt::folder(), target, cuda) {
            match runtime.and_then(|runtime| self.link_to(runtime, Source::Prebuilt)) {
                Ok(candidate) => return Ok(candidate),
                Err(why) => warn(format!("the prebuilt runtime {} is ignored: {why}", file.display())),
            }
        }
        let arch = Arch { major: capability.0, minor: capability.1 };
        target.admits(arch).map_err(|why| format!("the runtime does not fit: {why}"))?;
        let (runtime, source) = Runtime::build(arch, self.cache).map_err(text)?;
        self.link_to(runtime, source)
    }

    fn whole(&self, linking: Linking) -> Result<Candidate, CudaError> {
        let unit = unit_of(self.gpu, self.geometry, Variant::default(), self.types)?.in_a_hurry();
        self.load(compile_cached(&unit, self.cache)?, linking, Source::Empty)
    }
}

/// Loads the first kernel, and lets the host check it.
pub(crate) fn load(
    gpu: &Arc<Gpu>,
    geometry: &Geometry,
    cache: &Path,
    clock: &dyn Clock,
    host: &mut Host<'_>,
) -> Result<Start, CudaError> {
    let (links, began_ns, warn) = (wants_linking()?, clock.monotonic_ns(), host.warn);
    // These would fail every build, but go unnoticed while kernels are linked.
    sharing::has_clusters(gpu.capability)?;
    crate::safe_mode::is_on()?;
    nvrtc_version()?;
    let types = &trial::with_probe(&[])?;
    let builder = Builder { gpu, geometry, types, cache };
    let mut check = |Candidate { loaded, cubin, linking, source }| {
        let (took_ms, is_linked) = (clock.monotonic_ns().saturating_sub(began_ns) / 1_000_000, source != Source::Empty);
        let trial =
            Trial { gpu, geometry: *geometry, cubin: &cubin, types, has_probe: true, is_linked, is_swap: false };
        host.checker.check(trial).map(|check| Start { loaded, linking, kernel: StartKernel { source, took_ms, check } })
    };
    if !links {
        return check(builder.whole(Linking::Off)?);
    }
    match builder.linked(warn).and_then(|candidate| check(candidate).map_err(|error| error.to_string())) {
        Ok(start) => Ok(start),
        Err(why) => check(builder.whole(Linking::failed(&why, warn))?),
    }
}
