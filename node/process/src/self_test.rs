//! The devices of `ringfleet doctor --self-test`. Each path gets fresh device processes, so a hang or a fault in one hides no other.

use std::path::Path as FilePath;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_actor::TypeDescriptor;
use ringfleet_actor::loaded::ActorType;
use ringfleet_cuda::ahead::Builds;
use ringfleet_cuda::trial::CheckVerdict;
use ringfleet_cuda::{CudaError, sharing, types};
use ringfleet_device::Device;
use ringfleet_env::Clock;
pub use ringfleet_selftest::{Difference, Evidence, Outcome, Verdict};
use ringfleet_selftest::{Limits, Needs, PATHS, Path, Subject};

use crate::child::{Launch, LaunchError};
use crate::device::{GpuConfig, ProcessDevice, Wanted};
use crate::failure::{Cause, Failure};
use crate::group::{GroupDevice, start_group};
use crate::start_check;

/// Tells a device process to serve the probe types instead of its program's.
const PROBES_VARIABLE: &str = "RINGFLEET_SELF_TEST_DEVICE";
/// The path that starts a GPU as a node does, with the check of its first kernel.
const START: &str = "start";
/// The environment of a path's device.
const PATH_VARIABLES: [(&str, &str); 2] = [(PROBES_VARIABLE, "1"), (start_check::VARIABLE, "off")];
/// Enough for every path, and little enough for a GPU that others use.
const ARENA_BYTES: u64 = 256 << 20;
/// A device has hung after so long without progress, or after the deadline if that is shorter.
const STALL: Duration = Duration::from_secs(15);
const LAP: Duration = Duration::from_millis(100);

/// The names of all paths, in the order in which they run.
pub fn path_names() -> impl Iterator<Item = &'static str> {
    std::iter::once(START).chain(PATHS.iter().map(|path| path.name))
}

/// The types of a device process that a self-test has started. `None` in any other process.
#[must_use]
pub fn probe_types() -> Option<Vec<&'static TypeDescriptor>> {
    std::env::var_os(PROBES_VARIABLE).map(|_| ringfleet_probes::types())
}

/// A device to test: CPU workers, one GPU, or the GPUs of a group.
#[derive(Clone, Debug)]
pub struct SelfTest {
    /// One for each process. Their program passes [`probe_types`], or else `types`, to [`serve`](crate::serve()).
    pub launches: Vec<Launch>,
    /// Of each process.
    pub wanted: Wanted,
    /// The program's own types.
    pub types: Vec<&'static TypeDescriptor>,
    /// For the workload of each path. Starts and builds have limits of their own.
    pub deadline: Duration,
}

