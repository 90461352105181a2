//! Tests of GPUs without one. `tests/emulator` is a library in place of the driver and of the compiler: it compiles the device code for the
//! CPU and runs the kernel there, block by block in threads, so that everything else is as with a GPU. What it cannot show: how fast
//! anything is, and what memory that is ordered as weakly as a GPU's would do.
#![allow(dead_code)]

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use ringfleet_abi::hash::fnv1a64;
use serde_json::json;

/// How many GPUs are emulated, in the processes that have some.
const GPUS: &str = "RINGFLEET_EMULATED_GPUS";
const MULTIPROCESSORS: &str = "RINGFLEET_EMULATED_MULTIPROCESSORS";

/// The seed of the kernel's schedules.
pub const SEED: &str = "RINGFLEET_SEED";
const DEFAULT_SEED: &str = "1";
/// Builds device code with sanitizers, and with a yield at every access to shared memory.
pub const CHECKED: (&str, &str) = ("RINGFLEET_EMULATED_BUILD", "checked");
/// Starts the GPUs in safe mode, whose kernels are neither linked nor optimised.
pub const SAFE_MODE: (&str, &str) = ("RINGFLEET_GPU_SAFE_MODE", "on");
/// Makes the GPUs T4s, with the oldest driver that is supported.
pub const T4: [(&str, &str); 2] = [("RINGFLEET_EMULATED_MODEL", "t4"), ("RINGFLEET_EMULATED_DRIVER", "12000")];
/// Is set in a run whose GPUs never get an optimised kernel.
pub const STAYS_LINKED: &str = "RINGFLEET_EMULATED_STAYS_LINKED";
/// Names a file to which each [`Run`] is appended in place of running.
const PLAN: &str = "RINGFLEET_EMULATED_PLAN";

const FILES: [(&str, &str); 10] = [
    ("block.h", include_str!("../emulator/block.h")),
    ("scheduler.cpp", include_str!("../emulator/scheduler.cpp")),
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
    let run = Run::new(gpus, multiprocessors, variables, module, tests);
    if let Some(plan) = std::env::var_os(PLAN) {
        let line = json!([run.gpus, run.multiprocessors, run.variables, run.tests]);
        let mut file = std::fs::File::options().create(true).append(true).open(plan).expect("the folder is writable");
        return writeln!(file, "{line}").expect("the file is writable");
    }
    println!("emulated GPUs, {SEED}={}", run.seed());
    if let Err(output) = run.try_run() {
        panic!("{output}\nto repeat it: {}", run.command());
    }
}

/// Tests of this executable, and the emulated GPUs that they get.
#[derive(Clone, Debug)]
pub struct Run {
    pub gpus: u32,
    pub multiprocessors: u32,
    pub variables: Vec<(String, String)>,
    /// Their whole paths.
    pub tests: Vec<String>,
}

impl Run {
    pub fn new(gpus: u32, multiprocessors: u32, variables: &[(&str, &str)], module: &str, tests: &[&str]) -> Self {
        let prefix = module.split_once("::").map(|(_binary, path)| format!("{path}::")).unwrap_or_default();
        let variables = variables.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        Self { gpus, multiprocessors, variables, tests: tests.iter().map(|test| format!("{prefix}{test}")).collect() }
    }

    fn variable(&self, name: &str) -> Option<String> {
        let own = self.variables.iter().rfind(|(it, _)| it == name);
        own.map(|(_, value)| value.clone()).or_else(|| std::env::var(name).ok())
    }

    fn seed(&self) -> String {
        self.variable(SEED).unwrap_or_else(|| DEFAULT_SEED.into())
    }

    /// Runs the tests in one process. The error has all that they printed.
    pub fn try_run(&self) -> Result<(), String> {
        // An emulated GPU takes all cores.
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let _one = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
        let errors = scratch_path("errors");
        let output = Command::new(std::env::current_exe().expect("this test has a file"))
            .args(["--exact", "--include-ignored", "--test-threads", "1"])
            .args(&self.tests)
            .envs(variables(self.gpus, self.multiprocessors))
            .env("RINGFLEET_EMULATED_ERRORS", &errors)
            .env_remove("RINGFLEET_NVSHMEM")
            .env_remove("RINGFLEET_NVRTC")
            .envs(self.variables.iter().cloned())
            .env(SEED, self.seed())
            .output()
            .expect("this test can be started");
        let said = String::from_utf8_lossy(&output.stdout);
        let found = std::fs::read_to_string(&errors).unwrap_or_default();
        let _ = std::fs::remove_file(errors);
        if output.status.success() && said.contains(&format!(" {} passed", self.tests.len())) && found.is_empty() {
            return Ok(());
        }
        Err(format!("{said}\n{}\n{found}", String::from_utf8_lossy(&output.stderr)))
    }

    /// The shell command that runs the same from the repository's root.
    pub fn command(&self) -> String {
        let mut variables = BTreeMap::from_iter(self.variables.iter().map(|(name, value)| (&**name, value.clone())));
        variables.extend(self.variable(CHECKED.0).map(|build| (CHECKED.0, build)));
        variables.extend([
            (SEED, self.seed()),
            (GPUS, self.gpus.to_string()),
            (MULTIPROCESSORS, self.multiprocessors.to_string()),
        ]);
        let assignments: Vec<_> =
            variables.iter().map(|(name, value)| format!("{name}='{}'", value.replace('\'', r"'\''"))).collect();
        format!(
            "{} bash tests/device/emulated.sh cargo test -p {} --test {} -- --exact --include-ignored --test-threads 1 {}",
            assignments.join(" "),
            env!("CARGO_PKG_NAME"),
            env!("CARGO_CRATE_NAME"),
            self.tests.join(" ")
        )
    }
}

/// What the ignored tests of this executable would run, of those whose path begins with `prefix` and contains `text`.
pub fn planned(prefix: &str, text: &str) -> Vec<Run> {
    let (program, plan) = (std::env::current_exe().expect("this test has a file"), scratch_path("plan"));
    let listed = Command::new(&program).args(["--list", "--ignored", text]).output().expect("this test can be started");
    let listed = String::from_utf8_lossy(&listed.stdout);
    let tests: Vec<_> =
        listed.lines().filter_map(|line| line.strip_suffix(": test")).filter(|test| test.starts_with(prefix)).collect();
    assert!(!tests.is_empty(), "no test is named {prefix}*{text}*");
    // Those that check files after their run fail here, which does not matter.
    let mut planning = Command::new(program);
    planning.args(["--exact", "--ignored", "--test-threads", "1"]).args(tests).env(PLAN, &plan);
    planning.output().expect("this test can be started");
    let lines = std::fs::read_to_string(&plan).expect("some test runs on the emulator");
    let _ = std::fs::remove_file(plan);
    let runs = lines.lines().map(|line| serde_json::from_str(line).expect("a run"));
    runs.map(|(gpus, multiprocessors, variables, tests)| Run { gpus, multiprocessors, variables, tests }).collect()
}

/// The environment in which a process finds `gpus` emulated GPUs.
pub fn variables(gpus: u32, multiprocessors: u32) -> Vec<(OsString, OsString)> {
    let folder = library();
    // Device code that was compiled by another emulator is not found in these.
    let folders = ["LD_LIBRARY_PATH", "TMPDIR", "XDG_CACHE_HOME"].map(|name| (name.into(), folder.into()));
    let numbers = [
        (GPUS, gpus),
        (MULTIPROCESSORS, multiprocessors),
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
