//! Everything that is tested of this crate alone: groups over memory and over real links, the store, the messages.
//!
//! None of it stands beside the code that it tests: a crate with unit tests is compiled a second time for them, and of all crates this one,
//! with openraft in it, takes longest.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

mod access;
mod addresses;
mod cluster;
mod damage;
mod fleet;
mod linked;
mod members;
mod memory;
mod messages;
mod released;
mod slow_disk;
mod standing;
mod store;
mod suite;
mod tenants;
mod watchers;
