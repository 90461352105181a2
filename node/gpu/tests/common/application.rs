//! A GPU with the code of one shipped application, as a node has it. One kernel of all shipped types would take NVRTC minutes.
#![allow(clippy::disallowed_methods)] // Real time, for what is printed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ringfleet_actor::TypeDescriptor;
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::cuda::CudaDevice;
use ringfleet_gpu::cuda::driver::Gpu;
use ringfleet_gpu::cuda::memory_map::Capacity;
use ringfleet_gpu::cuda::types::device_types;
use ringfleet_kernels::Geometry;

use crate::device_rig::Rig;

/// For the whole test; nobody renews it.
const LEASE_NS: u64 = 300_000_000_000;

pub struct Application {
    pub device: CudaDevice,
    types: Vec<&'static TypeDescriptor>,
}

impl Application {
    /// Compiles the named types and launches their kernel.
    pub fn start(names: &[&str], change: impl Fn(Geometry) -> Geometry) -> Self {
        let types: Vec<_> = ringfleet_actors::types().into_iter().filter(|ty| names.contains(&ty.name)).collect();
        let code = device_types(&types).expect("shipped types have device code");
        let gpu = Gpu::open(0).expect("this test needs a GPU");
        let geometry = change(Geometry::for_multiprocessors(gpu.multiprocessors));
        let capacity = Capacity { arena_bytes: 512 << 20, shards: 2048, host_ingress_slots: 1 << 14 };
        let (cache, clock) = (std::env::temp_dir().join("ringfleet-cubin"), Arc::new(SystemClock));
        let began = Instant::now();
        let device = CudaDevice::start(gpu, geometry, &code, &capacity, &cache, clock).expect("the device starts");
        println!("compiled, loaded and launched in {:.1} s", began.elapsed().as_secs_f64());
        Self { device, types }
    }

    pub fn rig(&mut self) -> Rig<'_, CudaDevice, fn(&mut CudaDevice)> {
        let turn: fn(&mut CudaDevice) = |_| ();
        let mut rig = Rig::new(&mut self.device, SystemClock.monotonic_ns() + LEASE_NS, turn);
        rig.types.clone_from(&self.types);
        rig.wait = Duration::from_secs(crate::emulated::sized(10, 60));
        rig.counters_age = Duration::from_millis(2);
        rig
    }
}
