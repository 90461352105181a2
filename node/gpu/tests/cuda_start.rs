//! What a GPU starts with, and which builds its sets wait for. The emulated compiler logs each build.
//! The device processes are this test's executable, started again with a variable set.
#![cfg(target_os = "linux")]

use std::fs;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::SetId;
use ringfleet_actor::TypeDescriptor;
use ringfleet_actor::prelude::{Ctx, actor, handlers};
use ringfleet_actors::counter::{Add, Count, Counter, Read};
use ringfleet_actors::echo::{Echo, Ping, Pong};
use ringfleet_actors::hop::{Hop, Hops, HopsAsked, Step};
use ringfleet_actors::roam::Roam;
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::Device;
use ringfleet_gpu::cuda::compile::nvrtc_version;
use ringfleet_gpu::cuda::look::look;
use ringfleet_gpu::cuda::prebuilt;
use ringfleet_gpu::cuda::start::{LINK_FAILURE_VARIABLE, Source};
use ringfleet_gpu::cuda::trial::CheckVerdict;
use ringfleet_gpu::process::{
    Cause, GpuConfig, GroupDevice, Launch, LaunchError, ProcessDevice, Role, Wanted, serve, start_group,
};

use crate::common::processes::{Deadline, PART, launch};
use crate::device_rig::Rig;
use crate::emulated::{self, Faults};

const CACHE: &str = "RINGFLEET_TEST_CACHE";
const ECHO: SetId = SetId(1);
const COUNTER: SetId = SetId(2);
const HOP: SetId = SetId(3);
const KEYS: u64 = 256;
const CONFIG: GpuConfig = GpuConfig { arena_bytes: Some(256 << 20), ..GpuConfig::DEFAULT };
/// Keeps the linked kernel running.
const NO_OPTIMISED: &str = "compiler-hangs if=optimised";
const FALLBACK: &str = "linking has failed, so this GPU builds whole kernels from now on: ";

/// Has a far larger send buffer than the others.
#[actor(name = "spray", width = lane, max_sends = 40)]
#[derive(Debug, Default)]
struct Spray {
    pings: u64,
}

#[handlers]
impl Spray {
    fn on_ping(&mut self, m: &Ping, ctx: &mut Ctx) {
        self.pings += 1;
        for key in 0..39u64 {
            ctx.tell(Counter::at(key), &Add { amount: 5 });
        }
        ctx.reply(&Pong { value: m.value, pings: self.pings })
    }
}

fn types() -> Vec<&'static TypeDescriptor> {
    ringfleet_actor::types![Counter, Spray, Echo, Hop, Roam]
}

#[test]
#[ignore = "entry point of child processes"]
fn as_a_started_process() {
    let Ok(ordinal) = std::env::var(PART) else { return };
    let cache = std::env::var_os(CACHE).expect("a folder").into();
    let role = Role::Gpu { ordinal: ordinal.parse().expect("a number"), cache };
    let socket = std::io::stdin().as_fd().try_clone_to_owned().expect("standard input");
    serve(&role, &types(), Arc::new(SystemClock), socket).expect("served");
    std::process::exit(0);
}

/// The files of a node: its cache, its prebuilt runtimes, the emulator's log and its own. A real GPU ignores the faults.
struct Node(PathBuf, Faults);

