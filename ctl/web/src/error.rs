//! The client's errors as the gateway's responses.

use std::fmt;

use axum::response::{IntoResponse, Response};
use ringfleet_client::{AskError, FlushError, KeyError, TellError};
use ringfleet_gateway::{ApiError, Code};

/// An error of the client, as a response with the status and JSON body that the gateway gives it.
///
/// The body's message may name sets, keys and nodes.
#[derive(Clone, Debug)]
pub struct Error(pub(crate) ApiError);

impl Error {
    /// The `code` of the body, such as `busy`.
    #[must_use]
    pub fn code(&self) -> &'static str {
        self.0.code.name()
    }

    /// Whether the message was certainly not executed, so that it may be sent again.
    #[must_use]
    pub fn is_safe_to_retry(&self) -> bool {
        self.0.code.executed() == "no"
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

impl std::error::Error for Error {}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        self.0.into_response()
    }
}

impl From<AskError> for Error {
    fn from(error: AskError) -> Self {
        Self(Code::of_ask(&error, false).because(error))
    }
}

impl From<TellError> for Error {
    fn from(error: TellError) -> Self {
        Self(Code::of_tell(&error).because(error))
    }
}

impl From<FlushError> for Error {
    fn from(error: FlushError) -> Self {
        Self(Code::Lost.because(error))
    }
}

impl From<KeyError> for Error {
    fn from(error: KeyError) -> Self {
        Self(error.into())
    }
}
