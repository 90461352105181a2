//! Faults that are injected into the real kernel, in a device process.

use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::{ActorId, Envelope, Flags, SessionId, SetId, WorkerIndex};
use ringfleet_actor::{Message, TypeDescriptor};
use ringfleet_actors::echo::{Echo, Ping, Pong};
use ringfleet_actors::hop::Hop;
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::Device;
use ringfleet_gpu::process::{GpuConfig, ProcessDevice, Wanted};

use crate::common::processes::{launch, wait};
use crate::device_rig::Rig;
use crate::emulated::{self, Faults, Run};
use crate::every_device;

const SET: SetId = SetId(1);
const KEYS: u64 = 64;
const PING: Ping = Ping { value: 6 };
/// Keeps the first kernel running: a swap would be another launch, and the build of the second takes long.
const NO_SWAP: &str = "compiler-hangs if=optimised";

/// The emulator is under test here, not Ringfleet's response to a fault.
const UNGUARDED: [(&str, &str); 2] = [("RINGFLEET_GPU_START_CHECK", "off"), ("RINGFLEET_GPU_WATCHDOG", "report")];

type Driven<'a> = Rig<'a, ProcessDevice, fn(&mut ProcessDevice)>;

fn types() -> Vec<&'static TypeDescriptor> {
    ringfleet_actor::types![Echo, Hop]
}

#[test]
#[ignore = "entry point of child processes"]
fn as_a_started_process() {
    every_device::serve_if_started(&types());
}

/// The faults of the devices that it starts, none of which swaps its kernel.
struct Injector(Faults);

impl Injector {
    fn new(rule: &str) -> Self {
        let injector = Self(Faults::new());
        std::fs::create_dir_all(injector.cache()).expect("the folder can be made");
        injector.set(rule);
        injector
    }

    /// Its own, because a cached optimised kernel would need no compiler.
    fn cache(&self) -> String {
        format!("{}.cache", self.0.variable().1)
    }

    fn set(&self, rule: &str) {
        self.0.set(&format!("{NO_SWAP}\n{rule}"));
    }

    fn has_fired(&self, rule: &str) -> bool {
        self.0.fired().iter().any(|line| line == rule)
    }

    fn start(&self, variables: &[(&str, &str)]) -> Result<ProcessDevice, String> {
        let mut launch = launch(module_path!(), "0", Duration::from_secs(600));
        let fixed = [("CUDA_MODULE_LOADING", "EAGER"), self.0.variable()];
        launch.env.extend(fixed.iter().chain(variables).map(|(name, value)| (name.into(), OsString::from(value))));
        launch.env.push(("TMPDIR".into(), self.cache().into()));
        let wanted = Wanted::Gpu(GpuConfig { arena_bytes: Some(every_device::ARENA_BYTES), ..GpuConfig::DEFAULT });
        ProcessDevice::start(launch, &wanted, &types(), Arc::new(SystemClock)).map_err(|error| error.to_string())
    }
}

impl Drop for Injector {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(self.cache());
    }
}

fn drive(device: &mut ProcessDevice) -> Driven<'_> {
    let pause: fn(&mut ProcessDevice) = |device| {
        assert_eq!(device.why_lost(), None);
        std::thread::park_timeout(Duration::from_millis(1));
    };
    let mut rig = Rig::new(device, SystemClock.monotonic_ns() + 3_600_000_000_000, pause);
    rig.types = types();
    rig.deploy(SET, "echo", rig.device.workers(), KEYS as u32);
    rig
}

fn wrong_answers(rig: &mut Driven<'_>) -> usize {
    rig.ask::<_, Pong>(SET, 0..KEYS, &PING).iter().filter(|pong| pong.value != PING.value).count()
}

