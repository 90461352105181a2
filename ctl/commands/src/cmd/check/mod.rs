//! `ringfleet check`: compiles actor types for GPUs, without one, and reports what they need.

use std::collections::BTreeMap;
use std::sync::Mutex;

use clap::Args;
use ringfleet_gpu::cuda::CudaError;
use ringfleet_gpu::cuda::compile::{Resources, measure, nvrtc_version};
use ringfleet_kernels::DeviceType;

use crate::app::App;
use crate::device_code::{Selection, Target};
use crate::error::{CtlError, CtlResult};
use crate::out;

mod report;

use report::{Report, Row};

const ATTEMPT: &str = "checking actor types";
/// Compilations at a time. Each can take a gigabyte of memory.
const THREADS_MAX: usize = 8;

/// Arguments of `check`.
#[derive(Debug, Args)]
pub struct CheckArgs {
    #[command(flatten)]
    selection: Selection,
    /// Also compile the whole kernel with these types in it. This takes from 10 s to minutes.
    #[arg(long)]
    kernel: bool,
    /// Exit with 1 if there is a warning.
    #[arg(long)]
    deny_warnings: bool,
}

/// One compilation: of a type, or of the kernel with all selected types.
type Job<'a> = (Option<&'a DeviceType>, Target);

/// Compiles the types and prints the report.
pub async fn run(app: &App, args: &CheckArgs) -> CtlResult {
    let (types, targets) = (args.selection.types(&app.types, &uploaded(app, args).await)?, args.selection.targets());
    let (major, minor) = nvrtc_version().map_err(|error| no_compiler(ATTEMPT, error))?;
    let subjects = types.iter().map(Some).chain(args.kernel.then_some(None));
    let jobs: Vec<Job<'_>> = subjects.flat_map(|ty| targets.iter().map(move |target| (ty, *target))).collect();
    let mut report = Report { nvrtc: format!("{major}.{minor}"), types: Vec::new(), kernels: Vec::new() };
    for (&(ty, target), resources) in jobs.iter().zip(in_parallel(&jobs, |job| compile(*job, &types))) {
        let rows = if ty.is_some() { &mut report.types } else { &mut report.kernels };
        rows.push(Row::new(ty, target, &resources?));
    }
    out::print(app.global.output, &report, Report::text)?;
    match report.warnings().count() {
        count @ 1.. if args.deny_warnings => Err(CtlError::failed(ATTEMPT, format!("warnings: {count}"))),
        _ => Ok(()),
    }
}

/// The current packages of the selected types that only the cluster has.
async fn uploaded(app: &App, args: &CheckArgs) -> BTreeMap<String, Vec<u8>> {
    let mut packages = BTreeMap::new();
    for name in args.selection.unknown(&app.types) {
        let Ok(cluster) = app.cluster() else { break };
        match super::uploads::current(&cluster, name).await {
            Ok(Some((version, package))) => {
                out::say(format_args!("{name} is uploaded, and at version {version}"));
                packages.insert(name.clone(), package.to_bytes());
            }
            Ok(None) => {}
            Err(error) => out::say(format_args!("warning: {error}")),
        }
    }
    packages
}

fn compile((ty, target): Job<'_>, types: &[DeviceType]) -> CtlResult<Resources> {
    let (name, unit) = match ty {
        Some(ty) => (ty.name.as_str(), target.handler_unit(ty)?),
        None => {
            out::say(format!("compiling the kernel for {target}"));
            ("the kernel", target.kernel_unit(types)?)
        }
    };
    measure(&unit).map_err(|error| CtlError::failed(format!("compiling {name} for {target}"), error))
}

pub(crate) fn no_compiler(attempt: &str, error: CudaError) -> CtlError {
    let CudaError::Missing { hint, .. } = error else { return CtlError::failed(attempt, error) };
    CtlError::failed(attempt, format!("NVRTC was not found; {hint}"))
}

/// The results of `work`, in the order of `jobs`.
pub(crate) fn in_parallel<J: Sync, R: Send>(jobs: &[J], work: impl Fn(&J) -> R + Sync) -> Vec<R> {
    let mut results: Vec<Option<R>> = jobs.iter().map(|_| None).collect();
    let queue = Mutex::new(jobs.iter().zip(&mut results));
    let next = || queue.lock().ok()?.next();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX) {
            scope.spawn(|| {
                while let Some((job, result)) = next() {
                    *result = Some(work(job));
                }
            });
        }
    });
    results.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_compiler_is_named_with_a_way_to_install_it() {
        let hint = ringfleet_gpu::cuda::toolkit::Series::for_driver(None).install;
        let error = no_compiler(ATTEMPT, CudaError::Missing { library: "libnvrtc.so", hint }).to_string();
        assert!(error.contains("libnvrtc.so.13") && error.contains("pip install"), "{error}");
    }

    #[test]
    fn results_keep_the_order_of_their_jobs() {
        let jobs: Vec<u32> = (0..100).collect();
        assert_eq!(in_parallel(&jobs, |job| *job), jobs);
    }
}
