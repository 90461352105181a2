//! What a GPU starts with, and which builds its sets wait for. The emulated compiler logs each build, and holds it until the test allows it.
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
use ringfleet_gpu::cuda::look::look;
use ringfleet_gpu::cuda::prebuilt;
use ringfleet_gpu::cuda::start::Source;
use ringfleet_gpu::cuda::types::runnable;
use ringfleet_gpu::process::{GpuConfig, GroupDevice, ProcessDevice, Role, Wanted, serve, start_group};

use crate::common::processes::{Deadline, PART, launch};
use crate::device_rig::Rig;
use crate::emulated;

const CACHE: &str = "RINGFLEET_TEST_CACHE";
const ECHO: SetId = SetId(1);
const COUNTER: SetId = SetId(2);
const HOP: SetId = SetId(3);
const KEYS: u64 = 256;

/// Its send buffer is too large for the start kernel.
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

/// The files of a node: its cache, its prebuilt kernels, and the compiler's log.
struct Node(PathBuf);

impl Node {
    fn new(name: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("ringfleet-start-{name}-{}", std::process::id()));
        fs::create_dir_all(folder.join("kernels")).expect("a folder");
        Self(folder)
    }

    fn kernels(&self) -> PathBuf {
        self.0.join("kernels")
    }

    /// As `ringfleet compile` does. Returns the file.
    fn prebuild(&self) -> PathBuf {
        let (capability, types) = (look().gpus[0].capability, runnable(types()));
        assert!(prebuilt::build(&self.kernels(), capability, &types).expect("built"));
        assert!(!prebuilt::build(&self.kernels(), capability, &types).expect("up to date"));
        prebuilt::file_of(&self.kernels(), capability)
    }

    /// Lets so many builds of the node finish, counted from its first.
    fn allow(&self, builds: usize) {
        fs::write(self.0.join("log.allowed"), builds.to_string()).expect("written");
    }

    /// The builds that have begun.
    fn builds(&self) -> String {
        let log = fs::read_to_string(self.0.join("log")).unwrap_or_default();
        log.lines().filter_map(|line| line.strip_prefix("compile ")).collect::<Vec<_>>().join(" ")
    }

    fn start(&self, gpus: u32, variables: &[(&str, &str)]) -> GroupDevice<ProcessDevice> {
        let launch = |ordinal: u32| {
            let mut launch = launch(module_path!(), &ordinal.to_string(), Duration::from_secs(90));
            let files = [(CACHE, "cache"), (prebuilt::FOLDER_VARIABLE, "kernels"), ("RINGFLEET_EMULATED_LOG", "log")];
            launch.env.extend(files.map(|(name, file)| (name.into(), self.0.join(file).into())));
            launch.env.push(("CUDA_MODULE_LOADING".into(), "EAGER".into()));
            launch.env.extend(variables.iter().map(|(name, value)| (name.into(), value.into())));
            launch
        };
        let config = GpuConfig { arena_bytes: Some(256 << 20), ..GpuConfig::DEFAULT };
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let members = match gpus {
            1 => vec![ProcessDevice::start(launch(0), &Wanted::Gpu(config), &types(), clock).expect("it starts")],
            _ => start_group((0..gpus).map(launch).collect(), &config, &types(), &clock).expect("they start"),
        };
        GroupDevice::new(members.into_iter().map(Box::new))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

type Group = GroupDevice<ProcessDevice>;
type Driven<'a> = Rig<'a, Group, fn(&mut Group)>;

fn sources(device: &Group) -> Vec<Source> {
    device.members().map(|member| member.start_kernel().expect("a GPU").source).collect()
}

fn drive(device: &mut Group) -> Driven<'_> {
    let mut rig: Driven<'_> =
        Rig::new(device, SystemClock.monotonic_ns() + 3_600_000_000_000, |_| std::thread::yield_now());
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

/// Until each GPU has swapped its kernel at least so often, and runs an optimised one.
fn await_optimised(rig: &mut Driven<'_>, swaps: u64) {
    rig.until("the optimised kernel", |rig| {
        rig.device.code_changes_by_member().all(|changes| changes.count >= swaps && !changes.hurried)
    });
}

#[test]
#[ignore = "needs a GPU"]
fn a_prebuilt_kernel_answers_and_hands_its_state_to_the_optimised_one() {
    let node = Node::new("answers");
    node.prebuild();
    let mut device = node.start(1, &[]);
    println!("{:?}", device.member(0).and_then(ProcessDevice::start_kernel));
    assert_eq!(sources(&device), [Source::Prebuilt]);
    let rig = &mut drive(&mut device);
    deploy_three(rig);
    use_three(rig, 1);
    await_optimised(rig, 1);
    use_three(rig, 2);
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_prebuilt_starts() {
    let node = Node::new("prebuilt");
    let file = node.prebuild();
    let listing = || fs::read_dir(node.kernels()).expect("a folder").count();
    node.allow(0);
    // One file, built before any of this was known. Each start has its first answers while no build can finish.
    for (gpus, multiprocessors) in [(1, "2"), (1, "7"), (2, "4")] {
        let mut device = node.start(gpus, &[("RINGFLEET_EMULATED_MULTIPROCESSORS", multiprocessors)]);
        assert_eq!(sources(&device), vec![Source::Prebuilt; gpus as usize]);
        let rig = &mut drive(&mut device);
        deploy_three(rig);
        use_three(rig, 1);
        assert!(!node.builds().contains("fast") && rig.device.code_changes().count == 0, "{}", node.builds());
        if gpus == 2 {
            node.allow(100);
            await_optimised(rig, 1);
            use_three(rig, 2);
        }
    }
    assert_eq!(listing(), 1, "nodes do not write there");

    // A damaged file costs one build.
    fs::write(&file, b"\x7fELF, cut short").expect("written");
    assert_eq!(sources(&node.start(1, &[])), [Source::Built]);
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_cold_starts() {
    let node = Node::new("cold");
    node.allow(1);
    let mut device = node.start(2, &[]);
    assert_eq!(node.builds(), "fast", "one build for both GPUs");
    assert!(sources(&device).contains(&Source::Built));
    let rig = &mut drive(&mut device);
    deploy_three(rig);
    use_three(rig, 1);
    assert_eq!(rig.device.code_changes().count, 0, "the first kernel has answered");
    node.allow(100);
    await_optimised(rig, 1);

    // A later type brings the first kernel back, and waits for no build either.
    node.allow(node.builds().split(' ').count());
    rig.deploy(SetId(4), "roam", rig.device.workers(), 16);
    use_three(rig, 2);
    rig.until("the swap to be told", |rig| rig.device.code_changes().hurried);
    assert_eq!(node.builds().matches("fast").count(), 1, "{}", node.builds());
    drop(device);
    assert_eq!(sources(&node.start(2, &[])), [Source::Cached; 2]);
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_start_without_types() {
    let node = Node::new("empty");
    let mut device = node.start(1, &[("RINGFLEET_GPU_START", "empty")]);
    assert_eq!(sources(&device), [Source::Empty]);
    let rig = &mut drive(&mut device);
    rig.deploy(ECHO, "echo", 1, 16);
    assert_eq!(rig.ask::<_, Pong>(ECHO, [1], &Ping { value: 7 }), [Pong { value: 7, pings: 1 }]);
    assert!(node.builds().starts_with("fast fast"), "{}", node.builds());
    await_optimised(rig, 2);
    assert_eq!(node.builds(), "fast fast optimised");
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_start_without_a_large_type() {
    let node = Node::new("large");
    node.prebuild();
    let mut device = node.start(1, &[]);
    assert_eq!((sources(&device), node.builds()), (vec![Source::Prebuilt], String::new()));
    let rig = &mut drive(&mut device);
    rig.deploy(COUNTER, "counter", 1, 64);
    rig.tell_all(COUNTER, (0..39).map(|key| (key, Add { amount: 3 })));
    rig.deploy(SetId(4), "spray", 1, 16);
    assert_eq!(rig.ask::<_, Pong>(SetId(4), [1], &Ping { value: 7 }), [Pong { value: 7, pings: 1 }]);
    assert_eq!(node.builds().matches("fast").count(), 1, "{}", node.builds());
    let deadline = Deadline::new();
    while rig.ask::<_, Count>(COUNTER, 0..39, &Read {}).iter().any(|count| count.total != 8) {
        deadline.look_again("both adds of every counter");
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_type_that_the_start_kernel_lacks_runs_after_one_build() {
    emulated::run(1, module_path!(), &["emulated_start_without_a_large_type"]);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_prebuilt_start_waits_for_no_build() {
    emulated::run(2, module_path!(), &["emulated_prebuilt_starts"]);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_cold_start_waits_for_one_build() {
    emulated::run(2, module_path!(), &["emulated_cold_starts"]);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_start_without_types_builds_them_when_needed() {
    emulated::run(1, module_path!(), &["emulated_start_without_types"]);
}
