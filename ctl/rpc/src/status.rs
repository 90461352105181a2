//! Errors as gRPC statuses. Clients retry `UNAVAILABLE` and `RESOURCE_EXHAUSTED`, so those stand only for what was not executed (C4).

use ringfleet_gateway::{ApiError, Code};
use tonic::Status;
use tonic::metadata::MetadataValue;

fn grpc_code(code: Code) -> tonic::Code {
    match code {
        Code::BadRequest | Code::MethodNotAllowed | Code::UnsupportedMediaType => tonic::Code::InvalidArgument,
        Code::Unauthenticated => tonic::Code::Unauthenticated,
        Code::Forbidden => tonic::Code::PermissionDenied,
        Code::NotFound | Code::NotActive => tonic::Code::NotFound,
        Code::ActorFailed | Code::KeyCollision => tonic::Code::FailedPrecondition,
        Code::TooLarge | Code::OffsetOutOfRange => tonic::Code::OutOfRange,
        Code::Damaged => tonic::Code::DataLoss,
        Code::HandlerFailed | Code::NoReply => tonic::Code::Internal,
        Code::Busy => tonic::Code::ResourceExhausted,
        Code::Lost => tonic::Code::Unknown,
        Code::Unavailable => tonic::Code::Unavailable,
        Code::RequestTimeout | Code::Timeout => tonic::Code::DeadlineExceeded,
    }
}

fn with_trailers(grpc_code: tonic::Code, message: &str, code: Code, executed: &'static str) -> Status {
    let mut status = Status::new(grpc_code, message);
    status.metadata_mut().insert("ringfleet-code", MetadataValue::from_static(code.name()));
    status.metadata_mut().insert("ringfleet-executed", MetadataValue::from_static(executed));
    status
}

pub fn status_of(error: &ApiError) -> Status {
    with_trailers(grpc_code(error.code), error.excerpt(), error.code, error.code.executed())
}

/// For an upload that ended early, after `rows` were executed. Repeating it would repeat those.
pub fn status_after(rows: u64, error: &ApiError) -> Status {
    if rows == 0 {
        return status_of(error);
    }
    let grpc_code = match grpc_code(error.code) {
        tonic::Code::ResourceExhausted | tonic::Code::Unavailable => tonic::Code::Aborted,
        other => other,
    };
    let message = format!("{}; the first {rows} rows were sent, and no others", error.excerpt());
    with_trailers(grpc_code, &message, error.code, "partly")
}
