//! `ringfleet demo`

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use ringfleet_apps::demo as private;

use crate::app::App;
use crate::convert::{Convert, convert_args};
use crate::error::CtlResult;

/// What is demonstrated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum AppName {
    /// Flight statistics from a CSV file of events [built in: all flights from New York in 2013].
    #[default]
    Flights,
    /// PageRank and connected components. Each input line is a vertex name, a tab and its successors' numbers [built in: WordNet].
    Graph,
    /// Transaction monitoring from a CSV ledger, whose rules and model are replaced half-way [built in: one month of synthetic transactions].
    Txmon,
    /// Five NEXMark queries over generated auctions, with results by subscription.
    Nexmark,
}

/// Arguments of `demo`.
#[derive(Debug, Args)]
pub struct DemoArgs {
    /// Sample application to run.
    #[arg(long, value_enum, default_value_t)]
    pub app: AppName,
    /// CSV, JSON Lines or Parquet file, optionally gzipped, or what --app says; `-` for stdin [default: the built-in data].
    #[arg(long, value_name = "FILE", visible_alias = "events")]
    pub input: Option<PathBuf>,
    /// Number of nodes.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=16))]
    pub nodes: u16,
    /// Number of coordinators. The leader failover is skipped with fewer than 3.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=7))]
    pub coordinators: u16,
    /// Workers of each node's CPU device.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub workers: u16,
    /// What the nodes run on: auto (each a GPU of its own while there are some, else cpu), or what a node's --devices may say.
    #[arg(long, value_name = "LIST", default_value = "auto")]
    pub devices: String,
    /// Keep the folder with certificates, data and logs.
    #[arg(long)]
    pub keep: bool,
    /// Cut each link between nodes and to the client for a second, at random moments.
    #[arg(long)]
    pub chaos: bool,
    /// Run without checkpoints and journal, and kill no node.
    #[arg(long)]
    pub volatile: bool,
}

convert_args! {
    DemoArgs, "", {
        app, input, nodes, coordinators, workers, devices, keep, chaos, volatile,
    }
}

impl Convert<private::Name> for AppName {
    fn convert(&self) -> private::Name {
        match self {
            Self::Flights => private::Name::Flights,
            Self::Graph => private::Name::Graph,
            Self::Txmon => private::Name::Txmon,
            Self::Nexmark => private::Name::Nexmark,
        }
    }
}

/// Runs the demonstration.
pub async fn run(app: &App, args: &DemoArgs) -> CtlResult {
    private::run(app, &args.convert()).await
}

/// The `flights` application.
pub mod flights {
    pub use ringfleet_apps::flights::Flights;

    /// Its stream of events.
    pub mod feed {
        pub use ringfleet_apps::flights::feed::{Events, Fed, feed};
    }

    /// Its result tables.
    pub mod results {
        pub use ringfleet_apps::flights::results::ask;
    }
}

/// The `graph` application.
pub mod graph {
    pub use ringfleet_apps::graph::Graph;
}
