//! Waiting for migrations.

use std::time::Duration;

use clap::Args;
use ringfleet_commands::cmd::migrate::wait as private;
pub use ringfleet_commands::cmd::migrate::wait::{Waiter, shards};

use crate::convert::convert_args;

/// Whether to wait, and how long.
#[derive(Debug, Args)]
pub struct WaitArgs {
    /// Return once the coordinators have accepted the request.
    #[arg(long)]
    pub no_wait: bool,
    /// How long to wait for shards to move; --deadline applies to each request.
    #[arg(long, value_name = "TIME", value_parser = crate::args::duration, default_value = "30m")]
    pub timeout: Duration,
}

convert_args!(WaitArgs, "", { no_wait, timeout });