/// Asks the keys in turn, without waiting for the answers.
fn push_asks(rig: &mut Driven<'_>, count: u64) {
    let client = ActorId::client(SessionId(7), 1);
    let asks: Vec<_> = (0..count).map(|n| PING.to_envelope(client, ActorId::new(SET, n % KEYS), Flags::ASK)).collect();
    rig.push(&asks);
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_launch_fails_once_and_kernel_faults_later() {
    let faults = Injector::new("launch-fails once");
    let error = faults.start(&[]).expect_err("the first start fails");
    assert!(error.contains("too many resources requested for launch"), "{error}");
    let mut device = faults.start(&[]).expect("the second does not");
    assert_eq!(wrong_answers(&mut drive(&mut device)), 0);
    faults.set("kernel-fault");
    let why = wait(&mut device, "the loss", |device| {
        while device.poll_status().is_some() {}
        device.why_lost()
    });
    assert!(why.contains("illegal memory access"), "{why}");
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_results_are_wrong_once_or_while_an_optional_path_is_on() {
    let wrong = |rule, variables| {
        let faults = Injector::new(rule);
        wrong_answers(&mut drive(&mut faults.start(variables).expect("a device")))
    };
    assert_eq!(wrong("wrong-result once", &[]), 1);
    assert_eq!(wrong("wrong-result if=stealing", &[]), KEYS as usize);
    assert_eq!(wrong("wrong-result if=stealing", &[("RINGFLEET_GPU_STEALING", "block")]), 0);
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_hung_worker_stands_still_beside_the_others_until_it_is_released() {
    let (faults, rule) = (Injector::new(""), "hang-worker block=1");
    let mut device = faults.start(&[]).expect("a device");
    let rig = &mut drive(&mut device);
    let handled = |rig: &mut Driven<'_>| [0, 1, 2].map(|worker| rig.device.counters(WorkerIndex(worker)).handled);
    assert_eq!(wrong_answers(rig), 0);
    rig.until("the counters", |rig| handled(rig).iter().sum::<u64>() == KEYS);
    let [first, second, third] = handled(rig);
    faults.set(rule);
    rig.until("the hang", |_| faults.has_fired(rule));
    push_asks(rig, KEYS);
    rig.until("the other workers", |rig| handled(rig) == [2 * first, second, 2 * third]);
    assert!(second != 0 && rig.answers.len() as u64 <= KEYS - second);
    faults.set("");
    rig.until("all answers", |rig| rig.answers.len() as u64 == KEYS);
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_slow_handler_answers_in_the_end() {
    let rule = "slow-handler ms=3600000 once";
    let faults = Injector::new(rule);
    let mut device = faults.start(&[]).expect("a device");
    let rig = &mut drive(&mut device);
    push_asks(rig, 1);
    rig.until("the handler", |_| faults.has_fired(rule));
    let mut looks = 0..200;
    rig.until("some time", |_| looks.next().is_none());
    assert!(rig.answers.is_empty());
    faults.set("");
    rig.until("the answer", |rig| rig.answers.len() == 1);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_injected_faults_reach_the_kernel() {
    let tests = [
        "emulated_launch_fails_once_and_kernel_faults_later",
        "emulated_results_are_wrong_once_or_while_an_optional_path_is_on",
        "emulated_hung_worker_stands_still_beside_the_others_until_it_is_released",
        "emulated_slow_handler_answers_in_the_end",
    ];
    emulated::run_with(1, 4, &UNGUARDED, module_path!(), &tests);
}

/// What [`run_workload`] says if the kernel has lost messages.
pub const LOST: &str = "messages were lost";

#[test]
#[ignore = "entry point of child processes"]
fn emulated_kernel_answers_every_ask() {
    let faults = Injector::new("");
    let mut device = faults.start(&[]).expect("a device");
    let rig = &mut drive(&mut device);
    // So many that a race between two threads of a batch is all but certain.
    let asks = 64 * KEYS;
    push_asks(rig, asks);
    rig.until("the asks", |rig| rig.device.total().handled == asks);
    // Its commit of routes is answered behind all that was sent to the host.
    rig.deploy(SetId(2), "echo", 1, 1);
    let mut slot = [Envelope::default()];
    let left = std::iter::repeat_with(|| rig.device.poll_egress(&mut slot)).take_while(|taken| *taken != 0).count();
    assert_eq!((rig.answers.len() + left) as u64, asks, "{LOST}");
}

/// Runs a short workload on the real kernel.
pub fn run_workload(variables: &[(&str, &str)]) -> Result<(), String> {
    Run::new(1, 4, &[&UNGUARDED, variables].concat(), module_path!(), &["emulated_kernel_answers_every_ask"]).try_run()
}