impl Node {
    fn new(name: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("ringfleet-start-{name}-{}", std::process::id()));
        fs::create_dir_all(folder.join("kernels")).expect("a folder");
        Self(folder, Faults::new())
    }

    fn kernels(&self) -> PathBuf {
        self.0.join("kernels")
    }

    /// As `ringfleet compile` does. Returns the file.
    fn prebuild(&self) -> PathBuf {
        let capability = look().gpus[0].capability;
        assert!(prebuilt::build(&self.kernels(), capability).expect("built"));
        assert!(!prebuilt::build(&self.kernels(), capability).expect("up to date"));
        prebuilt::file_of(&self.kernels(), capability, nvrtc_version().expect("it has compiled").0)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.join(file)).unwrap_or_default()
    }

    /// How many builds of each of these kinds have begun.
    fn builds<const N: usize>(&self, kinds: [&str; N]) -> [usize; N] {
        kinds.map(|kind| self.read("log").lines().filter(|line| line.strip_prefix("compile ") == Some(kind)).count())
    }

    fn launch(&self, ordinal: u32, variables: &[(&str, &str)]) -> Launch {
        let Launch { program, args, mut env, limit } =
            launch(module_path!(), &ordinal.to_string(), Duration::from_secs(300));
        let files = [(CACHE, "cache"), (prebuilt::FOLDER_VARIABLE, "kernels"), ("RINGFLEET_EMULATED_LOG", "log")];
        env.extend(files.map(|(name, file)| (name.into(), self.0.join(file).into())));
        let common = [("CUDA_MODULE_LOADING", "EAGER"), self.1.variable()];
        env.extend(common.iter().chain(variables).map(|(name, value)| (name.into(), value.into())));
        let shell = ["-c".into(), r#"exec "$@" 2>>"$0""#.into(), self.0.join("said").into(), program.into()];
        Launch { program: "/bin/sh".into(), args: shell.into_iter().chain(args).collect(), env, limit }
    }

    fn start_one(&self, variables: &[(&str, &str)]) -> Result<ProcessDevice, LaunchError> {
        ProcessDevice::start(self.launch(0, variables), &Wanted::Gpu(CONFIG), &types(), Arc::new(SystemClock))
    }

    fn start(&self, gpus: u32, variables: &[(&str, &str)]) -> Group {
        let (launches, clock): (_, Arc<dyn Clock>) =
            ((0..gpus).map(|gpu| self.launch(gpu, variables)), Arc::new(SystemClock));
        let members = match gpus {
            1 => vec![self.start_one(variables).expect("it starts")],
            _ => start_group(launches.collect(), &CONFIG, &types(), &clock).expect("they start"),
        };
        GroupDevice::new(members.into_iter().map(Box::new))
    }

    /// Waits until the device has logged a line with all of these texts.
    fn await_said(&self, rig: &mut Driven<'_>, texts: &[&str]) {
        let has_all = |line: &str| texts.iter().all(|text| line.contains(text));
        rig.until(&texts.join(" ... "), |_| self.read("said").lines().any(has_all));
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        println!("{}", self.read("said"));
        let _ = fs::remove_dir_all(&self.0);
    }
}

type Group = GroupDevice<ProcessDevice>;
type Driven<'a> = Rig<'a, Group, fn(&mut Group)>;

fn sources(device: &Group) -> Vec<Source> {
    device.members().map(|member| member.start_kernel().expect("a GPU").source).collect()
}

fn drive(device: &mut Group) -> Driven<'_> {
    let turn = |_: &mut Group| std::thread::park_timeout(Duration::from_millis(1));
    let mut rig: Driven<'_> = Rig::new(device, SystemClock.monotonic_ns() + 3_600_000_000_000, turn);
    (rig.types, rig.wait) = (types(), Duration::from_secs(180));
    rig
}

fn deploy_three(rig: &mut Driven<'_>) {
    for (set, name) in [(ECHO, "echo"), (COUNTER, "counter"), (HOP, "hop")] {
        rig.deploy(set, name, rig.device.workers(), KEYS as u32);
    }
}

/// Uses all three sets for the `round`-th time, and checks that each has kept everything. Hops go between all workers.
fn use_three(rig: &mut Driven<'_>, round: u64) {
    let pongs: Vec<Pong> = rig.ask(ECHO, 0..KEYS, &Ping { value: 7 });
    assert!(pongs.iter().all(|pong| *pong == Pong { value: 7, pings: round }), "{pongs:?}");
    rig.tell_all(COUNTER, (0..KEYS).map(|key| (key, Add { amount: 3 })));
    let counts: Vec<Count> = rig.ask(COUNTER, 0..KEYS, &Read {});
    assert!(counts.iter().all(|count| count.total == 3 * round as i64), "{counts:?}");
    rig.tell_all(HOP, (0..KEYS).map(|key| (key, Step { seed: key, actors: KEYS as u32, ttl: 9 })));
    let hops =
        |rig: &mut Driven<'_>| rig.ask::<_, Hops>(HOP, 0..KEYS, &HopsAsked {}).iter().map(|it| it.hops).sum::<u64>();
    let deadline = Deadline::new();
    while hops(rig) != 10 * KEYS * round {
        deadline.look_again("every hop");
    }
}

