//! The self-test and the start check on emulated GPUs, with and without injected faults.
#![cfg(target_os = "linux")]

use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::{SetId, WorkerCounters};
use ringfleet_actor::TypeDescriptor;
use ringfleet_actors::echo::{Echo, Ping, Pong};
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::Device;
use ringfleet_gpu::cuda::compile::compile;
use ringfleet_gpu::cuda::trial::{CheckVerdict, StartCheck};
use ringfleet_gpu::cuda::types::device_types;
use ringfleet_gpu::process::self_test::{Outcome, SelfTest, Verdict, probe_types};
use ringfleet_gpu::process::{Cause, Failure, GpuConfig, Launch, LaunchError, ProcessDevice, Wanted};
use ringfleet_kernels::{Arch, Geometry, Unit, Variant};

use crate::common::processes::launch;
use crate::device_rig::Rig;
use crate::emulated::{self, Faults};
use crate::every_device;

const CHECK: &str = "RINGFLEET_GPU_START_CHECK";

fn types() -> Vec<&'static TypeDescriptor> {
    ringfleet_actor::types![Echo]
}

#[test]
#[ignore = "entry point of child processes"]
fn as_a_started_process() {
    every_device::serve_if_started(&probe_types().unwrap_or_else(types));
}

fn clock() -> Arc<dyn Clock> {
    Arc::new(SystemClock)
}

fn launches(gpus: u32, variables: &[(&str, &str)]) -> Vec<Launch> {
    let of_gpu = |ordinal: u32| {
        // The emulator's compiler is slow on a busy machine.
        let mut launch = launch(module_path!(), &ordinal.to_string(), Duration::from_secs(600));
        launch.env.extend(variables.iter().map(|(name, value)| (name.into(), value.into())));
        launch
    };
    (0..gpus).map(of_gpu).collect()
}

