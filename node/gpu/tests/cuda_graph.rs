//! The `graph` actors on a GPU, from the text that runs on CPUs, give the ranks and components of the serial computation for the whole of
//! WordNet.
#![allow(clippy::disallowed_methods)] // Real time on a real GPU.

#[path = "common/graph.rs"]
mod rig;

use std::sync::Arc;
use std::time::Instant;

use rig::{GraphRig, wordnet};
use ringfleet_actors::graph::list::Graph;
use ringfleet_actors::graph::{RANK, RANK_COMBINED, serial};
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::Device;
use ringfleet_gpu::cuda::CudaDevice;
use ringfleet_gpu::cuda::driver::Gpu;
use ringfleet_gpu::cuda::memory_map::Capacity;
use ringfleet_gpu::cuda::types::device_types;
use ringfleet_kernels::Geometry;

/// For the whole test; nobody renews it.
const LEASE_NS: u64 = 300_000_000_000;

fn start() -> CudaDevice {
    let gpu = Gpu::open(0).expect("this test needs a GPU");
    let types = device_types(&ringfleet_actors::types()).expect("shipped types have device code");
    let geometry = Geometry::for_multiprocessors(gpu.multiprocessors);
    let capacity = Capacity { arena_bytes: 512 << 20, shards: 2048, host_ingress_slots: 1 << 14 };
    let cache = std::env::temp_dir().join("ringfleet-cubin");
    let began = Instant::now();
    let device =
        CudaDevice::start(gpu, geometry, &types, &capacity, &cache, Arc::new(SystemClock)).expect("the device starts");
    println!("compiled, loaded and launched in {:.1} s", began.elapsed().as_secs_f64());
    device
}

fn check(graph: &Graph, rounds: u32) {
    for what in [RANK, RANK_COMBINED] {
        check_with(graph, rounds, what);
    }
}

fn check_with(graph: &Graph, rounds: u32, what: u32) {
    let mut device = start();
    let until_ns = SystemClock.monotonic_ns() + LEASE_NS;
    let mut rig = GraphRig::new(&mut device, until_ns, |_: &mut CudaDevice| ());
    let results = rig.results(graph, rounds, what);
    assert_eq!(results.difference(&serial::results(graph, rounds)), None);
    let total = device.total();
    assert_eq!((total.failures, total.dead_total()), (0, 0), "{total:?}");
    assert_eq!(total.merged > 0, what == RANK_COMBINED);
    println!("{}", results.tables(graph));
}

#[test]
#[ignore = "needs a GPU"]
fn the_graph_actors_say_on_a_gpu_what_the_serial_computation_says() {
    check(&wordnet(), 20);
}

#[test]
#[ignore = "needs a GPU"]
fn a_hub_of_many_blocks_a_loop_and_lone_vertices_come_out_right_on_a_gpu() {
    let edges: Vec<_> = (1..5000).flat_map(|v| [(0, v), (v, v / 3)]).chain([(5001, 5001), (5001, 5001)]).collect();
    check(&Graph::of_edges(5003, &edges), 5);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_graph_on_an_emulated_gpu() {
    crate::emulated::run(1, module_path!(), &["a_hub_of_many_blocks_a_loop_and_lone_vertices_come_out_right_on_a_gpu"]);
}
