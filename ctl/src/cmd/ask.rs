//! `ringfleet ask`

use ringfleet_commands::cmd::ask as private;

use crate::app::App;
use crate::convert::Convert;
use crate::error::CtlResult;

/// Arguments of `ask`: those of `tell`.
pub type AskArgs = super::tell::TellArgs;

/// Runs the command.
pub async fn run(app: &App, args: &AskArgs) -> CtlResult {
    private::run(app, &args.convert()).await
}
