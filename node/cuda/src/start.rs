//! The kernel that a device process starts with. It has the program's lane types, so that their sets do not wait for the compiler
//! (the module `code`). Those that it [leaves out](takes) are compiled when they are first used, and cost nothing until then.
//!
//! It is the first of these that loads: a [`prebuilt`] one, a fast-compile build of those types, and a kernel without types.
//! Each also has the type that the [start check](crate::trial) runs, behind the others. No set of a node can have it.

use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ringfleet_env::Clock;
use ringfleet_kernels::{Arch, DeviceType, Geometry, Unit, Variant};
use serde::{Deserialize, Serialize};

use crate::compile::{Compiling, compile_cached, compiled_before};
use crate::driver::Gpu;
use crate::error::CudaError;
use crate::kernel::{Loaded, unit_of};
use crate::prebuilt::{self, Target};
use crate::sharing;
use crate::trial::{StartCheck, Trial};
use crate::types::device_type;

const MODE_VARIABLE: &str = "RINGFLEET_GPU_START";
/// Half of the time that an agent gives a GPU to start. A build that takes longer goes on in the background, into the cache.
const BUILD_LIMIT: Duration = Duration::from_secs(45);
/// The driver reserves a kernel's largest stack for every thread that the GPU can hold: on an H200, 1.1 GB for this buffer.
const SEND_BUFFER_BYTES_MAX: u32 = 4 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    All,
    /// As `All`, but a build at the start is portable too. For testing such kernels.
    Portable,
    Empty,
}

impl Mode {
    fn of_environment() -> Result<Self, CudaError> {
        match &*crate::safe_mode::switch(MODE_VARIABLE).unwrap_or_default().to_string_lossy() {
            "" | "all" => Ok(Self::All),
            "portable" => Ok(Self::Portable),
            "empty" => Ok(Self::Empty),
            other => {
                let allowed = "`all`, `portable` or `empty`";
                Err(CudaError::Setting { variable: MODE_VARIABLE, value: other.to_owned(), allowed })
            }
        }
    }
}

/// Where a GPU's first kernel came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Source {
    /// From `ringfleet compile`.
    Prebuilt,
    /// From the cache of an earlier start.
    Cached,
    /// It was compiled at this start.
    Built,
    /// It has none of the program's types, so the first set of each waits for the compiler.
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

/// A first kernel, loaded.
pub(crate) struct Start {
    pub(crate) loaded: Loaded,
    /// Its cubin, if it has the lane types.
    pub(crate) of_lane_types: Option<Arc<[u8]>>,
    pub(crate) kernel: StartKernel,
    cubin: Arc<[u8]>,
    types: Vec<DeviceType>,
}

impl Start {
    /// Lets `check` try the kernel, and keeps its result.
    pub(crate) fn checked(
        mut self,
        gpu: &Arc<Gpu>,
        geometry: Geometry,
        check: &mut dyn FnMut(Trial<'_>) -> StartCheck,
    ) -> Self {
        self.kernel.check = check(Trial { gpu, geometry, cubin: &self.cubin, types: &self.types });
        self
    }
}

/// Whether a start kernel has this type. A wide one would make the build slow, and a large send buffer the stacks large.
#[must_use]
pub fn takes(ty: &DeviceType) -> bool {
    !ty.is_wide() && ty.send_buffer_bytes() <= SEND_BUFFER_BYTES_MAX
}

/// The types of a start kernel: those of these that it [`takes`], and then that of the start check.
pub(crate) fn start_types(types: &[DeviceType]) -> Result<Vec<DeviceType>, CudaError> {
    let probe = device_type(ringfleet_probes::START_TYPE)?;
    Ok(types.iter().filter(|ty| takes(ty)).cloned().chain([probe]).collect())
}

/// Loads the first kernel. `warn` is told of each better one that could not be used.
pub(crate) fn load(
    gpu: &Arc<Gpu>,
    geometry: &Geometry,
    types: &[DeviceType],
    cache: &Path,
    clock: &dyn Clock,
    warn: &mut dyn FnMut(String),
) -> Result<Start, CudaError> {
    let (mode, began_ns) = (Mode::of_environment()?, clock.monotonic_ns());
    let all = start_types(types)?;
    let (lanes, probe) = all.split_at(all.len() - 1);
    // Else a wrong setting would go unnoticed while a prebuilt kernel runs, which has no clusters.
    sharing::has_clusters(gpu.capability)?;
    let start = |cubin: Vec<u8>, source| {
        let loaded = Loaded::new(gpu, geometry, &cubin)?;
        let took_ms = clock.monotonic_ns().saturating_sub(began_ns) / 1_000_000;
        let (kernel, cubin) = (StartKernel { source, took_ms, check: StartCheck::default() }, Arc::<[u8]>::from(cubin));
        let (of_lane_types, types) =
            if source == Source::Empty { (None, probe) } else { (Some(cubin.clone()), &all[..]) };
        Ok::<_, CudaError>(Start { loaded, of_lane_types, kernel, cubin, types: types.to_vec() })
    };
    if mode != Mode::Empty && !lanes.is_empty() {
        let target =
            Target { capability: gpu.capability, shared_bytes: gpu.fitness.shared_bytes(), geometry: *geometry };
        for (file, cubin) in prebuilt::candidates(&prebuilt::folder(), target, types) {
            match cubin.and_then(|cubin| start(cubin, Source::Prebuilt).map_err(|error| error.to_string())) {
                Ok(start) => return Ok(start),
                Err(why) => warn(format!("the prebuilt kernel {} is ignored: {why}", file.display())),
            }
        }
        let (major, minor) = gpu.capability;
        let unit = match mode {
            Mode::Portable => Unit::portable(Arch { major, minor }, &all).map_err(CudaError::from),
            _ => unit_of(gpu, geometry, Variant::default(), &all).map(Unit::in_a_hurry),
        };
        match unit.and_then(|unit| build(unit, cache)).and_then(|(cubin, source)| start(cubin, source)) {
            Ok(start) => return Ok(start),
            // The build below would fail in the same way.
            Err(error @ CudaError::Missing { .. }) => return Err(error),
            Err(error) => warn(format!("starting without actor types, which are compiled when needed: {error}")),
        }
    }
    start(compile_cached(&unit_of(gpu, geometry, Variant::default(), probe)?.in_a_hurry(), cache)?, Source::Empty)
}

fn build(unit: Unit, cache: &Path) -> Result<(Vec<u8>, Source), CudaError> {
    if let Some(cubin) = compiled_before(&unit, cache)? {
        return Ok((cubin, Source::Cached));
    }
    let (cache, compiling, (done, outcome)) = (cache.to_owned(), Compiling::begin(), mpsc::channel());
    std::thread::spawn(move || {
        let _compiling = compiling;
        // Nobody listens after the limit.
        let _ = done.send(compile_cached(&unit, &cache));
    });
    let late = CudaError::Late { what: "compile", millis: BUILD_LIMIT.as_secs() * 1000 };
    Ok((outcome.recv_timeout(BUILD_LIMIT).map_err(|_| late)??, Source::Built))
}
