//! `ringfleet`: one binary to run, operate and demonstrate a cluster of actors, and a library that is the whole `main` of a
//! user's own build:
//!
//! ```no_run
//! fn main() -> std::process::ExitCode {
//!     ringfleet::run(ringfleet::types![])
//! }
//! ```
//!
//! An application needs no other dependency: [`prelude`] to write actors, [`testing`] to test them, and [`connect()`] to reach a
//! cluster. `ringfleet new NAME` creates a crate that uses all three.
//!
//! | Default feature | What it adds |
//! |---|---|
//! | `demo` | `ringfleet demo` and its 6 MB of data |
//! | `parquet` | Parquet files in `load` and `export` |
//! | `s3` | Checkpoints and journals in S3 |
//! | `top` | `ringfleet top` |
//!
//! | module | what it holds |
//! |---|---|
//! | [`args`] | the command line |
//! | [`cmd`] | the verbs, one per file |
//! | [`app`] | what every verb is given; calls to the cluster |
//! | [`config`] | contexts |
//! | [`document`] | YAML to actor sets |
//! | [`message`], [`actor_types`] | JSON to payloads, by the descriptors of actor types |
//! | [`out`], [`error`] | tables, JSON, YAML; one line per failure and its exit code |
//! | [`settings`] | flags over a file over defaults, for processes that stay |
//! | [`mod@bench`] | the benchmark rig |
//! | [`devices`] | what a node runs its actors on |
//! | [`local`], [`proxy`] | a cluster of real processes on this machine |
//! | [`metrics`], [`http`] | pages of our processes, the conservation sum (C7) |
//!
//! Data goes to stdout, everything else to stderr. Every verb has a deadline.

pub mod actor_types;
pub mod app;
pub mod args;
pub mod bench;
pub mod cmd;
pub mod devices;
pub mod document;
mod files;
mod gpu_probe;
mod groups;
mod health;
mod hex_fields;
pub mod http;
pub mod local;
mod logging;
#[cfg(any(test, doctest))]
mod manual;
pub mod message;
pub mod metrics;
mod node_store;
pub mod out;
pub mod proxy;
pub mod settings;
mod start;
mod udp_buffers;

pub use ringfleet_actor as actor;
pub use ringfleet_actor::{TypeDescriptor, prelude, testing, types};
pub use ringfleet_actors as actors;
pub use ringfleet_client as client;
pub use ringfleet_config::connect::{ConnectOptions, Connection, connect};
pub use ringfleet_config::{config, error};
use ringfleet_config::{user_dirs, yaml};
pub use ringfleet_env::Env;
pub use ringfleet_link::Identity;
pub use start::{block_on, run};
