//! `ringfleet delete`

use clap::Args;
use ringfleet_commands::cmd::delete as private;
pub use ringfleet_commands::cmd::delete::delete;

use crate::app::App;
use crate::convert::{Convert, convert_args};
use crate::error::CtlResult;

/// Arguments of `delete`.
#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// Name of the set.
    pub set: String,
    /// Return once the deletion is committed, without waiting for the shards to be released.
    #[arg(long)]
    pub no_wait: bool,
}

convert_args!(DeleteArgs, "set", { set, no_wait });

/// Runs the command.
pub async fn run(app: &App, args: &DeleteArgs) -> CtlResult {
    private::run(app, &args.convert()).await
}
