//! Messages between actors on one stepped worker, for counting instructions. The count repeats exactly, so it shows costs that are
//! smaller than the noise of a clock.
//!
//! ```sh
//! cargo build --release -p ringfleet-cpu --example instructions
//! valgrind --tool=callgrind --toggle-collect='*::counted' target/release/examples/instructions plain    # or tenant, or traced
//! ```

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::{
    ActorId, Border, Control, Envelope, Epoch, Flags, KeySpace, RestartMode, RouteTarget, SessionId, SetId, ShardId,
    ShardIndex, WorkerIndex,
};
use ringfleet_actor::Behaviour;
use ringfleet_actor::prelude::*;
use ringfleet_cpu::{CpuDevice, SteppedDevice};
use ringfleet_device::config::CpuDeviceConfig;
use ringfleet_device::device::Device;
use ringfleet_env::ManualClock;

const SET: SetId = SetId(1);
const ACTORS: u64 = 4096;
/// The first chain is the traced one.
const CHAINS: u64 = 10_000;
const STEPS: u64 = 25;
/// The worker samples by time, so the clock has to follow the messages.
const NS_PER_MESSAGE: u64 = 50;

#[message]
struct Step {
    seed: u64,
    left: u64,
}

#[actor(name = "walker", max_sends = 1)]
#[derive(Default)]
struct Walker {
    seeds: u64,
}

#[handlers]
impl Walker {
    fn on_step(&mut self, m: &Step, ctx: &mut Ctx) {
        self.seeds = self.seeds.wrapping_add(m.seed);
        if m.left > 1 {
            let seed = m.seed.wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_add(1);
            ctx.tell(Walker::at((seed >> 32) % ACTORS), &Step { seed, left: m.left - 1 })
        }
    }
}

fn deploy(device: &mut SteppedDevice, tenant: u16) {
    let (shard, worker) = (ShardId::new(SET, ShardIndex(0)), WorkerIndex(0));
    let (tag, keys, restart) = (fnv1a32(Walker::NAME.as_bytes()), KeySpace::Dense { count: ACTORS }, RestartMode::Stop);
    for control in [
        Control::Lease { deadline_ns: u64::MAX },
        Control::Border { set: SET, border: Border { tenant, ..Border::DEFAULT } },
        Control::AddSet {
            set: SET,
            tag,
            type_index: Some(0),
            keys,
            shards: 1,
            actors_per_shard: ACTORS as u32,
            restart,
        },
        Control::Assign { shard, epoch: Epoch(1), worker },
        Control::Route { shard, target: RouteTarget::Worker(worker) },
        Control::RouteCommit { version: 1 },
    ] {
        device.submit(control).expect("the device is idle");
        while device.step_all() || device.poll_status().is_some() {}
    }
}

/// Returns the messages that were handled.
#[inline(never)]
fn counted(device: &mut SteppedDevice, clock: &ManualClock, mut slots: &[Envelope]) -> u64 {
    let mut handled = 0;
    loop {
        slots = &slots[device.push_ingress(slots)..];
        if !device.step_all() {
            return handled;
        }
        let before = std::mem::replace(&mut handled, device.total().handled);
        clock.advance(Duration::from_nanos((handled - before) * NS_PER_MESSAGE));
        while device.poll_status().is_some() {}
    }
}

fn main() -> ExitCode {
    let (tenant, flags) = match std::env::args().nth(1).as_deref() {
        Some("plain") => (0, Flags::NONE),
        Some("tenant") => (1, Flags::NONE),
        Some("traced") => (0, Flags::TRACE),
        _ => {
            eprintln!("usage: instructions plain|tenant|traced");
            return ExitCode::from(2);
        }
    };
    let clock = Arc::new(ManualClock::new(1, 1));
    let config = CpuDeviceConfig { workers: 1, ..CpuDeviceConfig::DEFAULT };
    let mut device = CpuDevice::stepped(&config, &[Walker::DESCRIPTOR], clock.clone()).expect("a valid device");
    deploy(&mut device, tenant);
    let start = |seed| {
        let (from, to) = (ActorId::client(SessionId(1), 0), ActorId::new(SET, seed % ACTORS));
        Step { seed, left: STEPS }.to_envelope(from, to, if seed == 0 { flags } else { Flags::NONE })
    };
    let handled = counted(&mut device, &clock, &Vec::from_iter((0..CHAINS).map(start)));
    assert_eq!(handled, CHAINS * STEPS);
    println!("{handled} messages");
    ExitCode::SUCCESS
}
