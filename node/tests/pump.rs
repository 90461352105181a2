//! The pump against devices that misbehave on purpose.

use std::{
    collections::{BTreeMap, VecDeque},
    io::{Stdin, stdin},
    os::fd::{AsFd, BorrowedFd},
    sync::{
        Arc, LazyLock, Mutex, MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Wake, Waker},
    time::Duration,
};

use ringfleet_abi::{
    ActorId, Control, DeviceIndex, Envelope, Epoch, Flags, KeySpace, RestartMode, SessionId, SetId, ShadowStep,
    ShardId, ShardIndex, Status, WorkerCounters, WorkerIndex,
};
use ringfleet_actor::{Behaviour as _, Message as _};
use ringfleet_actors::counter::{self, Counter};
use ringfleet_env::{Env, Instant, ManualClock};
use ringfleet_gpu::{
    CpuDevice, CpuDeviceConfig, Device, Full, Transfers,
    device::Ingress,
    process::{Member, PeerAnswer},
};
use ringfleet_node::pump::{DeviceEvent, EGRESS_BACKLOG_MAX, Next, Pump, STOP_LIMIT};
use ringfleet_runs::Queue;
use tokio::sync::Notify;

/// What a scripted device does when it is asked for egress.
type Egress = Box<dyn FnMut(&mut Script) -> Option<Envelope> + Send>;

#[derive(Default)]
struct Script {
    done: u64,
    stopped: bool,
    statuses: VecDeque<Status>,
    is_halted: bool,
    taken: Vec<Envelope>,
    refuse_ingress: bool,
    /// Gives as much egress at a time as there is room for, not one envelope.
    floods: bool,
}

struct Scripted {
    script: Script,
    /// Takes controls; if not, none before a lease.
    obeys: bool,
    dropped: Arc<AtomicUsize>,
    egress: Egress,
    polled: Arc<AtomicUsize>,
    /// How often the pump has read the counters of sets, as it does before it sleeps.
    refreshed: Arc<AtomicUsize>,
    ingress: Arc<Mutex<Vec<Envelope>>>,
}

impl Drop for Scripted {
    fn drop(&mut self) {
        self.dropped.fetch_add(1, Ordering::Release);
    }
}

impl Device for Scripted {
    fn push_ingress(&mut self, envelopes: &[Envelope]) -> usize {
        // Takes one of each hand-over, then none, in turn: the pump has to keep the rest in order.
        self.script.refuse_ingress = !self.script.refuse_ingress;
        let taken = usize::from(!self.script.refuse_ingress).min(envelopes.len());
        self.script.taken.extend_from_slice(&envelopes[..taken]);
        *self.ingress.lock().expect("no panic") = self.script.taken.clone();
        taken
    }

    fn ingress_worker(&self, _envelope: &Envelope) -> WorkerIndex {
        WorkerIndex(0)
    }

    fn poll_egress(&mut self, envelopes: &mut [Envelope]) -> usize {
        self.polled.fetch_add(1, Ordering::Relaxed);
        let mut taken = 0;
        while taken < if self.script.floods { envelopes.len() } else { 1 }
            && let Some(envelope) = (self.egress)(&mut self.script)
        {
            envelopes[taken] = envelope;
            taken += 1;
        }
        taken
    }

    fn submit(&mut self, control: Control) -> Result<(), Full> {
        self.obeys |= matches!(control, Control::Lease { .. });
        if !self.obeys {
            return Err(Full);
        }
        if let Control::Shadow { ticket, step } = control {
            self.script.is_halted = step == ShadowStep::Halt;
            self.script.statuses.extend(self.script.is_halted.then_some(Status::Shadow {
                ticket,
                step,
                is_done: true,
            }));
        }
        assert!(
            !(self.script.is_halted && matches!(control, Control::RouteCommit { .. })),
            "it would never be flushed"
        );
        if let Control::RouteCommit { version } = control {
            self.script.statuses.push_back(Status::RouteFlushed { version });
        }
        if control == Control::Stop && !self.script.stopped {
            self.script.stopped = true;
            self.script.statuses.push_back(Status::Stopped);
        }
        Ok(())
    }

