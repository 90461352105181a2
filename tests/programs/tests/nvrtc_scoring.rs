//! What handlers with constants need of a GPU, as ptxas reports it.

use ringfleet_actor::TypeDescriptor;
use ringfleet_gpu::cuda::compile::{Resources, compile_to_ptx, measure};
use ringfleet_gpu::cuda::types::device_type;
use ringfleet_kernels::{Arch, Geometry, Unit, Variant};

#[path = "../../../kernels/actors/tests/device_code/constants.rs"]
mod constants;
#[path = "../../../kernels/actors/tests/device_code/scoring.rs"]
mod scoring;
#[path = "../../../kernels/actors/tests/device_code/singles.rs"]
mod singles;

const HOPPER: Arch = Arch { major: 9, minor: 0 };

fn unit(ty: &TypeDescriptor) -> Unit {
    let ty = device_type(ty).expect("it is in the language");
    Unit::of_handler(&Geometry::for_multiprocessors(132), HOPPER, &ty).expect("a possible geometry")
}

fn measured(unit: &Unit) -> Resources {
    let resources = measure(unit).unwrap_or_else(|error| panic!("{error}"));
    println!("{resources:?}");
    resources
}

/// The sizes of the source and of the PTX stand for the time to compile.
#[test]
#[cfg_attr(not(nvrtc), ignore = "needs NVRTC: set RINGFLEET_REQUIRE_NVRTC=1")]
fn a_network_of_3104_weights_stays_in_registers_and_is_small() {
    let mut unit = unit(ringfleet_actor::types![scoring::Card][0]);
    assert!(unit.main.len() < 70_000, "{} bytes of source", unit.main.len());
    let resources = measured(&unit);
    assert!(resources.stack_bytes <= 64 && resources.spill_store_bytes <= 128, "{resources:?}");
    assert!((2_000..5_000).contains(&resources.instructions), "{resources:?}");
    // The control: with loops that stay loops, the hidden layer of 256 bytes is on the stack.
    unit.main = unit.main.replace("RF_UNROLL", "_Pragma(\"unroll 1\")");
    assert!(measured(&unit).stack_bytes >= 256);
}

#[test]
#[ignore = "full tier: archs"]
fn full_archs_the_network_adds_little_stack_to_the_kernel() {
    let stack = |ty: &TypeDescriptor| {
        let types = [device_type(ty).expect("it is in the language")];
        let unit = Unit::new(&Geometry::for_multiprocessors(132), HOPPER, Variant::default(), &types);
        measured(&unit.expect("a possible geometry")).stack_bytes
    };
    let types = ringfleet_actor::types![scoring::Card, ringfleet_actors::counter::Counter];
    assert!(stack(types[0]) <= stack(types[1]) + 512);
}

#[test]
#[cfg_attr(not(nvrtc), ignore = "needs NVRTC: set RINGFLEET_REQUIRE_NVRTC=1")]
fn only_mul_add_is_fused() {
    let ptx = compile_to_ptx(&unit(ringfleet_actor::types![singles::Singles][0])).expect("it compiles");
    assert_eq!((ptx.matches("fma.rn.f32").count(), ptx.matches("fma.rn.f64").count()), (1, 1));
}

/// The host's compiler runs the other tests of constants, and this one reads what NVRTC makes of them.
#[test]
#[cfg_attr(not(nvrtc), ignore = "needs NVRTC: set RINGFLEET_REQUIRE_NVRTC=1")]
fn static_floats_keep_their_bits_in_nvrtc() {
    let ptx = compile_to_ptx(&unit(ringfleet_actor::types![constants::Constants][0])).expect("it compiles");
    let singles = constants::FLOATS.singles.iter().flat_map(|value| value.to_le_bytes());
    let doubles = constants::FLOATS.doubles.iter().flat_map(|value| value.to_le_bytes());
    let bytes: Vec<String> = singles.chain(doubles).map(|byte| byte.to_string()).collect();
    assert!(ptx.contains(&format!("[96] = {{{}}};", bytes.join(", "))), "{ptx}");
}