/// Asks one actor of `echo` for the `pings`-th time.
fn ping(rig: &mut Driven<'_>, pings: u64) {
    assert_eq!(rig.ask::<_, Pong>(ECHO, [1], &Ping { value: 7 }), [Pong { value: 7, pings }]);
}

/// Until each GPU has swapped its kernel at least so often, and waits for no optimised one.
fn await_final(rig: &mut Driven<'_>, swaps: u64) {
    rig.until("the final kernel", |rig| {
        rig.device.code_changes_by_member().all(|changes| changes.count >= swaps && !changes.hurried)
    });
}

#[test]
#[ignore = "needs a GPU"]
fn linked_kernels_answer_and_hand_their_state_to_the_optimised_one() {
    let node = Node::new("answers");
    node.prebuild();
    let mut device = node.start(1, &[]);
    let kernel = device.member(0).and_then(ProcessDevice::start_kernel).expect("a GPU");
    println!("{kernel:?}");
    assert_eq!((kernel.source, kernel.check.verdict), (Source::Prebuilt, CheckVerdict::Passed));
    let rig = &mut drive(&mut device);
    deploy_three(rig);
    use_three(rig, 1);
    node.await_said(rig, &["now running counter, echo, hop (linked build);", "check passed"]);
    await_final(rig, 4);
    node.await_said(rig, &["now running counter, echo, hop;", "check passed"]);
    use_three(rig, 2);

    // A further type, whose sends need a larger stack, brings a linked kernel back.
    rig.deploy(SetId(4), "spray", 1, 16);
    assert_eq!(rig.ask::<_, Pong>(SetId(4), [1], &Ping { value: 7 }), [Pong { value: 7, pings: 1 }]);
    node.await_said(rig, &["spray", "(linked build);", "check passed"]);
    let deadline = Deadline::new();
    while rig.ask::<_, Count>(COUNTER, 0..39, &Read {}).iter().any(|count| count.total != 2 * 3 + 5) {
        deadline.look_again("the last add of every counter");
    }
    assert!(!rig.device.code_changes().link_fallback);
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_prebuilt_starts() {
    let node = Node::new("prebuilt");
    let file = node.prebuild();
    node.1.set(NO_OPTIMISED);
    // One file, built before any of this was known.
    for (gpus, multiprocessors) in [(1, "2"), (1, "7"), (2, "4")] {
        let mut device = node.start(gpus, &[("RINGFLEET_EMULATED_MULTIPROCESSORS", multiprocessors)]);
        assert_eq!(sources(&device), vec![Source::Prebuilt; gpus as usize]);
        let rig = &mut drive(&mut device);
        deploy_three(rig);
        use_three(rig, 1);
        assert_eq!(node.builds(["runtime", "fast", "handlers"]), [0, 0, 4], "the probe and each type, once");
    }
    assert_eq!(fs::read_dir(node.kernels()).expect("a folder").count(), 1, "nodes do not write there");

    // A damaged file costs one build.
    fs::write(&file, b"\x7fELF, cut short").expect("written");
    assert_eq!(sources(&node.start(1, &[])), [Source::Built]);
    assert!(node.read("said").contains("is ignored: it is damaged"));
}

/// The compilers that a process has started, and has not waited for.
fn compilers_of(pid: i32) -> Vec<PathBuf> {
    let is_child = |status: String| status.lines().any(|line| line == format!("PPid:\t{pid}"));
    let processes = fs::read_dir("/proc").expect("it is there").flatten().map(|entry| entry.path());
    processes.filter(|process| fs::read_to_string(process.join("status")).is_ok_and(is_child)).collect()
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_cold_starts() {
    const KINDS: [&str; 4] = ["runtime", "handlers", "table", "fast"];
    let node = Node::new("cold");
    node.1.set(NO_OPTIMISED);
    let device = node.start(2, &[]);
    assert_eq!(node.builds(KINDS), [1, 1, 1, 0], "both GPUs share their builds, of no type but the probe");
    assert!(sources(&device).contains(&Source::Built));
    drop(device);

    let mut device = node.start(1, &[]);
    assert_eq!(sources(&device), [Source::Cached]);
    let (pid, rig) = (device.member(0).expect("a GPU").pid(), &mut drive(&mut device));
    rig.deploy(ECHO, "echo", 1, 16);
    ping(rig, 1);
    node.1.await_fired(1);
    let superseded = compilers_of(pid);
    assert_eq!((node.builds(KINDS), superseded.len()), ([1, 2, 2, 0], 1));

    rig.deploy(COUNTER, "counter", 1, 16);
    ping(rig, 2);
    assert_eq!(node.builds(KINDS), [1, 3, 3, 0], "only the new type is compiled");
    rig.until("the end of the superseded build", |_| !superseded[0].exists());
    node.1.await_fired(2);
    assert!(!node.read("log").contains("cuInit"), "{}", node.read("log"));
}

/// Each way in which linking can fail while the GPU stays usable, and what the warning says.
const LINK_FAULTS: [(&str, &str); 4] = [
    ("compiler-fails if=linked", "injected by the emulator"),
    ("linker-fails", "nvJitLinkComplete failed"),
    ("stack bytes=4000000 if=linked", "no room for stacks"),
    ("wrong-result if=linked", "reply slot 0 of selftest.relay"),
];

#[test]
#[ignore = "entry point of child processes"]
fn emulated_fallbacks_at_the_start() {
    for (rule, why) in LINK_FAULTS {
        let node = Node::new("fallback-start");
        node.1.set(&format!("{NO_OPTIMISED}\n{rule}"));
        let mut device = node.start(1, &[]);
        assert_eq!(sources(&device), [Source::Empty], "{rule}");
        let rig = &mut drive(&mut device);
        node.await_said(rig, &[FALLBACK, why]);
        rig.until("the metric", |rig| rig.device.code_changes().link_fallback);
        rig.deploy(ECHO, "echo", 1, 16);
        ping(rig, 1);
        node.await_said(rig, &["now running echo (fast-compile build);", "check passed"]);
    }
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_fallbacks_in_a_swap() {
    for (rule, why) in LINK_FAULTS {
        let node = Node::new("fallback-swap");
        node.1.set(NO_OPTIMISED);
        let mut device = node.start(1, &[]);
        let rig = &mut drive(&mut device);
        rig.deploy(ECHO, "echo", 1, 16);
        ping(rig, 1);
        assert!(!rig.device.code_changes().link_fallback);
        node.1.set(&format!("{NO_OPTIMISED}\n{rule}"));
        rig.deploy(COUNTER, "counter", 1, 16);
        node.await_said(rig, &[FALLBACK, why]);
        node.await_said(rig, &["now running counter, echo (fast-compile build);"]);
        rig.until("the metric", |rig| rig.device.code_changes().link_fallback);
        ping(rig, 2);
    }
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_a_linked_kernel_that_faults() {
    let node = Node::new("fault");
    node.1.set("kernel-fault if=linked");
    let Err(LaunchError::Fault(failure)) = node.start_one(&[]) else { panic!("it was to fail its check") };
    assert_eq!(failure.cause, Some(Cause::LinkedKernel), "{failure}");
    // As the agent starts it then.
    let mut device = node.start(1, &[(LINK_FAILURE_VARIABLE, &failure.text)]);
    assert_eq!(sources(&device), [Source::Empty]);
    let rig = &mut drive(&mut device);
    node.await_said(rig, &[FALLBACK, "illegal memory access"]);
    rig.until("the metric", |rig| rig.device.code_changes().link_fallback);
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_a_wrong_optimised_kernel() {
    let node = Node::new("wrong");
    node.1.set("wrong-result if=optimised");
    // The second start finds that kernel in the cache.
    for _ in 0..2 {
        let _ = fs::remove_file(node.0.join("said"));
        let mut device = node.start(1, &[]);
        let rig = &mut drive(&mut device);
        rig.deploy(ECHO, "echo", 1, 16);
        ping(rig, 1);
        node.await_said(rig, &["the running kernel stays: the check of a new kernel failed: token 0 should"]);
        await_final(rig, 1);
        ping(rig, 2);
        let changes = rig.device.code_changes();
        assert_eq!((changes.count, changes.link_fallback, node.builds(["optimised"])), (1, false, [1]));
    }
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_starts_without_linking() {
    for (switch, swaps, optimised) in
        [(("RINGFLEET_GPU_START", "empty"), 2, 1), (("RINGFLEET_GPU_SAFE_MODE", "on"), 1, 0)]
    {
        let node = Node::new("whole");
        let mut device = node.start(1, &[switch]);
        assert_eq!(sources(&device), [Source::Empty]);
        let rig = &mut drive(&mut device);
        rig.deploy(ECHO, "echo", 1, 16);
        ping(rig, 1);
        await_final(rig, swaps);
        ping(rig, 2);
        assert_eq!(node.builds(["runtime", "fast", "optimised"]), [0, 2, optimised], "{switch:?}");
        assert!(!rig.device.code_changes().link_fallback, "it was asked for");
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_every_kernel_is_checked_before_it_serves() {
    let tests =
        ["linked_kernels_answer_and_hand_their_state_to_the_optimised_one", "emulated_a_wrong_optimised_kernel"];
    emulated::run(1, module_path!(), &tests);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_prebuilt_runtime_leaves_only_handlers_to_compile() {
    emulated::run(2, module_path!(), &["emulated_prebuilt_starts"]);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_cold_start_compiles_no_type_and_a_superseded_build_is_ended() {
    emulated::run(2, module_path!(), &["emulated_cold_starts"]);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_gpu_whose_linking_fails_builds_whole_kernels() {
    let tests =
        ["emulated_fallbacks_at_the_start", "emulated_fallbacks_in_a_swap", "emulated_a_linked_kernel_that_faults"];
    emulated::run(1, module_path!(), &tests);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_switch_turns_linking_off_and_safe_mode_also_optimising() {
    emulated::run(1, module_path!(), &["emulated_starts_without_linking"]);
}

/// In their own runs these tests may find an optimised kernel in the cache, and never meet a linked one.
#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_linked_kernels_conform() {
    // These need wide types or the warp path.
    const INLINED_ONLY: [&str; 5] = ["::bulk::", "::wide::", "::profile::", "::hot::", "::a_hot_actors_"];
    let mut runs = emulated::planned("conformance::", "full_emulator");
    runs.iter_mut().for_each(|run| run.tests.retain(|test| !INLINED_ONLY.iter().any(|part| test.contains(part))));
    let is_safe = |run: &emulated::Run| run.variables.iter().any(|(name, _)| name == emulated::SAFE_MODE.0);
    runs.retain(|run| run.gpus == 1 && !run.tests.is_empty() && !is_safe(run));
    assert!(runs.len() >= 10, "{runs:?}");
    let node = Node::new("conform");
    node.1.set(NO_OPTIMISED);
    let [cache, log] = [node.0.clone(), node.0.join("log")].map(|path| path.display().to_string());
    for mut run in runs {
        let _ = fs::remove_file(&log);
        let variables =
            [node.1.variable(), ("TMPDIR", &cache), ("RINGFLEET_EMULATED_LOG", &log), (emulated::STAYS_LINKED, "1")];
        run.variables.extend(variables.map(|(name, value)| (name.into(), value.into())));
        assert_eq!(run.try_run(), Ok(()), "{}", run.command());
        let links = node.read("log").lines().filter(|line| *line == "link").count();
        println!("{} tests from {}: {links} links", run.tests.len(), run.tests[0]);
        assert!(links >= 2 && node.builds(["fast"]) == [0], "{:?}: {}", run.tests, node.read("log"));
    }
}
