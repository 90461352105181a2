//! One build of a kernel, which runs on a thread of its own.

use std::path::PathBuf;
use std::sync::Arc;

use ringfleet_kernels::{DeviceType, Geometry, Variant};

use crate::compile::{Cancel, compile_cached_until, compiled_before};
use crate::driver::Gpu;
use crate::error::CudaError;
use crate::kernel::unit_of;
use crate::linking::Runtime;
use crate::trial::with_probe;

/// How a kernel was built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tier {
    /// Whole, with its types inlined.
    Optimised,
    Linked,
    /// Whole, in a fast-compile build.
    Unoptimised,
}

/// Code that is ready.
#[derive(Debug)]
pub(crate) struct Made {
    /// Its types, in its order.
    pub(crate) types: Vec<u16>,
    /// Their code, and that of the probe, which an optimised kernel lacks.
    pub(crate) code: Vec<DeviceType>,
    /// For the driver.
    pub(crate) cubin: Vec<u8>,
    pub(crate) tier: Tier,
    /// Why it is not linked. The same types have compiled into a whole kernel, so they are not to blame.
    pub(crate) link_error: Option<CudaError>,
}

/// Which kernel is wanted.
pub(super) enum Goal {
    Fastest,
    /// An optimised one from the cache, or else a linked one, or else an unoptimised one.
    Soonest {
        takes_optimised: bool,
        runtime: Option<Runtime>,
    },
}

/// All that a build needs.
pub(super) struct Build {
    pub(super) types: Vec<u16>,
    pub(super) code: Vec<DeviceType>,
    pub(super) goal: Goal,
    pub(super) gpu: Arc<Gpu>,
    pub(super) geometry: Geometry,
    pub(super) cache: PathBuf,
    pub(super) cancel: Cancel,
}

impl Build {
    pub(super) fn run(self) -> Result<Made, CudaError> {
        let Self { types, code, goal, gpu, geometry, cache, cancel } = self;
        let made = |code, cubin, tier, link_error| Ok(Made { types, code, cubin, tier, link_error });
        let unit = unit_of(&gpu, &geometry, Variant::default(), &code)?;
        let code = with_probe(&code)?;
        let Goal::Soonest { takes_optimised, runtime } = goal else {
            return made(code, compile_cached_until(&unit, &cache, &cancel)?, Tier::Optimised, None);
        };
        if takes_optimised && let Some(cubin) = compiled_before(&unit, &cache)? {
            return made(code, cubin, Tier::Optimised, None);
        }
        let runtime = runtime.filter(|_| !code.iter().any(DeviceType::is_wide));
        let link_error = match runtime.map(|runtime| runtime.link(&geometry, &code, &cache, &cancel)) {
            Some(Ok(cubin)) => return made(code, cubin, Tier::Linked, None),
            Some(Err(error)) => Some(error),
            None => None,
        };
        let unit = unit_of(&gpu, &geometry, Variant::default(), &code)?.in_a_hurry();
        made(code, compile_cached_until(&unit, &cache, &cancel)?, Tier::Unoptimised, link_error)
    }
}
