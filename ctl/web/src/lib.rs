//! Ringfleet inside your own web service.
//!
//! | Item | Job |
//! |---|---|
//! | [`Api`] | The routes of the HTTP gateway as an axum router, and a session that is reopened when it ends |
//! | [`Permit`] | What a request may do on those routes. Your middleware adds it |
//! | [`Actors`], [`Error`] | An extractor for your own handlers, and the gateway's error responses for `?` |
//! | `actix` | The routes as an actix-web scope (feature `actix`). The extractor and the error work there too |
//! | [`TimeoutLayer`], [`RetryLayer`] | Tower layers for asks that keep "not executed" apart from "unknown" |
//!
//! The crate's `examples` folder has a complete program for axum, actix-web and tower.

#[cfg(feature = "actix")]
pub mod actix;
mod api;
mod error;
mod retry;
mod timeout;

pub use api::{Actors, Api, Limits};
pub use error::Error;
pub use retry::{Backoff, RetryLayer};
pub use ringfleet_gateway::Permit;
pub use timeout::{Timeout, TimeoutLayer};
