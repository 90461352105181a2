//! A GPU in a device process keeps what threads in one keep (`process.rs`). The device processes are this test's executable, started again with a variable set.
#![cfg(target_os = "linux")]

use crate::emulated;

use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::common::processes::*;
use crate::fault::{Fault, await_fault};
use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::{
    ActorId, Control, Envelope, Epoch, Flags, KeySpace, RestartMode, RouteTarget, SessionId, SetId, ShardId,
    ShardIndex, Status, WorkerIndex,
};
use ringfleet_actor::{Message, TypeDescriptor};
use ringfleet_actors::echo::{Ping, Pong};
use ringfleet_actors::hop::Step;
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::Device;
use ringfleet_gpu::cuda::port;
use ringfleet_gpu::cuda::start::Source;
use ringfleet_gpu::process::{GpuConfig, Launch, ProcessDevice, Role, Wanted, serve};
use rustix::process::{Pid, Signal, kill_process};

const SET: SetId = SetId(3);

fn types() -> Vec<&'static TypeDescriptor> {
    ringfleet_actor::types![ringfleet_actors::echo::Echo, ringfleet_actors::hop::Hop]
}

/// A device process with this variable keeps its code there, others share a folder.
const CACHE: &str = "RINGFLEET_TEST_CACHE";

fn cache() -> PathBuf {
    std::env::var_os(CACHE).map_or_else(|| std::env::temp_dir().join("ringfleet-cubin"), PathBuf::from)
}

/// The main of the executables that the tests start.
#[test]
#[ignore = "entry point of child processes"]
fn as_a_started_process() {
    let Ok(part) = std::env::var(PART) else { return };
    let socket = || std::io::stdin().as_fd().try_clone_to_owned().expect("standard input");
    match part.as_str() {
        "device" => {
            await_fault(0);
            let role = Role::Gpu { ordinal: 0, cache: cache() };
            if let Err(error) = serve(&role, &types(), Arc::new(SystemClock), socket()) {
                eprintln!("the device process: {error}");
            }
        }
        "agent" => be_an_agent(),
        other => panic!("no part {other}"),
    }
    std::process::exit(0);
}

fn a_launch(part: &str) -> Launch {
    let mut launch = launch(module_path!(), part, Duration::from_secs(60));
    launch.env.push(("CUDA_MODULE_LOADING".into(), "EAGER".into()));
    launch
}

fn start() -> ProcessDevice {
    start_as(a_launch("device"))
}

fn start_as(launch: Launch) -> ProcessDevice {
    let wanted = Wanted::Gpu(GpuConfig { arena_bytes: Some(256 << 20), ..GpuConfig::DEFAULT });
    ProcessDevice::start(launch, &wanted, &types(), Arc::new(SystemClock)).expect("a device process")
}

fn await_statuses(device: &mut ProcessDevice, what: &str, mut count: u32, wanted: impl Fn(&Status) -> bool) {
    wait(device, what, |device| {
        while let Some(status) = device.poll_status() {
            count -= u32::from(wanted(&status));
        }
        (count == 0).then_some(())
    });
}

/// A set of 4,096 keys named like its type, on all workers.
fn deploy(device: &mut ProcessDevice, name: &str, type_index: u16) {
    let (keys, shards) = (KeySpace::Dense { count: 4096 }, 256);
    let (tag, restart) = (fnv1a32(name.as_bytes()), RestartMode::Stop);
    let type_index = Some(type_index);
    let add = Control::AddSet { set: SET, tag, type_index, keys, shards, actors_per_shard: 16, restart };
    device.submit(add).expect("room");
    for index in 0..shards {
        let (shard, worker) = (ShardId::new(SET, ShardIndex(index)), WorkerIndex(index % device.workers()));
        device.submit(Control::Assign { shard, epoch: Epoch(1), worker }).expect("room");
        device.submit(Control::Route { shard, target: RouteTarget::Worker(worker) }).expect("room");
    }
    device.submit(Control::RouteCommit { version: 1 }).expect("room");
    lease(device, 3_600_000);
    await_statuses(device, "the set", u32::from(shards) + 1, |status| {
        matches!(status, Status::Assigned { .. } | Status::RouteFlushed { .. })
    });
}

