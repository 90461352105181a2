//! `ringfleet new`

use std::path::PathBuf;

use clap::Args;
use ringfleet_commands::cmd::new as private;

use crate::convert::{Convert, convert_args};
use crate::error::CtlResult;

/// Arguments of `new`.
#[derive(Debug, Args)]
pub struct NewArgs {
    /// Folder to create. Its last component names the crate and the binary.
    pub name: PathBuf,
    /// Where the crate gets Ringfleet: a checkout, a git URL with an optional `#REVISION`, or a version in your registry
    /// [default: where this binary came from].
    #[arg(long, value_name = "SOURCE")]
    pub from: Option<String>,
}

convert_args!(NewArgs, "name", { name, from });

/// Writes the crate. It never overwrites a file.
pub fn run(args: &NewArgs) -> CtlResult {
    private::run(&args.convert(), env!("CARGO_MANIFEST_DIR").as_ref())
}
