//! The command line: the list of subcommands, help, logging, and the runtime that a subcommand runs in. Internal to Ringfleet.
//!
//! The subcommands themselves compile in other crates. Only the features `bench` and `demo` bring in benchmarks and samples.

#![warn(unreachable_pub)]

mod command;
pub mod completions;
mod help;
mod logging;
mod start;

pub use command::grammar;
pub use start::run;
