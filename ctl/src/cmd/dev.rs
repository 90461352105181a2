//! `ringfleet dev`

use std::path::PathBuf;

use clap::{Args, Subcommand};
use ringfleet_local::dev as private;

use crate::app::App;
use crate::convert::{Convert, convert_args, convert_verb};
use crate::error::CtlResult;

/// The verbs of `dev`.
#[derive(Debug, Subcommand)]
pub enum DevVerb {
    /// Start the cluster, wait until it is ready, and switch to its context.
    Up(UpArgs),
    /// Stop the cluster and delete its files.
    Down(DownArgs),
    /// Show the cluster's processes.
    Status(WhereArgs),
    /// Start one more node.
    AddNode(private::AddArgs),
    /// Drain a node and restart it with this executable.
    RestartNode(private::StopArgs),
    /// Drain a node, stop it and delete its files.
    RemoveNode(private::StopArgs),
}

convert_verb!(DevVerb, [Up, Down, Status, AddNode, RestartNode, RemoveNode]);

/// Where it is.
#[derive(Debug, Args)]
pub struct WhereArgs {
    /// The cluster's folder [default: ~/.local/share/ringfleet/dev].
    #[arg(long, value_name = "FOLDER")]
    pub dir: Option<PathBuf>,
}

convert_args!(WhereArgs, "", { dir });

/// Arguments of `dev up`.
#[derive(Debug, Args)]
pub struct UpArgs {
    /// Where it is.
    #[command(flatten)]
    pub place: WhereArgs,
    /// Number of coordinators [default: 3].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=7))]
    pub coordinators: Option<u16>,
    /// Number of nodes [default: 3].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=16))]
    pub nodes: Option<u16>,
    /// Workers of each node's CPU device [default: 2].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=64))]
    pub workers: Option<u16>,
    /// Devices of each node, as in `node --devices`. `auto` gives each node its own GPU, and CPU threads once the GPUs
    /// are taken [default: auto].
    #[arg(long, value_name = "LIST")]
    pub devices: Option<String>,
    /// Duration of node leases [default: 3000].
    #[arg(long, value_name = "MS")]
    pub lease_ms: Option<u32>,
    /// Store for durable sets, as in `node --store`. `dev down` leaves it alone [default: `store` in the cluster's folder].
    #[arg(long, value_name = "URL", value_parser = |text: &str| ringfleet_commands::node_store::location(text).map(|store| store.to_string()))]
    pub store: Option<String>,
}

convert_args! {
    UpArgs, "", {
        place, coordinators, nodes, workers, devices, lease_ms, store,
    }
}

/// Arguments of `dev down`.
#[derive(Debug, Args)]
pub struct DownArgs {
    /// Where it is.
    #[command(flatten)]
    pub place: WhereArgs,
    /// Keep the coordinators' data, the store, certificates and logs for the next `dev up`.
    #[arg(long)]
    pub keep_data: bool,
}

convert_args!(DownArgs, "", { place, keep_data });

/// Runs the command.
pub async fn run(app: &App, verb: &DevVerb) -> CtlResult {
    private::run(app, &verb.convert()).await
}
