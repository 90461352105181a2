//! Builds optimised kernels side by side into the cache, where a device that needs them one after the other then finds them.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use ringfleet_actor::loaded::ActorType;
use ringfleet_env::Clock;
use ringfleet_kernels::{Geometry, Unit, Variant};

use crate::compile::{compile_cached, compiled_before};
use crate::driver::Gpu;
use crate::error::CudaError;
use crate::kernel::unit_of;
use crate::types::{device_type, uploaded_device_type};

/// Kernels that a cache lacks.
#[derive(Debug)]
pub struct Builds<'a> {
    /// Each with the names of its types.
    units: Vec<(String, Unit)>,
    cache: &'a Path,
}

impl<'a> Builds<'a> {
    /// What a GPU outside a group would compile when exactly the types of one of `kernels` run on it. Safe mode gets none.
    /// The GPU is closed again before this returns.
    ///
    /// # Errors
    /// The GPU cannot be used, or a type has no device code.
    pub fn missing(ordinal: u32, kernels: &[Vec<ActorType>], cache: &'a Path) -> Result<Self, CudaError> {
        let mut units: Vec<(String, Unit)> = Vec::new();
        if kernels.is_empty() || crate::safe_mode::is_on()? {
            return Ok(Self { units, cache });
        }
        let gpu = Gpu::open(ordinal)?;
        let geometry = gpu.fitness.fit(Geometry::for_group(gpu.multiprocessors, 1))?;
        for types in kernels {
            let names = Vec::from_iter(types.iter().map(|ty| ty.descriptor().name)).join(" and ");
            if units.iter().any(|(other, _)| *other == names) {
                continue;
            }
            let code = types.iter().map(|ty| match ty {
                ActorType::Linked(ty) => device_type(ty),
                ActorType::Loaded(ty) => uploaded_device_type(ty),
            });
            let unit = unit_of(&gpu, &geometry, Variant::default(), &code.collect::<Result<Vec<_>, _>>()?)?;
            if compiled_before(&unit, cache)?.is_none() {
                units.push((names, unit));
            }
        }
        Ok(Self { units, cache })
    }

    /// Whether there is nothing to build.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.units.is_empty()
    }

    /// Builds them in their order, with one compiler for each core. `built` is told of each one's types, and of its seconds or its error.
    pub fn run(&self, clock: &dyn Clock, built: impl Fn(&str, Result<f64, CudaError>) + Sync) {
        let (cores, next) = (std::thread::available_parallelism().map_or(1, usize::from), AtomicUsize::new(0));
        let build = || {
            // Relaxed: the counter only hands out positions.
            while let Some((names, unit)) = self.units.get(next.fetch_add(1, Ordering::Relaxed)) {
                let began = clock.now();
                built(names, compile_cached(unit, self.cache).map(|_| (clock.now() - began).as_secs_f64()));
            }
        };
        std::thread::scope(|scope| (0..cores.min(self.units.len())).for_each(|_| drop(scope.spawn(build))));
    }
}
