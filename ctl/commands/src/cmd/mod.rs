//! The verbs, one per file. Each has its arguments and a `run` that prints to stdout or fails with one line.

pub mod actor;
pub mod apply;
pub mod ask;
pub mod bench;
pub mod bench_bank;
pub mod bench_cluster;
pub mod bench_durability;
pub mod bench_files;
pub mod bench_migrate;
#[cfg(feature = "demo")]
pub mod bench_nexmark;
pub mod broadcast;
pub mod ca;
pub mod checkpoint;
pub mod completions;
pub mod config;
pub mod coordinator;
pub mod coordinators;
pub mod delete;
#[cfg(feature = "demo")]
pub mod demo;
pub mod describe;
pub mod dev;
pub mod device;
pub mod doctor;
pub mod export;
pub mod failed;
pub mod gateway;
pub mod get;
mod get_deadletters;
pub mod get_devices;
mod get_manifests;
pub mod inspect;
pub mod load;
pub mod migrate;
pub mod new;
pub mod node;
mod rollout;
pub mod scale;
pub mod status;
pub mod subscribe;
pub mod tell;
#[cfg(feature = "top")]
pub mod top;
pub mod version;
pub(crate) mod watch;
