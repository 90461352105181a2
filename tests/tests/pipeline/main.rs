//! Connectors between real processes and a Kafka broker on loopback.
//!
//! The broker is Apache Kafka, or librdkafka's mock where a test injects faults. `.ci/run --full pipeline` installs what they need.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

mod apache;
mod apicurio;
mod broker;
mod front;
#[allow(dead_code, reason = "the black-box tests use the rest")]
#[path = "../blackbox/durability/minio.rs"]
mod minio;
mod orders;
mod outputs;
mod python;
mod rig;
mod tls;

mod full_pipeline {
    mod counts;
    mod deliveries;
    mod deployments;
    mod formats;
    mod history;
    mod kills;
    mod outages;
    mod partitions;
    mod registries;
    mod routes;
    mod security;
    mod sinks;
    mod source;
}
