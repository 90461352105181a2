//! A kernel that is loaded, and running or not.
#![allow(unsafe_code)]

use std::path::Path;
use std::sync::Arc;

use ringfleet_abi::{LAYOUT_HASH, WorkerCounters, WorkerIndex};
use ringfleet_kernels::geometry::COUNTERS_STRIDE;
use ringfleet_kernels::layout::Params;
use ringfleet_kernels::source::{
    CLUSTER_BLOCKS_SYMBOL, KERNEL, LAYOUT_HASH_SYMBOL, PARAMS_SYMBOL, SHARED_BYTES_SYMBOL, SIZES_SYMBOL,
    WIDE_BYTES_SYMBOL,
};
use ringfleet_kernels::{Arch, DeviceType, Geometry, Unit, Variant};

use super::compile::compile_cached;
use super::driver::{DeviceMemory, Gpu, Module, Stream};
use super::error::CudaError;
use super::memory_map::{Capacity, MemoryMap};
use super::nvshmem::Heap;
use super::profile::wants_timing;
use super::stacks::reserve_stacks;
use super::types::wants_hot_path;
use super::{sharing, sys};

/// The unit of these types for this GPU.
pub(crate) fn unit_of(
    gpu: &Gpu,
    geometry: &Geometry,
    variant: Variant,
    types: &[DeviceType],
) -> Result<Unit, CudaError> {
    let arch = Arch { major: gpu.capability.0, minor: gpu.capability.1 };
    let mut unit = Unit::new(geometry, arch, variant, types)?;
    unit.options.extend(super::safe_mode::is_on()?.then(|| super::safe_mode::COMPILER_OPTION.into()));
    let unit = if wants_timing()? { unit } else { unit.without_timing() };
    let unit = if wants_hot_path()? { unit } else { unit.without_hot_path() };
    Ok(if sharing::has_clusters(gpu.capability)? { unit.with_clusters() } else { unit })
}

/// Code that is loaded.
pub(crate) struct Loaded {
    module: Module,
    /// Dynamic shared memory of a block.
    shared_bytes: u32,
    blocks: u32,
    wide: Option<DeviceMemory>,
}

impl Loaded {
    /// Loads code, checks that it is of this contract and fits, and allocates its stacks and what its wide types need. Only while nothing runs.
    pub(crate) fn new(gpu: &Arc<Gpu>, geometry: &Geometry, cubin: &[u8]) -> Result<Self, CudaError> {
        let module = Module::load(gpu, cubin)?;
        let hash: u64 = module.variable(LAYOUT_HASH_SYMBOL)?;
        if hash != LAYOUT_HASH {
            return Err(CudaError::Layout { device: hash, host: LAYOUT_HASH });
        }
        let shared_bytes: u32 = module.variable(SHARED_BYTES_SYMBOL)?;
        let kernel = module.kernel(KERNEL, shared_bytes)?;
        let cluster: Option<u32> = module.optional(CLUSTER_BLOCKS_SYMBOL)?;
        let blocks = (geometry.workers + 1).next_multiple_of(cluster.unwrap_or(1));
        let resident = match cluster {
            Some(size) => kernel.resident_clusters(blocks, geometry.threads, shared_bytes)? * size,
            None => kernel.blocks_per_multiprocessor(geometry.threads, shared_bytes)? * gpu.multiprocessors,
        };
        if resident < blocks {
            return Err(CudaError::Grid { blocks, resident });
        }
        let wide_bytes: Option<u64> = module.optional(WIDE_BYTES_SYMBOL)?;
        let wide = wide_bytes.map(|bytes| DeviceMemory::new(gpu, bytes as usize)).transpose()?;
        // Last, so that a kernel which is refused leaves nothing reserved.
        reserve_stacks(gpu, kernel.stack_bytes()?)?;
        Ok(Self { module, shared_bytes, blocks, wide })
    }
}

/// A device's kernel with its memory.
#[derive(Debug)]
pub struct Resident {
    /// All memory. Declared before the GPU, so freed before its context goes.
    pub memory: MemoryMap,
    /// Its code.
    pub module: Module,
    /// Where the kernel runs.
    pub run: Stream,
    /// Where copies beside it run.
    pub copy: Stream,
    /// Sizes.
    pub geometry: Geometry,
    /// Dynamic shared memory of a block.
    pub shared_bytes: u32,
    /// The workers, the router, and what fills the last cluster.
    blocks: u32,
    /// What the code needs for wide invocations.
    wide: Option<DeviceMemory>,
    /// The NVSHMEM heap that the fabric lies in, if shards move by its puts.
    pub(crate) heap: Option<Heap>,
    /// The GPU.
    pub gpu: Arc<Gpu>,
}