    fn poll_status(&mut self) -> Option<Status> {
        self.script.statuses.pop_front()
    }

    fn counters(&self, _worker: WorkerIndex) -> WorkerCounters {
        WorkerCounters { ingress_done: self.script.done, ..WorkerCounters::default() }
    }

    fn handled_by_set(&self) -> BTreeMap<SetId, u64> {
        self.refreshed.fetch_add(1, Ordering::Relaxed);
        BTreeMap::new()
    }

    fn workers(&self) -> u16 {
        1
    }
}

fn envelope(key: u64) -> Envelope {
    let actor = ActorId::new(SetId(1), key);
    Envelope::new(actor, actor, 1, Flags::NONE, &[]).expect("an empty payload")
}

/// Stops a pump and waits for its end.
fn stop(pump: Pump) -> ringfleet_env::TaskEnd {
    Env::run_tokio(1, |_| pump.stop()).expect("a runtime")
}

struct Running {
    env: Env,
    pump: Pump,
    dropped: Arc<AtomicUsize>,
    polled: Arc<AtomicUsize>,
    refreshed: Arc<AtomicUsize>,
    ingress: Arc<Mutex<Vec<Envelope>>>,
}

fn start(egress: Egress) -> Running {
    start_with(Env::tokio(), true, egress)
}

fn start_with(env: Env, obeys: bool, egress: Egress) -> Running {
    let (polled, dropped, ingress) = (Arc::<AtomicUsize>::default(), Arc::<AtomicUsize>::default(), Arc::default());
    let refreshed = Arc::<AtomicUsize>::default();
    let device = Scripted {
        script: Script::default(),
        obeys,
        dropped: dropped.clone(),
        egress,
        polled: polled.clone(),
        refreshed: refreshed.clone(),
        ingress: Arc::clone(&ingress),
    };
    let pump = Pump::start(&env, DeviceIndex(0), Box::new(device), Arc::new(Notify::new())).expect("a thread");
    Running { env, pump, dropped, polled, refreshed, ingress }
}

impl Running {
    fn deadline(&self) -> Instant {
        self.env.now() + Duration::from_secs(20)
    }

    fn wait(&self, what: &str, mut ready: impl FnMut() -> bool) {
        let deadline = self.deadline();
        while !ready() {
            assert!(self.env.now() < deadline, "waited too long for {what}");
            std::thread::yield_now();
        }
    }
}

#[test]
fn a_refusal_is_seen_before_its_message_counts_as_done() {
    // The device refuses a message in the instant after its egress was found empty: verdict first, then `ingress_done`.
    let mut polls = 0;
    let mut verdict = None;
    let running = start(Box::new(move |script| {
        polls += 1;
        let out = verdict.take();
        if polls == 3 {
            verdict = Some(envelope(7));
            script.done = 1;
        }
        out
    }));
    let mut events = Vec::new();
    running.wait("the message to be done", || {
        running.pump.take_events(usize::MAX, &mut events);
        events.iter().any(|event| matches!(event, DeviceEvent::IngressDone { .. }))
    });
    assert!(
        matches!(&events[..], [DeviceEvent::Egress(batch), DeviceEvent::IngressDone { total: 1, .. }] if batch[0].to_key == 7),
        "{events:?}"
    );
    assert_eq!(stop(running.pump), ringfleet_env::TaskEnd::Completed);
}

