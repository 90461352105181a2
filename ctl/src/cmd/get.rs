//! `ringfleet get`

use clap::Subcommand;
use ringfleet_commands::cmd::get as private;
pub use ringfleet_commands::cmd::get::{coordinators_table, node_state, node_words, shard_state, shards_table};
pub use ringfleet_commands::query::{ShardRow, coordinators, directory, live_nodes_with_metrics, nodes, sets};

use crate::app::App;
use crate::convert::{Convert, convert_verb};
use crate::error::CtlResult;

/// What can be listed.
#[derive(Debug, Subcommand)]
pub enum GetVerb {
    /// Live and recently departed nodes.
    #[command(alias = "node")]
    Nodes,
    /// The devices of live nodes, with their GPUs, NVLinks and capabilities.
    #[command(alias = "device")]
    Devices,
    /// Messages that were not handled, by set and reason, with recent samples.
    #[command(alias = "deadletter")]
    Deadletters {
        /// Only this set, with more samples.
        set: Option<String>,
    },
    /// The coordinators.
    #[command(alias = "coordinator")]
    Coordinators,
    /// The actor sets.
    #[command(alias = "set")]
    Sets,
    /// Actor sets as manifests for `ringfleet apply` or `kubectl apply`.
    #[command(alias = "manifest")]
    Manifests {
        /// Only these sets.
        #[arg(value_name = "SET")]
        sets: Vec<String>,
    },
    /// The shards of one set or of all.
    #[command(alias = "shard")]
    Shards {
        /// Show only this set.
        set: Option<String>,
    },
    /// Resident actor counts, by node and set.
    #[command(alias = "actor")]
    Actors {
        /// Only nodes that hold shards of this set.
        set: Option<String>,
    },
    /// Failed actors, with the source line at which each failed.
    Failed {
        /// Only this set.
        set: Option<String>,
        /// Show at most this many.
        #[arg(long, value_name = "N", default_value_t = 1000)]
        limit: usize,
    },
    /// Migrations in progress and the last 256 finished ones.
    #[command(alias = "migration")]
    Migrations,
}

convert_verb! {
    GetVerb, [],
    Nodes "nodes" {},
    Devices "devices" {},
    Deadletters "deadletters" { set },
    Coordinators "coordinators" {},
    Sets "sets" {},
    Manifests "manifests" { sets },
    Shards "shards" { set },
    Actors "actors" { set },
    Failed "failed" { set, limit },
    Migrations "migrations" {},
}

/// Prints the list once.
pub async fn run(app: &App, verb: &GetVerb) -> CtlResult {
    let mut args: private::GetArgs = crate::convert::args("nodes");
    args.verb = verb.convert();
    private::run(app, &args).await
}
