//! `ringfleet compile`: builds the kernels that GPUs start with, ahead of time and without a GPU.

use std::path::PathBuf;

use clap::Args;
use ringfleet_actor::{TypeDescriptor, TypeRegistry};
use ringfleet_gpu::cuda::compile::nvrtc_version;
use ringfleet_gpu::cuda::types::runnable;
use ringfleet_gpu::cuda::{prebuilt, start};
use serde::Serialize;

use super::check::{in_parallel, no_compiler};
use crate::device_code::Target;
use crate::error::{CtlError, CtlResult};
use crate::out::{self, Format, Table, thousands};

const ATTEMPT: &str = "compiling kernels";

/// Arguments of `compile`.
#[derive(Debug, Args)]
pub struct CompileArgs {
    /// GPU architectures, separated by commas. The kernel of sm_86 also runs on sm_89.
    #[arg(
        long,
        value_name = "LIST",
        value_enum,
        value_delimiter = ',',
        default_value = "sm_75,sm_80,sm_86,sm_90,sm_100,sm_120"
    )]
    arch: Vec<Target>,
    /// Folder to write to [default: where nodes look, which is $RINGFLEET_KERNELS or PROGRAM.kernels beside this program].
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

#[derive(Serialize)]
struct Report {
    types: Vec<String>,
    kernels: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    arch: Target,
    file: String,
    bytes: u64,
    /// `false` if the file was up to date.
    built: bool,
}

/// Builds the kernels that are missing or out of date, and lists all.
pub fn run(linked: &[&'static TypeDescriptor], format: Format, args: &CompileArgs) -> CtlResult {
    // In the order of the registry, as a device process has them.
    let registry = TypeRegistry::new(linked.iter().copied()).map_err(|error| CtlError::usage(ATTEMPT, error))?;
    let mut types = runnable(registry.iter());
    if types.is_empty() {
        return Err(CtlError::failed(ATTEMPT, "this build has no actor type that runs on GPUs"));
    }
    types.retain(start::takes);
    let folder = args.dir.clone().unwrap_or_else(prebuilt::folder);
    // Before minutes are spent on what cannot be kept.
    std::fs::create_dir_all(&folder)
        .and_then(|()| tempfile::tempfile_in(&folder))
        .map_err(|error| CtlError::failed(ATTEMPT, format!("cannot write to {}: {error}", folder.display())))?;
    nvrtc_version().map_err(|error| no_compiler(ATTEMPT, error))?;
    let mut targets = args.arch.clone();
    targets.sort();
    targets.dedup();
    let build = |&arch: &Target| {
        let attempt = format!("compiling the kernel for {arch}");
        let built =
            prebuilt::build(&folder, arch.capability(), &types).map_err(|error| CtlError::failed(&attempt, error))?;
        let file = prebuilt::file_of(&folder, arch.capability());
        let bytes = file.metadata().map_err(|error| CtlError::failed(&attempt, error))?.len();
        Ok(Row { arch, file: file.display().to_string(), bytes, built })
    };
    let kernels = in_parallel(&targets, build).into_iter().collect::<CtlResult<_>>()?;
    out::print(format, &Report { types: types.into_iter().map(|ty| ty.name).collect(), kernels }, table)?;
    if folder != prebuilt::folder() {
        out::say(format_args!("nodes find these kernels if {} names their folder", prebuilt::FOLDER_VARIABLE));
    }
    Ok(())
}

fn table(report: &Report) -> String {
    let mut table = Table::new(&["ARCH", "TYPES", "BYTES", "STATE", "FILE"]);
    for row in &report.kernels {
        let (types, state) = (report.types.len().to_string(), if row.built { "built" } else { "up to date" });
        table.row([row.arch.to_string(), types, thousands(row.bytes), state.to_owned(), row.file.clone()]);
    }
    table.render()
}