#[test]
fn a_refusal_is_seen_first_also_where_the_agent_has_no_room_for_all_egress_at_once() {
    // A pass of more than the agent has room for; when that is full the device refuses a message, and has the verdict for the next pass.
    const FULL: u64 = EGRESS_BACKLOG_MAX as u64;
    const VERDICT: u64 = FULL + 11;
    let mut key = 0;
    let running = start(Box::new(move |script| {
        script.floods = true;
        key += 1;
        script.done = u64::from(key >= FULL);
        (key < VERDICT - 1 || key == VERDICT).then(|| envelope(key))
    }));
    let mut events = Vec::new();
    running.wait("the message to be done", || {
        running.pump.take_events(usize::MAX, &mut events);
        events.iter().any(|event| matches!(event, DeviceEvent::IngressDone { .. }))
    });
    assert!(
        matches!(&events[..], [.., DeviceEvent::Egress(batch), DeviceEvent::IngressDone { .. }] if batch[0].to_key == VERDICT),
        "C3, C4"
    );
    assert_eq!(stop(running.pump), ringfleet_env::TaskEnd::Completed);
}

#[test]
fn what_was_sent_before_a_flush_is_seen_before_it_counts_as_flushed() {
    // The device flushes its routes in the instant after its egress was found empty: egress first, then the status.
    let mut polls = 0;
    let mut sent = None;
    let running = start(Box::new(move |script| {
        polls += 1;
        let out = sent.take();
        if polls == 3 {
            sent = Some(envelope(7));
            script.statuses.push_back(Status::RouteFlushed { version: 1 });
        }
        out
    }));
    let mut events = Vec::new();
    running.wait("the flush", || {
        running.pump.take_events(usize::MAX, &mut events);
        events.iter().any(|event| matches!(event, DeviceEvent::Status(Status::RouteFlushed { .. })))
    });
    assert!(
        matches!(&events[..], [DeviceEvent::Egress(batch), DeviceEvent::Status(Status::RouteFlushed { version: 1 })] if batch[0].to_key == 7),
        "C3: {events:?}"
    );
    assert_eq!(stop(running.pump), ringfleet_env::TaskEnd::Completed);
}

#[test]
fn a_halt_is_answered_behind_its_egress_and_other_controls_wait_until_the_device_proceeds() {
    // The last message is published in the instant after the egress was found empty.
    let mut polls_halted = 0;
    let running = start(Box::new(move |script| {
        polls_halted += u32::from(script.is_halted);
        (script.is_halted && polls_halted == 2).then(|| envelope(7))
    }));
    let mut events = Vec::new();
    let mut wait_for = |count: usize| {
        running.wait("events", || {
            running.pump.take_events(usize::MAX, &mut events);
            events.len() >= count
        });
    };
    running.pump.submit(Control::Shadow { ticket: 1, step: ShadowStep::Halt });
    running.pump.submit(Control::RouteCommit { version: 5 });
    wait_for(2);
    running.pump.submit(Control::Shadow { ticket: 1, step: ShadowStep::Proceed });
    wait_for(3);
    use DeviceEvent::{Egress, Status as Said};
    assert!(
        matches!(&events[..], [Egress(_), Said(Status::Shadow { .. }), Said(Status::RouteFlushed { version: 5 })]),
        "{events:?}"
    );
    assert_eq!(stop(running.pump), ringfleet_env::TaskEnd::Completed);
}

#[test]
fn egress_that_nobody_takes_stays_in_the_device() {
    let mut key = 0;
    let running = start(Box::new(move |_| {
        key += 1;
        Some(envelope(key))
    }));
    running.wait("the backlog to fill", || running.polled.load(Ordering::Relaxed) >= EGRESS_BACKLOG_MAX);
    // The pump looks at the backlog before each round, so once it is full polling stops for good.
    let full = running.polled.load(Ordering::Relaxed);
    assert!(full <= EGRESS_BACKLOG_MAX, "{full} envelopes taken");
    let mut events = Vec::new();
    let taken = |events: &[DeviceEvent]| -> usize {
        let count = |event: &DeviceEvent| if let DeviceEvent::Egress(batch) = event { batch.len() } else { 0 };
        events.iter().map(count).sum()
    };
    // The last envelope is counted as polled before it is handed over. Taking the first makes room for more.
    running.wait("the backlog", || {
        running.pump.take_events(usize::MAX, &mut events);
        taken(&events) >= EGRESS_BACKLOG_MAX
    });
    let mut next = 1;
    for event in &events {
        let DeviceEvent::Egress(batch) = event else { panic!("{event:?}") };
        for envelope in batch {
            assert_eq!(envelope.to_key, next, "C3");
            next += 1;
        }
    }
    running.wait("the pump to go on", || running.polled.load(Ordering::Relaxed) > full);
    assert_eq!(stop(running.pump), ringfleet_env::TaskEnd::Completed);
}