impl SelfTest {
    /// The paths of this device. A group has only those that its GPUs do not have alone, and its own start.
    pub fn paths(&self) -> impl Iterator<Item = &'static str> + use<> {
        let is_group = self.gpus() > 1;
        let own = PATHS.iter().filter(move |path| (path.needs == Needs::Group) == is_group);
        std::iter::once(START).chain(own.map(|path| path.name))
    }

    /// Runs one of [`SelfTest::paths`].
    ///
    /// # Panics
    /// If there is no such path.
    #[must_use]
    pub fn run(&self, name: &str, clock: &Arc<dyn Clock>) -> Outcome {
        let path = (name != START).then(|| PATHS.iter().find(|path| path.name == name).expect("a path"));
        let (name, needs) = path.map_or((START, Needs::Gpu), |path| (path.name, path.needs));
        let began_ns = clock.monotonic_ns();
        let outcome = match (self.lacks(needs), path) {
            (Err(error), _) => Outcome::new(name, Verdict::NotStarted, Some(error.to_string())),
            (Ok(Some(why)), _) => Outcome::new(name, Verdict::Skipped, Some(why.into())),
            (Ok(None), Some(path)) => self.run_path(path, clock),
            (Ok(None), None) => self.run_start(clock),
        };
        Outcome { seconds: clock.monotonic_ns().saturating_sub(began_ns) as f64 / 1e9, ..outcome }
    }

    /// The types of the optimised kernel that each of these paths waits for. Paths that the device lacks have none.
    pub fn kernels<'a>(&'a self, names: &'a [&str]) -> impl Iterator<Item = Vec<ActorType>> + 'a {
        let is_run = |path: &&Path| names.contains(&path.name) && matches!(self.lacks(path.needs), Ok(None));
        PATHS.iter().filter(is_run).map(Path::types)
    }

    /// Builds side by side those of these kernels that `cache` lacks, for the GPU `ordinal` alone, which is this device.
    /// `built` is told of each one's types, and of its seconds or its error.
    ///
    /// # Errors
    /// The GPU cannot be opened, or a type has no device code.
    pub fn build_kernels(
        &self,
        (ordinal, cache): (u32, &FilePath),
        kernels: &[Vec<ActorType>],
        clock: &Arc<dyn Clock>,
        built: impl Fn(&str, Result<f64, CudaError>) + Sync,
    ) -> Result<(), CudaError> {
        let builds = Builds::missing(ordinal, kernels, cache)?;
        if builds.is_empty() {
            return Ok(());
        }
        std::thread::scope(|scope| {
            // A start leaves in the cache whatever it had to compile. If one fails, so does a later one, which reports it.
            scope.spawn(|| {
                drop(self.start(&ringfleet_probes::types(), &PATH_VARIABLES, clock));
                drop(self.start(&self.types, &[(start_check::VARIABLE, "off")], clock));
            });
            builds.run(&**clock, built);
        });
        Ok(())
    }

    fn gpus(&self) -> u16 {
        if let Wanted::Gpu(_) = self.wanted { self.launches.len() as u16 } else { 0 }
    }

    /// Why the device does not have a path. Its processes inherit this one's switches.
    fn lacks(&self, needs: Needs) -> Result<Option<&'static str>, CudaError> {
        let is_gpu = self.gpus() > 0;
        let is_safe = || std::env::var_os("RINGFLEET_GPU_SAFE_MODE").is_some_and(|value| value == "on");
        Ok(match needs {
            Needs::Gpu | Needs::LongRuns | Needs::Stealing | Needs::Group if !is_gpu => {
                Some("only GPUs have this path")
            }
            Needs::Stealing if !sharing::steals()? => Some("stealing is turned off"),
            Needs::HotPath if is_gpu && !types::wants_hot_path()? => Some("the hot path is turned off"),
            Needs::Shadows if is_gpu && is_safe() => Some("safe mode takes no shadows"),
            Needs::LongRuns if is_safe() => Some("safe mode packs no long messages"),
            _ => None,
        })
    }

    fn start(
        &self,
        types: &[&'static TypeDescriptor],
        variables: &[(&str, &str)],
        clock: &Arc<dyn Clock>,
    ) -> Result<Vec<ProcessDevice>, LaunchError> {
        let mut launches = self.launches.clone();
        for launch in &mut launches {
            launch.env.extend(variables.iter().map(|(name, value)| (name.into(), value.into())));
        }
        let wanted = match &self.wanted {
            Wanted::Gpu(config) => Wanted::Gpu(GpuConfig { arena_bytes: Some(ARENA_BYTES), ..config.clone() }),
            cpu @ Wanted::Cpu(_) => cpu.clone(),
        };
        match &wanted {
            Wanted::Gpu(config) if launches.len() > 1 => {
                start_group(launches, config, types, clock).map_err(|error| error.source)
            }
            _ => {
                launches.into_iter().map(|launch| ProcessDevice::start(launch, &wanted, types, clock.clone())).collect()
            }
        }
    }

    fn run_start(&self, clock: &Arc<dyn Clock>) -> Outcome {
        let members = match self.start(&self.types, &[(start_check::VARIABLE, "on")], clock) {
            Ok(members) => members,
            Err(error) => return of_launch(START, &error),
        };
        let checks = || members.iter().map(|member| member.start_kernel().map(|it| it.check).unwrap_or_default());
        let (verdict, reason) = match checks().map(|check| check.verdict).find(|it| *it != CheckVerdict::Passed) {
            None => (Verdict::Passed, None),
            Some(CheckVerdict::Slow) => (Verdict::TimedOut, Some("the start check was slow; a node would use the GPU")),
            Some(_) => (Verdict::Error, Some("the start check did not run; see standard error")),
        };
        let messages = checks().map(|check| check.messages).sum();
        let evidence = Some(Evidence { counted: "messages on the program's start kernel", count: messages });
        Outcome { messages, evidence, ..Outcome::new(START, verdict, reason.map(str::to_owned)) }
    }

    fn run_path(&self, path: &Path, clock: &Arc<dyn Clock>) -> Outcome {
        let members = match self.start(&ringfleet_probes::types(), &PATH_VARIABLES, clock) {
            Ok(members) => members,
            Err(error) => return of_launch(path.name, &error),
        };
        let witnesses: Vec<_> = members.iter().map(ProcessDevice::witness).collect();
        let mut device: Box<dyn Device> = match <[ProcessDevice; 1]>::try_from(members) {
            Ok([alone]) => Box::new(alone),
            Err(members) => Box::new(GroupDevice::new(members.into_iter().map(Box::new))),
        };
        let subject = Subject { device: &mut *device, gpus: self.gpus(), first_type: 0, compiles: self.gpus() > 0 };
        let limits = Limits { stall: STALL.min(self.deadline), deadline: self.deadline, lap: LAP };
        let mut outcome = ringfleet_selftest::run(path, subject, limits, clock);
        // The exit status of a process is known only afterwards.
        drop(device);
        let lost = witnesses.iter().filter(|witness| witness.is_lost()).find_map(|witness| witness.failure());
        if let (Verdict::DeviceLost, Some(reason), Some(failure)) = (outcome.verdict, &mut outcome.reason, lost) {
            *reason = format!("{reason}: {failure}");
            outcome.verdict = verdict_of(&failure).unwrap_or(Verdict::DeviceLost);
        }
        outcome
    }
}

fn verdict_of(failure: &Failure) -> Option<Verdict> {
    failure.cause.map(|cause| match cause {
        Cause::KernelFault | Cause::LinkedKernel => Verdict::DeviceLost,
        Cause::Hang => Verdict::Hung,
        Cause::FailedCheck => Verdict::WrongResult,
    })
}

fn of_launch(path: &'static str, error: &LaunchError) -> Outcome {
    let verdict = match error {
        LaunchError::Fault(failure) => verdict_of(failure).filter(|verdict| *verdict != Verdict::DeviceLost),
        _ => None,
    };
    Outcome::new(path, verdict.unwrap_or(Verdict::NotStarted), Some(error.to_string()))
}
