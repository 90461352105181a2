//! `ringfleet doctor`

use clap::Args;
use ringfleet_commands::cmd::doctor as private;

use crate::app::App;
use crate::convert::{Convert, convert_args};
use crate::devices::{DeviceList, Fabric};
use crate::error::CtlResult;

/// Arguments of `doctor`.
#[derive(Debug, Args)]
pub struct DoctorArgs {
    /// Devices to check for, as in `node --devices`. The command fails if they cannot run.
    #[arg(long, value_name = "LIST", default_value = "auto")]
    pub devices: DeviceList,
    /// How the GPUs of a group share memory, as in `node --fabric`.
    #[arg(long, value_enum, default_value_t)]
    pub fabric: Fabric,
}

convert_args!(DoctorArgs, "", { devices, fabric });

/// Runs the command.
pub fn run(app: &App, args: &DoctorArgs) -> CtlResult {
    private::run(app, &args.convert())
}
