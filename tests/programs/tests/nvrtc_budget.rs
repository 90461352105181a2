//! Budgets for the kernel of `hop`, with NVRTC 13.0 for sm_90.

use std::path::Path;
use std::process::Command;

use ringfleet_gpu::cuda::compile::nvrtc_version;
use ringfleet_gpu::cuda::types::device_types;
use ringfleet_kernels::source::MAIN_NAME;
use ringfleet_kernels::{Arch, Geometry, Unit, Variant};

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

fn hop() -> Unit {
    let types = device_types(&ringfleet_actor::types![ringfleet_actors::hop::Hop]).expect("it has device code");
    Unit::new(&Geometry::for_multiprocessors(132), HOPPER, Variant::default(), &types).expect("a possible geometry")
}

/// Writes the unit as `ringfleet codegen` does, and returns what the script prints about it.
fn report(unit: &Unit, name: &str) -> String {
    require_the_compiler_of_the_budgets();
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::create_dir_all(folder.join("include")).expect("a folder");
    let write = |file: &str, text: &str| std::fs::write(folder.join(file), text).expect("written");
    write(MAIN_NAME, &unit.main);
    write("sm_90.options", &unit.options.join("\n"));
    for (file, text) in &unit.headers {
        write(&format!("include/{file}"), text);
    }
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../device/plain_path.py");
    let output = Command::new("python3").arg(script).arg(&folder).arg("--list").output().expect("python3 runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report = String::from_utf8(output.stdout).expect("text");
    println!("{report}");
    report
}

/// The names of the figures that are above their limits.
fn over_budget(report: &str) -> Vec<&'static str> {
    let figure = |name: &str| -> u64 {
        let value = report.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        value.unwrap_or_else(|| panic!("the report lacks {name}"))
    };
    HOP_LIMITS.into_iter().filter(|(name, limit)| figure(name) > *limit).map(|(name, _)| name).collect()
}

fn replace(unit: &mut Unit, file: &str, old: &str, new: &str) {
    let (_, text) = unit.headers.iter_mut().find(|(name, _)| name == file).expect("a header of the kernel");
    assert_eq!(text.matches(old).count(), 1, "{file} should have `{old}` once");
    *text = text.replace(old, new);
}

#[test]
#[ignore = "full tier: archs"]
fn full_archs_the_kernel_of_hop_keeps_its_budget() {
    let over = over_budget(&report(&hop(), "budget-hop"));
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
    let over = over_budget(&report(&unit, "budget-hop-planted"));
    let local = HOP_LIMITS.map(|(name, _)| name).into_iter();
    for name in local.filter(|name| name.ends_with("_bytes") || name.contains(".local_")) {
        assert!(over.contains(&name), "{name} is not among {over:?}");
    }
}
