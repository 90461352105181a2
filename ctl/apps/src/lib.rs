//! `ringfleet demo` and its sample applications. Internal to Ringfleet.
//!
//! [`demo`] starts a temporary cluster, injects the faults and checks the message accounting. `driver` is its interface to an
//! application. Every other folder is one application, and [`mod@bench`] measures some. Only the `demo` feature of `ringfleet` builds this crate.
//!
//! # Adding an application
//!
//! An application is an example for users, so it uses only what their crates can: `ringfleet-actor` for its actors, and
//! `ringfleet-client` to drive them, through a session like the one that `connect` opens. It may put tables, but it does not
//! start processes, move shards or read metrics.
//!
//! 1. Make a folder with its actors, their manifests, a driver, and a reference: a serial computation that shares no logic with the
//!    handlers. The actors of `flights`, `graph`, `txmon` and `nexmark` are in `kernels/actors` instead, because
//!    `ringfleet::actors` exports them. The other actors are in `kernels/apps`, which is optimised in tests.
//! 2. Implement `driver::Application`. `run` streams the input, and `judge` compares the results with the reference.
//!    Its reader says how it took the file, through `driver::reading`, and its CSV files go through `Folder::write_csv`.
//! 3. Add its actor types to [`types`], which the stock program links.
//! 4. Give it a name and flags in `demo/choice.rs`. For `bench app`, add it to [`bench::BenchApp`].
//! 5. Add a run with exact results to `ctl/tests/demo.rs`, and a section to `docs/samples/overview.md`.

#![warn(unreachable_pub)]

mod accnet;
mod audio;
pub mod bench;
pub mod demo;
mod driver;
pub mod flights;
pub mod graph;
mod montecarlo;
pub mod nexmark;
mod procint;
pub mod txmon;
mod wavesim;

pub use ringfleet_app_actors::types;
