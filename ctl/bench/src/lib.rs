//! The benchmarks of `ringfleet bench`. Internal to Ringfleet.
//!
//! Each public module but [`command`] is one benchmark. Every figure has its counts checked, and a baseline from the same run where
//! there is one. The benchmarks share a temporary local cluster, the bare QUIC baselines and the latency histogram.

#![warn(unreachable_pub)]

#[cfg(feature = "demo")]
pub mod app;
pub mod bank;
pub mod cluster;
pub mod command;
pub mod device;
pub mod durability;
pub mod features;
pub mod files;
#[cfg(feature = "grpc")]
pub mod flight;
mod latency;
pub mod migrate;
#[cfg(feature = "demo")]
pub mod nexmark;
mod quic;
pub mod report;
pub mod score;
pub mod start;
pub mod tenants;
mod testbed;
mod threads;
pub mod topics;
