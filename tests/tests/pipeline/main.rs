//! Connectors between real processes and a Kafka broker on loopback.
//!
//! The broker is librdkafka's mock, unless `RINGFLEET_TEST_KAFKA` names another as `127.0.0.1:PORT`.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

mod broker;
mod front;
mod outputs;
mod rig;

mod full_pipeline {
    mod kills;
    mod outages;
    mod security;
    mod sinks;
    mod source;
}
