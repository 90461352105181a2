//! A cluster of real processes on one machine, the `ringfleet dev` command that manages one, and a UDP proxy that injects network
//! faults. Internal to Ringfleet.

#![warn(unreachable_pub)]

pub mod cluster;
pub mod dev;
pub mod proxy;
