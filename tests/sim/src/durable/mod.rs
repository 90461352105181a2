//! The store, actors and clients of the scenarios with durable sets (C5).

pub mod actors;
mod keys;
pub mod packages;
pub mod producers;
pub mod store;
pub mod tables;
pub mod topics;
pub mod wide;
pub mod work;
