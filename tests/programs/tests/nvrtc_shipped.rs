//! Generated device code compiles.

use ringfleet_actor::prelude::*;
use ringfleet_gpu::cuda::CudaError;
use ringfleet_gpu::cuda::compile::{compile, compile_to_ptx, measure, nvrtc_version};
use ringfleet_gpu::cuda::types::device_types;
use ringfleet_kernels::{Arch, DeviceType, Geometry, Unit, Variant};

fn unit(types: &[DeviceType], major: u32) -> Unit {
    Unit::new(&Geometry::for_multiprocessors(132), Arch { major, minor: 0 }, Variant::default(), types)
        .expect("a possible geometry")
}

fn shipped() -> Vec<DeviceType> {
    device_types(&ringfleet_actors::types()).expect("shipped types have device code")
}

/// The time to optimise a kernel grows faster than its number of types, so each kernel gets only this many.
const TYPES_PER_KERNEL: usize = 12;

/// Compiles every shipped type into an optimised kernel.
fn compiles_for(major: u32) {
    for types in shipped().chunks(TYPES_PER_KERNEL) {
        let cubin = compile(&unit(types, major)).unwrap_or_else(|error| panic!("sm_{major}0: {error}"));
        assert!(cubin.starts_with(b"\x7fELF"), "a cubin is an ELF file");
    }
}

const TURING: Arch = Arch { major: 7, minor: 5 };

/// The kernel of one in a group of so many T4s. The device code asserts that it needs no more shared memory than its option says.
fn unit_of_t4(types: &[DeviceType], devices: u32) -> Unit {
    let geometry = Geometry::for_group(40, devices).for_capability((7, 5)).fit_shared_memory(64 << 10);
    Unit::new(&geometry.expect("it fits"), TURING, Variant::default(), types).expect("a possible geometry")
}

/// A T4's multiprocessor has 65,536 registers for the 640 threads of a block, and gives them out in eights.
fn fits_a_t4(unit: &Unit) {
    let resources = measure(unit).unwrap_or_else(|error| panic!("{error}"));
    println!("NVRTC {:?}: {resources:?}", nvrtc_version());
    assert!(resources.registers <= 96, "{resources:?}");
}

/// Only a few types are optimised, as on a device: all together would take many minutes and gigabytes.
#[test]
#[ignore = "full tier: archs"]
fn full_archs_shipped_types_compile_for_turing() {
    use ringfleet_actors::{counter, sums, wide};
    fits_a_t4(&unit_of_t4(&shipped(), 1).in_a_hurry());
    let few = device_types(&ringfleet_actor::types![counter::Counter, sums::Sums, wide::Swarm]);
    fits_a_t4(&unit_of_t4(&few.expect("shipped types have device code"), 1));
}

/// The wide types of the demos are among these. Combiners beside them, in the largest group, leave the least shared memory.
#[test]
#[ignore = "full tier: archs"]
fn full_archs_the_types_of_the_demos_compile_for_a_group_of_turing_gpus() {
    use ringfleet_actors::{scorer, sums, wide};
    let types = [ringfleet_app_actors::types(), wide::types(), scorer::types(), ringfleet_actor::types![sums::Sums]];
    fits_a_t4(&unit_of_t4(&device_types(&types.concat()).expect("shipped types have device code"), 8).in_a_hurry());
}

#[test]
#[ignore = "full tier: archs"]
fn full_archs_shipped_types_compile_for_ampere() {
    compiles_for(8);
}

#[test]
#[ignore = "full tier: archs"]
fn full_archs_shipped_types_compile_for_hopper() {
    compiles_for(9);
}

/// The whole kernel with a single type. All shipped types take minutes, so the full tier compiles them.
#[test]
#[cfg_attr(not(nvrtc), ignore = "needs NVRTC: set RINGFLEET_REQUIRE_NVRTC=1")]
fn the_kernel_compiles_for_hopper() {
    let mut types = shipped();
    types.retain(|ty| ty.name == "counter");
    assert_eq!(types.len(), 1);
    assert!(compile(&unit(&types, 9)).unwrap_or_else(|error| panic!("{error}")).starts_with(b"\x7fELF"));
}

/// Fails where device code uses an intrinsic of sm_80. Only ptxas checks inline assembly, so this looks for the known instructions.
#[test]
#[cfg_attr(not(nvrtc), ignore = "needs NVRTC: set RINGFLEET_REQUIRE_NVRTC=1")]
fn only_the_kernel_of_a_t4_does_without_the_instructions_of_ampere() {
    let types = device_types(&ringfleet_actor::types![ringfleet_actors::counter::Counter]).expect("it has device code");
    let has = |arch: &str| {
        let mut unit = unit_of_t4(&types, 1).in_a_hurry();
        unit.options[0] = format!("-arch={arch}");
        let ptx = compile_to_ptx(&unit).unwrap_or_else(|error| panic!("{error}"));
        ["redux.sync", "cp.async"].map(|instruction| ptx.contains(instruction))
    };
    assert_eq!([has("compute_75"), has("compute_80")], [[false; 2], [true; 2]]);
}

#[test]
#[ignore = "full tier: archs"]
fn full_archs_shipped_types_compile_for_blackwell() {
    compiles_for(10);
}

