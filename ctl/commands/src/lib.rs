//! The subcommands that run and operate a cluster, and the code that they share. Internal to Ringfleet.
//!
//! [`cmd`] has one module per subcommand; no other module imports from it. `pub` here does not export an item to users: the
//! `ringfleet` crate lists what it re-exports. The public fields, variants and methods of a listed type are exported with it.
//!
//! Log events name the module's path in `ringfleet` as their target, because that is what `--log` filters and JSON logs show.

#![warn(unreachable_pub)]

pub mod actor_types;
pub mod app;
pub mod args;
pub mod cmd;
mod dependents;
mod device_code;
pub mod devices;
pub mod document;
mod drops;
#[doc(hidden)]
pub mod files;
mod gpu_probe;
pub mod groups;
mod health;
mod hex_fields;
mod hot_keys;
pub mod http;
pub mod local_nodes;
pub mod message;
pub mod metrics;
pub mod model_args;
pub mod node_store;
pub mod out;
pub mod overwrite;
pub mod query;
mod safe_mode;
pub mod settings;
mod stores;
mod survey;
mod udp_buffers;

use ringfleet_config::{config, error, user_dirs, yaml};
