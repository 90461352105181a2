//! Hung workers, long rounds, broken compilers and shortages, as faults of the emulated GPU.
//!
//! The watchdog runs in virtual time: a test looks again only when every healthy part has made progress, so the machine's speed decides nothing.
#![cfg(target_os = "linux")]

use std::fs;
use std::mem::offset_of;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringfleet_abi::{ActorId, Control, Flags, SessionId, SetId, Status, WorkerIndex};
use ringfleet_actor::TypeDescriptor;
use ringfleet_actor::prelude::*;
use ringfleet_actors::echo::{Echo, Ping, Pong};
use ringfleet_device::shm::progress;
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::Device;
use ringfleet_gpu::cuda::compile::compile_cached;
use ringfleet_gpu::cuda::driver::Gpu;
use ringfleet_gpu::cuda::memory_map::Capacity;
use ringfleet_gpu::cuda::start::Source;
use ringfleet_gpu::cuda::types::runnable;
use ringfleet_gpu::cuda::{CudaDevice, port, prebuilt};
use ringfleet_gpu::process::{
    Cause, GpuConfig, GroupDevice, GroupFabric, Launch, LaunchError, ProcessDevice, Role, Wanted, serve, start_group,
};
use ringfleet_kernels::layout::HostPage;
use ringfleet_kernels::{Geometry, Unit};
use rustix::process::{Pid, Signal, kill_process};

use crate::common::processes::{PART, Spy, launch};
use crate::device_rig::Rig;
use crate::emulated::{self, Faults};

const CACHE: &str = "RINGFLEET_TEST_CACHE";
const CONFIG: GpuConfig = GpuConfig { arena_bytes: Some(1 << 30), ..GpuConfig::DEFAULT };
const ECHO: SetId = SetId(1);
const MILL: SetId = SetId(2);
/// Keeps the linked kernel running.
const NO_SWAP: &str = "compiler-hangs if=optimised";
/// Those that bring in the two types.
const SWAPS: u64 = 2;
/// Looks of a quarter of a second: more than a hung worker is given.
const LOOKS: u32 = 130;
/// Messages of a long round.
const TURNS: u64 = 900;

/// Work for a [`Mill`]. One without iterations is answered.
#[message]
#[derive(Debug, PartialEq)]
pub struct Turn {
    /// Iterations of the handler's loop; in a reply, the messages handled.
    pub count: u64,
}

/// Has a loop without a static bound.
#[actor(name = "test.mill", width = lane, max_sends = 1)]
#[derive(Default)]
pub struct Mill {
    turns: u64,
    grains: u64,
}

#[handlers]
impl Mill {
    fn on_turn(&mut self, m: &Turn, ctx: &mut Ctx) {
        for grain in 0..m.count {
            self.grains ^= grain;
        }
        self.turns += 1;
        if m.count == 0 {
            ctx.reply(&Turn { count: self.turns });
        }
    }
}

fn types() -> Vec<&'static TypeDescriptor> {
    ringfleet_actor::types![Echo, Mill]
}

#[test]
#[ignore = "entry point of child processes"]
fn as_a_started_process() {
    let Ok(ordinal) = std::env::var(PART) else { return };
    let cache = std::env::var_os(CACHE).expect("a folder").into();
    let role = Role::Gpu { ordinal: ordinal.parse().expect("a number"), cache };
    let socket = std::io::stdin().as_fd().try_clone_to_owned().expect("standard input");
    std::process::exit(serve(&role, &types(), Arc::new(SystemClock), socket).is_err().into());
}

type Group = GroupDevice<ProcessDevice>;
type Driven<'a> = Rig<'a, Group, fn(&mut Group)>;

/// A node's cache, log and faults.
struct Node {
    folder: PathBuf,
    faults: Faults,
}

