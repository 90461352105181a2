//! `ringfleet scale`

use clap::Args;
use ringfleet_commands::cmd::scale as private;

use crate::app::App;
use crate::convert::{Convert, convert_args};
use crate::error::CtlResult;

/// Arguments of `scale`.
#[derive(Debug, Args)]
pub struct ScaleArgs {
    /// Name of the set.
    pub set: String,
    /// Maximum number of workers that the set may use.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub workers: u32,
    /// If a node is too old to migrate, let the shards that move start empty.
    #[arg(long)]
    pub discard_state: bool,
    /// Return once the change is committed, without waiting for the shards to be ready.
    #[arg(long)]
    pub no_wait: bool,
}

convert_args!(ScaleArgs, "set --workers 1", { set, workers, discard_state, no_wait });

/// Runs the command.
pub async fn run(app: &App, args: &ScaleArgs) -> CtlResult {
    private::run(app, &args.convert()).await
}
