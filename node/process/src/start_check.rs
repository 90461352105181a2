//! The check at every start of a GPU: the self-test's plain path on a [trial launch](ringfleet_cuda::trial) of the start kernel.

use std::sync::Arc;
use std::time::Duration;

use ringfleet_cuda::CudaError;
use ringfleet_cuda::trial::{self, CheckVerdict, StartCheck, Trial};
use ringfleet_env::Clock;
use ringfleet_selftest::{Limits, PLAIN, Subject, Verdict};

use crate::failure::{Cause, Failure};

pub(crate) const VARIABLE: &str = "RINGFLEET_GPU_START_CHECK";
/// The three waits, with the one for the stop, fit into half of [`GPU_LIMIT`](crate::device::GPU_LIMIT), which begins anew for the check.
const LIMITS: Limits =
    Limits { stall: Duration::from_secs(15), deadline: Duration::from_secs(10), lap: Duration::from_millis(25) };
/// How long a kernel that is given up anyway may take to stop.
const FAILED_STOP: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    On,
    Report,
    Off,
}

impl Mode {
    pub(crate) fn of_environment() -> Result<Self, CudaError> {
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
    Failed(Failure),
    /// The trial's kernel still occupies the GPU, so no other can be launched.
    Stuck(Failure),
}

/// Checks the kernel, and passes each warning to `warn`.
///
/// # Errors
/// The GPU must not serve. A kernel may still run, so the process must exit without calling the driver.
pub(crate) fn run(
    mode: Mode,
    trial: Trial<'_>,
    clock: &Arc<dyn Clock>,
    warn: impl Fn(String),
) -> Result<StartCheck, Failure> {
    if mode == Mode::Off {
        return Ok(StartCheck::default());
    }
    let began_ns = clock.monotonic_ns();
    let (finding, messages) = examine(mode, trial, clock);
    let verdict = match finding {
        Finding::Passed => CheckVerdict::Passed,
        Finding::Inconclusive(verdict, why) => {
            warn(format!("the start check did not finish, and the GPU is used: {why}"));
            verdict
        }
        Finding::Failed(failure) if mode == Mode::Report => {
            warn(format!("the start check failed, and the GPU is used because {VARIABLE} is `report`: {failure}"));
            CheckVerdict::Failed
        }
        Finding::Failed(failure) | Finding::Stuck(failure) => {
            return Err(Failure { text: format!("the start check failed: {failure}"), ..failure });
        }
    };
    Ok(StartCheck { verdict, messages, took_ms: clock.monotonic_ns().saturating_sub(began_ns) / 1_000_000 })
}

fn examine(mode: Mode, trial: Trial<'_>, clock: &Arc<dyn Clock>) -> (Finding, u64) {
    let mut device = match trial.launch(clock.clone()) {
        Ok(device) => device,
        Err(error) => return (of_launch(error), 0),
    };
    let subject = Subject { device: &mut device, gpus: 1, first_type: trial.probe_type(), compiles: false };
    let outcome = ringfleet_selftest::run(&PLAIN, subject, LIMITS, clock);
    let finding = of_verdict(outcome.verdict, outcome.reason.unwrap_or_default());
    let limit = if mode == Mode::On && matches!(finding, Finding::Failed(_)) { FAILED_STOP } else { LIMITS.stall };
    let finding = match (trial::stop(device, limit, &**clock), finding) {
        (Ok(()), finding) => finding,
        (Err(CudaError::Hang(_)), Finding::Failed(failure)) => Finding::Stuck(failure),
        (Err(error @ CudaError::Hang(_)), _) => Finding::Stuck(error.into()),
        // The driver's error says more than the loss that followed from it.
        (Err(error), _) => Finding::Failed(error.into()),
    };
    (finding, outcome.messages)
}

/// If the launch that serves has the same trouble, it reports that itself.
fn of_launch(error: CudaError) -> Finding {
    let verdict = if matches!(error, CudaError::Late { .. }) { CheckVerdict::Slow } else { CheckVerdict::Skipped };
    let still_runs = matches!(error, CudaError::Hang(_));
    match Failure::from(error) {
        failure if still_runs => Finding::Stuck(failure),
        failure if failure.cause == Some(Cause::KernelFault) => Finding::Failed(failure),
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