/// The device code asserts that it fits the geometry's shared memory, which does not grow for combiners.
#[test]
#[ignore = "full tier: archs"]
fn full_archs_combiners_fit_the_smallest_shared_memory() {
    let types = device_types(&ringfleet_actor::types![ringfleet_actors::sums::Sums]).expect("it has device code");
    for ((major, minor), multiprocessors, devices) in [((8, 6), 84, 1), ((12, 0), 188, 8)] {
        let group = Geometry::for_group(multiprocessors, devices).for_capability((major, minor));
        let geometry = group.fit_shared_memory(99 << 10).expect("it fits");
        let unit = Unit::new(&geometry, Arch { major, minor }, Variant::default(), &types).expect("possible");
        assert!(unit.options.contains(&format!("-DRF_SHARED_BYTES={}", geometry.shared_bytes())), "{geometry:?}");
        assert!(!unit.options.contains(&"-DRF_COMBINE_SLOTS=0".to_owned()));
        compile(&unit).unwrap_or_else(|error| panic!("sm_{major}{minor}: {error}"));
    }
}

/// Draws a number.
#[message]
pub struct Throw {
    /// How many sides.
    pub sides: u64,
}

/// A type that draws random numbers, and so has longer records.
#[actor(name = "test.dice", max_sends = 1)]
#[derive(Default)]
pub struct Dice {
    last: u64,
}

#[handlers]
impl Dice {
    fn on_throw(&mut self, m: &Throw, ctx: &mut Ctx) {
        self.last = ctx.random() ^ ctx.random_below(m.sides);
    }
}

#[test]
#[ignore = "full tier: archs"]
fn full_archs_types_that_draw_random_numbers_compile_for_every_architecture() {
    let dice = device_types(&ringfleet_actor::types![Dice]).expect("it has device code");
    assert!(dice[0].draws && shipped().iter().all(|ty| !ty.draws));
    assert_eq!(
        (dice[0].record(false).units, dice[0].record_units()),
        (2, 2),
        "16 bytes of header, state and numbers each"
    );
    for major in [8, 9, 10] {
        let cubin = compile(&unit(&dice, major)).unwrap_or_else(|error| panic!("sm_{major}0: {error}"));
        assert!(cubin.starts_with(b"\x7fELF"), "a cubin is an ELF file");
    }
}

#[test]
#[cfg_attr(not(nvrtc), ignore = "needs NVRTC: set RINGFLEET_REQUIRE_NVRTC=1")]
fn an_error_of_the_compiler_names_the_file_and_the_line_of_the_user() {
    let mut types = shipped();
    let counter = types.iter_mut().find(|ty| ty.name == "counter").expect("a shipped type");
    let whole = counter.text.clone();
    counter.text = whole.replacen("rf_add(", "no_such_operation(", 1);
    assert_ne!(counter.text, whole);
    let Err(CudaError::Compile { log }) = compile(&unit(&types, 9)) else { panic!("it compiled") };
    let source = include_str!("../../../kernels/actors/src/counter.rs");
    let line = 1 + source.lines().position(|line| line.contains("self.total += m.amount")).expect("the text");
    assert!(log.contains(&format!("kernels/actors/src/counter.rs({line})")), "{log}");
}

#[path = "../../../kernels/actors/tests/device_code/absolute.rs"]
mod absolute;

/// The compiler takes PTX's `abs` for a number that is never negative, which it is for the least one.
#[test]
#[cfg_attr(not(nvrtc), ignore = "needs NVRTC: set RINGFLEET_REQUIRE_NVRTC=1")]
fn no_difference_becomes_an_absolute_value() {
    let geometry = Geometry::for_multiprocessors(132);
    let types = device_types(&ringfleet_actor::types![absolute::Absolute]).expect("they are in the language");
    let ptx = |types: &[DeviceType]| {
        let mut unit = Unit::of_types(&geometry, Arch { major: 9, minor: 0 }, types).expect("a possible geometry");
        // As a device's kernel is made.
        unit.options.retain(|option| !option.starts_with("-Ofc"));
        compile_to_ptx(&unit).unwrap_or_else(|error| panic!("{error}"))
    };
    let text = ptx(&types);
    assert!(text.contains("neg.s32") && !text.contains("abs.s"), "{text}");
    // What it would be if the operations could be seen through.
    let mut seen = types;
    seen[0].text = seen[0].text.replace("rf_wrapping_sub((rf_i32)0, ", "(rf_i32)(0u - (u32)");
    assert!(ptx(&seen).contains("abs.s32"), "the contrast has none either");
}

mod transcendental {
    use ringfleet_actor::prelude::*;

    #[message]
    pub struct Numbers {
        pub x: f64,
        pub y: f64,
    }

    #[actor(name = "test.math")]
    #[derive(Default)]
    pub struct Functions {
        sum: f64,
    }

    #[handlers]
    impl Functions {
        fn on_numbers(&mut self, m: &Numbers, _ctx: &mut Ctx) {
            self.sum += math::exp(m.x) + math::ln(m.x) + math::sin(m.x) + math::cos(m.x) + math::pow(m.x, m.y);
        }
    }
}

#[test]
#[ignore = "full tier: archs"]
fn full_archs_transcendental_functions_compile() {
    let types = ringfleet_actor::types![transcendental::Functions];
    let types = device_types(&types).expect("they are in the language");
    let cubin = compile(&unit(&types, 9)).unwrap_or_else(|error| panic!("{error}"));
    assert!(cubin.starts_with(b"\x7fELF"), "a cubin is an ELF file");
}
