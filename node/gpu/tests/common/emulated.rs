//! Tests of GPUs without one. `tests/emulator` is a library in place of the driver and of the compiler: it compiles the device code for the
//! CPU and runs the kernel there, block by block in threads, so that everything else is as with a GPU. What it cannot show: how fast
//! anything is, and what memory that is ordered as weakly as a GPU's would do.
#![allow(dead_code)]

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use ringfleet_abi::hash::fnv1a64;

/// How many GPUs are emulated, in the processes that have some.
const GPUS: &str = "RINGFLEET_EMULATED_GPUS";

const FILES: [(&str, &str); 8] = [
    ("build.sh", include_str!("../emulator/build.sh")),
    ("context.h", include_str!("../emulator/context.h")),
    ("faults.h", include_str!("../emulator/faults.h")),
    ("launch.h", include_str!("../emulator/launch.h")),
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
    let errors = scratch_path("errors");
    let program = std::env::current_exe().expect("this test has a file");
    let output = Command::new(program)
        .args(["--exact", "--include-ignored", "--test-threads", "1"])
        .args(tests.iter().map(|test| format!("{prefix}{test}")))
        .envs(self::variables(gpus, multiprocessors))
        .env("RINGFLEET_EMULATED_ERRORS", &errors)
        .env_remove("RINGFLEET_NVSHMEM")
        .envs(variables.iter().copied())
        .output()
        .expect("this test can be started");
    let said = String::from_utf8_lossy(&output.stdout);
    let all = format!("{} passed", tests.len());
    let errors = std::fs::read_to_string(&errors).inspect(|_| _ = std::fs::remove_file(&errors)).unwrap_or_default();
    let passed = output.status.success() && said.contains(&all) && errors.is_empty();
    assert!(passed, "{said}\n{}\n{errors}", String::from_utf8_lossy(&output.stderr));
}

/// The environment in which a process finds `gpus` emulated GPUs.
pub fn variables(gpus: u32, multiprocessors: u32) -> Vec<(OsString, OsString)> {
    let folder = library();
    // Device code that was compiled by another emulator is not found in these.
    let folders = ["LD_LIBRARY_PATH", "TMPDIR", "XDG_CACHE_HOME"].map(|name| (name.into(), folder.into()));
    let numbers = [
        (GPUS, gpus),
        ("RINGFLEET_EMULATED_MULTIPROCESSORS", multiprocessors),
        ("RINGFLEET_REQUIRE_GPU", 1),
        ("RINGFLEET_REQUIRE_GPUS", gpus),
    ];
    folders.into_iter().chain(numbers.map(|(name, number)| (name.into(), number.to_string().into()))).collect()
}

/// A file of fault rules, which all processes with [`Faults::variable`] follow. docs/internals/testing.md lists the rules.
pub struct Faults(String);

impl Faults {
    pub fn new() -> Self {
        let faults = Self(scratch_path("faults"));
        faults.remove_files();
        faults
    }

    pub fn variable(&self) -> (&'static str, &str) {
        ("RINGFLEET_EMULATED_FAULTS", &self.0)
    }

    /// Replaces all rules; one per line. Occasions are counted by a rule's text, so one that has fired `once` does not fire again.
    pub fn set(&self, rules: &str) {
        let next = format!("{}.next", self.0);
        std::fs::write(&next, rules).and_then(|()| std::fs::rename(&next, &self.0)).expect("the folder is writable");
    }

    /// Removes all rules, which ends every hang.
    pub fn clear(&self) {
        self.set("");
    }

    /// The rule of each fault that has happened.
    pub fn fired(&self) -> Vec<String> {
        std::fs::read_to_string(format!("{}.fired", self.0)).unwrap_or_default().lines().map(String::from).collect()
    }

    /// Waits until at least `count` faults have happened.
    pub fn await_fired(&self, count: usize) {
        for _ in 0..60_000 {
            if self.fired().len() >= count {
                return;
            }
            std::thread::park_timeout(Duration::from_millis(10));
        }
        panic!("{count} faults did not happen, only {:?}", self.fired());
    }

    fn remove_files(&self) {
        for ending in ["", ".fired", ".occasions"] {
            let _ = std::fs::remove_file(format!("{}{ending}", self.0));
        }
    }
}

impl Drop for Faults {
    fn drop(&mut self) {
        self.remove_files();
    }
}

/// A path that no other running test has.
fn scratch_path(name: &str) -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    format!("{}/emulated-{name}-{}-{count}", env!("CARGO_TARGET_TMPDIR"), std::process::id())
}

/// The folder with the library under all its names. It is made once.
pub fn library() -> &'static Path {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    FOLDER.get_or_init(|| {
        let sources: String = FILES.iter().map(|(_, text)| *text).collect();
        let name = format!("emulator-{:016x}", fnv1a64(sources.as_bytes()));
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        if !folder.exists() {
            // Renamed when it is whole, since another test process may do the same.
            let copy = PathBuf::from(scratch_path("sources"));
            std::fs::create_dir_all(&copy).expect("the folder can be made");
            for (name, text) in FILES {
                std::fs::write(copy.join(name), text).expect("the folder is writable");
            }
            if std::fs::rename(&copy, &folder).is_err() {
                let _ = std::fs::remove_dir_all(copy);
            }
        }
        let built = Command::new("bash").arg(folder.join("build.sh")).output().expect("bash can be started");
        assert!(built.status.success(), "the emulator did not build: {}", String::from_utf8_lossy(&built.stderr));
        folder
    })
}
