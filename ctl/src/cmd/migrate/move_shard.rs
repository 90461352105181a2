//! `ringfleet move shard`

use clap::Subcommand;
use ringfleet_commands::cmd::migrate::move_shard as private;
pub use ringfleet_commands::cmd::migrate::move_shard::move_shard;
use ringfleet_proto::control::Destination;

use super::wait::WaitArgs;
use crate::app::App;
use crate::convert::{Convert, convert_verb};
use crate::error::CtlResult;

/// What can be moved.
#[derive(Debug, Subcommand)]
pub enum MoveVerb {
    /// Migrate one shard with its actors, timers and unread messages.
    Shard {
        /// The shard, as `get shards` lists it.
        #[arg(value_name = "SET/N", value_parser = private::shard)]
        shard: (String, u16),
        /// The target. What is left out is chosen by the coordinator.
        #[arg(long, value_name = "NODE[/DEVICE[/WORKER]]", value_parser = private::target)]
        to: Destination,
        /// Waiting.
        #[command(flatten)]
        wait: WaitArgs,
    },
}

convert_verb! {
    MoveVerb, [],
    Shard "shard set/0 --to node" { shard, to, wait },
}

/// Runs the command.
pub async fn run(app: &App, verb: &MoveVerb) -> CtlResult {
    private::run(app, &verb.convert()).await
}
