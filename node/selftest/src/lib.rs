//! Workloads that compare a [`Device`](ringfleet_device::Device) with CPU workers: the paths of `ringfleet doctor --self-test`, and the
//! check at a GPU's start. `ringfleet-process` starts the devices for both.
//! Internal to Ringfleet: its API may change in any release.
//!
//! A path runs in *laps*. Each lap runs first on the *reference*, CPU workers that this thread steps, and then on the *subject*:
//!
//! 1. The reference knows exactly when it is idle, and notes its counters then. The subject is idle when it shows the same counters.
//! 2. All that left the two devices and the state of every actor are compared bit for bit.
//! 3. The lap returns the subject's *evidence*: a count that only this path raises.
//!
//! Laps grow while they are quick or show no evidence, so one workload suits a GPU, its emulator and a CPU.
//!
//! A lap is mostly the host's work, so it gives no rate. Some paths end with *chains*: messages that only the subject's actors pass on.

mod card;
mod models;
mod outcome;
mod paths;
mod record;
mod rig;
mod run;
mod set;
#[cfg(test)]
mod tests;

pub use outcome::{Difference, Evidence, Outcome, Verdict};
pub use paths::{Needs, PATHS, PLAIN, Path};
pub use run::{Limits, Subject, run};
