//! `ringfleet config`

use clap::Subcommand;
use ringfleet_commands::cmd::config as private;

use crate::app::App;
use crate::convert::{Convert, convert_verb};
use crate::error::CtlResult;

/// The verbs of `config`.
#[derive(Debug, Subcommand)]
pub enum ConfigVerb {
    /// List the contexts.
    GetContexts,
    /// Switch the current context.
    UseContext {
        /// Name of the context.
        name: String,
    },
    /// Print the configuration.
    View,
}

convert_verb! {
    ConfigVerb, [],
    GetContexts "get-contexts" {},
    UseContext "use-context name" { name },
    View "view" {},
}

/// Runs the command.
pub fn run(app: &App, verb: &ConfigVerb) -> CtlResult {
    private::run(app, &verb.convert())
}
