//! `ringfleet checkpoint`

use clap::Subcommand;
use ringfleet_commands::cmd::checkpoint as private;

use crate::app::App;
use crate::convert::{Convert, convert_verb};
use crate::error::CtlResult;

/// The verbs of `checkpoint`.
#[derive(Debug, Subcommand)]
pub enum CheckpointVerb {
    /// Take a checkpoint now, and wait until it is committed.
    Create(private::CreateArgs),
    /// List the checkpoints of the cluster, or all in a store.
    List(private::ListArgs),
    /// Read checkpoints and their journals in full, and name what is missing or corrupt.
    Verify(private::VerifyArgs),
    /// Create the sets of a checkpoint in this cluster, with their state.
    Restore(private::RestoreArgs),
}

convert_verb!(CheckpointVerb, [Create, List, Verify, Restore]);

/// Runs the command.
pub async fn run(app: &App, verb: &CheckpointVerb) -> CtlResult {
    private::run(app, &verb.convert()).await
}
