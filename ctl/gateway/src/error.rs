//! Errors as HTTP statuses with a JSON body.

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use ringfleet_abi::Verdict;
use ringfleet_client::{AskError, CallError, KeyError, RefusedReason, TellError};
use ringfleet_config::by_name::LookupError;
use ringfleet_config::error::chain;
use ringfleet_control::RefusalCode;
use serde_json::{Value, json};

/// The `code` of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the manual has their table")]
pub enum Code {
    BadRequest,
    Unauthenticated,
    Forbidden,
    NotFound,
    NotActive,
    MethodNotAllowed,
    RequestTimeout,
    ActorFailed,
    KeyCollision,
    TooLarge,
    OffsetOutOfRange,
    Damaged,
    UnsupportedMediaType,
    HandlerFailed,
    NoReply,
    Busy,
    Lost,
    Unavailable,
    Timeout,
}

impl Code {
    /// As callers and metrics spell it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::BadRequest => "bad_request",
            Self::Unauthenticated => "unauthenticated",
            Self::Forbidden => "forbidden",
            Self::NotFound => "not_found",
            Self::NotActive => "not_active",
            Self::MethodNotAllowed => "method_not_allowed",
            Self::RequestTimeout => "request_timeout",
            Self::ActorFailed => "actor_failed",
            Self::KeyCollision => "key_collision",
            Self::TooLarge => "too_large",
            Self::OffsetOutOfRange => "offset_out_of_range",
            Self::Damaged => "damaged",
            Self::UnsupportedMediaType => "unsupported_media_type",
            Self::HandlerFailed => "handler_failed",
            Self::NoReply => "no_reply",
            Self::Busy => "busy",
            Self::Lost => "lost",
            Self::Unavailable => "unavailable",
            Self::Timeout => "timeout",
        }
    }

    /// The HTTP status.
    #[must_use]
    pub fn status(self) -> StatusCode {
        match self {
            Self::BadRequest => StatusCode::BAD_REQUEST,
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::NotFound | Self::NotActive => StatusCode::NOT_FOUND,
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::RequestTimeout => StatusCode::REQUEST_TIMEOUT,
            Self::ActorFailed | Self::KeyCollision => StatusCode::CONFLICT,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::OffsetOutOfRange => StatusCode::RANGE_NOT_SATISFIABLE,
            Self::Damaged => StatusCode::INTERNAL_SERVER_ERROR,
            Self::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            // Not 5xx, which proxies and client libraries retry: the message was executed.
            Self::HandlerFailed | Self::NoReply => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Busy => StatusCode::TOO_MANY_REQUESTS,
            Self::Lost => StatusCode::BAD_GATEWAY,
            Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::Timeout => StatusCode::GATEWAY_TIMEOUT,
        }
    }

    /// Tells the caller whether a retry is safe (C4).
    #[must_use]
    pub fn executed(self) -> &'static str {
        match self {
            Self::HandlerFailed | Self::NoReply => "yes",
            Self::Lost | Self::Timeout => "unknown",
            _ => "no",
        }
    }

    /// An error with this code.
    pub fn because(self, message: impl ToString) -> ApiError {
        ApiError { code: self, message: message.to_string() }
    }

    /// `was_busy`: a node answered `Busy` while the ask waited.
    pub fn of_ask(error: &AskError, was_busy: bool) -> Self {
        match error {
            AskError::Refused(RefusedReason::Verdict(Verdict::Busy | Verdict::ShardFull)) => Self::Busy,
            AskError::Refused(RefusedReason::Deadline) if was_busy => Self::Busy,
            AskError::Refused(RefusedReason::Verdict(Verdict::ActorFailed)) => Self::ActorFailed,
            AskError::Refused(RefusedReason::Verdict(Verdict::BadMessage)) => Self::BadRequest,
            AskError::Refused(RefusedReason::NotSent(error)) => Self::of_tell(error),
            AskError::Refused(RefusedReason::NotAllowed) => Self::Forbidden,
            AskError::Refused(_) => Self::Unavailable,
            AskError::Failed { verdict: Verdict::NoReply, .. } => Self::NoReply,
            AskError::Failed { .. } => Self::HandlerFailed,
            AskError::Unknown(ringfleet_client::UnknownReason::Deadline) => Self::Timeout,
            AskError::Unknown(_) => Self::Lost,
        }
    }

    /// The code of a tell that was not queued.
    pub fn of_tell(error: &TellError) -> Self {
        match error {
            TellError::NoSuchSet { .. } => Self::NotFound,
            TellError::Ended { .. } => Self::Unavailable,
            _ => Self::BadRequest,
        }
    }
}

