//! `ringfleet device`

use std::path::PathBuf;

use clap::{Args, Subcommand};
use ringfleet_commands::cmd::device as private;
pub use ringfleet_commands::cmd::device::DeviceKind;

use crate::app::App;
use crate::convert::{Convert, convert_args, convert_verb};
use crate::error::CtlResult;

/// The verbs of `device`.
#[derive(Debug, Subcommand)]
pub enum DeviceVerb {
    /// Be the process of one device. Started by an agent, which is at the other end of standard input.
    #[command(hide = true)]
    Run(RunArgs),
    /// List the devices that a node has disabled after two failures within a minute.
    Suspects(StateArgs),
    /// Re-enable a suspect device.
    Clear(ClearArgs),
}

convert_verb!(DeviceVerb, [Run, Suspects, Clear]);

/// Arguments of `device run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// What runs the actors.
    #[arg(long, value_enum)]
    pub kind: DeviceKind,
    /// Which GPU, as the driver counts.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub gpu: u32,
    /// Where compiled device code is kept [default: ~/.cache/ringfleet/cubin].
    #[arg(long, value_name = "FOLDER")]
    pub cache: Option<PathBuf>,
}

convert_args!(RunArgs, "--kind cpu", { kind, gpu, cache });

/// Where a node keeps what it knows of its devices.
#[derive(Debug, Args)]
pub struct StateArgs {
    /// The node's state folder, as in `node --state`.
    #[arg(long, value_name = "FOLDER")]
    pub state: PathBuf,
}

convert_args!(StateArgs, "--state folder", { state });

/// Arguments of `device clear`.
#[derive(Debug, Args)]
pub struct ClearArgs {
    /// The device, as `device suspects` shows it.
    #[arg(value_name = "DEVICE")]
    pub device: String,
    /// Where.
    #[command(flatten)]
    pub place: StateArgs,
}

convert_args!(ClearArgs, "device --state folder", { device, place });

/// Runs the command.
pub fn run(app: &App, verb: &DeviceVerb) -> CtlResult {
    private::run(app, &verb.convert())
}