fn self_test(gpus: u32, variables: &[(&str, &str)]) -> SelfTest {
    let (launches, wanted) = (launches(gpus, variables), Wanted::Gpu(GpuConfig::DEFAULT));
    SelfTest { launches, wanted, types: types(), deadline: Duration::from_secs(600) }
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_a_gpu_and_a_group_pass_every_path_of_the_self_test() {
    let run = |test: SelfTest| test.paths().map(move |path| test.run(path, &clock()));
    let outcomes: Vec<Outcome> = [1, 2].into_iter().flat_map(|gpus| run(self_test(gpus, &[]))).collect();
    outcomes.iter().for_each(|outcome| println!("{outcome:?}"));
    assert!(outcomes.iter().all(|it| it.verdict == Verdict::Passed && it.evidence.is_some_and(|it| it.count > 0)));
    assert_eq!(outcomes.len(), ringfleet_gpu::process::self_test::path_names().count() + 1);
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_each_fault_has_its_verdict_and_hides_no_later_path() {
    let faults = Faults::new();
    let test = self_test(1, &[faults.variable()]);
    for (fault, verdict, reason) in [
        ("wrong-result once", Verdict::WrongResult, "reply slot 0 of selftest.relay"),
        ("wrong-result of=sends skip=100 once", Verdict::WrongResult, "state of selftest.relay"),
        ("hang-worker block=1 if=optimised once", Verdict::Hung, ""),
        ("launch-fails once", Verdict::NotStarted, "cuLaunchKernel"),
        ("launch-fails if=optimised once", Verdict::DeviceLost, "cuLaunchKernel"),
    ] {
        faults.set(fault);
        let outcome = test.run("plain", &clock());
        println!("{fault}: {outcome:?}");
        assert!(outcome.verdict == verdict && outcome.reason.is_some_and(|it| it.contains(reason)), "{fault}");
        assert_eq!(test.run("growth", &clock()).verdict, Verdict::Passed, "after {fault}");
    }
}

/// The switches of the device process alone, so that the self-test expects both paths.
#[test]
#[ignore = "entry point of child processes"]
fn emulated_a_path_that_the_kernel_does_not_take_does_not_pass() {
    for (path, switch) in
        [("hot", ("RINGFLEET_GPU_HOT_PATH", "off")), ("stealing", ("RINGFLEET_GPU_STEALING", "block"))]
    {
        let outcome = SelfTest { deadline: Duration::from_secs(20), ..self_test(1, &[switch]) }.run(path, &clock());
        assert_eq!((outcome.verdict, outcome.evidence.map(|it| it.count)), (Verdict::NotTaken, Some(0)), "{outcome:?}");
    }
}

fn start(variables: &[(&str, &str)]) -> Result<ProcessDevice, Failure> {
    let wanted = Wanted::Gpu(GpuConfig { arena_bytes: Some(every_device::ARENA_BYTES), ..GpuConfig::DEFAULT });
    ProcessDevice::start(launches(1, variables).remove(0), &wanted, &types(), clock()).map_err(|error| match error {
        LaunchError::Fault(failure) => failure,
        other => panic!("{other}"),
    })
}

/// Starts a GPU, makes sure that it serves as if nothing had run on it, and returns its check.
fn serves(variables: &[(&str, &str)]) -> StartCheck {
    let mut device = start(variables).expect("it starts");
    let check = device.start_kernel().expect("a GPU").check;
    let mut rig = Rig::new(&mut device, SystemClock.monotonic_ns() + 3_600_000_000_000, |_| std::thread::yield_now());
    (rig.types, rig.wait) = (types(), Duration::from_secs(600));
    // The check's set had this ID too.
    rig.deploy(SetId(1), "echo", 1, 16);
    assert_eq!(rig.ask::<_, Pong>(SetId(1), [0], &Ping { value: 7 }), [Pong { value: 7, pings: 1 }]);
    rig.until("the counters", |rig| rig.device.total().handled != 0 && !rig.device.handled_by_set().is_empty());
    rig.until_quiet();
    let WorkerCounters { handled, ingress_done, activations, failures, ring_in, .. } = rig.device.total();
    assert_eq!([handled, ingress_done, activations, failures, ring_in], [1, 1, 1, 0, 0]);
    check
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_the_start_check_runs_on_every_start_kernel_and_leaves_no_trace() {
    for kernel in ["linked", "empty"] {
        let check = serves(&[("RINGFLEET_GPU_START", kernel)]);
        println!("{kernel}: {check:?}");
        assert!(check.verdict == CheckVerdict::Passed && check.messages > 1_000, "{kernel}: {check:?}");
    }
    assert_eq!(serves(&[(CHECK, "off")]), StartCheck::default());
    let failure = start(&[(CHECK, "yes")]).expect_err("a wrong value");
    assert!(failure.cause.is_none() && failure.text.ends_with("is `yes`; it can be on, report or off"), "{failure}");
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_a_failed_start_check_has_its_cause_unless_it_only_reports() {
    let faults = Faults::new();
    for (fault, cause, text) in [
        ("wrong-result", Cause::FailedCheck, "reply slot 0 of selftest.relay"),
        ("launch-fails", Cause::KernelFault, "cuLaunchKernel"),
        ("hang-worker block=1", Cause::Hang, "no progress"),
        ("hang-worker block=router", Cause::Hang, "neither started nor stopped"),
    ] {
        faults.set(fault);
        // A linked kernel would give way to a whole one.
        let failure = start(&[faults.variable(), ("RINGFLEET_GPU_START", "empty")]).expect_err(fault);
        println!("{fault}: {failure}");
        assert!(failure.text.contains("the start check failed") && failure.text.contains(text), "{failure}");
        assert_eq!(failure.cause, Some(cause));
    }
    // The worker comes back after the check has given up on it.
    for fault in ["wrong-result once", "launch-fails once", "hang-worker block=1 ms=24000 once"] {
        faults.set(fault);
        assert_eq!(serves(&[faults.variable(), (CHECK, "report")]).verdict, CheckVerdict::Failed, "{fault}");
    }
}

#[test]
#[ignore = "entry point of child processes"]
fn emulated_a_slow_start_check_is_not_a_failed_one() {
    let faults = Faults::new();
    // A hop has 16 steps, one after the other.
    faults.set("slow-handler ms=800");
    assert_eq!(serves(&[faults.variable()]).verdict, CheckVerdict::Slow);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_self_test() {
    let tests = [
        "emulated_a_gpu_and_a_group_pass_every_path_of_the_self_test",
        "emulated_each_fault_has_its_verdict_and_hides_no_later_path",
        "emulated_a_path_that_the_kernel_does_not_take_does_not_pass",
    ];
    emulated::run_sized(2, 3, module_path!(), &tests);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_start_check() {
    let tests = [
        "emulated_the_start_check_runs_on_every_start_kernel_and_leaves_no_trace",
        "emulated_a_failed_start_check_has_its_cause_unless_it_only_reports",
        "emulated_a_slow_start_check_is_not_a_failed_one",
    ];
    emulated::run_sized(2, 3, module_path!(), &tests);
}

#[test]
#[ignore = "full tier: archs"]
fn full_archs_the_kernels_of_the_self_test_compile() {
    let (probes, geometry) = (device_types(&ringfleet_probes::types()).expect("code"), Geometry::for_group(132, 1));
    let unit = |types| Unit::new(&geometry, Arch { major: 9, minor: 0 }, Variant::default(), types).expect("possible");
    let (lanes, wide) = probes.split_at(3);
    assert!(lanes.iter().all(|ty| !ty.is_wide()) && wide.iter().all(|ty| ty.is_wide()));
    for unit in lanes.chunks(1).map(unit).chain([unit(lanes).in_a_hurry(), unit(wide).in_a_hurry(), unit(wide)]) {
        let cubin = compile(&unit).unwrap_or_else(|error| panic!("{error}"));
        assert!(cubin.starts_with(b"\x7fELF"), "a cubin is an ELF file");
    }
}
