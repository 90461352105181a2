//! What users do without a persistent kernel: launch one and wait for its end. Measured beside the device, in the same run.
//! Also the rate of copies between two GPUs, which bounds that of a shard's move.
#![allow(unsafe_code)]

use std::ptr;

use ringfleet_env::Clock;
use ringfleet_kernels::{Arch, Unit};

use super::compile::compile;
use super::driver::{DeviceMemory, Gpu, Module, Stream, check};
use super::error::CudaError;
use super::sys;

/// Launches before the timed ones, and the timed ones.
const WARM_UP: usize = 500;
const TIMED: usize = 2_500;

/// Round trips in microseconds, one by one.
#[derive(Clone, Debug, Default)]
pub struct Times {
    /// Of a launch and a synchronise of the stream.
    pub launch_us: Vec<f64>,
    /// Of the same in a graph.
    pub graph_us: Vec<f64>,
}

/// Measures an empty kernel on the GPU of this ordinal, which nobody else should use meanwhile.
///
/// # Errors
/// Whatever is missing; the driver's.
pub fn measure(ordinal: u32, clock: &dyn Clock) -> Result<Times, CudaError> {
    let gpu = Gpu::open(ordinal)?;
    let arch = Arch { major: gpu.capability.0, minor: gpu.capability.1 };
    let main = "extern \"C\" __global__ void nothing() {}\n".to_owned();
    let cubin = compile(&Unit { main, headers: Vec::new(), options: vec![arch.option()] })?;
    let module = Module::load(&gpu, &cubin)?;
    let kernel = module.kernel("nothing", 0)?;
    let stream = Stream::new(&gpu)?;
    let timed = |what: &dyn Fn() -> Result<(), CudaError>| {
        let mut times_us = Vec::with_capacity(TIMED);
        for round in 0..WARM_UP + TIMED {
            let began_ns = clock.monotonic_ns();
            what()?;
            stream.synchronize()?;
            if round >= WARM_UP {
                times_us.push((clock.monotonic_ns() - began_ns) as f64 / 1e3);
            }
        }
        Ok::<_, CudaError>(times_us)
    };
    // SAFETY: the kernel takes no arguments and touches nothing.
    let launch = || unsafe { kernel.launch(1, 32, 0, &stream, &[]) };
    let launch_us = timed(&launch)?;
    let graph = Graph::capture(&stream, &launch)?;
    let graph_us = timed(&|| graph.launch(&stream))?;
    Ok(Times { launch_us, graph_us })
}

/// Copies of one size from one GPU to another.
#[derive(Clone, Debug)]
pub struct PeerCopies {
    /// Of each copy.
    pub bytes: usize,
    /// Microseconds of each copy that was waited for alone.
    pub alone_us: Vec<f64>,
    /// Of as many copies back to back.
    pub bytes_per_second: f64,
    /// Whether the target then held the source's bytes.
    pub arrived: bool,
}

/// Measures copies between the GPUs of these ordinals. Each of `sizes` is a multiple of 8 bytes, and a number of copies.
/// `None` if the first GPU cannot reach the second: the driver would copy through host memory.
///
/// # Errors
/// Whatever is missing; the driver's.
pub fn peer_copies(
    [from, to]: [u32; 2],
    sizes: &[(usize, usize)],
    clock: &dyn Clock,
) -> Result<Option<Vec<PeerCopies>>, CudaError> {
    let (from, to) = (Gpu::open(from)?, Gpu::open(to)?);
    if !from.peers()?.contains(&to.uuid) {
        return Ok(None);
    }
    from.reach(&to)?;
    to.reach(&from)?;
    let (stream, target_stream) = (Stream::new(&from)?, Stream::new(&to)?);
    let measure = |&(bytes, count): &(usize, usize)| {
        let (source, target) = (DeviceMemory::new(&from, bytes)?, DeviceMemory::new(&to, bytes)?);
        let sent: Vec<u64> = (1..=bytes as u64 / 8).collect();
        source.write(0, &sent, &stream)?;
        let time_ns = |copies: usize| {
            let began_ns = clock.monotonic_ns();
            (0..copies).try_for_each(|_| source.copy_to_peer(&target, bytes, &stream))?;
            stream.synchronize()?;
            Ok::<_, CudaError>((clock.monotonic_ns() - began_ns).max(1) as f64)
        };
        // To warm up.
        time_ns(count.div_ceil(10))?;
        let alone_us = (0..count).map(|_| Ok(time_ns(1)? / 1e3)).collect::<Result<_, CudaError>>()?;
        let bytes_per_second = (bytes * count) as f64 * 1e9 / time_ns(count)?;
        let mut came = vec![0_u64; sent.len()];
        target.read(0, &mut came, &target_stream)?;
        Ok(PeerCopies { bytes, alone_us, bytes_per_second, arrived: came == sent })
    };
    sizes.iter().map(measure).collect::<Result<_, _>>().map(Some)
}

/// A graph that can be launched.
struct Graph(sys::CUgraphExec);

impl Graph {
    fn capture(stream: &Stream, work: &dyn Fn() -> Result<(), CudaError>) -> Result<Self, CudaError> {
        let mode = sys::CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_THREAD_LOCAL;
        let (mut graph, mut executable) = (ptr::null_mut(), ptr::null_mut());
        // SAFETY: pointers to locals; the graph is destroyed once, after the executable was made from it.
        unsafe {
            check("cuStreamBeginCapture", sys::cuStreamBeginCapture_v2(stream.raw(), mode))?;
            let worked = work();
            check("cuStreamEndCapture", sys::cuStreamEndCapture(stream.raw(), &raw mut graph))?;
            let made = check("cuGraphInstantiate", sys::cuGraphInstantiateWithFlags(&raw mut executable, graph, 0));
            let _ = sys::cuGraphDestroy(graph);
            worked?;
            made?;
        }
        Ok(Self(executable))
    }

    fn launch(&self, stream: &Stream) -> Result<(), CudaError> {
        // SAFETY: the executable lives as long as `self`.
        check("cuGraphLaunch", unsafe { sys::cuGraphLaunch(self.0, stream.raw()) })
    }
}

impl Drop for Graph {
    fn drop(&mut self) {
        // SAFETY: made by `capture`, destroyed once.
        let _ = unsafe { sys::cuGraphExecDestroy(self.0) };
    }
}
