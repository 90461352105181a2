//! `ringfleet completions`

use clap::Args;
use ringfleet_cli::completions as private;

use crate::convert::{Convert, convert_args};
use crate::error::CtlResult;

/// Arguments of `completions`.
#[derive(Debug, Args)]
pub struct CompletionsArgs {
    /// The shell.
    #[arg(value_enum)]
    pub shell: clap_complete::Shell,
}

convert_args!(CompletionsArgs, "bash", { shell });

/// Writes the script.
pub fn run(args: &CompletionsArgs) -> CtlResult {
    private::run(&args.convert())
}
