//! `ringfleet`: one binary to run, operate and demonstrate a cluster of actors, and a library that is the whole `main` of a
//! user's own build:
//!
//! ```no_run
//! fn main() -> std::process::ExitCode {
//!     ringfleet::run(ringfleet::types![])
//! }
//! ```
//!
//! It re-exports `ringfleet-sdk`, and adds the sample actors, the benchmarks, and the subcommands as functions. An application that
//! needs none of those builds faster on `ringfleet-sdk` alone, as the crates of `ringfleet new NAME` do.
//!
//! | Default feature | What it adds |
//! |---|---|
//! | `demo` | `ringfleet demo` and its 8 MB of data |
//! | `jit` | Machine code for uploaded actor types, which are interpreted without it |
//! | `otlp` | `ringfleet trace export` |
//! | `parquet` | Parquet files in `load`, `export` and `table put` |
//! | `s3` | Checkpoints and journals in S3 |
//! | `top` | `ringfleet top` |
//! | `webhook` | The webhook sink of `ringfleet connector` |
//!
//! The feature `kafka` adds the Kafka source and sink. It builds librdkafka, and needs `make` and OpenSSL's headers.
//!
//! | Module | Contents |
//! |---|---|
//! | [`args`] | the command line |
//! | [`cmd`] | the subcommands |
//! | [`app`] | the context of every command, and calls to the cluster |
//! | [`config`] | contexts |
//! | [`document`] | YAML to actor sets |
//! | [`message`], [`actor_types`] | JSON to payloads, by the descriptors of actor types |
//! | [`out`], [`error`] | tables, JSON, YAML; one line per failure and its exit code |
//! | [`tables`] | shared tables and models, and their import from files |
//! | [`settings`] | settings of servers: flags override a file, which overrides defaults |
//! | [`mod@bench`] | the benchmark rig |
//! | [`devices`] | the devices of a node |
//! | [`local`], [`proxy`] | a cluster of real processes on this machine |
//! | [`metrics`], [`http`] | reading `/metrics`, and checking that messages are conserved (C7) |
//!
//! Commands write data to stdout and everything else to stderr. Each has a deadline.

#![warn(unreachable_pub)]

pub mod args;
pub mod cmd;
mod convert;
#[cfg(any(test, doctest))]
mod manual;

pub use ringfleet_actors as actors;
pub use ringfleet_sdk::{
    ConnectOptions, Connection, Env, Identity, TypeDescriptor, actor, block_on, client, config, connect, error,
    prelude, run, tables, testing, types,
};

// Items are listed by name, so that what becomes `pub` in an internal crate is not exported by accident.

/// Actor types by name: their messages and keys.
pub mod actor_types {
    pub use ringfleet_commands::actor_types::{KeyForm, answered, find, handled, key, reported, signature};
}

/// The context of every command, and calls to the cluster.
pub mod app {
    pub use ringfleet_commands::app::{App, Cluster, call_error, unexpected};
}

/// The rig of `ringfleet bench device`.
pub mod bench {
    pub use ringfleet_bench::device::{BenchError, Plan, Rig, Row, run};
}

/// `--devices`: what a node runs its actors on.
pub mod devices {
    pub use ringfleet_commands::devices::{Defaults, DeviceList, Fabric, OWN_PROGRAM, devices_of_nodes, usable_gpus};
}

/// Manifests: YAML to actor sets.
pub mod document {
    pub use ringfleet_commands::document::{FILE_BYTES_MAX, Located, parse, read, read_text};
}

/// One HTTP GET, for `/metrics` and `/readyz`.
pub mod http {
    pub use ringfleet_commands::http::{body, get};
}

/// A cluster of real processes on this machine.
pub mod local {
    pub use ringfleet_commands::overwrite::refuse_existing;
    pub use ringfleet_local::cluster::{Host, Kind, LOG_DEFAULT, LocalCluster, LocalConfig, Process, Signal};
}

/// Payload bytes to and from JSON.
pub mod message {
    pub use ringfleet_commands::message::{MessageError, decode, encode, example, type_name};
}

/// The text of a `/metrics` page, and the conservation sum (C7).
pub mod metrics {
    pub use ringfleet_commands::metrics::{Conservation, Metrics, SETTLED_AFTER, Sample};
}

/// Output as a table, JSON or YAML.
pub mod out {
    pub use ringfleet_commands::out::{Format, Table, print, properties, say, thousands, write_text};
}

/// A UDP proxy that injects network faults.
pub mod proxy {
    pub use ringfleet_local::proxy::{UdpProxy, Weather};
}

/// Settings of server processes: flags over a file over defaults.
pub mod settings {
    pub use ringfleet_commands::settings::{
        IdentityFiles, IdentityFlags, asked_to_stop, check_dialable, cubin_cache, die_with_parent, load, missing,
        state_folder,
    };
}
