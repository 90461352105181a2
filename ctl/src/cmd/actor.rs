//! `ringfleet actor`

use clap::Subcommand;
use ringfleet_commands::cmd::actor as private;
pub use ringfleet_commands::cmd::actor::show;

use crate::app::App;
use crate::convert::{Convert, convert_verb};
use crate::error::CtlResult;

/// The verbs of `actor`.
#[derive(Debug, Subcommand)]
pub enum ActorVerb {
    /// List actor types.
    List {
        /// List the types in this binary, without contacting a cluster.
        #[arg(long)]
        linked: bool,
    },
    /// Show a type's state and messages.
    Show {
        /// Name of the actor type.
        name: String,
        /// Show the type in this binary, without contacting a cluster.
        #[arg(long)]
        linked: bool,
        /// Print the handlers' intermediate representation, from this binary.
        #[arg(long, conflicts_with = "cuda")]
        ir: bool,
        /// Print the generated CUDA C++, from this binary.
        #[arg(long)]
        cuda: bool,
    },
}

convert_verb! {
    ActorVerb, [],
    List "list" { linked },
    Show "show type" { name, linked, ir, cuda },
}

/// Runs the command.
pub async fn run(app: &App, verb: &ActorVerb) -> CtlResult {
    private::run(app, &verb.convert()).await
}
