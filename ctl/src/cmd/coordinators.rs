//! `ringfleet coordinators`

use clap::Subcommand;
use ringfleet_commands::cmd::coordinators as private;

use crate::app::App;
use crate::convert::{Convert, convert_verb};
use crate::error::CtlResult;

/// How the group of coordinators changes.
#[derive(Debug, Subcommand)]
pub enum CoordinatorsVerb {
    /// Add a coordinator. It must be running, with an empty data folder and itself in its --peers.
    Add {
        /// Name in the coordinator's certificate.
        name: String,
        /// Address that it listens on.
        #[arg(value_name = "HOST:PORT", value_parser = private::host_port)]
        addr: String,
    },
    /// Remove a coordinator. Its process then exits by itself.
    #[command(alias = "rm")]
    Remove {
        /// Name of the coordinator.
        name: String,
    },
}

convert_verb! {
    CoordinatorsVerb, [],
    Add "add name host:1" { name, addr },
    Remove "remove name" { name },
}

/// Runs the command.
pub async fn run(app: &App, verb: &CoordinatorsVerb) -> CtlResult {
    private::run(app, &verb.convert()).await
}