/// Why a request has failed.
#[derive(Clone, Debug)]
pub struct ApiError {
    /// The kind of failure.
    pub code: Code,
    /// Its cause.
    pub message: String,
}

/// The outcome of a request.
pub type ApiResult<T = Response> = Result<T, ApiError>;

impl ApiError {
    /// The start of the message. Messages quote the caller's input, which may be as long as the request.
    #[must_use]
    pub fn excerpt(&self) -> &str {
        &self.message[..self.message.floor_char_boundary(1024)]
    }

    /// The JSON body.
    #[must_use]
    pub fn body(&self) -> Value {
        let message = self.excerpt();
        json!({ "error": { "code": self.code.name(), "message": message, "executed": self.code.executed() } })
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut response = (self.code.status(), json_response(&self.body())).into_response();
        let header = match self.code {
            Code::Busy | Code::Unavailable => Some((RETRY_AFTER, HeaderValue::from_static("1"))),
            Code::Unauthenticated => Some((WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"))),
            _ => None,
        };
        response.headers_mut().extend(header);
        // For the metrics.
        response.extensions_mut().insert(self.code);
        response
    }
}

impl From<LookupError> for ApiError {
    fn from(error: LookupError) -> Self {
        match error {
            LookupError::Unavailable(_) => Code::Unavailable.because(error),
            LookupError::NotAllowed(_) => Code::Forbidden.because(error),
            _ => Code::NotFound.because(error),
        }
    }
}

impl From<KeyError> for ApiError {
    fn from(error: KeyError) -> Self {
        let code = match &error {
            KeyError::Invalid { .. } => Code::BadRequest,
            KeyError::Collision { .. } => Code::KeyCollision,
            KeyError::NotSent(cause) => Code::of_tell(cause),
            _ => Code::Unavailable,
        };
        code.because(error)
    }
}

impl From<CallError> for ApiError {
    fn from(error: CallError) -> Self {
        let code = match &error {
            CallError::Refused(it) if matches!(it.code, RefusalCode::NotAllowed | RefusalCode::UnsupportedTenant) => {
                Code::Forbidden
            }
            _ => Code::Unavailable,
        };
        code.because(chain(&error))
    }
}

pub fn json_response(body: &Value) -> Response {
    ([(CONTENT_TYPE, "application/json")], format!("{body}\n")).into_response()
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::LostReason;
    use ringfleet_client::UnknownReason;

    use super::*;

    #[test]
    fn only_an_ask_that_was_not_executed_invites_a_retry() {
        let lost = UnknownReason::ChannelLost(LostReason::Undeliverable);
        for (error, was_busy, status, executed) in [
            (AskError::Refused(RefusedReason::Verdict(Verdict::Busy)), false, 429, "no"),
            (AskError::Refused(RefusedReason::Deadline), true, 429, "no"),
            (AskError::Refused(RefusedReason::Deadline), false, 503, "no"),
            (AskError::Unknown(UnknownReason::Deadline), true, 504, "unknown"),
            (AskError::Unknown(lost), true, 502, "unknown"),
        ] {
            let answer = Code::of_ask(&error, was_busy).because(&error);
            assert_eq!(answer.body()["error"]["executed"], executed, "{error}");
            let response = answer.into_response();
            assert_eq!(response.status(), status, "{error}");
            assert_eq!(response.headers().contains_key(RETRY_AFTER), executed == "no", "{error}");
        }
    }
}
