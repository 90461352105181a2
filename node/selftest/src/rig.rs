//! Drives one device as an agent does. Every wait ends in progress or in a verdict.

mod deploy;
mod images;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::{Control, Envelope, Epoch, ShardId, Status, WorkerCounters, WorkerIndex};
use ringfleet_cpu::SteppedDevice;
use ringfleet_device::Device;
use ringfleet_env::Clock;
use ringfleet_runs::{Bundle, Queue};

pub(crate) use self::images::Transport;
use crate::outcome::{Abort, Step, Verdict};
use crate::record::{Record, Totals};
use crate::run::{Limits, Subject};
use crate::set::Set;

/// The most that one look adds to a wait, so that the time for which this process did not run is not held against the device.
const LOOK_MAX: Duration = Duration::from_millis(250);
/// Looks without progress after which the thread pauses between two.
const EAGER_LOOKS: u32 = 64;
const PAUSE: Duration = Duration::from_micros(100);
/// A lease outlasts every limit.
const LEASE_NS: u64 = 24 * 3_600_000_000_000;
/// More than any path queues.
const BUDGET: Control = Control::Budget { messages: 1 << 24, timers: 1 << 20, pause_timers: false };

pub(crate) enum Side<'a> {
    Reference(Box<SteppedDevice>),
    Subject(Subject<'a>),
}

pub(crate) struct Rig<'a> {
    side: Side<'a>,
    clock: Arc<dyn Clock>,
    limits: Limits,
    /// The results of the current lap.
    pub(crate) record: Record,
    /// The counters at each point of the lap where the reference was idle. The reference appends, and the subject consumes.
    pub(crate) idle_points: VecDeque<Totals>,
    /// Time in [`Rig::push_queue`] and [`Rig::settle_with`], the host's work included.
    pub(crate) busy: Duration,
    /// Messages that left the device in bundles.
    pub(crate) packed: u64,
    /// The counters at the last idle point.
    pub(crate) counters: WorkerCounters,
    /// Time in all waits, which the deadline bounds.
    pub(crate) waited: Duration,
    sets: Vec<Set>,
    homes: BTreeMap<ShardId, (Epoch, WorkerIndex)>,
    /// Answers to controls that nobody has taken yet.
    answers: Vec<Status>,
    /// Statuses and slots that were exchanged: any change is progress.
    events: u64,
    pushed: u64,
    /// Numbers route versions, tables and shadows.
    tickets: u64,
    /// Whether the reference's workers had nothing to do in their last round.
    is_idle: bool,
    egress: Vec<Envelope>,
}

impl<'a> Rig<'a> {
    pub(crate) fn new(side: Side<'a>, clock: Arc<dyn Clock>, limits: Limits) -> Self {
        Self {
            side,
            clock,
            limits,
            record: Record::default(),
            idle_points: VecDeque::new(),
            busy: Duration::ZERO,
            packed: 0,
            counters: WorkerCounters::default(),
            waited: Duration::ZERO,
            sets: Vec::new(),
            homes: BTreeMap::new(),
            answers: Vec::new(),
            events: 0,
            pushed: 0,
            tickets: 0,
            is_idle: false,
            egress: vec![Envelope::default(); 256],
        }
    }

    pub(crate) fn start(&mut self) -> Step {
        self.renew_lease()?;
        self.submit(BUDGET)
    }

    /// This also sets a GPU's wall clock, which a restore compares with the host's.
    fn renew_lease(&mut self) -> Step {
        self.submit(Control::Lease { deadline_ns: self.clock.monotonic_ns() + LEASE_NS })
    }

    pub(crate) fn device(&mut self) -> &mut dyn Device {
        match &mut self.side {
            Side::Reference(device) => &mut **device,
            Side::Subject(subject) => subject.device,
        }
    }

    /// 0 for CPU workers.
    pub(crate) fn gpus(&self) -> u16 {
        if let Side::Subject(subject) = &self.side { subject.gpus } else { 0 }
    }

    pub(crate) fn ticket(&mut self) -> u64 {
        self.tickets += 1;
        self.tickets
    }

    /// Drives the device until `done`. `what` completes "while waiting for".
    pub(crate) fn until(&mut self, what: &str, mut done: impl FnMut(&mut Self) -> Step<bool>) -> Step {
        let (mut looked_ns, mut stalled, mut looks) = (self.clock.monotonic_ns(), Duration::ZERO, 0);
        let mut seen = (self.events, Totals::of(&self.device().total()));
        while !done(self)? {
            self.turn(what)?;
            let now_ns = self.clock.monotonic_ns();
            let look = Duration::from_nanos(now_ns.saturating_sub(looked_ns)).min(LOOK_MAX);
            (looked_ns, self.waited) = (now_ns, self.waited + look);
            let total = self.device().total();
            let now = (self.events, Totals::of(&total));
            if std::mem::replace(&mut seen, now) != now {
                // The deadline counts only here, so a hang is never taken for a slow device.
                if self.waited > self.limits.deadline {
                    let reason = format!("still working after {:?}, while waiting for {what}", self.limits.deadline);
                    return Err(Abort::new(Verdict::TimedOut, reason));
                }
                (stalled, looks) = (Duration::ZERO, 0);
                continue;
            }
            (stalled, looks) = (stalled + look, looks + 1);
            if stalled > self.limits.stall {
                let (limit, in_flight) = (self.limits.stall, total.in_flight());
                let reason =
                    format!("no progress for {limit:?} while waiting for {what}; {in_flight} messages in flight");
                return Err(Abort::new(Verdict::Hung, reason));
            }
            if looks > EAGER_LOOKS { std::thread::park_timeout(PAUSE) } else { std::thread::yield_now() }
        }
        Ok(())
    }

