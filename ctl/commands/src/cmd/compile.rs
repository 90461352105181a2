//! `ringfleet compile`: builds the runtime that GPUs link their actor types to, ahead of time and without a GPU.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use ringfleet_actor::TypeDescriptor;
use ringfleet_gpu::cuda::compile::nvrtc_version;
use ringfleet_gpu::cuda::linking::{Step, time_builds};
use ringfleet_gpu::cuda::prebuilt;
use ringfleet_kernels::DeviceType;
use serde::Serialize;

use super::check::{in_parallel, no_compiler};
use crate::device_code::{Selection, Target};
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
    /// Also time what a new installation compiles to start, and then to deploy these actor types or files of packages, separated by commas.
    #[arg(long, value_name = "TYPES", value_delimiter = ',')]
    time: Vec<String>,
}

#[derive(Serialize)]
struct Report {
    /// Those that were timed. A runtime has none.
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
    #[serde(skip_serializing_if = "Vec::is_empty")]
    times: Vec<Step>,
}

/// Builds the runtimes that are missing or out of date, and lists all.
pub fn run(linked: &[&'static TypeDescriptor], format: Format, args: &CompileArgs) -> CtlResult {
    let of_name = |name: &String| Selection::of(vec![name.clone()]).types(linked, &BTreeMap::new());
    let types = args.time.iter().map(of_name).collect::<CtlResult<Vec<_>>>()?.concat();
    let folder = args.dir.clone().unwrap_or_else(prebuilt::folder);
    // Before time is spent on what cannot be kept.
    std::fs::create_dir_all(&folder)
        .and_then(|()| tempfile::tempfile_in(&folder))
        .map_err(|error| CtlError::failed(ATTEMPT, format!("cannot write to {}: {error}", folder.display())))?;
    let (cuda, _) = nvrtc_version().map_err(|error| no_compiler(ATTEMPT, error))?;
    let mut targets = args.arch.clone();
    targets.sort();
    targets.dedup();
    let build = |&arch: &Target| {
        let attempt = format!("compiling the runtime for {arch}");
        let built = prebuilt::build(&folder, arch.capability()).map_err(|error| CtlError::failed(&attempt, error))?;
        let file = prebuilt::file_of(&folder, arch.capability(), cuda);
        let bytes = file.metadata().map_err(|error| CtlError::failed(&attempt, error))?.len();
        Ok(Row { arch, file: file.display().to_string(), bytes, built, times: Vec::new() })
    };
    let mut kernels = in_parallel(&targets, build).into_iter().collect::<CtlResult<Vec<_>>>()?;
    // One after another, because CPU time is counted for the whole process.
    for row in kernels.iter_mut().filter(|_| !types.is_empty()) {
        row.times = times(&folder, row.arch, &types)?;
    }
    out::print(format, &Report { types: types.into_iter().map(|ty| ty.name).collect(), kernels }, table)?;
    if folder != prebuilt::folder() {
        out::say(format_args!("nodes find these kernels if {} names their folder", prebuilt::FOLDER_VARIABLE));
    }
    Ok(())
}

fn times(folder: &Path, arch: Target, types: &[DeviceType]) -> CtlResult<Vec<Step>> {
    let attempt = format!("timing the builds for {arch}");
    let cache = tempfile::tempdir().map_err(|error| CtlError::failed(&attempt, error))?;
    time_builds(folder, arch.capability(), &arch.geometry(), types, cache.path())
        .map_err(|error| CtlError::failed(&attempt, error))
}

fn table(report: &Report) -> String {
    let mut files = Table::new(&["ARCH", "BYTES", "STATE", "FILE"]);
    let mut times = Table::new(&["ARCH", "STEP", "CPU S", "ELAPSED S"]);
    for row in &report.kernels {
        let state = if row.built { "built" } else { "up to date" };
        files.row([row.arch.to_string(), thousands(row.bytes), state.to_owned(), row.file.clone()]);
        for step in &row.times {
            let name = step.deployed.as_ref().map_or_else(|| "start".to_owned(), |ty| format!("deploy {ty}"));
            times.row([row.arch.to_string(), name, format!("{:.2}", step.cpu_seconds), format!("{:.2}", step.seconds)]);
        }
    }
    if report.types.is_empty() { files.render() } else { format!("{}\n{}", files.render(), times.render()) }
}
