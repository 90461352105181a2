//! NVSHMEM's heap with one process on one GPU, and copies between two GPUs. Groups over NVSHMEM are in `cuda_group.rs` and `transfer.rs`.
#![cfg(target_os = "linux")]
#![allow(unsafe_code)]

use std::process::Command;
use std::time::Duration;

use ringfleet_env::SystemClock;
use ringfleet_gpu::cuda::baseline::peer_copies;
use ringfleet_gpu::cuda::driver::{DeviceMemory, Gpu, Stream};
use ringfleet_gpu::cuda::nvshmem::{CHECK_BYTES, Nvshmem, environment};

use crate::common::processes::{PART, launch};
use crate::emulated;

const PART_BYTES: u64 = 16 << 20;
const HEAP_BYTES: u64 = 3 * PART_BYTES + CHECK_BYTES;
const PASSED: &str = "put, get, fence and barrier work";

/// A process that has joined must end without its exit handlers, so the test has one of its own.
#[test]
#[ignore = "entry point of child processes"]
fn as_a_started_process() {
    unsafe extern "C" {
        fn _exit(code: std::ffi::c_int) -> !;
    }
    if std::env::var_os(PART).is_some() {
        let code = i32::from(std::panic::catch_unwind(use_the_heap).is_err());
        // SAFETY: ends the process.
        unsafe { _exit(code) }
    }
}

fn use_the_heap() {
    let (gpu, nvshmem) = (Gpu::open(0).expect("a GPU"), Nvshmem::load().expect("this test needs NVSHMEM"));
    let (version, id) = (nvshmem.version, nvshmem.unique_id().expect("an id"));
    let heap = nvshmem.join(&id, 0, 1, HEAP_BYTES).expect("joined");
    let memory = DeviceMemory::of_heap(&gpu, &heap, HEAP_BYTES as usize).expect("its memory");
    let stream = Stream::new(&gpu).expect("a stream");
    heap.check(&memory, 3 * PART_BYTES, &stream).expect("what a group checks when it starts");

    // As a shard moves: the records, a fence, a word behind them.
    let sent: Vec<u64> = (1..=PART_BYTES / 8).collect();
    let (records, word) = (PART_BYTES - 8, PART_BYTES - 8);
    memory.write(0, &sent, &stream).expect("written");
    heap.put(0, PART_BYTES, 0, records).expect("put");
    heap.fence().expect("ordered");
    heap.put(0, PART_BYTES + word, word, 8).expect("put");
    heap.quiet().expect("complete");
    heap.get(0, 2 * PART_BYTES, PART_BYTES, PART_BYTES).expect("got");
    heap.barrier().expect("alone");
    for part in [1, 2] {
        let mut came = vec![0_u64; sent.len()];
        memory.read((part * PART_BYTES) as usize, &mut came, &stream).expect("read");
        assert!(came == sent, "part {part} differs");
    }
    println!("NVSHMEM {version:?} on {}: {PASSED}", gpu.name);
}

#[test]
#[ignore = "needs a GPU and NVSHMEM"]
fn one_process_puts_and_gets_in_its_nvshmem_heap() {
    let launch = launch(module_path!(), "pe", Duration::ZERO);
    let variables = environment(HEAP_BYTES, |name| std::env::var_os(name).is_some());
    let output =
        Command::new(launch.program).args(launch.args).envs(launch.env).envs(variables).output().expect("started");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && said.contains(PASSED), "{output:?}");
    println!("{said}");
}

#[test]
#[ignore = "needs two GPUs"]
fn a_peer_copy_of_the_benchmark_arrives_and_is_timed() {
    let sizes = [(4096, 10), (16 << 20, 3)];
    let measured = peer_copies([1, 0], &sizes, &SystemClock).expect("measured").expect("they reach each other");
    assert_eq!(measured.iter().map(|copies| (copies.bytes, copies.alone_us.len())).collect::<Vec<_>>(), sizes);
    assert!(measured.iter().all(|copies| copies.arrived && copies.bytes_per_second > 0.0), "{measured:?}");
}

#[test]
#[cfg_attr(not(target_arch = "x86_64"), ignore = "the GPU emulator needs x86-64")]
fn puts_and_copies_arrive_on_emulated_gpus() {
    let tests = ["one_process_puts_and_gets_in_its_nvshmem_heap", "a_peer_copy_of_the_benchmark_arrives_and_is_timed"];
    emulated::run(2, module_path!(), &tests);
}