#[test]
fn ingress_that_the_device_does_not_take_keeps_its_order() {
    let running = start(Box::new(|_| None));
    for first in [0, 100, 200] {
        running.pump.push_ingress(&mut (first..first + 100).map(envelope).collect());
    }
    let taken = || running.ingress.lock().expect("no panic").iter().map(|envelope| envelope.to_key).collect::<Vec<_>>();
    running.wait("the device to take everything", || taken().len() == 300);
    assert_eq!(taken(), (0..300).collect::<Vec<_>>(), "C3");
    assert_eq!(stop(running.pump), ringfleet_env::TaskEnd::Completed);
}

#[test]
fn steady_egress_does_not_hold_up_acknowledgements() {
    // There is never a moment in which egress is empty.
    let running = start(Box::new(|script| {
        script.done += 1;
        Some(envelope(script.done))
    }));
    let mut events = Vec::new();
    running.wait("a message to be done", || {
        running.pump.take_events(usize::MAX, &mut events);
        events.iter().any(|event| matches!(event, DeviceEvent::IngressDone { .. }))
    });
    let mut seen = 0;
    for event in &events {
        match event {
            DeviceEvent::MemberLost(_) | DeviceEvent::MemberClosed(_) => unreachable!("it is no group"),
            DeviceEvent::Egress(batch) => seen = batch.last().map_or(seen, |last| last.to_key),
            DeviceEvent::IngressDone { total, .. } => {
                assert!(*total <= seen, "C3: {total} done, egress seen to {seen}")
            }
            DeviceEvent::Bundle(_) | DeviceEvent::Status(_) => {}
        }
    }
    assert_eq!(stop(running.pump), ringfleet_env::TaskEnd::Completed);
}

/// Regression: GPUs that form one device flush routes only under a lease, and that waited behind what waited for the flush.
#[test]
fn a_lease_passes_controls_that_the_device_has_no_room_for() {
    let running = start_with(Env::tokio(), false, Box::new(|_| None));
    for control in [1, 2].map(|version| Control::RouteCommit { version }) {
        running.pump.submit(control);
    }
    running.pump.submit(Control::Lease { deadline_ns: u64::MAX });
    let mut events = Vec::new();
    running.wait("the controls before the lease", || {
        running.pump.take_events(usize::MAX, &mut events);
        matches!(events.last(), Some(DeviceEvent::Status(Status::RouteFlushed { version: 2 })))
    });
    assert_eq!(stop(running.pump), ringfleet_env::TaskEnd::Completed);
}

#[test]
fn the_pump_polls_for_an_unhandled_ask_and_only_for_a_while() {
    let clock = Arc::new(ManualClock::new(1, 1));
    let mut running = start_with(Env::tokio().with_clock(clock.clone()), true, Box::new(|_| None));
    running.env = Env::tokio();
    let sleeps_in_polls = |polls: usize| {
        let (end, before) = (running.polled.load(Ordering::Relaxed) + polls, running.refreshed.load(Ordering::Relaxed));
        running.wait("polls", || running.polled.load(Ordering::Relaxed) >= end);
        running.refreshed.load(Ordering::Relaxed) - before
    };
    running.pump.expect_reply();
    running.pump.push_ingress(&mut vec![envelope(1)].into());
    running.wait("the ask", || !running.ingress.lock().expect("no panic").is_empty());
    assert!(sleeps_in_polls(1_000) <= 1);
    clock.advance(Duration::from_millis(2));
    running.wait("a pump that sleeps again", || sleeps_in_polls(20) >= 10);
    stop(running.pump);
}