impl Node {
    fn new(rules: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("ringfleet-watchdog-{}", std::process::id()));
        fs::create_dir_all(folder.join("kernels")).expect("a folder");
        // One prebuilt runtime serves every size of GPU and group, and no start has to wait for a build.
        prebuilt::build(&folder.join("kernels"), (9, 0)).expect("built");
        let node = Self { folder, faults: Faults::new() };
        node.faults.set(rules);
        node
    }

    fn launch(&self, ordinal: u32, variables: &[(&str, &str)]) -> Launch {
        let Launch { program, args, mut env, limit } =
            launch(module_path!(), &ordinal.to_string(), Duration::from_secs(300));
        env.push((CACHE.into(), self.folder.join("cache").into()));
        env.push((prebuilt::FOLDER_VARIABLE.into(), self.folder.join("kernels").into()));
        // The faults are for the serving kernel.
        let common = [self.faults.variable(), ("RINGFLEET_GPU_START_CHECK", "off")];
        env.extend(common.iter().chain(variables).map(|(name, value)| (name.into(), value.into())));
        let shell = ["-c".into(), r#"exec "$@" 2>>"$0""#.into(), self.folder.join("log").into(), program.into()];
        Launch { program: "/bin/sh".into(), args: shell.into_iter().chain(args).collect(), env, limit }
    }

    fn try_start(&self, variables: &[(&str, &str)]) -> Result<Group, LaunchError> {
        let launch = self.launch(0, variables);
        let device = ProcessDevice::start(launch, &Wanted::Gpu(CONFIG), &types(), Arc::new(SystemClock))?;
        Ok(GroupDevice::new([Box::new(device)]))
    }

    fn start(&self, variables: &[(&str, &str)]) -> Group {
        self.try_start(variables).expect("it starts")
    }

    fn start_two(&self, fabric: GroupFabric) -> Group {
        let (launches, clock): (_, Arc<dyn Clock>) = ([0, 1].map(|gpu| self.launch(gpu, &[])), Arc::new(SystemClock));
        let members = start_group(launches.into(), &GpuConfig { fabric, ..CONFIG }, &types(), &clock);
        GroupDevice::new(members.expect("they start").into_iter().map(Box::new))
    }

    fn has_logged(&self, text: &str) -> bool {
        fs::read_to_string(self.folder.join("log")).is_ok_and(|log| log.contains(text))
    }

    /// Adds rules to [`NO_SWAP`], and waits until the last takes effect.
    fn inject(&self, rules: &str) {
        let rule = rules.lines().next_back().expect("a rule");
        let count = || self.faults.fired().iter().filter(|fired| *fired == rule).count();
        let before = count();
        self.faults.set(&format!("{NO_SWAP}\n{rules}"));
        until(rule, || count() > before);
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", fs::read_to_string(self.folder.join("log")).unwrap_or_default());
        }
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// Waits long enough for a build on a busy machine.
fn until(what: &str, mut done: impl FnMut() -> bool) {
    let end_ns = SystemClock.monotonic_ns() + 300_000_000_000;
    while !done() {
        assert!(SystemClock.monotonic_ns() < end_ns, "waited too long for {what}");
        std::thread::park_timeout(Duration::from_millis(5));
    }
}

fn drive(device: &mut Group) -> Driven<'_> {
    let turn = |_: &mut Group| std::thread::park_timeout(Duration::from_millis(1));
    let mut rig: Driven<'_> = Rig::new(device, SystemClock.monotonic_ns() + 3_600_000_000_000, turn);
    (rig.types, rig.wait) = (types(), Duration::from_secs(300));
    rig.deploy(ECHO, "echo", rig.device.workers(), 64);
    rig.deploy(MILL, "test.mill", 1, 16);
    rig.until("both swaps", |rig| rig.device.code_changes_by_member().all(|changes| changes.count >= SWAPS));
    rig
}

/// Asks actors on all workers for the `pings`-th time.
fn ping(rig: &mut Driven<'_>, pings: u64) {
    assert_eq!(rig.ask::<_, Pong>(ECHO, 0..64, &Ping { value: 7 }), [Pong { value: 7, pings }; 64]);
}

/// The agent's looks at the first member of a group.
struct Looks {
    spy: Spy,
    now_ns: u64,
}

/// Places in [`Looks::words`].
const CONTROL: usize = 0;
const WORKER_0: usize = 2;
const WORKER_1: usize = 3;

impl Looks {
    fn at(device: &Group) -> Self {
        let member = device.member(0).expect("a member");
        Self { spy: Spy::on(member.pid() as u32, *member.shape()), now_ns: 0 }
    }

    fn words(&self) -> Vec<progress::Stamp> {
        let map = &*self.spy.map;
        [vec![progress::control(map), progress::router(map)], progress::workers(map, map.shape().workers)].concat()
    }

    /// Looks so many times, or until the device is lost. Returns what was said about workers.
    fn take(&mut self, device: &mut Group, looks: u32, hung: Option<usize>) -> Vec<Status> {
        let mut said = Vec::new();
        for _ in 0..looks {
            let before = self.words();
            until("progress", || (0..).zip(self.words()).all(|(at, word)| word != before[at] || hung == Some(at)));
            self.now_ns += 250_000_000;
            device.check_workers(self.now_ns);
            while let Some(status) = device.poll_status() {
                match status {
                    Status::WorkerStalled { .. } | Status::WorkerResumed { .. } => said.push(status),
                    Status::WorkerLost { .. } => return [said, vec![status]].concat(),
                    _ => {}
                }
            }
        }
        said
    }

