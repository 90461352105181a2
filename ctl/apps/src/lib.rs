//! `ringfleet demo` and its sample applications. Internal to Ringfleet.
//!
//! [`demo`] starts a temporary cluster, injects the faults and checks the message accounting. `driver` is its interface to an
//! application. Every other folder is one application. Only the `demo` feature of `ringfleet` builds this crate.
//!
//! # Adding an application
//!
//! An application is an example for users, so it uses only what their crates can: `ringfleet-actor` for its actors, and
//! `ringfleet-client` to drive them, through a session like the one that `connect` opens. It may put tables, but it does not
//! start processes, move shards or read metrics.
//!
//! 1. Make a folder with its actors, their manifests, a driver, and a reference: a serial computation that shares no logic with the
//!    handlers. The actors of `flights`, `graph`, `txmon` and `nexmark` are in `kernels/actors` instead, because
//!    `ringfleet::actors` exports them.
//! 2. Implement `driver::Application`. `run` streams the input, and `judge` compares the results with the reference.
//! 3. Pass its actor types to `ringfleet::run` in `ctl/src/main.rs`, under the `demo` feature.
//! 4. Give it a name on the command line that leads to `demo::demonstrate`. [`demo::AppName`] and [`demo::DemoArgs`] are released and
//!    cannot grow, so the name belongs in a private type beside them in `ctl/src/args.rs`.
//! 5. Add a run with exact results to `ctl/tests/demo.rs`, and a section to `docs/develop/applications.md`.

#![warn(unreachable_pub)]

pub mod demo;
mod driver;
pub mod flights;
pub mod graph;
pub mod nexmark;
pub mod txmon;
