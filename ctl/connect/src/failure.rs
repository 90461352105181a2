//! Why an attempt to run a connector ended.

use std::fmt::{self, Display};

/// What was attempted and its cause. The text never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// It may pass. The connector starts again from its stored position.
    Transient(String),
    /// Only a person can resolve it. The process exits.
    Fatal(String),
}

pub(crate) type Outcome<T = ()> = Result<T, Failure>;

impl Failure {
    pub(crate) fn transient(attempted: impl Display, cause: impl Display) -> Self {
        Self::Transient(format!("{attempted}: {cause}"))
    }

    pub(crate) fn fatal(attempted: impl Display, cause: impl Display) -> Self {
        Self::Fatal(format!("{attempted}: {cause}"))
    }

    /// Without the cause, which may quote a record.
    pub(crate) fn attempted(&self) -> &str {
        let (Self::Transient(text) | Self::Fatal(text)) = self;
        text.split_once(": ").map_or(text, |(attempted, _)| attempted)
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Transient(text) | Self::Fatal(text)) = self;
        f.write_str(text)
    }
}
