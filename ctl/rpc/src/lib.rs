//! gRPC and Arrow Flight for `ringfleet gateway --grpc`. Internal to Ringfleet: the public interface is the `.proto` file.
//!
//! ```text
//!   ringfleet-gateway ──connection──▶ connection ──request──▶ dispatch ──▶ service, flight ──▶ operations of ringfleet-gateway
//!   (sockets, TLS, limit)             (HTTP/2)                (admission)  (protobuf, Arrow)   (roles, sessions, errors)
//! ```
//!
//! Without the feature `grpc` the crate is empty.

#[cfg(feature = "grpc")]
mod connection;
#[cfg(feature = "grpc")]
mod dispatch;
#[cfg(feature = "grpc")]
mod flight;
#[cfg(feature = "grpc")]
mod outbox;
#[cfg(feature = "grpc")]
mod service;
#[cfg(feature = "grpc")]
mod status;

#[cfg(feature = "grpc")]
pub use connection::port;

/// The definition of the gRPC service.
pub const PROTO: &str = include_str!("../proto/ringfleet/v1/gateway.proto");
