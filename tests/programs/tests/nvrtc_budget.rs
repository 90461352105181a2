//! Budgets for the machine code of `hop` and of a type with windows, with NVRTC 13.0 for sm_90.

use std::path::Path;
use std::process::Command;

use ringfleet_actor::loaded::{Loaded, interpret};
use ringfleet_gpu::cuda::compile::nvrtc_version;
use ringfleet_gpu::cuda::types::{device_types, uploaded_device_type};
use ringfleet_kernels::source::MAIN_NAME;
use ringfleet_kernels::{Arch, DeviceType, Geometry, Unit, Variant, linked};

const HOPPER: Arch = Arch { major: 9, minor: 0 };

/// Upper limits for the figures of `tests/device/plain_path.py`. Most leave a little room, because any edit changes register allocation.
const HOP_LIMITS: [(&str, u64); 12] = [
    ("registers", 96),
    ("stack_bytes", 592),
    ("spill_store_bytes", 416),
    ("spill_load_bytes", 416),
    ("message.path.instructions", 510),
    ("message.path.local_loads", 0),
    ("message.path.local_stores", 0),
    // Writing a trace record calls nothing, so its load counts here.
    ("message.call_free.local_loads", 1),
    ("message.call_free.local_stores", 0),
    ("round.path.instructions", 1340),
    ("round.path.local_loads", 8),
    ("round.path.local_stores", 8),
];

fn require_the_compiler_of_the_budgets() {
    assert_eq!(nvrtc_version().expect("NVRTC is installed"), (13, 0), "run this with `.ci/run --full archs`");
}

fn kernel(types: &[DeviceType]) -> Unit {
    Unit::new(&Geometry::for_multiprocessors(132), HOPPER, Variant::default(), types).expect("a possible geometry")
}

fn hop() -> Unit {
    kernel(&device_types(&ringfleet_actor::types![ringfleet_actors::hop::Hop]).expect("it has device code"))
}

/// The self-test's Python actor, which has two windows, a decay and a sketch.
fn card() -> DeviceType {
    let code = Loaded::new(include_bytes!("../../../node/selftest/src/card/selftest.card.rfpk"), interpret);
    uploaded_device_type(&code.expect("it loads")).expect("it has device code")
}

/// Writes the unit as `ringfleet codegen` does, and returns what a script of `tests/device` prints about it.
fn report(unit: &Unit, name: &str, script: &str, flags: &[&str]) -> String {
    require_the_compiler_of_the_budgets();
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::create_dir_all(folder.join("include")).expect("a folder");
    let write = |file: &str, text: &str| std::fs::write(folder.join(file), text).expect("written");
    write(MAIN_NAME, &unit.main);
    write("sm_90.options", &unit.options.join("\n"));
    for (file, text) in &unit.headers {
        write(&format!("include/{file}"), text);
    }
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../device").join(script);
    let output = Command::new("python3").arg("-B").arg(script).arg(&folder).args(flags).output().expect("python3 runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report = String::from_utf8(output.stdout).expect("text");
    println!("{report}");
    report
}

fn figure(report: &str, name: &str) -> u64 {
    let value = report.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    value.unwrap_or_else(|| panic!("the report lacks {name}"))
}

/// The names of the figures that are above their limits.
fn over_budget(unit: &Unit, name: &str) -> Vec<&'static str> {
    let report = report(unit, name, "plain_path.py", &["--list"]);
    HOP_LIMITS.into_iter().filter(|(name, limit)| figure(&report, name) > *limit).map(|(name, _)| name).collect()
}

/// The bytes of each figure of `tests/device/state_accesses.py`.
fn state_accesses(unit: &Unit, name: &str) -> impl Fn(&str) -> u64 + use<> {
    let report = report(unit, name, "state_accesses.py", &[]);
    move |name| figure(&report, name)
}

fn replace(unit: &mut Unit, file: &str, old: &str, new: &str) {
    let (_, text) = unit.headers.iter_mut().find(|(name, _)| name == file).expect("a header of the kernel");
    assert_eq!(text.matches(old).count(), 1, "{file} should have `{old}` once");
    *text = text.replace(old, new);
}

#[test]
#[ignore = "full tier: archs"]
fn full_archs_the_kernel_of_hop_keeps_its_budget() {
    let over = over_budget(&hop(), "budget-hop");
    assert!(over.is_empty(), "over budget: {over:?}");
}

/// The negative control: each message goes through an array on the stack, and no variable is saved around rare calls.
#[test]
#[ignore = "full tier: archs"]
fn full_archs_planted_local_accesses_break_the_budget() {
    let mut unit = hop();
    let line = "if (fault == FAULT_NONE) fault = ctx.fault;";
    let planted = "volatile u32 planted[64]; planted[this_one % 64] = fault; fault = planted[wanted % 64];";
    replace(&mut unit, "run.cuh", line, &format!("{planted} {line}"));
    replace(&mut unit, "saved.cuh", "const volatile T copy", "const T copy");
    let over = over_budget(&unit, "budget-hop-planted");
    let local = HOP_LIMITS.map(|(name, _)| name).into_iter();
    for name in local.filter(|name| name.ends_with("_bytes") || name.contains(".local_")) {
        assert!(over.contains(&name), "{name} is not among {over:?}");
    }
}

#[test]
#[ignore = "full tier: archs"]
fn full_archs_a_handler_works_on_a_large_state_in_place() {
    let ty = card();
    let state = u64::from(ty.state_bytes);

    let bytes = state_accesses(&linked::handlers(HOPPER, &ty), "state-linked");
    assert!(bytes("object.memory_stores") > state / 2);
    assert!(bytes("object.stack_loads").max(bytes("object.stack_stores")) < state);

    let bytes = state_accesses(&kernel(&[ty]), "state-inlined");
    assert_eq!(bytes("record.memory_loads"), 16, "the header alone");
    assert!(bytes("handlers.memory_loads").min(bytes("handlers.memory_stores")) > state);
    assert!(bytes("handlers.stack_loads").max(bytes("handlers.stack_stores")) < state);
    assert!(bytes("saving.stack_stores") > 0 && bytes("forced.stack_stores") == 0);
}

/// This is also the negative control of the test above.
#[test]
#[ignore = "full tier: archs"]
fn full_archs_safe_mode_copies_a_large_state_to_the_stack() {
    let ty = card();
    let (state, mut unit) = (u64::from(ty.state_bytes), kernel(&[ty]));
    unit.options.push("-DRF_SAFE_MODE=1".into());
    let bytes = state_accesses(&unit, "state-copied");
    assert!(bytes("record.memory_loads").min(bytes("record.stack_stores")) > state);
    assert!(bytes("handlers.stack_stores") > state && bytes("handlers.memory_stores") == 0);
}
