//! The profile: every kind of device finds the handler that takes the time, whatever else is in its batches.

use std::sync::Arc;

use ringfleet_abi::hash::mix64;
use ringfleet_abi::{Envelope, KeySpace};
use ringfleet_actor::prelude::*;
use ringfleet_actor::{Message, TypeDescriptor};
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::CpuDeviceConfig;
use ringfleet_gpu::cuda::compile::measure;
use ringfleet_gpu::cuda::types::device_types;
use ringfleet_gpu::profile::{Activity, Direction, HostPhase, Phase, Profile};
use ringfleet_kernels::{Arch, Geometry, Unit, Variant};

use super::rig::Rig;
use crate::{emulated, every_device};

#[message]
pub struct Grind {
    pub turns: u32,
}
#[message]
pub struct Tap {}

#[actor(name = "test.mill")]
#[derive(Default)]
pub struct Mill {
    flour: u64,
}

#[handlers]
impl Mill {
    fn on_grind(&mut self, m: &Grind, _ctx: &mut Ctx) {
        for _ in 0..m.turns {
            self.flour = (self.flour ^ (self.flour >> 29)).wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1);
        }
    }
    fn on_tap(&mut self, _m: &Tap, _ctx: &mut Ctx) {
        self.flour = self.flour.wrapping_add(1);
    }
}

#[actor(name = "test.windmill", width = block, max_sends = 1)]
pub struct Windmill {
    sails: [u64; 64],
}

#[handlers]
impl Windmill {
    fn on_grind(&mut self, m: &Grind, _ctx: &mut Ctx) {
        for i in par(0..64_usize) {
            self.sails[i] = self.sails[i].wrapping_add(m.turns as u64);
        }
    }
}

fn types() -> Vec<&'static TypeDescriptor> {
    ringfleet_actor::types![Mill, Windmill]
}

#[test]
#[ignore = "entry point of child processes"]
fn as_a_started_process() {
    every_device::serve_if_started(&types());
}

/// Sends one batch after the other until the profile shows enough.
fn profile_under(rig: &mut Rig, batch: &[Envelope], is_enough: impl Fn(&Profile) -> bool) -> Arc<Profile> {
    let mut found = None;
    rig.until("a profile", |rig| {
        if rig.acknowledged() == rig.pushed {
            rig.push(batch);
        }
        rig.device.check_workers(SystemClock.monotonic_ns());
        found = rig.device.profile().filter(|profile| is_enough(profile));
        found.is_some()
    });
    found.expect("it was waited for")
}

#[test]
#[ignore = "needs a GPU"]
fn a_rare_slow_handler_outweighs_a_frequent_fast_one_and_a_gpu_times_its_host_and_copies() {
    let config = CpuDeviceConfig { workers: 2, ..CpuDeviceConfig::DEFAULT };
    for (at, device) in every_device::start(module_path!(), &types(), config).into_iter().enumerate() {
        let (mut rig, is_gpu) = (Rig::with_types(device, types()), at == 2);
        let mills = rig.deploy("test.mill", KeySpace::Dense { count: 32 }, 1, 32);
        // Half of the actors get a slow message among their fast ones.
        let tell = |n: u64| match n % 8 {
            3 => mills.tell(mix64(n) % 32, &Grind { turns: 60_000 }),
            _ => mills.tell(n % 32, &Tap {}),
        };
        let [slow, fast] = [Grind::KIND, Tap::KIND].map(|kind| Activity::handler("test.mill", kind));
        let phases: &[Phase] = if is_gpu { &Phase::ALL[..6] } else { &[Phase::Upkeep, Phase::Handle, Phase::Send] };
        let has_phases = |it: &Profile| phases.iter().all(|phase| it.of(Activity::Phase(*phase)).ns > 0);
        let has_both = |it: &Profile| it.of(slow).ns > 2 * it.of(fast).ns && it.of(fast).ns > 0 && has_phases(it);
        // Elapsed time counts from a CPU device's first profile, which may already show both handlers.
        let is_enough = |it: &Profile| has_both(it) && it.of(Activity::Elapsed).ns > 0;
        let profile = profile_under(&mut rig, &(0..128).flat_map(tell).collect::<Vec<_>>(), is_enough);

        let windmills = rig.deploy("test.windmill", KeySpace::Dense { count: 2 }, 1, 2);
        let wide = Activity::handler("test.windmill", Grind::KIND);
        let of_host = [HostPhase::Announce, HostPhase::Counters, HostPhase::Swap].map(Activity::Host);
        let of_gpu = || of_host.into_iter().chain([Activity::Copy(Direction::ToHost)]);
        let has_all = |it: &Profile| it.of(wide).ns > 0 && of_gpu().all(|of| is_gpu == (it.of(of).ns > 0));
        let later = profile_under(&mut rig, &windmills.tell_each(&[0, 1], &Grind { turns: 1 }), has_all);
        assert!(later.of(slow).ns >= profile.of(slow).ns, "a hot swap keeps what was measured");
        let written = later.of(Activity::Copy(Direction::ToDevice));
        assert_eq!(written.bytes > written.copies && written.copies > 0, is_gpu, "{later:?}");
    }
}

const WEIGHING: &str = "a_rare_slow_handler_outweighs_a_frequent_fast_one_and_a_gpu_times_its_host_and_copies";

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_profile_and_nvtx_ranges() {
    let file = format!("{}/ranges-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    emulated::run_with(1, 4, &[("RINGFLEET_EMULATED_RANGES", &file)], module_path!(), &[WEIGHING]);
    let ranges = std::fs::read_to_string(&file).expect("ranges have ended");
    std::fs::remove_file(file).expect("it is ours");
    for name in ["announce", "counters", "swap"] {
        assert!(ranges.lines().any(|line| line == format!("ringfleet {name}")), "{name}: {ranges}");
    }
}

#[test]
#[ignore = "full tier: archs"]
fn full_archs_a_kernel_without_timing_compiles_and_lacks_its_code() {
    let types = device_types(&ringfleet_actor::types![Mill]).expect("device code");
    let geometry = Geometry::for_multiprocessors(132);
    let unit = Unit::new(&geometry, Arch { major: 9, minor: 0 }, Variant::default(), &types).expect("possible");
    let [with, without] = [unit.clone(), unit.without_timing()].map(|unit| measure(&unit).expect("it compiles"));
    assert!(with.instructions > without.instructions, "{with:?} against {without:?}");
}