#[test]
fn a_device_that_takes_no_controls_is_dropped_at_the_limit() {
    let clock = Arc::new(ManualClock::new(1, 1));
    let mut running = start_with(Env::tokio().with_clock(clock.clone()), false, Box::new(|_| None));
    running.pump.submit(Control::Pause);
    running.pump.ask_to_stop();
    let deadline = Env::tokio().now() + Duration::from_secs(20);
    while !running.pump.is_dead() {
        assert!(Env::tokio().now() < deadline, "the pump goes on for ever");
        clock.advance(STOP_LIMIT);
        std::thread::yield_now();
    }
    assert_eq!(stop(running.pump), ringfleet_env::TaskEnd::Completed);
    assert_eq!(running.dropped.load(Ordering::Acquire), 1);
}

#[test]
fn a_dropped_pump_leaves_no_device_behind() {
    let Running { env, pump, dropped, .. } = start(Box::new(|_| None));
    drop(pump);
    let deadline = env.now() + Duration::from_secs(20);
    while dropped.load(Ordering::Acquire) == 0 {
        assert!(env.now() < deadline, "the device goes on");
        std::thread::yield_now();
    }
}

fn cpu_device(env: &Env, tasks: bool) -> Box<dyn Device> {
    let config = CpuDeviceConfig { workers: 1, spin_ns: 0, ..CpuDeviceConfig::DEFAULT };
    let types = [Counter::DESCRIPTOR];
    let device = if tasks {
        CpuDevice::start_tasks(env, &config, &types)
    } else {
        CpuDevice::start(&config, &types, env.clock())
    };
    Box::new(device.expect("a device"))
}

struct Notifier(Arc<Notify>);

impl Wake for Notifier {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// One ask after the other through a pump; gives how long they took.
async fn ask_by_ask(env: &Env, device: Box<dyn Device>, asks: u32) -> Duration {
    let agent = Arc::new(Notify::new());
    let mut pump = Pump::start(env, DeviceIndex(0), device, agent.clone()).expect("a pump");
    let waker = Waker::from(Arc::new(Notifier(agent.clone())));
    let (set, keys, shards) = (SetId(1), KeySpace::Dense { count: 1 }, 1);
    let shard = ShardId::new(set, ShardIndex(0));
    pump.submit(Control::AddSet {
        set,
        tag: 1,
        type_index: Some(0),
        keys,
        shards,
        actors_per_shard: 1,
        restart: RestartMode::Stop,
    });
    pump.submit(Control::Assign { shard, epoch: Epoch(1), worker: WorkerIndex(0) });
    pump.submit(Control::Lease { deadline_ns: u64::MAX });
    let began = env.now();
    let mut events = Vec::new();
    for number in 1..=asks {
        let (from, to) = (ActorId::client(SessionId(1), number), ActorId::new(set, 0));
        let ask = Envelope::new(from, to, counter::Read::KIND, Flags::ASK, &[]).expect("a payload");
        pump.push_ingress(&mut vec![ask].into());
        loop {
            let next = pump.turn(&waker);
            pump.take_events(usize::MAX, &mut events);
            let answered =
                |event: &DeviceEvent| matches!(event, DeviceEvent::Egress(answers) if answers[0].to() == from);
            if events.drain(..).any(|event| answered(&event)) {
                break;
            }
            if next != Next::Now {
                agent.notified().await;
            }
        }
    }
    let took = env.now() - began;
    assert_eq!(pump.stop().await, ringfleet_env::TaskEnd::Completed);
    took
}

#[test]
fn agent_pump_and_workers_wake_each_other() {
    // A missed wake-up costs 100 ms, until the next look.
    let took = ringfleet_virtual_time::run(async |env| ask_by_ask(&env, cpu_device(&env, true), 300).await);
    assert!(took < Duration::from_millis(100), "{took:?} for 300 asks");
    // With threads only the agent has no next look. Shuttle covers the others (`tests/threads`).
    crate::common::run(2, async |env| ask_by_ask(&env, cpu_device(&env, false), 300).await);
}

/// Counts how often it is woken.
#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

mod wide {
    use ringfleet_actor::prelude::*;
    use ringfleet_actors::counter::Add;

