//! Why a file cannot be imported.

use std::{fmt, io};

use ringfleet_records::ErrorKind;

/// Why a file is not a version of its table. The text is one line, and names what was expected and what was found.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    text: String,
    kind: Option<ErrorKind>,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub(crate) fn new(text: impl fmt::Display) -> Self {
        Self { text: ringfleet_records::escape_controls(&text.to_string()), kind: None }
    }

    pub(crate) fn at(self, place: impl fmt::Display) -> Self {
        Self { kind: self.kind, ..Self::new(format_args!("{place}: {}", self.text)) }
    }
}

/// The class of an error about a file of rows, from which the command line suggests an option.
#[must_use]
pub fn row_error_kind(error: &Error) -> Option<ErrorKind> {
    error.kind
}

/// Returns an [`Error`] with this text.
macro_rules! refuse {
    ($($text:tt)*) => { return Err($crate::Error::new(format!($($text)*))) };
}
pub(crate) use refuse;

// These are not `From`, which would make the types part of the public API.
pub(crate) fn of_io(error: io::Error) -> Error {
    if error.kind() == io::ErrorKind::UnexpectedEof { Error::new("it is truncated") } else { Error::new(error) }
}

pub(crate) fn of_records(error: ringfleet_records::Error) -> Error {
    Error { kind: Some(error.kind()), ..Error::new(error) }
}
