//! `ringfleet restart`

use clap::Subcommand;
use ringfleet_commands::cmd::failed as private;

use super::inspect::ActorArgs;
use crate::app::App;
use crate::convert::{Convert, convert_verb};
use crate::error::CtlResult;

/// What can be restarted.
#[derive(Debug, Subcommand)]
pub enum RestartVerb {
    /// Reset one failed actor to its initial state.
    Actor(ActorArgs),
    /// Reset every failed actor of a set to its initial state.
    Failed {
        /// Name of the set.
        set: String,
    },
}

convert_verb! {
    RestartVerb, [Actor],
    Failed "failed set" { set },
}

/// Runs the command.
pub async fn restart(app: &App, verb: &RestartVerb) -> CtlResult {
    private::restart(app, &verb.convert()).await
}
