//! The typed reason for which a device was lost or did not start. The supervisor decides by its [`Cause`] whether safe mode may help.

use ringfleet_cuda::CudaError;
use serde::{Deserialize, Serialize};

use crate::child::LaunchError;

/// A kind of failure that the kernel's code may be responsible for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The kernel could not be launched, raised an exception, corrupted the shared memory or exited unasked.
    KernelFault,
    /// The kernel or the device process stopped making progress.
    Hang,
    /// The start check found a wrong result.
    FailedCheck,
    /// A linked kernel faulted or hung in its check. The remedy is not safe mode, but kernels that are built whole.
    LinkedKernel,
}

/// Why a device was lost or did not start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    /// `None` for any other loss, such as a signal or a lack of memory.
    pub cause: Option<Cause>,
    /// One line for the operator.
    pub text: String,
}

impl Failure {
    /// A failure with a known cause.
    pub fn new(cause: Cause, text: impl Into<String>) -> Self {
        Self { cause: Some(cause), text: text.into() }
    }

    /// A failure that has none of the [causes](Cause).
    pub fn other(text: impl Into<String>) -> Self {
        Self { cause: None, text: text.into() }
    }
}

impl From<CudaError> for Failure {
    fn from(error: CudaError) -> Self {
        let cause = match &error {
            CudaError::Late { .. } | CudaError::Hang(_) => Some(Cause::Hang),
            CudaError::Check(_) => Some(Cause::FailedCheck),
            // After an exception in a kernel every call returns its code: illegal address, timeout, and assert to launch failure.
            CudaError::Driver { code: 700 | 702 | 710 | 714..=719, .. } => Some(Cause::KernelFault),
            // Out of memory: the sizes are wrong, and safe mode has the same.
            CudaError::Driver { code: 2, .. } => None,
            CudaError::Driver { call, .. } if call.starts_with("cuLaunch") => Some(Cause::KernelFault),
            _ => None,
        };
        Self { cause, text: error.to_string() }
    }
}

impl From<&LaunchError> for Failure {
    fn from(error: &LaunchError) -> Self {
        let cause = match error {
            LaunchError::Fault(failure) => return failure.clone(),
            LaunchError::System { source, .. } if source.kind() == std::io::ErrorKind::TimedOut => Some(Cause::Hang),
            _ => None,
        };
        Self { cause, text: error.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;

    #[test]
    fn only_errors_of_a_kernel_are_kernel_faults() {
        let cause = |call, code| Failure::from(CudaError::Driver { call, code, text: String::new() }).cause;
        for (call, code) in [("cuStreamQuery", 700), ("cuMemcpyHtoDAsync", 719), ("cuLaunchKernel", 701)] {
            assert_eq!(cause(call, code), Some(Cause::KernelFault), "{call} {code}");
        }
        // Out of memory, twice; an uncorrectable ECC error; no device.
        for (call, code) in [("cuMemAlloc", 2), ("cuLaunchKernel", 2), ("cuStreamQuery", 214), ("cuInit", 100)] {
            assert_eq!(cause(call, code), None, "{call} {code}");
        }
    }

    #[test]
    fn a_start_that_times_out_is_a_hang_and_one_that_is_killed_is_not() {
        let system = |kind: ErrorKind| LaunchError::System { what: "listening", source: kind.into() };
        let errors = [system(ErrorKind::TimedOut), system(ErrorKind::NotFound), LaunchError::Ended("signal: 9".into())];
        assert_eq!(errors.each_ref().map(|error| Failure::from(error).cause), [Some(Cause::Hang), None, None]);
    }
}
