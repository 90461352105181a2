//! One device of each kind, for tests that hold on all: threads, threads of a device process, and the GPUs that there are, two at most.
//! Device processes are the test's executable, started again with a variable set.

use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_actor::TypeDescriptor;
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::cuda::look::look;
use ringfleet_gpu::process::{GpuConfig, GroupDevice, GroupFabric, ProcessDevice, Role, Wanted, serve, start_group};
use ringfleet_gpu::{CpuDevice, CpuDeviceConfig, Device};

use crate::common::processes::{PART, launch};

/// Of each GPU.
pub const ARENA_BYTES: u64 = 64 << 20;

/// The body of a module's test `as_a_started_process`.
pub fn serve_if_started(types: &[&'static TypeDescriptor]) {
    let Ok(part) = std::env::var(PART) else { return };
    let cache = std::env::temp_dir().join("ringfleet-cubin");
    let role = part.parse().map_or(Role::Cpu, |ordinal| Role::Gpu { ordinal, cache });
    let socket = std::io::stdin().as_fd().try_clone_to_owned().expect("standard input");
    serve(&role, types, Arc::new(SystemClock), socket).expect("served");
    std::process::exit(0);
}

/// `module` is the caller's `module_path!()`.
pub fn start(module: &str, types: &[&'static TypeDescriptor], cpu: CpuDeviceConfig) -> Vec<Box<dyn Device>> {
    start_over(GroupFabric::Vmm, module, types, cpu)
}

/// The same with the fabric of the two GPUs.
pub fn start_over(
    fabric: GroupFabric,
    module: &str,
    types: &[&'static TypeDescriptor],
    cpu: CpuDeviceConfig,
) -> Vec<Box<dyn Device>> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let launch = |part: &str| {
        let mut launch = launch(module, part, Duration::from_secs(90));
        launch.env.push(("CUDA_MODULE_LOADING".into(), "EAGER".into()));
        launch
    };
    let process = |part, wanted| ProcessDevice::start(launch(part), &wanted, types, clock.clone()).expect("a device");
    let threads = CpuDevice::start(&cpu, types, clock.clone()).expect("a device");
    let mut devices: Vec<Box<dyn Device>> = vec![Box::new(threads), Box::new(process("threads", Wanted::Cpu(cpu)))];
    let (seen, config) = (look(), GpuConfig { arena_bytes: Some(ARENA_BYTES), fabric, ..GpuConfig::DEFAULT });
    match (&seen.gpus[..], &seen.nvrtc) {
        ([one, other, ..], Ok(_)) if one.peers.contains(&other.uuid) => {
            let members = start_group(["0", "1"].map(launch).into(), &config, types, &clock).expect("a group");
            devices.push(Box::new(GroupDevice::new(members.into_iter().map(Box::new))));
        }
        _ if std::env::var("RINGFLEET_REQUIRE_GPUS").is_ok_and(|count| count != "1") => {
            panic!("RINGFLEET_REQUIRE_GPUS is set: no two GPUs that reach each other")
        }
        ([_, ..], Ok(_)) => devices.push(Box::new(process("0", Wanted::Gpu(config)))),
        _ => {
            assert!(std::env::var_os("RINGFLEET_REQUIRE_GPU").is_none(), "RINGFLEET_REQUIRE_GPU is set: no GPU");
        }
    }
    devices
}
