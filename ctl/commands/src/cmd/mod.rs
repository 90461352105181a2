//! The verbs, one per file. Each has its arguments and a `run` that prints to stdout or fails with one line.

pub mod actor;
pub mod apply;
pub mod ask;
pub mod broadcast;
pub mod ca;
pub mod check;
pub mod checkpoint;
pub mod codegen;
pub mod config;
pub mod coordinator;
pub mod coordinators;
pub mod delete;
pub mod describe;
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
pub mod table;
pub mod tell;
#[cfg(feature = "top")]
pub mod top;
pub mod version;
pub mod watch;
