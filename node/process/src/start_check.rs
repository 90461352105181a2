//! The check of every kernel before it serves, at the start of a GPU and in each swap: the self-test's plain path on a
//! [trial launch](ringfleet_cuda::trial). An optimised kernel lacks the type that this path needs, and passes `tokens` instead.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use ringfleet_cuda::CudaError;
use ringfleet_cuda::trial::{self, CheckVerdict, Checker, StartCheck, Trial};
use ringfleet_env::Clock;
use ringfleet_selftest::{Limits, PLAIN, Subject, Verdict};

use crate::failure::{Cause, Failure};
use crate::handshake::{Packet, send};
use crate::serve::{ServeError, exit_at_once, give_up, warn};

mod tokens;

pub(crate) const VARIABLE: &str = "RINGFLEET_GPU_START_CHECK";
/// The three waits, with the one for the stop, fit into half of [`GPU_LIMIT`](crate::device::GPU_LIMIT), which begins anew for the check.
const LIMITS: Limits =
    Limits { stall: Duration::from_secs(15), deadline: Duration::from_secs(10), lap: Duration::from_millis(25) };
/// Actors stand still during the check of a swap, so it has only its smallest lap.
const SWAP_LIMITS: Limits = Limits { lap: Duration::ZERO, ..LIMITS };
/// How long a kernel that is given up anyway may take to stop.
const FAILED_STOP: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    On,
    Report,
    Off,
}

impl Mode {
    fn of_environment() -> Result<Self, CudaError> {
        match &*std::env::var_os(VARIABLE).unwrap_or_default().to_string_lossy() {
            "" | "on" => Ok(Self::On),
            "report" => Ok(Self::Report),
            "off" => Ok(Self::Off),
            other => Err(CudaError::Setting { variable: VARIABLE, value: other.into(), allowed: "on, report or off" }),
        }
    }
}

/// What a check has found.
#[derive(Debug, PartialEq, Eq)]
enum Finding {
    Passed,
    /// Says nothing against the GPU.
    Inconclusive(CheckVerdict, String),
    /// The trial's kernel has ended, and the GPU can launch another.
    Failed(Failure),
    /// The driver has reported a fault, after which it may fail every call.
    Faulted(Failure),
    /// The trial's kernel still occupies the GPU, so no other can be launched.
    Stuck(Failure),
}

/// Checks the kernels of this device process, and ends the process if its GPU must not serve.
pub(crate) struct KernelChecker {
    mode: Mode,
    /// To the agent.
    socket: OwnedFd,
    clock: Arc<dyn Clock>,
    is_first: bool,
}

impl std::fmt::Debug for KernelChecker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KernelChecker").field("mode", &self.mode).finish_non_exhaustive()
    }
}

impl KernelChecker {
    pub(crate) fn new(socket: &OwnedFd, clock: Arc<dyn Clock>) -> Result<Self, ServeError> {
        let mode = Mode::of_environment().map_err(|error| ServeError::Start(error.into()))?;
        Ok(Self { mode, socket: socket.try_clone().map_err(ServeError::Agent)?, clock, is_first: true })
    }

    /// A kernel may still run, so the process exits without calling the driver.
    fn end_process(&self, trial: Trial<'_>, failure: Failure) -> ! {
        let failure = Failure { cause: trial.is_linked.then_some(Cause::LinkedKernel).or(failure.cause), ..failure };
        give_up(&self.socket, &if trial.is_swap { ServeError::Fault(failure) } else { ServeError::Start(failure) });
        exit_at_once(1)
    }
}

impl Checker for KernelChecker {
    fn check(&mut self, trial: Trial<'_>) -> Result<StartCheck, CudaError> {
        if std::mem::take(&mut self.is_first) {
            // If the agent has gone, the next packet finds that out.
            let _ = send(self.socket.as_fd(), &Packet::Loaded, None);
        }
        if self.mode == Mode::Off {
            return Ok(StartCheck::default());
        }
        let name = if trial.is_swap { "the check of a new kernel" } else { "the start check" };
        let failed = |failure: Failure| Failure { text: format!("{name} failed: {failure}"), ..failure };
        let began_ns = self.clock.monotonic_ns();
        let (finding, messages) = examine(self.mode, trial, &self.clock);
        let verdict = match finding {
            Finding::Passed => CheckVerdict::Passed,
            Finding::Inconclusive(verdict, why) => {
                warn(format!("{name} did not finish, and the kernel is used: {why}"));
                verdict
            }
            Finding::Failed(failure) | Finding::Faulted(failure) if self.mode == Mode::Report => {
                warn(format!("{name} failed, and the kernel is used because {VARIABLE} is `report`: {failure}"));
                CheckVerdict::Failed
            }
            Finding::Failed(failure) if trial.has_alternative() => return Err(CudaError::Check(failed(failure).text)),
            Finding::Failed(failure) | Finding::Faulted(failure) | Finding::Stuck(failure) => {
                self.end_process(trial, failed(failure))
            }
        };
        Ok(StartCheck { verdict, messages, took_ms: self.clock.monotonic_ns().saturating_sub(began_ns) / 1_000_000 })
    }
}