fn message<M: Message>(key: u64, ask: u32, message: &M) -> Envelope {
    let flags = if ask == 0 { Flags::NONE } else { Flags::ASK };
    message.to_envelope(ActorId::client(SessionId(5), ask), ActorId::new(SET, key), flags)
}

/// Asks every key once and checks the answers.
fn ask_all(device: &mut ProcessDevice) {
    let asks: Vec<Envelope> = (0..4096_u32).map(|n| message(n.into(), n + 1, &Ping { value: n.into() })).collect();
    let (mut rest, mut answers, mut out) = (&asks[..], Vec::new(), vec![Envelope::default(); 1024]);
    wait(device, "the answers", |device| {
        rest = &rest[device.push_ingress(rest)..];
        let count = device.poll_egress(&mut out);
        answers.extend_from_slice(&out[..count]);
        (answers.len() == asks.len()).then_some(())
    });
    let mut values: Vec<u64> =
        answers.iter().map(|answer| Pong::from_envelope(answer).expect("a pong").value).collect();
    values.sort_unstable();
    assert!(values.iter().copied().eq(0..4096));
}

#[test]
#[ignore = "needs a GPU"]
fn a_gpu_answers_through_its_process_and_ends_in_order() {
    let mut device = start();
    println!("{} workers of {}", device.workers(), device.facts().name);
    deploy(&mut device, "echo", 0);
    ask_all(&mut device);
    let total = wait(&mut device, "the counters", |device| {
        let total = device.total();
        (total.handled == 4096 && total.egress_out == 4096).then_some(total)
    });
    assert_eq!((total.in_flight(), total.ingress_done, total.dead_total()), (0, 4096, 0));
    device.submit(Control::Stop).expect("always taken");
    await_statuses(&mut device, "the end", 1, |status| *status == Status::Stopped);
}

#[test]
#[ignore = "needs a GPU"]
fn code_that_nobody_has_compiled_before_is_compiled_in_a_hurry_and_then_again() {
    let cache = std::env::temp_dir().join(format!("ringfleet-cubin-{}", std::process::id()));
    let start = || {
        let mut launch = a_launch("device");
        launch.env.push((CACHE.into(), cache.clone().into()));
        start_as(launch)
    };
    let fresh = |device: &mut ProcessDevice, count: u64, hurried: bool| {
        wait(device, "changes of the code", |device| {
            device.total();
            let changes = device.code_changes();
            (changes.count == count && changes.hurried == hurried).then_some(())
        });
    };
    let source = |device: &ProcessDevice| device.start_kernel().map(|kernel| kernel.source);
    let mut device = start();
    assert_eq!(source(&device), Some(Source::Built));
    deploy(&mut device, "echo", 0);
    ask_all(&mut device);
    fresh(&mut device, 2, false);
    ask_all(&mut device);
    drop(device);
    let mut again = start();
    assert_eq!(source(&again), Some(Source::Cached));
    deploy(&mut again, "echo", 0);
    ask_all(&mut again);
    fresh(&mut again, 1, false);
    drop(again);
    std::fs::remove_dir_all(&cache).expect("the code was kept");
}

#[test]
#[ignore = "needs a GPU"]
fn a_killed_gpu_process_is_noticed_within_50_ms_and_back_within_2_s() {
    is_noticed_and_back(Duration::from_millis(50), |device, _| {
        kill_process(Pid::from_raw(device.pid()).expect("a process"), Signal::KILL).expect("killed");
    });
}

/// The driver takes a tenth of a second to end a kernel that faults, and says so then.
#[test]
#[ignore = "needs a GPU"]
fn a_gpu_that_writes_to_an_illegal_address_is_back_within_2_s() {
    is_noticed_and_back(Duration::from_secs(1), |_, fault| fault.inject());
}

