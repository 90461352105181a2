//! The result of one path, as the report shows it.

use std::fmt;

use serde::Serialize;

/// How a path ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The results were those of CPU workers, and the path was taken.
    Passed,
    /// The device does not have this path, or a switch turns it off.
    Skipped,
    /// A result or a counter differed.
    WrongResult,
    /// The results were right, but no counter shows that the path was taken.
    NotTaken,
    /// The device stopped making progress.
    Hung,
    /// The device was still working at the deadline.
    TimedOut,
    /// The kernel faulted, or the device process ended.
    DeviceLost,
    /// The device did not start.
    NotStarted,
    /// The device refused a step, or the test could not be set up.
    Error,
}

impl Verdict {
    /// Whether it fails a self-test.
    #[must_use]
    pub fn is_failure(self) -> bool {
        !matches!(self, Self::Passed | Self::Skipped)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Passed => "passed",
            Self::Skipped => "skipped",
            Self::WrongResult => "wrong result",
            Self::NotTaken => "not taken",
            Self::Hung => "hung",
            Self::TimedOut => "timed out",
            Self::DeviceLost => "device lost",
            Self::NotStarted => "not started",
            Self::Error => "error",
        })
    }
}

/// The first place where the subject differs from the reference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// An actor's state or message, with the offset of the 8 bytes that differ; or a counter.
    pub place: String,
    /// On CPU workers.
    pub expected: String,
    /// On the subject.
    pub found: String,
    /// States and messages of that lap that differ.
    pub count: u64,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: expected {}, found {}", self.place, self.expected, self.found)
    }
}

/// A count that only one path raises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Evidence {
    /// The unit of the count.
    pub counted: &'static str,
    /// At the end of the last lap.
    pub count: u64,
}

/// The result of one path.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Outcome {
    /// The path's name.
    pub path: &'static str,
    /// How it ended.
    pub verdict: Verdict,
    /// Why, unless it passed.
    pub reason: Option<String>,
    /// With a wrong result.
    pub first_difference: Option<Difference>,
    /// Once a lap has been compared.
    pub evidence: Option<Evidence>,
    /// Laps that were begun.
    pub laps: u32,
    /// Slots that the subject handled in the laps that were equal.
    pub messages: u64,
    /// Of messages between actors, while the host only waits. `None` for a path that has no such workload.
    pub messages_per_second: Option<f64>,
    /// The whole path, with the waits for the compiler.
    pub seconds: f64,
}

impl Outcome {
    /// Of a path that has run no lap.
    #[must_use]
    pub fn new(path: &'static str, verdict: Verdict, reason: Option<String>) -> Self {
        Self {
            path,
            verdict,
            reason,
            first_difference: None,
            evidence: None,
            laps: 0,
            messages: 0,
            messages_per_second: None,
            seconds: 0.0,
        }
    }
}

/// Ends a path early.
#[derive(Debug)]
pub(crate) struct Abort {
    pub(crate) verdict: Verdict,
    pub(crate) reason: String,
    pub(crate) difference: Option<Difference>,
}

pub(crate) type Step<T = ()> = Result<T, Abort>;

impl Abort {
    pub(crate) fn new(verdict: Verdict, reason: String) -> Self {
        Self { verdict, reason, difference: None }
    }

    pub(crate) fn error(reason: impl fmt::Display) -> Self {
        Self::new(Verdict::Error, reason.to_string())
    }
}

impl From<Difference> for Abort {
    fn from(difference: Difference) -> Self {
        Self { verdict: Verdict::WrongResult, reason: difference.to_string(), difference: Some(difference) }
    }
}
