//! Builds [linked kernels](ringfleet_kernels::linked): compiles the handlers that the cache lacks, and links them to the runtime.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::path::Path;
use std::sync::Arc;

use ringfleet_kernels::{Arch, DeviceType, Geometry, Unit, linked};

use crate::compile::{self, Cancel, compile_cached_until, compiled_before};
use crate::error::CudaError;
use crate::start::Source;

mod timing;

pub use timing::{Step, time_builds};

/// The relocatable runtime of an architecture. Its kernels also run on later GPUs of that generation.
#[derive(Clone, Debug)]
pub struct Runtime {
    pub(crate) arch: Arch,
    pub(crate) object: Arc<[u8]>,
}

/// What a linked kernel needs of a GPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkedResources {
    /// Registers per thread.
    pub registers: u64,
    /// Local memory per thread, along the deepest chain of calls.
    pub stack_bytes: u64,
}

impl Runtime {
    /// Takes it from the cache, or compiles it into the cache.
    ///
    /// # Errors
    /// Those of [`compile::compile_cached`].
    pub fn build(arch: Arch, cache: &Path) -> Result<(Self, Source), CudaError> {
        let unit = linked::runtime(arch);
        let (object, source) = match compiled_before(&unit, cache)? {
            Some(object) => (object, Source::Cached),
            None => (compile::compile_cached(&unit, cache)?, Source::Built),
        };
        Ok((Self { arch, object: object.into() }, source))
    }

    /// The cubin of a kernel with these lane types, in this order.
    pub(crate) fn link(
        &self,
        geometry: &Geometry,
        types: &[DeviceType],
        cache: &Path,
        cancel: &Cancel,
    ) -> Result<Vec<u8>, CudaError> {
        let objects = self.compile(geometry, types, cache, cancel)?;
        compile::link(&self.with(&objects), &[self.arch.option()], cancel)
    }

    /// Links such a kernel in this process, and says what it needs.
    ///
    /// # Errors
    /// A type that does not fit or compile, or a linker that is missing or refuses the objects.
    pub fn measure(
        &self,
        geometry: &Geometry,
        types: &[DeviceType],
        cache: &Path,
    ) -> Result<LinkedResources, CudaError> {
        let objects = self.compile(geometry, types, cache, &Cancel::default())?;
        let (_, log) = compile::linker::link(&self.with(&objects), &[self.arch.option(), "-verbose".into()])?;
        let figure = |unit| log.split_once(unit)?.0.rsplit(' ').next()?.parse().ok();
        let figures = figure(" registers,").zip(figure(" stack,"));
        let error = || CudaError::Compile { log: format!("the linker did not report registers and stack: {log}") };
        figures.map(|(registers, stack_bytes)| LinkedResources { registers, stack_bytes }).ok_or_else(error)
    }

    fn with<'a>(&'a self, objects: &'a [Vec<u8>]) -> Vec<&'a [u8]> {
        std::iter::once(&*self.object).chain(objects.iter().map(Vec::as_slice)).collect()
    }

    /// The objects of the table and of each distinct type.
    fn compile(
        &self,
        geometry: &Geometry,
        types: &[DeviceType],
        cache: &Path,
        cancel: &Cancel,
    ) -> Result<Vec<Vec<u8>>, CudaError> {
        let distinct: BTreeMap<_, _> = types.iter().map(|ty| (linked::symbol(ty), ty)).collect();
        let mut units = vec![linked::table(geometry, self.arch, types)?];
        units.extend(distinct.values().map(|ty| linked::handlers(self.arch, ty)));
        let each = units.len().div_ceil(std::thread::available_parallelism().map_or(1, NonZero::get));
        let compile = |part: &[Unit]| -> Result<Vec<_>, _> {
            part.iter().map(|unit| compile_cached_until(unit, cache, cancel)).collect()
        };
        let parts = std::thread::scope(|scope| {
            let threads: Vec<_> = units.chunks(each).map(|part| scope.spawn(move || compile(part))).collect();
            threads.into_iter().map(|thread| compile::outcome(thread.join())).collect::<Result<Vec<_>, _>>()
        })?;
        Ok(parts.into_iter().flatten().collect())
    }
}