fn is_noticed_and_back(limit: Duration, end: impl Fn(&ProcessDevice, &Fault)) {
    for round in 0..3 {
        let fault = Fault::new();
        let mut launch = a_launch("device");
        launch.env.push(fault.variable());
        let mut device = start_as(launch);
        deploy(&mut device, "hop", 1);
        assert_eq!(device.push_ingress(&[message(0, 0, &Step { seed: 7, actors: 4096, ttl: u32::MAX })]), 1);
        let killed = SystemClock.now();
        end(&device, &fault);
        await_statuses(&mut device, "the loss", 1, |status| matches!(status, Status::WorkerLost { .. }));
        let noticed = SystemClock.now() - killed;
        println!("round {round}: {}", device.why_lost().expect("it is lost"));
        drop(device);
        let mut again = start();
        let back = SystemClock.now() - killed;
        deploy(&mut again, "echo", 0);
        ask_all(&mut again);
        println!("round {round}: noticed after {noticed:?}, another was ready after {back:?}");
        assert!(noticed <= limit, "noticed after {noticed:?}");
        assert!(back <= Duration::from_secs(2), "ready after {back:?}");
    }
}

/// Without a GPU its process ends and starts again as with one, only that the kernel is slow.
#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_processes_of_an_emulated_gpu_hold() {
    emulated::run(
        1,
        module_path!(),
        &[
            "a_gpu_answers_through_its_process_and_ends_in_order",
            "a_gpu_that_writes_to_an_illegal_address_is_back_within_2_s",
            "a_killed_gpu_process_is_noticed_within_50_ms_and_back_within_2_s",
            "code_that_nobody_has_compiled_before_is_compiled_in_a_hurry_and_then_again",
        ],
    );
}

fn be_an_agent() {
    match agents_task().as_str() {
        "start-and-stop" => {
            let rounds: u32 = std::env::var("RINGFLEET_TEST_STARTS").map_or(10, |text| text.parse().expect("a number"));
            let round = || {
                let mut device = start();
                let free = device.facts().memory_free_bytes;
                deploy(&mut device, "echo", 0);
                ask_all(&mut device);
                free
            };
            let free_before = round();
            let before = held();
            let mut free_after = 0;
            (0..rounds).for_each(|_| free_after = round());
            println!("\nheld {before:?} {:?}, {rounds} rounds, free memory {free_before} {free_after}", held());
            println!("verdict {}", before == held() && free_after + (64 << 20) > free_before);
        }
        "lease" => {
            let mut device = start();
            deploy(&mut device, "hop", 1);
            let steps: Vec<Envelope> =
                (0..4096).map(|key| message(key, 0, &Step { seed: key, actors: 4096, ttl: u32::MAX })).collect();
            let mut rest = &steps[..];
            wait(&mut device, "room", |device| {
                rest = &rest[device.push_ingress(rest)..];
                rest.is_empty().then_some(())
            });
            println!("\nshape {}", serde_json::to_string(&device.shape()).expect("text"));
            renew_until_killed(&mut device);
        }
        other => panic!("no agent does {other}"),
    }
}

#[test]
#[ignore = "needs a GPU"]
fn starts_and_stops_of_gpu_processes_leak_nothing() {
    let mut agent = TestAgent::start(a_launch("agent"), "start-and-stop");
    let held = agent.says("held");
    println!("{held}");
    assert_eq!(agent.says("verdict"), "true", "{held}");
}

#[test]
#[ignore = "needs a GPU"]
fn a_stopped_agents_gpu_is_quiet_when_the_lease_is_over() {
    let mut agent = TestAgent::start(a_launch("agent"), "lease");
    let shape = serde_json::from_str(&agent.says("shape")).expect("a shape");
    let spy = Spy::on(agent.id(), shape);
    let first = spy.handled();
    assert!(spy.handled() > first, "nothing moves");
    agent.signal(Signal::STOP);
    let deadline_ns = spy.last_deadline_ns();
    let running = spy.handled();
    // Deadline and clock are the device's own.
    assert!(port::device_ns(&*spy.map) < deadline_ns, "too late to see the device before the deadline");
    spy.await_device_ns(deadline_ns + 10_000_000);
    let at_the_end = spy.handled();
    spy.await_device_ns(deadline_ns + 200_000_000);
    println!(
        "{} messages between two looks before the deadline, {} after it",
        at_the_end - running,
        spy.handled() - at_the_end
    );
    assert!(at_the_end > running, "it went on until the deadline");
    assert_eq!(spy.handled(), at_the_end, "it executed past the lease and 10 ms");
}
