//! `ringfleet broadcast`

use clap::Args;
use ringfleet_commands::cmd::broadcast as private;

use crate::app::App;
use crate::convert::{Convert, convert_args};
use crate::error::CtlResult;

/// The arguments of `broadcast`.
#[derive(Debug, Args)]
pub struct BroadcastArgs {
    /// Name of the set.
    pub set: String,
    /// Name of the message type.
    pub message: String,
    /// The message's fields as a JSON object, or `-` for stdin.
    #[arg(default_value = "{}")]
    pub json: String,
}

convert_args!(BroadcastArgs, "set message", { set, message, json });

/// Runs the command.
pub async fn run(app: &App, args: &BroadcastArgs) -> CtlResult {
    private::run(app, &args.convert()).await
}