fn examine(mode: Mode, trial: Trial<'_>, clock: &Arc<dyn Clock>) -> (Finding, u64) {
    let mut device = match trial.launch(clock.clone()) {
        Ok(device) => device,
        Err(error) => return (of_launch(error), 0),
    };
    let (finding, messages) = if trial.has_probe {
        let subject = Subject { device: &mut device, gpus: 1, first_type: trial.probe_type(), compiles: false };
        let outcome = ringfleet_selftest::run(&PLAIN, subject, if trial.is_swap { SWAP_LIMITS } else { LIMITS }, clock);
        (of_verdict(outcome.verdict, outcome.reason.unwrap_or_default()), outcome.messages)
    } else {
        match tokens::run(&mut device, trial.probe_type(), LIMITS, &**clock) {
            Ok(messages) => (Finding::Passed, messages),
            Err((verdict, reason)) => (of_verdict(verdict, reason), 0),
        }
    };
    let is_given_up = mode == Mode::On && !trial.has_alternative() && matches!(finding, Finding::Failed(_));
    let limit = if is_given_up { FAILED_STOP } else { LIMITS.stall };
    let finding = match (trial::stop(device, limit, &**clock), finding) {
        (Ok(()), finding) => finding,
        (Err(CudaError::Hang(_)), Finding::Failed(failure)) => Finding::Stuck(failure),
        (Err(error @ CudaError::Hang(_)), _) => Finding::Stuck(error.into()),
        // The driver's error says more than the loss that followed from it.
        (Err(error), _) => Finding::Faulted(error.into()),
    };
    (finding, messages)
}

/// If the launch that serves has the same trouble, it reports that itself.
fn of_launch(error: CudaError) -> Finding {
    let verdict = if matches!(error, CudaError::Late { .. }) { CheckVerdict::Slow } else { CheckVerdict::Skipped };
    let still_runs = matches!(error, CudaError::Hang(_));
    match Failure::from(error) {
        failure if still_runs => Finding::Stuck(failure),
        failure if failure.cause == Some(Cause::KernelFault) => Finding::Faulted(failure),
        failure => Finding::Inconclusive(verdict, failure.text),
    }
}

fn of_verdict(verdict: Verdict, reason: String) -> Finding {
    match verdict {
        Verdict::Passed => Finding::Passed,
        Verdict::TimedOut => Finding::Inconclusive(CheckVerdict::Slow, reason),
        Verdict::Skipped | Verdict::NotStarted | Verdict::Error => Finding::Inconclusive(CheckVerdict::Skipped, reason),
        Verdict::WrongResult | Verdict::NotTaken => Finding::Failed(Failure::new(Cause::FailedCheck, reason)),
        Verdict::Hung => Finding::Failed(Failure::new(Cause::Hang, reason)),
        Verdict::DeviceLost => Finding::Failed(Failure::new(Cause::KernelFault, reason)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_check_or_one_without_memory_is_no_failure() {
        let verdict = |finding| if let Finding::Inconclusive(verdict, _) = finding { Some(verdict) } else { None };
        let driver = |call, code| of_launch(CudaError::Driver { call, code, text: String::new() });
        assert_eq!(verdict(of_verdict(Verdict::TimedOut, String::new())), Some(CheckVerdict::Slow));
        assert_eq!(verdict(of_launch(CudaError::Late { what: "start", millis: 1 })), Some(CheckVerdict::Slow));
        assert_eq!(verdict(driver("cuMemAlloc", 2)), Some(CheckVerdict::Skipped));
        assert_eq!(
            [verdict(driver("cuLaunchKernel", 701)), verdict(of_verdict(Verdict::Hung, String::new()))],
            [None; 2]
        );
        assert!(matches!(of_launch(CudaError::Hang(String::new())), Finding::Stuck(_)));
    }
}