    /// Gives worker 0 a round that lasts until the faults are changed, or for 6 minutes.
    fn begin_long_round(&self, node: &Node, rig: &mut Driven<'_>) {
        // Without a lease the messages gather in the worker's ring, so they form one batch.
        rig.device.submit(Control::Pause).expect("always taken");
        for _ in 0..3 {
            let before = self.words();
            until("rounds", || self.words().iter().zip(&before).all(|(word, before)| word != before));
        }
        let turn =
            Turn { count: 100 }.to_envelope(ActorId::client(SessionId(7), 0), ActorId::new(MILL, 0), Flags::NONE);
        rig.push(&[turn; TURNS as usize]);
        let word = |offset| port::word32(&*self.spy.map, offset).load(Ordering::Acquire);
        until("the router", || word(offset_of!(HostPage, ingress_head)) == word(offset_of!(HostPage, ingress_tail)));
        // The second rule is recorded once the kernel knows both.
        node.inject("slow-handler ms=400\nhang-worker block=2 ms=1");
        rig.device.submit(Control::Resume).expect("always taken");
        until("a slow handler", || node.faults.fired().iter().any(|fired| fired.starts_with("slow-handler")));
    }

    /// Stays in a pause for longer than the 5 s that a stop was once given.
    fn outlast_pause(&mut self, device: &mut Group) {
        until("the pause", || self.words()[CONTROL].is_long());
        // Each look waits for an invocation of 400 ms.
        assert_eq!(self.take(device, 20, None), []);
        let words = self.words();
        assert!(words[CONTROL].is_long() && words[WORKER_0].is_long(), "the round has ended: {words:?}");
    }
}

fn stalled(worker: u16) -> Status {
    Status::WorkerStalled { worker: WorkerIndex(worker) }
}

fn resumed(worker: u16) -> Status {
    Status::WorkerResumed { worker: WorkerIndex(worker) }
}

