//! Decides when a device process has stalled, and when it is given up (C9). Pure: the agent passes in the time and the [`Signs`].
//!
//! Each part of a GPU has a word that changes while it makes progress: workers, the router, the control thread, and the kernel's clock. Time
//! without a change is *silence*. It counts only while the agent looks, and for the kernel's blocks only while its clock runs, so neither a
//! stopped agent nor the gap between two kernels adds to it. Workers without a lease, without room or without messages still do rounds.
//!
//! The limits err towards keeping a device. A round has no limit at all, only the steps between two marks (`kernels/device/progress.cuh`).

use std::collections::BTreeSet;
use std::fmt;

use ringfleet_abi::{Status, WorkerIndex};
use ringfleet_cuda::CudaError;
use ringfleet_device::shm::progress::{self, Stamp};

use crate::port;
use crate::shared::SharedMap;

const VARIABLE: &str = "RINGFLEET_GPU_WATCHDOG";
const SECOND_NS: u64 = 1_000_000_000;
/// The most that one look adds to a silence: whoever did not look knows nothing.
const LOOK_NS_MAX: u64 = 250_000_000;

/// Seconds of silence after which a part is reported, and after which its device is given up.
#[derive(Clone, Copy)]
struct Limits {
    report_s: u64,
    give_up_s: u64,
}

/// Outside a pause, a kernel that runs always updates its clock.
const CLOCK: Limits = Limits { report_s: 3, give_up_s: 10 };
const ROUND: Limits = Limits { report_s: 3, give_up_s: 30 };
/// One invocation, or one warp's piece of a parallel loop. Fuel bounds its iterations, but not what one iteration costs.
const LONG_STEP: Limits = Limits { report_s: 20, give_up_s: 300 };
/// The control thread also builds the images of shards, and between two kernels loads modules and maps peers.
const CONTROL: Limits = Limits { report_s: 5, give_up_s: 60 };

/// Whether this process's environment asks that stalls are only reported.
pub(crate) fn only_reports() -> Result<bool, CudaError> {
    match &*std::env::var_os(VARIABLE).unwrap_or_default().to_string_lossy() {
        "" | "on" => Ok(false),
        "report" => Ok(true),
        other => Err(CudaError::Setting { variable: VARIABLE, value: other.to_owned(), allowed: "`on` or `report`" }),
    }
}

/// What the agent sees of a device at one look.
#[derive(Clone, Debug, Default)]
pub(crate) struct Signs {
    clock_ns: u64,
    workers: Vec<Stamp>,
    router: Stamp,
    control: Stamp,
    /// It was told to open or close its rings with a peer, and has not answered.
    owes_answer: bool,
}

impl Signs {
    pub(crate) fn read(map: &SharedMap, owes_answer: bool) -> Self {
        Self {
            clock_ns: port::device_ns(map),
            workers: progress::workers(map, map.shape().workers),
            router: progress::router(map),
            control: progress::control(map),
            owes_answer,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Clock,
    /// The clock, during a change of code or peers.
    Pause,
    Control,
    Answer,
    Router,
    Worker(u16),
    LongStep(u16),
}

impl Part {
    fn limits(self) -> Limits {
        match self {
            Self::Clock => CLOCK,
            Self::Pause | Self::Control | Self::Answer => CONTROL,
            Self::Router | Self::Worker(_) => ROUND,
            Self::LongStep(_) => LONG_STEP,
        }
    }

    /// The first worker stands for the whole device, as in [`Status::WorkerLost`].
    fn reported_as(self) -> WorkerIndex {
        match self {
            Self::Worker(worker) | Self::LongStep(worker) => WorkerIndex(worker),
            Self::Clock | Self::Pause | Self::Control | Self::Answer | Self::Router => WorkerIndex(0),
        }
    }
}

/// A part that has been silent for too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stall {
    part: Part,
    seconds: u64,
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.part {
            Part::Clock => write!(f, "no heartbeat"),
            Part::Pause => write!(f, "no heartbeat during a change of code or peers"),
            Part::Control => write!(f, "the control thread made no progress"),
            Part::Answer => write!(f, "no answer about a peer"),
            Part::Router => write!(f, "the router made no progress"),
            Part::Worker(worker) => write!(f, "worker {worker} made no progress"),
            Part::LongStep(worker) => write!(f, "worker {worker} made no progress in a handler or a change of tables"),
        }?;
        write!(f, " for {} s", self.seconds)
    }
}

