//! The built binary, as a user runs it: clusters of real processes on loopback.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

mod access;
mod apps;
mod bad_input;
mod bench;
mod clock;
mod devices;
mod durability;
mod faults;
mod fence;
mod files;
mod flow;
mod full_oracles;
mod gateway;
mod harness;
mod histories;
mod inspecting;
mod keys;
mod layouts;
mod log;
mod manual;
mod messaging;
mod migration;
mod new_sets;
mod operations;
mod overload;
mod packages;
mod plane;
mod redeploy;
mod reductions;
mod released;
mod roles;
mod self_test;
mod support;
mod table_files;
mod tables;
mod tenants;
mod terminal;
mod versions;
mod web;
mod whole;
