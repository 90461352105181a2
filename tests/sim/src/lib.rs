//! The whole cluster in one thread and virtual time: real coordinators, nodes and clients, a simulated machine under each, faults
//! by seed, and the contract checked after every step.
//! Internal to Ringfleet: its API may change in any release.
//!
//! ```text
//!   Plan (seed, scenario, depth) ──▶ run ──▶ World: hosts ──▶ coordinators, nodes, clients (the shipped code)
//!                                     │        │ executor, clocks, disks, network (ringfleet-env's traits)
//!                                     │        ▼
//!                                     ├─ director: set up, faults, quiet, end
//!                                     └─ Observer: checks ──▶ Report (trace hash, counts, violation, command that repeats it)
//! ```
//!
//! | module | what it holds |
//! |---|---|
//! | [`exec`] | the executor: what runs next is decided by the seed |
//! | [`clock`], [`disk`], [`net`], [`lanes`] | a host's machine |
//! | [`world`], [`identity`], [`crypto`] | hosts and their processes |
//! | [`cluster`] | what runs on which host |
//! | [`faults`] | what goes wrong |
//! | [`mutants`], [`power`] | what must be found, and how soon it is |
//! | [`work`], [`actors`], [`long`], [`migrations`] | what clients do |
//! | [`durable`] | the object store, and the workload of durable sets |
//! | [`checks`], [`observe`] | the contract |
//! | [`fence_steps`], [`fence_trace`] | traces as behaviours of `specs/Fence.tla` |
//! | [`scenario`], [`run`](mod@run), [`cli`] | runs |
//! | [`model`] | sequences of administrative operations, against a model of what readers see |
//! | [`full`], [`ledger`] | the long campaign, and what came of every run |
//!
//! Deliberately absent: a model of the code. What runs is what ships; the one thing that is replaced is the machine.

// The futures of the model-based test nest deeply.
#![recursion_limit = "256"]

/// Prints a line, for as long as anyone reads them: `sim --list | head` is no failure. Any other error is one, as with `println!`.
macro_rules! say {
    ($($what:tt)*) => { $crate::cli::say(format_args!($($what)*)) };
}

pub mod actors;
pub mod checks;
pub mod cli;
pub mod clock;
pub mod cluster;
pub mod crypto;
pub mod digest;
pub mod disk;
pub mod durable;
pub mod exec;
pub mod faults;
pub mod fence_steps;
pub mod fence_trace;
pub mod full;
pub mod identity;
pub mod lanes;
pub mod ledger;
pub mod long;
pub mod migrations;
pub mod model;
pub mod mutants;
pub mod net;
pub mod observe;
mod observe_logs;
pub mod power;
pub mod rng;
pub mod run;
pub mod scenario;
pub mod set_calls;
pub mod trace;
pub mod work;
pub mod world;

pub use run::{Depth, Plan, Report, run};
