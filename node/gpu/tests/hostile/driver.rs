//! The emulated driver is as strict as a real one.

use super::probe::{assert_fails, probe};
use crate::emulated::Faults;

/// Milliseconds after which the kernel is told to stop: for a call that must return, and for one that never does.
const PATIENT: &str = "600000";
const BRIEF: &str = "200";
const COPY: &str = "copy on another stream";

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_call_that_would_block_beside_a_running_kernel_fails() {
    let calls = [
        "cuCtxSynchronize",
        "cuCtxSetLimit",
        "cuMemAlloc",
        "cuMemFree",
        "cuMemUnmap",
        "cuMemHostAlloc",
        "cuMemFreeHost",
        "cuMemHostRegister",
        "cuMemHostUnregister",
        "cuModuleLoadData",
        "cuModuleUnload",
        "cuStreamSynchronize",
        "cuMemcpyDtoHAsync",
    ];
    for call in calls {
        let beside = probe(&["beside", call, PATIENT], &[]);
        assert_fails(beside.clone(), call);
        assert_fails(beside, "would block beside a running kernel");
        assert_eq!(probe(&["stopped", call], &[]).as_deref(), Ok(""), "{call}");
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_the_variables_of_cuda_block_a_launch_and_a_copy() {
    assert_eq!(probe(&["beside", COPY, PATIENT], &[]).as_deref(), Ok("returned"));
    assert_eq!(probe(&["beside", "nothing", BRIEF], &[("CUDA_LAUNCH_BLOCKING", "1")]).as_deref(), Ok("blocked"));
    let one_queue = [("CUDA_DEVICE_MAX_CONNECTIONS", "1")];
    assert_eq!(probe(&["beside", "nothing", PATIENT], &one_queue).as_deref(), Ok("returned"));
    assert_eq!(probe(&["beside", COPY, BRIEF], &one_queue).as_deref(), Ok("blocked"));
}

/// Each KiB of stack beyond the first costs 8 MiB: 4 multiprocessors hold 2,048 threads each.
#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_stacks_are_charged_at_a_launch_and_by_the_limit() {
    let faults = Faults::new();
    for (rules, expected) in [
        ("", "2048 bytes, 4096 MiB free; launch: 0, 4088 MiB; twice the limit: 0, 4072 MiB"),
        (
            "stack bytes=8192\nfree-memory mib=100",
            "8192 bytes, 100 MiB free; launch: 0, 44 MiB; twice the limit: 2, 44 MiB",
        ),
        (
            "stack bytes=8192\nfree-memory mib=50",
            "8192 bytes, 50 MiB free; launch: 2, 50 MiB; twice the limit: 2, 50 MiB",
        ),
    ] {
        faults.set(rules);
        assert_eq!(probe(&["stacks"], &[faults.variable()]).as_deref(), Ok(expected));
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_occasions_of_a_fault_are_counted_across_processes() {
    let faults = Faults::new();
    let run = || probe(&["stopped", "nothing"], &[faults.variable()]);
    for (rule, expected) in [
        ("launch-fails once", [false, true, true, true]),
        ("launch-fails skip=1 times=2", [true, false, false, true]),
        ("launch-fails if=optimised,!prebuilt", [false; 4]),
        ("launch-fails if=prebuilt", [true; 4]),
        ("launch-fails gpu=1", [true; 4]),
        ("kernel-fault once", [false, true, true, true]),
        ("fail-call call=cuMemAlloc skip=3", [true, true, true, false]),
        ("compiler-fails times=2", [false, false, true, true]),
        ("compiler-crashes once", [false, true, true, true]),
    ] {
        faults.set(rule);
        assert_eq!([(); 4].map(|()| run().is_ok()), expected, "{rule}");
        let fired = faults.fired().iter().filter(|line| *line == rule).count();
        assert_eq!(fired, expected.iter().filter(|passes| !**passes).count(), "{rule}");
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_blocked_call_and_a_hung_compiler_go_on_when_their_rule_is_removed() {
    for rule in ["block-call call=cuMemAlloc", "compiler-hangs"] {
        let faults = Faults::new();
        faults.set(rule);
        std::thread::scope(|scope| {
            let running = scope.spawn(|| probe(&["stopped", "nothing"], &[faults.variable()]));
            faults.await_fired(1);
            std::thread::park_timeout(std::time::Duration::from_millis(200));
            assert!(!running.is_finished(), "{rule}");
            faults.clear();
            assert_eq!(running.join().expect("no panic").as_deref(), Ok(""));
        });
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_bad_fault_rule_is_named() {
    let faults = Faults::new();
    for (rule, why) in [
        ("hang", "unknown fault"),
        ("launch-fails ms=1", "unknown option ms=1"),
        ("launch-fails times=few", "times= takes a number"),
        ("launch-fails if=cold", "unknown condition cold"),
        ("slow-handler", "it needs ms="),
        ("hang-worker block=9", "there is no such block"),
    ] {
        faults.set(rule);
        assert_fails(probe(&["stopped", "nothing"], &[faults.variable()]), &format!("`{rule}`: {why}"));
    }
}
