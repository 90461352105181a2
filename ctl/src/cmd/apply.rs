//! `ringfleet apply`

use clap::Args;
use ringfleet_commands::cmd::apply as private;
pub use ringfleet_commands::cmd::apply::{Applied, apply, apply_with_policy, change_word, wait_in_effect};

use crate::app::App;
use crate::convert::{Convert, convert_args};
use crate::error::CtlResult;

/// Arguments of `apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// YAML file of manifests, or `-` for stdin. Can be repeated.
    #[arg(short, long, required = true, value_name = "FILE")]
    pub file: Vec<String>,
    /// Return once the change is committed, without waiting for the shards to be ready.
    #[arg(long)]
    pub no_wait: bool,
}

convert_args!(ApplyArgs, "--file file", { file, no_wait });

/// Runs the command.
pub async fn run(app: &App, args: &ApplyArgs) -> CtlResult {
    private::run(app, &args.convert()).await
}
