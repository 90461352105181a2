//! Connectors: Kafka into a durable set, and a durable topic into Kafka, Parquet files or a webhook. Internal to Ringfleet.
//!
//! A connector keeps no state of its own. A source's position is stored with the set's shards, and a sink's with its output.
//! So there is one way to recover from any failure: drop everything in memory, and start again from the stored position.
//!
//! Deliberately absent: consumer group rebalancing. One process holds a connector's name, and a newer one fences it.

#![warn(unreachable_pub)]
#![cfg_attr(
    not(all(feature = "kafka", feature = "parquet", feature = "webhook")),
    allow(
        dead_code,
        unused_variables,
        reason = "every build reads every manifest, and names the feature that it lacks"
    )
)]

mod failure;
#[cfg(any(feature = "kafka", feature = "webhook"))]
mod http;
#[cfg(feature = "kafka")]
mod kafka;
mod manifest;
mod monitor;
mod names;
mod report;
mod retry_after;
mod run;
#[cfg(feature = "kafka")]
mod schemas;
mod secret;
mod server;
mod sink;
#[cfg(feature = "kafka")]
mod source;

pub use manifest::Connector;
pub use monitor::{State, Status};
pub use retry_after::retry_after;
pub use run::{Options, run};