    #[actor(name = "test.wide", width = warp)]
    #[derive(Default)]
    pub struct Wide {
        total: i64,
    }

    #[handlers]
    impl Wide {
        fn on_add(&mut self, m: &Add, _ctx: &mut Ctx) {
            self.total += m.amount;
        }
    }
}

#[test]
fn a_full_batch_wakes_the_driver_at_once_only_if_a_wide_actor_may_hold_up_the_next_round() {
    for (type_index, expected) in [(0, 0), (1, 1)] {
        let config = CpuDeviceConfig { workers: 1, batch: 4, ..CpuDeviceConfig::DEFAULT };
        let types = [Counter::DESCRIPTOR, wide::Wide::DESCRIPTOR];
        let mut device = CpuDevice::stepped(&config, &types, Arc::new(ManualClock::new(1, 1))).expect("a device");
        let (set, keys, restart) = (SetId(1), KeySpace::Dense { count: 1 }, RestartMode::Stop);
        for control in [
            Control::AddSet {
                set,
                tag: 1,
                type_index: Some(type_index),
                keys,
                shards: 1,
                actors_per_shard: 1,
                restart,
            },
            Control::Assign { shard: ShardId::new(set, ShardIndex(0)), epoch: Epoch(1), worker: WorkerIndex(0) },
            Control::Lease { deadline_ns: u64::MAX },
        ] {
            device.submit(control).expect("room");
        }
        assert!(device.settle(10));

        let (from, to) = (ActorId::client(SessionId(1), 0), ActorId::new(set, 0));
        let add = Envelope::new(from, to, counter::Add::KIND, Flags::NONE, &1_i64.to_le_bytes()).expect("a payload");
        assert_eq!(device.push_ingress(&[add; 8]), 8);
        let wakes = Arc::new(Wakes::default());
        device.watch(&Waker::from(wakes.clone()));
        assert!(device.step(WorkerIndex(0)));
        assert_eq!(device.counters(WorkerIndex(0)).ingress_done, 4);
        assert_eq!(wakes.0.load(Ordering::Relaxed), expected, "type {type_index}");
        assert!(device.settle(10));
        assert_eq!(wakes.0.load(Ordering::Relaxed), 1, "type {type_index} after its last batch");
    }
}

/// What a [`Gpu`] has and says.
#[derive(Debug, Default)]
struct GpuState {
    full: bool,
    behind: bool,
    done: u64,
    /// Parts of an image that have yet to move.
    image_parts: u32,
    pushed: Vec<u64>,
    statuses: VecDeque<Status>,
}

/// A member with one worker, whose pump runs in turns.
#[derive(Clone, Debug, Default)]
struct Gpu(Arc<Mutex<GpuState>>);

impl Gpu {
    fn state(&self) -> MutexGuard<'_, GpuState> {
        self.0.lock().expect("no panic")
    }
}

impl Device for Gpu {
    fn push_ingress(&mut self, _: &[Envelope]) -> usize {
        unreachable!("the group chooses the worker")
    }
    fn ingress_worker(&self, _: &Envelope) -> WorkerIndex {
        WorkerIndex(0)
    }
    fn poll_egress(&mut self, _: &mut [Envelope]) -> usize {
        0
    }
    fn egress_is_behind(&self) -> bool {
        self.state().behind
    }
    fn submit(&mut self, control: Control) -> Result<(), Full> {
        if let Control::RouteCommit { version } = control {
            self.state().statuses.push_back(Status::RouteFlushed { version });
        }
        Ok(())
    }
    fn poll_status(&mut self) -> Option<Status> {
        self.state().statuses.pop_front()
    }
    fn counters(&self, _: WorkerIndex) -> WorkerCounters {
        WorkerCounters { ingress_done: self.state().done, ..WorkerCounters::default() }
    }
    fn workers(&self) -> u16 {
        1
    }
    fn take_transfers(&mut self) -> Transfers {
        let mut state = self.state();
        let Some(left) = state.image_parts.checked_sub(1) else { return Transfers::Idle };
        state.image_parts = left;
        Transfers::Moving
    }
    fn can_wake(&self) -> bool {
        true
    }
}