impl Resident {
    /// Compiles and loads the types, and allocates all memory. Nothing runs yet. The batch is reduced if the GPU has too
    /// little shared memory for it.
    ///
    /// # Errors
    /// Whatever is missing or does not fit.
    pub fn new(
        gpu: Arc<Gpu>,
        geometry: Geometry,
        variant: Variant,
        types: &[DeviceType],
        capacity: &Capacity,
        cache: &Path,
    ) -> Result<Self, CudaError> {
        geometry.check()?;
        let geometry = gpu.fitness.fit(geometry)?;
        let unit = unit_of(&gpu, &geometry, variant, types)?;
        // Without types it has no actors to run, and is replaced as soon as there are some.
        let unit = if types.is_empty() { unit.in_a_hurry() } else { unit };
        let loaded = Loaded::new(&gpu, &geometry, &compile_cached(&unit, cache)?)?;
        let memory = MemoryMap::new(&gpu, &geometry, capacity, None)?;
        Self::of_loaded(gpu, geometry, loaded, memory)
    }

    /// Joins code that is loaded with its memory. The geometry fits the GPU.
    pub(crate) fn of_loaded(
        gpu: Arc<Gpu>,
        geometry: Geometry,
        Loaded { module, shared_bytes, blocks, wide }: Loaded,
        memory: MemoryMap,
    ) -> Result<Self, CudaError> {
        let (run, copy) = (Stream::new(&gpu)?, if wants_timing()? { Stream::timed(&gpu)? } else { Stream::new(&gpu)? });
        Ok(Self { memory, module, run, copy, geometry, shared_bytes, blocks, wide, heap: None, gpu })
    }

    /// Runs other code from the next launch on. Only while nothing runs.
    ///
    /// # Errors
    /// Whatever does not fit; the code is as it was then.
    pub fn replace(&mut self, cubin: &[u8]) -> Result<(), CudaError> {
        self.adopt(Loaded::new(&self.gpu, &self.geometry, cubin)?);
        Ok(())
    }

    /// The same with code that is loaded already.
    pub(crate) fn adopt(&mut self, loaded: Loaded) {
        Loaded { module: self.module, shared_bytes: self.shared_bytes, blocks: self.blocks, wide: self.wide } = loaded;
    }

    /// Launches the kernel: workers and the router.
    ///
    /// # Errors
    /// The driver's.
    pub fn launch(&self) -> Result<(), CudaError> {
        self.gpu.make_current()?;
        let kernel = self.module.kernel(KERNEL, self.shared_bytes)?;
        // Layout hash and asserted C text agree on what `Params` is.
        let params = Params { wide: self.wide.as_ref().map_or(0, DeviceMemory::address), ..self.memory.params };
        self.module.set_variable(PARAMS_SYMBOL, &params, &self.run)?;
        match self.module.set_variable(SIZES_SYMBOL, &self.geometry.sizes(), &self.run) {
            // Only a linked kernel has it.
            Err(CudaError::Driver { code: sys::NOT_FOUND, .. }) => {}
            set => set?,
        }
        // SAFETY: the kernel takes nothing, and all addresses in its `Params` are memory that `self` holds until it has ended (`Drop`).
        unsafe { kernel.launch(self.blocks, self.geometry.threads, self.shared_bytes, &self.run, &[]) }
    }

    /// A worker's counters, by the copy engine.
    ///
    /// # Errors
    /// The driver's.
    pub fn counters(&self, worker: WorkerIndex) -> Result<WorkerCounters, CudaError> {
        let mut counters = [WorkerCounters::default()];
        self.memory.counters.read(worker.0 as usize * COUNTERS_STRIDE as usize, &mut counters, &self.copy)?;
        Ok(counters[0])
    }

    /// The counters of all workers in one copy, added up.
    ///
    /// # Errors
    /// The driver's.
    pub fn total(&self) -> Result<WorkerCounters, CudaError> {
        let words = COUNTERS_STRIDE as usize / 8;
        let mut pages = vec![0_u64; self.geometry.workers as usize * words];
        self.memory.counters.read(0, &mut pages, &self.copy)?;
        let mut total = WorkerCounters::default();
        for page in pages.chunks_exact(words) {
            total.add(bytemuck::from_bytes(bytemuck::cast_slice(&page[..size_of::<WorkerCounters>() / 8])));
        }
        Ok(total)
    }
}
