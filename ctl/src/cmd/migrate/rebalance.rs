//! `ringfleet rebalance`

use clap::Args;
use ringfleet_commands::cmd::migrate::rebalance as private;
pub use ringfleet_commands::cmd::migrate::rebalance::wait_moved;

use super::wait::WaitArgs;
use crate::app::App;
use crate::convert::{Convert, convert_args};
use crate::error::CtlResult;

/// Arguments of `rebalance`.
#[derive(Debug, Args)]
pub struct RebalanceArgs {
    /// The set [default: all].
    pub set: Option<String>,
    /// List the moves and make none.
    #[arg(long)]
    pub dry_run: bool,
    /// Waiting.
    #[command(flatten)]
    pub wait: WaitArgs,
}

convert_args!(RebalanceArgs, "", { set, dry_run, wait });

/// Runs the command.
pub async fn run(app: &App, args: &RebalanceArgs) -> CtlResult {
    private::run(app, &args.convert()).await
}