/// What the agent is to do after a look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Report(WorkerIndex, Stall),
    Resume(WorkerIndex),
    GiveUp(Stall),
}

impl Action {
    pub(crate) fn status(self) -> Option<Status> {
        match self {
            Self::Report(worker, _) => Some(Status::WorkerStalled { worker }),
            Self::Resume(worker) => Some(Status::WorkerResumed { worker }),
            Self::GiveUp(_) => None,
        }
    }
}

/// What is watched, and what follows from a stall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// A process of CPU workers has only its clock watched. It reports its workers itself.
    Threads,
    Gpu,
    GpuOnlyReported,
}

#[derive(Clone, Copy, Debug, Default)]
struct Silence {
    word: u64,
    ns: u64,
}

impl Silence {
    /// Returns the silence so far.
    fn note(&mut self, word: u64, passed_ns: u64) -> u64 {
        *self = Self { word, ns: if word == self.word { self.ns + passed_ns } else { 0 } };
        self.ns
    }
}

/// The watchdog of one device process.
#[derive(Debug)]
pub(crate) struct Watchdog {
    mode: Mode,
    looked_ns: u64,
    clock: Silence,
    pause: Silence,
    control: Silence,
    router: Silence,
    workers: Vec<Silence>,
    unanswered_ns: u64,
    reported: BTreeSet<WorkerIndex>,
}

impl Watchdog {
    pub(crate) fn new(mode: Mode, workers: u16) -> Self {
        let none = Silence::default();
        Self {
            mode,
            looked_ns: 0,
            clock: none,
            pause: none,
            control: none,
            router: none,
            workers: vec![none; workers.into()],
            unanswered_ns: 0,
            reported: BTreeSet::new(),
        }
    }

    /// To be called a few times a second, until the device stops or is lost.
    pub(crate) fn look(&mut self, now_ns: u64, signs: &Signs) -> Vec<Action> {
        let silences = self.measure(now_ns, signs);
        let stalls = |limit: fn(Limits) -> u64| {
            silences.iter().filter_map(move |&(part, silent_ns)| {
                let seconds = limit(part.limits());
                (silent_ns >= seconds * SECOND_NS).then_some(Stall { part, seconds })
            })
        };
        let (mut actions, mut stalled) = (Vec::new(), BTreeSet::new());
        for stall in stalls(|limits| limits.report_s).filter(|_| self.mode != Mode::Threads) {
            let worker = stall.part.reported_as();
            if stalled.insert(worker) && !self.reported.contains(&worker) {
                actions.push(Action::Report(worker, stall));
            }
        }
        actions.extend(self.reported.difference(&stalled).copied().map(Action::Resume));
        self.reported = stalled;
        if self.mode != Mode::GpuOnlyReported {
            actions.extend(stalls(|limits| limits.give_up_s).next().map(Action::GiveUp));
        }
        actions
    }

    /// The silence of each part, causes before their symptoms.
    fn measure(&mut self, now_ns: u64, signs: &Signs) -> Vec<(Part, u64)> {
        let passed_ns = now_ns.saturating_sub(std::mem::replace(&mut self.looked_ns, now_ns)).min(LOOK_NS_MAX);
        let ran_ns = if signs.clock_ns == self.clock.word { 0 } else { passed_ns };
        let paused_ns = if signs.control.is_long() { passed_ns } else { 0 };
        let mut silences = vec![(Part::Clock, self.clock.note(signs.clock_ns, passed_ns - paused_ns))];
        if self.mode == Mode::Threads {
            return silences;
        }
        // While the control thread waits for the workers, their limits apply instead.
        let is_owed = signs.owes_answer && !signs.control.is_long();
        self.unanswered_ns = if is_owed { self.unanswered_ns + passed_ns } else { 0 };
        silences.extend([
            (Part::Control, self.control.note(signs.control.0.into(), passed_ns)),
            (Part::Pause, self.pause.note(signs.clock_ns, paused_ns)),
            (Part::Answer, self.unanswered_ns),
            (Part::Router, self.router.note(signs.router.0.into(), ran_ns)),
        ]);
        for ((worker, silence), stamp) in (0..).zip(&mut self.workers).zip(&signs.workers) {
            let part = if stamp.is_long() { Part::LongStep(worker) } else { Part::Worker(worker) };
            silences.push((part, silence.note(stamp.0.into(), ran_ns)));
        }
        silences
    }
}

#[cfg(test)]
mod tests;