    /// Lets the device work, and takes all that it has produced.
    fn turn(&mut self, what: &str) -> Step {
        if let Side::Reference(device) = &mut self.side {
            self.is_idle = !device.step_all();
        }
        let now_ns = self.clock.monotonic_ns();
        self.device().check_workers(now_ns);
        while let Some(status) = self.device().poll_status() {
            match status {
                Status::WorkerLost { .. } | Status::Stopped => {
                    return Err(Abort::new(Verdict::DeviceLost, format!("lost while waiting for {what}")));
                }
                Status::AssignFailed { .. }
                | Status::TransferFailed { .. }
                | Status::TableFailed { .. }
                | Status::Shadow { is_done: false, .. } => {
                    return Err(Abort::error(format!("the device answered {status:?} while waiting for {what}")));
                }
                Status::Assigned { .. }
                | Status::Released { .. }
                | Status::Captured { .. }
                | Status::Restored { .. }
                | Status::RouteFlushed { .. }
                | Status::TableBound { .. }
                | Status::Shadow { .. } => {
                    self.answers.push(status);
                    self.events += 1;
                }
                // Gauges and reports repeat on a device that has hung, so they are no progress.
                _ => {}
            }
        }
        self.take_egress();
        Ok(())
    }

    /// Takes one pass of the egress.
    fn take_egress(&mut self) {
        let (mut slots, mut bundles) = (std::mem::take(&mut self.egress), Vec::new());
        loop {
            let taken = self.device().poll_sorted(&mut slots, &mut bundles);
            self.events += taken as u64;
            let mut bundles = bundles.drain(..);
            for slot in &slots[..taken] {
                let Some(bundle) = Bundle::messages_of(slot).and_then(|_| bundles.next()) else {
                    self.record.add_slot(slot);
                    continue;
                };
                self.packed += bundle.messages as u64;
                bundle.runs.iter().flat_map(|(_, run)| run.iter()).for_each(|slot| self.record.add_slot(&slot));
            }
            if taken < slots.len() {
                break;
            }
        }
        self.egress = slots;
    }

    pub(crate) fn submit(&mut self, control: Control) -> Step {
        self.until("room for a control", |rig| Ok(rig.device().submit(control).is_ok()))
    }

    /// Removes an answer, and returns whether there was one.
    fn take_answer(&mut self, is_it: impl Fn(&Status) -> bool) -> bool {
        self.answers.iter().position(is_it).map(|at| self.answers.swap_remove(at)).is_some()
    }

    pub(crate) fn await_answer(&mut self, what: &str, answer: Status) -> Step {
        self.until(what, |rig| Ok(rig.take_answer(|status| *status == answer)))
    }

    /// Commits the routes. Every worker has then done a round, and all earlier egress is in the record.
    pub(crate) fn commit(&mut self) -> Step {
        let version = self.ticket();
        self.renew_lease()?;
        self.submit(Control::RouteCommit { version })?;
        self.await_answer("all workers to adopt a route table", Status::RouteFlushed { version })
    }

    pub(crate) fn push(&mut self, slots: Vec<Envelope>) -> Step {
        let mut queue = Queue::default();
        queue.extend(slots);
        self.push_queue(queue)
    }

    pub(crate) fn push_queue(&mut self, mut queue: Queue) -> Step {
        self.pushed += queue.len() as u64;
        let began = self.clock.now();
        self.until("room in the ingress", |rig| {
            rig.events += rig.device().push_queue(&mut queue) as u64;
            Ok(queue.is_empty())
        })?;
        self.busy += self.clock.now() - began;
        Ok(())
    }

    pub(crate) fn await_acknowledgements(&mut self) -> Step {
        self.until("acknowledgements", |rig| Ok(rig.device().total().ingress_done >= rig.pushed))
    }

    /// Pushes, and waits until nothing is in flight.
    pub(crate) fn run(&mut self, slots: Vec<Envelope>) -> Step {
        self.push(slots)?;
        self.settle_with(0)
    }

    /// Waits until the device is idle, apart from `resting` messages that are held for a route or wait in timers.
    pub(crate) fn settle_with(&mut self, resting: u64) -> Step {
        let began = self.clock.now();
        if let Side::Reference(_) = self.side {
            self.is_idle = false;
            self.until("the messages", |rig| {
                rig.counters = rig.device().total();
                Ok(rig.is_idle && rig.counters.ingress_done == rig.pushed && rig.counters.in_flight() == resting.into())
            })?;
            self.idle_points.push_back(Totals::of(&self.counters));
        } else {
            let expected = self.idle_points.pop_front().expect("both sides run the same lap");
            self.reach(expected, resting)?;
        }
        self.busy += self.clock.now() - began;
        Ok(())
    }

    /// Waits until the subject shows the reference's counters. Old copies of counters are lower, so they cannot end the wait early.
    fn reach(&mut self, expected: Totals, resting: u64) -> Step {
        let reached = self.until("the messages", |rig| {
            rig.counters = rig.device().total();
            let found = Totals::of(&rig.counters);
            expected.difference(found, u64::lt).map_or(Ok(found == expected), |excess| Err(excess.into()))
        });
        let is_idle = self.counters.ingress_done == self.pushed && self.counters.in_flight() == resting.into();
        reached.map_err(|abort| match expected.difference(Totals::of(&self.counters), u64::ne) {
            // The device finished all that it had, and that was too little.
            Some(shortfall) if abort.verdict == Verdict::Hung && is_idle => shortfall.into(),
            _ => abort,
        })
    }
}
