//! `ringfleet drain`, `cordon` and `uncordon`

use clap::Subcommand;
use ringfleet_commands::cmd::migrate::destination;
use ringfleet_commands::cmd::migrate::drain as private;
pub use ringfleet_commands::cmd::migrate::drain::{CordonArgs, cordon, drain, run_cordon};
use ringfleet_proto::control::Destination;

use super::wait::WaitArgs;
use crate::app::App;
use crate::convert::{Convert, convert_verb};
use crate::error::CtlResult;

/// What can be drained.
#[derive(Debug, Subcommand)]
pub enum DrainVerb {
    /// Cordon a node and migrate all its shards.
    Node {
        /// The node.
        #[arg(value_name = "NAME", value_parser = |text: &str| destination(text, 0..=0, "a node name; `drain device` takes NODE/DEVICE"))]
        target: Destination,
        /// Waiting.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Cordon one device and migrate all its shards.
    Device {
        /// The node and the device's index, as `get devices` lists them.
        #[arg(value_name = "NODE/DEVICE", value_parser = |text: &str| destination(text, 1..=1, "a node and a device index, such as n2/0"))]
        target: Destination,
        /// Waiting.
        #[command(flatten)]
        wait: WaitArgs,
    },
}

convert_verb! {
    DrainVerb, [],
    Node "node node" { target, wait },
    Device "device node/0" { target, wait },
}

/// Runs the command.
pub async fn run(app: &App, verb: &DrainVerb) -> CtlResult {
    private::run(app, &verb.convert()).await
}
