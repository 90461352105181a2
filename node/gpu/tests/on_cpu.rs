//! Tests of the CPU device.

mod actors;
mod common;
mod control;
#[path = "common/rig.rs"]
mod device_rig;
mod flow;
mod graph;
mod threads;
mod timers;
mod txmon;
