//! Integration tests of the agent.

mod common;
mod http;
mod lease;
mod leaving;
mod links;
mod membership;
mod pump;
