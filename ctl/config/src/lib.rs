//! Contexts, and connections made from them. The command line, the Rust API and the Python module share this code.
//! Internal to Ringfleet: its API may change in any release, except what the `ringfleet` crate re-exports or names in its signatures.
//!
//! Applications use it through the `ringfleet` crate.

#[doc(hidden)]
pub mod by_name;
pub mod config;
pub mod connect;
#[doc(hidden)]
pub mod dead_rows;
pub mod error;
#[doc(hidden)]
pub mod keys;
#[doc(hidden)]
pub mod schemas;
#[doc(hidden)]
pub mod traces;
#[doc(hidden)]
pub mod user_dirs;
#[doc(hidden)]
pub mod warnings;
#[doc(hidden)]
pub mod whole;
#[doc(hidden)]
pub mod yaml;