#[test]
fn only_types_with_long_loops_mark_their_invocations() {
    let marks: Vec<_> = runnable(types()).iter().map(|ty| (ty.name.clone(), ty.may_run_long())).collect();
    assert_eq!(marks, [("echo".into(), false), ("test.mill".into(), true)]);
    assert!(!runnable(ringfleet_actor::types![ringfleet_actors::hop::Hop])[0].may_run_long());
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_stalls() {
    let node = Node::new(NO_SWAP);
    let mut device = node.start(&[]);
    let mut looks = Looks::at(&device);
    assert_eq!(looks.take(&mut device, 30, None), [], "without a lease");
    let rig = &mut drive(&mut device);
    ping(rig, 1);
    assert_eq!(looks.take(rig.device, 30, None), [], "idle");
    for (rule, hung, worker) in [("hang-worker block=1", WORKER_1, 1), ("block-call call=cuStreamQuery", CONTROL, 0)] {
        node.inject(rule);
        assert_eq!(looks.take(rig.device, 30, Some(hung)), [stalled(worker)], "{rule}");
        node.faults.set(NO_SWAP);
        assert_eq!(looks.take(rig.device, 2, None), [resumed(worker)], "{rule}");
    }
    ping(rig, 2);
    node.inject("hang-worker block=1");
    let lost = Status::WorkerLost { worker: WorkerIndex(0) };
    assert_eq!(looks.take(rig.device, LOOKS, Some(WORKER_1)), [stalled(1), lost]);
    let failure = device.member(0).and_then(|member| member.witness().failure()).expect("a reason");
    assert_eq!((failure.cause, &*failure.text), (Some(Cause::Hang), "it hung: worker 1 made no progress for 30 s"));
    drop(device);

    node.faults.set(NO_SWAP);
    let mut device = node.start(&[("RINGFLEET_GPU_WATCHDOG", "report")]);
    let (mut looks, rig) = (Looks::at(&device), &mut drive(&mut device));
    assert_eq!(looks.take(rig.device, 2, None), []);
    node.inject("hang-worker block=1");
    assert_eq!(looks.take(rig.device, LOOKS, Some(WORKER_1)), [stalled(1)]);
    node.faults.set(NO_SWAP);
    ping(rig, 1);

    let error = node.try_start(&[("RINGFLEET_GPU_WATCHDOG", "off")]).expect_err("refused").to_string();
    assert!(error.ends_with("RINGFLEET_GPU_WATCHDOG is `off`; it can be `on` or `report`"), "{error}");
}

/// Worker 0 hangs when it has handled a message to the mill.
const HANG_AFTER_HANDLERS: &str = "worker.cuh\nsend_combined(p, s, me, team);\n\
    while (load_block(&s.handled) != 0 && head_of(s, 0).to_set == 2) pause_ns(500); send_combined(p, s, me, team);";

#[test]
#[ignore = "entry point of child processes"]
fn emulated_hang_after_a_long_handler() {
    let node = Node::new(NO_SWAP);
    let mut device = node.start(&[]);
    let (mut looks, rig) = (Looks::at(&device), &mut drive(&mut device));
    rig.tell(MILL, 0, &Turn { count: 100 });
    let lost = Status::WorkerLost { worker: WorkerIndex(0) };
    assert_eq!(looks.take(rig.device, 2 * LOOKS, Some(WORKER_0)), [stalled(0), lost]);
    let failure = device.member(0).and_then(|member| member.witness().failure()).expect("a reason");
    assert_eq!(failure.text, "it hung: worker 0 made no progress for 30 s");
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_swap_in_a_long_round() {
    let node = Node::new(NO_SWAP);
    let mut device = node.start(&[]);
    let (mut looks, rig) = (Looks::at(&device), &mut drive(&mut device));
    ping(rig, 1);
    looks.begin_long_round(&node, rig);
    node.faults.set("slow-handler ms=400");
    looks.outlast_pause(rig.device);
    node.faults.clear();
    rig.until("the swap", |rig| rig.device.code_changes().count > SWAPS);
    assert_eq!(rig.ask::<_, Turn>(MILL, [0], &Turn { count: 0 }), [Turn { count: TURNS + 1 }]);
    ping(rig, 2);
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_loss_of_a_peer_in_a_long_round() {
    let node = Node::new(NO_SWAP);
    let mut device = node.start_two(GroupFabric::Vmm);
    let (mut looks, rig) = (Looks::at(&device), &mut drive(&mut device));
    looks.begin_long_round(&node, rig);
    let (peer, worker) = (rig.device.member(1).expect("a peer").pid(), WorkerIndex(rig.device.workers_of(1).start));
    kill_process(Pid::from_raw(peer).expect("a process"), Signal::KILL).expect("killed");
    until("the loss", || rig.device.poll_status() == Some(Status::WorkerLost { worker }));
    assert_eq!(rig.device.remove(worker), Some(1));
    rig.device.vacate(1, 0);
    looks.outlast_pause(rig.device);
    assert!(rig.device.poll_closed().is_none(), "C2: the round still has its rings open");
    node.faults.set(NO_SWAP);
    rig.until("closed rings", |rig| rig.device.poll_closed().is_some());
    assert_eq!(rig.ask::<_, Turn>(MILL, [0], &Turn { count: 0 }), [Turn { count: TURNS + 1 }]);
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_kernels_that_cannot_be_had() {
    // 3.3 GB: they fit into the emulated GPU, but not beside its arena.
    const STACKS: &str = "stack bytes=400000";
    const NO_ROOM: &str = "no room for stacks of 400000 bytes per thread";
    let node = Node::new("");
    for (rule, seconds, logged) in [
        ("compiler-crashes", "600", "the compiler crashed (signal: 11"),
        ("compiler-hangs", "1", "the compiler did not finish within 1 s"),
        (STACKS, "600", NO_ROOM),
    ] {
        node.faults.set(&format!("{rule} if=optimised"));
        let mut device = node.start(&[("RINGFLEET_GPU_COMPILE_SECONDS", seconds)]);
        let rig = &mut drive(&mut device);
        ping(rig, 1);
        until(logged, || node.has_logged(logged));
        ping(rig, 2);
        assert_eq!(rig.device.code_changes().count, SWAPS);
    }
    node.faults.set(&format!("{NO_SWAP}\n{STACKS} once"));
    let mut device = node.start(&[]);
    assert_ne!(device.member(0).and_then(ProcessDevice::start_kernel).expect("a GPU").source, Source::Prebuilt);
    assert!(node.has_logged(&format!("is ignored: cuCtxSetLimit failed: {NO_ROOM}")));
    ping(&mut drive(&mut device), 1);
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_starts_with_harmful_variables() {
    assert_eq!(std::env::var("CUDA_LAUNCH_BLOCKING").as_deref(), Ok("1"));
    let node = Node::new(NO_SWAP);
    ping(&mut drive(&mut node.start(&[])), 1);

    let (done, outcome) = std::sync::mpsc::channel();
    let cache = node.folder.join("cache");
    std::thread::spawn(move || {
        let capacity = Capacity { arena_bytes: 1 << 20, shards: 16, host_ingress_slots: 64 };
        let (gpu, geometry) = (Gpu::open(0).expect("a GPU"), Geometry::for_multiprocessors(4));
        let device = CudaDevice::start(gpu, geometry, &[], &capacity, &cache, Arc::new(SystemClock));
        // The counters are a copy beside the kernel.
        done.send(device.map(|device| device.total().handled))
    });
    assert_eq!(outcome.recv_timeout(Duration::from_secs(300)), Ok(Ok(0)), "in this process");
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_puts_beside_the_kernel() {
    const WARNING: &str = "an NVSHMEM put beside the kernel took over 5 s";
    let node = Node::new(NO_SWAP);
    ping(&mut drive(&mut node.start_two(GroupFabric::Nvshmem)), 1);
    assert!(!node.has_logged(WARNING));
    node.faults.set(&format!("{NO_SWAP}\nblock-call call=nvshmem_putmem if=running ms=9000"));
    ping(&mut drive(&mut node.start_two(GroupFabric::Nvshmem)), 1);
    assert!(node.has_logged(WARNING));
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_portable_kernel_with_two_groups_of_rings() {
    let node = Node::new(NO_SWAP);
    let mut device = node.start(&[("RINGFLEET_EMULATED_MULTIPROCESSORS", "34")]);
    ping(&mut drive(&mut device), 1);
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_builds_of_a_small_unit() {
    let rules = std::env::var_os("RINGFLEET_EMULATED_FAULTS").expect("a file");
    let cache = std::env::temp_dir().join(format!("ringfleet-small-units-{}", std::process::id()));
    let build = |rule: &str, main: &str| {
        fs::write(&rules, rule).expect("written");
        let unit = Unit { main: main.into(), headers: Vec::new(), options: Vec::new() };
        compile_cached(&unit, &cache).map_err(|error| error.to_string())
    };
    let kernel = "extern \"C\" __global__ void touch(unsigned *at) { *at = 1; }";
    assert!(build("compiler-crashes", kernel).is_err_and(|error| error.contains("the compiler crashed (signal: 11")));
    assert!(build("", "int broken = undeclared;").is_err_and(|error| error.contains("undeclared")));
    assert!(build("", kernel).is_ok_and(|cubin| cubin.starts_with(b"\x7fELF")));
    fs::remove_dir_all(cache).expect("removed");
}

#[test]
#[cfg_attr(not(target_arch = "x86_64"), ignore = "the GPU emulator needs x86-64")]
fn a_compiler_that_crashes_is_an_error_of_one_build() {
    let faults = Faults::new();
    emulated::run_with(1, 4, &[faults.variable()], module_path!(), &["emulated_builds_of_a_small_unit"]);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_stall_is_reported_and_its_device_given_up_unless_only_reports_are_asked_for() {
    emulated::run(1, module_path!(), &["emulated_stalls"]);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_hang_after_a_long_handler_has_the_limit_of_a_round() {
    let edit = [("RINGFLEET_EMULATED_EDIT", HANG_AFTER_HANDLERS)];
    emulated::run_with(1, 4, &edit, module_path!(), &["emulated_hang_after_a_long_handler"]);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_swap_waits_for_a_long_round() {
    emulated::run(1, module_path!(), &["emulated_swap_in_a_long_round"]);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_the_closing_of_a_peer_waits_for_a_long_round() {
    emulated::run(2, module_path!(), &["emulated_loss_of_a_peer_in_a_long_round"]);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_broken_compiler_or_a_lack_of_stack_memory_keeps_the_device() {
    emulated::run(1, module_path!(), &["emulated_kernels_that_cannot_be_had"]);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_inherited_cuda_variables_hang_no_start() {
    let harmful = [("CUDA_LAUNCH_BLOCKING", "1"), ("CUDA_DEVICE_MAX_CONNECTIONS", "1")];
    emulated::run_with(1, 4, &harmful, module_path!(), &["emulated_starts_with_harmful_variables"]);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_group_whose_puts_wait_for_the_kernel_starts_without_them() {
    emulated::run(2, module_path!(), &["emulated_puts_beside_the_kernel"]);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_portable_kernel_polls_more_than_32_rings() {
    emulated::run(1, module_path!(), &["emulated_portable_kernel_with_two_groups_of_rings"]);
}
