//! Integration tests of links.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod admission;
mod common;
mod outages;
mod simulated_socket;
mod streams;
mod stripes;