impl Member for Gpu {
    fn push_to(&mut self, _: WorkerIndex, envelope: &Envelope) -> bool {
        let has_room = !self.state().full;
        self.state().pushed.extend(has_room.then_some(envelope.to_key));
        has_room
    }
    fn publish(&mut self) {}
    fn fabric(&self) -> Option<(BorrowedFd<'_>, u64)> {
        static ANY: LazyLock<Stdin> = LazyLock::new(stdin);
        Some((ANY.as_fd(), 1))
    }
    fn change_peer(&mut self, _: usize, _: Option<(BorrowedFd<'_>, u64)>) {}
    fn owes_answer(&self) -> bool {
        false
    }
    fn poll_answer(&mut self) -> Option<PeerAnswer> {
        None
    }
    fn condemn_for(&mut self, _: String) {}
}

#[test]
fn a_pump_does_not_sleep_between_the_parts_of_an_image() {
    let (idle, busy) = (Gpu::default(), Gpu::default());
    let members: Vec<Box<dyn Member>> = vec![Box::new(idle), Box::new(busy.clone())];
    let mut pump = Pump::start_group(&Env::tokio(), DeviceIndex(0), members, Arc::default()).expect("no thread");
    let mut turns_until_sleep = || (0..10_000).take_while(|_| pump.turn(Waker::noop()) == Next::Now).count();
    turns_until_sleep();
    busy.state().image_parts = 1_000;
    assert_eq!(turns_until_sleep(), 1_000);
}

#[test]
fn what_was_for_a_lost_member_is_neither_acknowledged_nor_given_to_another() {
    let (kept, lost, set) = (Gpu::default(), Gpu::default(), SetId(1));
    let members: Vec<Box<dyn Member>> = vec![Box::new(kept.clone()), Box::new(lost.clone())];
    let mut pump = Pump::start_group(&Env::tokio(), DeviceIndex(0), members, Arc::default()).expect("no thread");
    let turns = |pump: &mut Pump| {
        let mut events = Vec::new();
        (0..4).for_each(|_| _ = pump.turn(Waker::noop()));
        pump.take_events(usize::MAX, &mut events);
        events
    };
    let (keys, restart) = (KeySpace::Dense { count: 2 }, RestartMode::Stop);
    pump.submit(Control::AddSet { set, tag: 1, type_index: Some(0), keys, shards: 2, actors_per_shard: 1, restart });
    for at in 0..2 {
        pump.submit(Control::Assign {
            shard: ShardId::new(set, ShardIndex(at)),
            epoch: Epoch(1),
            worker: WorkerIndex(at),
        });
    }
    assert!(turns(&mut pump).is_empty());
    kept.state().full = true;
    pump.push_ingress(&mut [1, 0, 1].into_iter().map(envelope).collect());
    let statuses = [Status::WorkerLost { worker: WorkerIndex(0) }].into();
    *lost.state() = GpuState { done: 1, behind: true, statuses, ..GpuState::default() };
    assert!(matches!(turns(&mut pump)[..], [DeviceEvent::MemberLost(1)]));
    pump.vacate(1, 0);
    assert!(turns(&mut pump).is_empty(), "an envelope for it is still here");
    kept.state().full = false;
    assert!(matches!(turns(&mut pump)[..], [DeviceEvent::MemberClosed(_)]));
    assert_eq!(kept.state().pushed, [0]);
}

/// A device of one worker that answers each envelope with itself. Its split egress waits for the ingress, which only another thread can push.
#[derive(Default)]
struct Mirror {
    waiting: Mutex<VecDeque<Envelope>>,
    pushed: AtomicUsize,
    splits: Arc<AtomicUsize>,
    is_stopped: bool,
}

impl Mirror {
    fn push(&self, envelopes: &[Envelope]) -> usize {
        let taken = envelopes.len().min(1000);
        self.waiting.lock().expect("no panic").extend(&envelopes[..taken]);
        self.pushed.fetch_add(taken, Ordering::SeqCst);
        taken
    }

    fn poll(&self, out: &mut [Envelope]) -> usize {
        let mut waiting = self.waiting.lock().expect("no panic");
        let count = waiting.len().min(out.len());
        waiting.drain(..count).zip(out).for_each(|(envelope, place)| *place = envelope);
        count
    }
}

impl Device for Mirror {
    fn push_ingress(&mut self, envelopes: &[Envelope]) -> usize {
        self.push(envelopes)
    }
    fn ingress_worker(&self, _: &Envelope) -> WorkerIndex {
        WorkerIndex(0)
    }
    fn poll_egress(&mut self, out: &mut [Envelope]) -> usize {
        self.poll(out)
    }
    fn split(&mut self) -> Option<(Ingress<'_>, ringfleet_gpu::device::Egress<'_>)> {
        self.splits.fetch_add(1, Ordering::SeqCst);
        let (this, before) = (&*self, self.pushed.load(Ordering::SeqCst));
        let poll = move |out: &mut [Envelope], _: &mut Vec<_>| {
            let env = Env::tokio();
            let deadline = env.now() + Duration::from_secs(10);
            while this.pushed.load(Ordering::SeqCst) == before {
                assert!(env.now() < deadline, "ingress does not run beside egress");
                std::thread::yield_now();
            }
            this.poll(out)
        };
        let push = move |queue: &mut Queue| {
            let taken = this.push(&queue.iter().take(1000).collect::<Vec<_>>());
            queue.drop_front(taken);
            taken
        };
        Some((Box::new(push), Box::new(poll)))
    }
    fn submit(&mut self, control: Control) -> Result<(), Full> {
        self.is_stopped |= control == Control::Stop;
        Ok(())
    }
    fn poll_status(&mut self) -> Option<Status> {
        std::mem::take(&mut self.is_stopped).then_some(Status::Stopped)
    }
    fn counters(&self, _: WorkerIndex) -> WorkerCounters {
        WorkerCounters { ingress_done: self.pushed.load(Ordering::SeqCst) as u64, ..WorkerCounters::default() }
    }
    fn workers(&self) -> u16 {
        1
    }
}

#[test]
fn under_load_ingress_runs_beside_egress_and_nothing_is_acknowledged_before_its_answer() {
    const COUNT: u64 = 50_000;
    let (device, env) = (Mirror::default(), Env::tokio());
    let splits = device.splits.clone();
    let mut pump = Pump::start(&env, DeviceIndex(0), Box::new(device), Arc::default()).expect("a thread");
    pump.push_ingress(&mut (0..COUNT).map(envelope).collect());
    let (mut answered, mut done, mut events) = (0, 0, Vec::new());
    let deadline = env.now() + Duration::from_secs(20);
    while done < COUNT {
        assert!(!pump.is_dead() && env.now() < deadline, "{answered} answered, {done} done");
        pump.take_events(usize::MAX, &mut events);
        for event in events.drain(..) {
            match event {
                DeviceEvent::Egress(batch) => {
                    assert!(batch.iter().zip(answered..).all(|(answer, key)| answer.to_key == key), "C3: out of order");
                    answered += batch.len() as u64;
                }
                DeviceEvent::IngressDone { total, .. } => done = total,
                other => panic!("{other:?}"),
            }
            assert!(done <= answered, "C3: {done} are acknowledged and {answered} answered");
        }
        std::thread::yield_now();
    }
    assert_eq!(splits.load(Ordering::SeqCst), 49, "all steps but the first");
    assert_eq!(stop(pump), ringfleet_env::TaskEnd::Completed);
}
