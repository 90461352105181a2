//! Tests of GPUs without one. `tests/emulator` is a library in place of the driver and of the compiler: it compiles the device code for the
//! CPU and runs the kernel there, block by block in threads, so that everything else is as with a GPU. What it cannot show: how fast
//! anything is, and what memory that is ordered as weakly as a GPU's would do.
#![allow(dead_code)]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use ringfleet_abi::hash::fnv1a64;

/// How many GPUs are emulated, in the processes that have some.
const GPUS: &str = "RINGFLEET_EMULATED_GPUS";

const FILES: [(&str, &str); 4] = [
    ("gpu.h", include_str!("../emulator/gpu.h")),
    ("memory.cuh", include_str!("../emulator/memory.cuh")),
    ("nvshmem.h", include_str!("../emulator/nvshmem.h")),
    ("library.cpp", include_str!("../emulator/library.cpp")),
];

/// As much as a GPU does in a moment; as much as an emulated one does.
pub fn sized(on_a_gpu: u64, emulated: u64) -> u64 {
    if std::env::var_os(GPUS).is_some() { emulated } else { on_a_gpu }
}

/// Runs these tests of `module` (a `module_path!()`) in a process that finds `gpus` emulated GPUs. Needs x86-64 and a C++ compiler.
pub fn run(gpus: u32, module: &str, tests: &[&str]) {
    run_sized(gpus, 4, module, tests);
}

/// The same with GPUs of this many multiprocessors, each of which takes a thread.
pub fn run_sized(gpus: u32, multiprocessors: u32, module: &str, tests: &[&str]) {
    run_with(gpus, multiprocessors, &[], module, tests);
}

/// The same with further environment variables.
pub fn run_with(gpus: u32, multiprocessors: u32, variables: &[(&str, &str)], module: &str, tests: &[&str]) {
    // An emulated GPU takes all cores.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _one = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let prefix = module.split_once("::").map(|(_binary, path)| format!("{path}::")).unwrap_or_default();
    let folder = library();
    let program = std::env::current_exe().expect("this test has a file");
    let output = Command::new(program)
        .args(["--exact", "--include-ignored", "--test-threads", "1"])
        .args(tests.iter().map(|test| format!("{prefix}{test}")))
        .env("LD_LIBRARY_PATH", &folder)
        // Device code that is compiled by another emulator is not found there.
        .env("TMPDIR", &folder)
        .env("XDG_CACHE_HOME", &folder)
        .env(GPUS, gpus.to_string())
        .env("RINGFLEET_EMULATED_MULTIPROCESSORS", multiprocessors.to_string())
        .env_remove("RINGFLEET_NVSHMEM")
        .envs(variables.iter().copied())
        .env("RINGFLEET_REQUIRE_GPU", "1")
        .env("RINGFLEET_REQUIRE_GPUS", gpus.to_string())
        .output()
        .expect("this test can be started");
    let said = String::from_utf8_lossy(&output.stdout);
    let all = format!("{} passed", tests.len());
    assert!(output.status.success() && said.contains(&all), "{said}\n{}", String::from_utf8_lossy(&output.stderr));
}

/// The folder with the library under all its names. It is made once.
fn library() -> PathBuf {
    let sources: String = FILES.iter().map(|(_, text)| *text).collect();
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("emulator-{:016x}", fnv1a64(sources.as_bytes())));
    let (driver, compiler) = (folder.join("libcuda.so"), folder.join("libnvrtc.so.13"));
    // An older toolkit's unversioned library, which must not be the one that is loaded.
    let unversioned = folder.join("libnvrtc.so");
    if unversioned.exists() {
        return folder;
    }
    std::fs::create_dir_all(&folder).expect("the folder can be made");
    for (name, text) in FILES {
        std::fs::write(folder.join(name), text).expect("the folder is writable");
    }
    let output = Command::new("c++")
        .args(["-std=gnu++17", "-O1", "-Wall", "-Wextra", "-Werror", "-fPIC", "-shared", "-pthread", "-o"])
        .arg(&driver)
        .arg(folder.join("library.cpp"))
        .output();
    match output {
        Ok(output) if output.status.success() => {
            for copy in
                [compiler, folder.join("libnvshmem_host.so.3"), folder.join("libnvtx3interop.so.1"), unversioned]
            {
                std::fs::copy(&driver, copy).expect("the folder is writable");
            }
            folder
        }
        Ok(output) => panic!("{}", String::from_utf8_lossy(&output.stderr)),
        Err(error) => panic!("this test needs a C++ compiler: {error}"),
    }
}
