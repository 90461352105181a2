//! An agent's thread and a pump. Compiled once per set of primitives.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use ringfleet_abi::{Control, DeviceIndex, Envelope, Status, WorkerCounters, WorkerIndex};
use ringfleet_env::{BoxFuture, Env, EnvParts, Executor, Instant, Task, TaskEnd, ThreadHandle, Timer};
use ringfleet_gpu::{Device, device::Full};
use shuttle::rand::Rng;
use tokio::sync::Notify;

use super::pump::{DeviceEvent, Next, Pump};
use crate::shuttle::clock::StepClock;
use crate::shuttle::device::{Seen, all_controls, device, is_done, questions};
use crate::shuttle::sync::{thread, thread_waker};

/// Threads of the model; no tasks, which the scenarios do not need.
#[derive(Debug)]
struct Threads;

impl Executor for Threads {
    fn spawn(&self, name: &'static str, _: BoxFuture<'static, ()>) -> Box<dyn Task> {
        unreachable!("a task `{name}`")
    }

    fn spawn_on_own_thread(&self, name: &str, _: BoxFuture<'static, ()>) -> io::Result<Box<dyn Task>> {
        unreachable!("a task `{name}`")
    }

    fn spawn_blocking(&self, _: Box<dyn FnOnce() + Send>) {
        unreachable!("a task")
    }

    #[allow(clippy::disallowed_methods)]
    fn spawn_thread(&self, name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<ThreadHandle> {
        shuttle::thread::spawn(work);
        // Of a thread of the system, which the caller lets go.
        Ok(ThreadHandle::new(name, std::thread::Builder::new().spawn(|| {})?))
    }

    fn timer(&self, _: Instant) -> Pin<Box<dyn Timer>> {
        unreachable!("a timer")
    }
}

fn env() -> Env {
    let parts = EnvParts::clone(Env::tokio().parts());
    Env::new(EnvParts { clock: Arc::new(StepClock::default()), executor: Arc::new(Threads), ..parts })
}

/// A device of one worker that answers each envelope by the same one, is done with it then, and wakes nobody.
#[derive(Default)]
struct Mirror {
    waiting: VecDeque<Envelope>,
    done: u64,
    controls: u64,
    statuses: VecDeque<Status>,
}

impl Device for Mirror {
    fn push_ingress(&mut self, envelopes: &[Envelope]) -> usize {
        let taken = envelopes.len().min(2);
        self.waiting.extend(&envelopes[..taken]);
        taken
    }
    fn ingress_worker(&self, _: &Envelope) -> WorkerIndex {
        WorkerIndex(0)
    }
    fn poll_egress(&mut self, envelopes: &mut [Envelope]) -> usize {
        let Some(envelope) = self.waiting.pop_front() else { return 0 };
        envelopes[0] = envelope;
        self.done += 1;
        1
    }
    fn submit(&mut self, control: Control) -> Result<(), Full> {
        self.controls += 1;
        if control == Control::Stop {
            self.statuses.push_back(Status::Stopped);
        }
        Ok(())
    }
    fn poll_status(&mut self) -> Option<Status> {
        self.statuses.pop_front()
    }
    fn counters(&self, _: WorkerIndex) -> WorkerCounters {
        WorkerCounters { ingress_done: self.done, ..WorkerCounters::default() }
    }
    fn workers(&self) -> u16 {
        1
    }
}

/// How often a thread of the agent lets the other one run before it goes on: as often as a pump needs to spin, doze and sleep.
const PAUSE_MAX: u32 = 3000;

/// How often others run while a worker looks at its clock, at most: an agent that drives it goes to sleep between two of its rounds.
const WORKER_TURNS: u32 = 8;

/// The agent hands over envelopes in three parts, and sleeps until they have come back; the pump, which has a thread, sleeps until it is
/// given something. Nothing is lost, nothing overtakes, nobody sleeps for ever, and a pump that is stopped ends (C3, C9).
pub fn a_pump_with_a_thread() {
    let agent = Arc::new(Notify::new());
    let pump = Pump::start(&env(), DeviceIndex(0), Box::new(Mirror::default()), agent.clone()).expect("a thread");
    let (mut came, mut done, mut events) = (Vec::new(), 0, Vec::new());
    for part in 0..3_u64 {
        // The pump may be anywhere between its last look and deep sleep.
        for _ in 0..shuttle::rand::thread_rng().gen_range(0..PAUSE_MAX) {
            shuttle::thread::yield_now();
        }
        let mut envelopes = (0..3).map(|n| Envelope { to_key: part * 3 + n, ..Envelope::default() }).collect();
        pump.push_ingress(&mut envelopes);
        while done < (part + 1) * 3 {
            pump.take_events(4, &mut events);
            if events.is_empty() {
                shuttle::future::block_on(agent.notified());
            }
            for event in events.drain(..) {
                match event {
                    DeviceEvent::Egress(batch) => came.extend(batch.iter().map(|envelope| envelope.to_key)),
                    DeviceEvent::IngressDone { total, .. } => done = total,
                    other => panic!("{other:?}"),
                }
            }
            assert!(came.len() as u64 >= done, "C3: acknowledged before its answer came");
        }
    }
    assert_eq!(came, (0..9).collect::<Vec<_>>(), "C3: out of order");
    assert_eq!(shuttle::future::block_on(pump.stop()), TaskEnd::Completed);
}

/// It ends when it is asked to, whatever it is about to do (C9).
pub fn a_pump_that_is_stopped() {
    let agent = Arc::new(Notify::new());
    let pump = Pump::start(&env(), DeviceIndex(0), Box::new(Mirror::default()), agent.clone()).expect("a thread");
    pump.submit(Control::Pause);
    assert_eq!(shuttle::future::block_on(pump.stop()), TaskEnd::Completed);
}

/// The agent runs the pump in its own turns and sleeps when there is nothing; the CPU device's threads wake it.
pub fn a_pump_in_turns_over_the_cpu_device() {
    let agent = Arc::new(Notify::new());
    let mut pump =
        Pump::start(&env(), DeviceIndex(0), Box::new(device(StepClock::slow(WORKER_TURNS))), agent).expect("no thread");
    let waker = thread_waker();
    all_controls().into_iter().for_each(|control| pump.submit(control));
    let (mut seen, mut events) = (Seen::default(), Vec::new());
    let mut until = |pump: &mut Pump, seen: &mut Seen, what: &dyn Fn(&Seen) -> bool| {
        while !what(seen) {
            match pump.turn(&waker) {
                Next::Ended => panic!("it has ended"),
                Next::Now => {}
                Next::At(_) if pump.has_events() => {}
                // Woken: the time is only a bound. What a full ring of controls has not taken is tried again.
                Next::At(_) if seen.is_flushed() => thread::park(),
                Next::At(_) => shuttle::thread::yield_now(),
            }
            pump.take_events(4, &mut events);
            for event in events.drain(..) {
                match event {
                    DeviceEvent::Egress(batch) => seen.answers.extend(batch),
                    DeviceEvent::IngressDone { worker, total } => seen.assert_told(worker, total),
                    DeviceEvent::Status(status) => seen.statuses.push(status),
                    other => panic!("it is no group: {other:?}"),
                }
            }
        }
    };
    until(&mut pump, &mut seen, &|seen| seen.is_flushed());
    pump.push_ingress(&mut Vec::into(questions()));
    until(&mut pump, &mut seen, &|seen| seen.answers.len() == 4);
    seen.assert_order();
    pump.ask_to_stop();
    while pump.turn(&waker) != Next::Ended {
        shuttle::thread::yield_now();
    }
}
