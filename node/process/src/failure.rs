//! The typed reason for which a device was lost or did not start. The supervisor decides by its [`Cause`] whether safe mode may help.

use ringfleet_cuda::CudaError;
use serde::{Deserialize, Serialize};

/// A kind of failure that the kernel's code may be responsible for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The kernel could not be launched, raised an exception or exited unasked.
    KernelFault,
    /// The kernel or the device process stopped making progress.
    Hang,
    /// The start check found a wrong result.
    FailedCheck,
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
            CudaError::Driver { call, .. } if call.starts_with("cuLaunch") => Some(Cause::KernelFault),
            _ => None,
        };
        Self { cause, text: error.to_string() }
    }
}
