//! `ringfleet doctor`: what this machine has for GPUs, what is missing, and how to get it.

use clap::Args;
use ringfleet_gpu::cuda::doctor::{Asked, Report, State};
use ringfleet_gpu::cuda::look::diagnose;
use ringfleet_gpu::cuda::prebuilt;

use super::self_test::{self, SelfTestArgs};
use crate::app::App;
use crate::devices::{DeviceList, Fabric};
use crate::error::{CtlError, CtlResult};
use crate::out::{self, Table};

/// Arguments of `doctor`.
#[derive(Debug, Args)]
pub struct DoctorArgs {
    /// Devices to check for, as in `node --devices`. The command fails if they cannot run.
    #[arg(long, value_name = "LIST", default_value = "auto")]
    pub devices: DeviceList,
    /// How the GPUs of a group share memory, as in `node --fabric`.
    #[arg(long, value_enum, default_value_t)]
    pub fabric: Fabric,
    /// The self-test, which runs only if nothing is missing.
    #[command(flatten)]
    pub test: SelfTestArgs,
}

/// Carries the verb out.
pub fn run(app: &App, args: &DoctorArgs) -> CtlResult {
    let asked = Asked { gpus: args.devices.gpus(), nvshmem: args.fabric == Fabric::Nvshmem };
    let failed = |error| CtlError::failed("checking this machine", error);
    let mut report = diagnose(&asked).map_err(failed)?;
    prebuilt::judge(&mut report, &prebuilt::folder()).map_err(failed)?;
    report.findings.extend(crate::udp_buffers::check());
    if args.test.self_test && report.is_well() {
        return self_test::run(app, &args.test, (&args.devices, args.fabric), &report, &table(&report));
    }
    out::print(app.global.output, &report, table)?;
    if report.is_well() {
        return Ok(());
    }
    let missing: Vec<&str> = report
        .findings
        .iter()
        .filter(|finding| finding.state == State::Missing)
        .map(|finding| finding.what.as_str())
        .collect();
    Err(CtlError::failed("checking this machine", format!("missing: {}", missing.join(", "))))
}

fn table(report: &Report) -> String {
    let mut table = Table::new(&["WHAT", "STATE", "SEEN", "HINT"]);
    for finding in &report.findings {
        let state = match finding.state {
            State::Ok => "ok",
            State::Absent => "absent",
            State::Warning => "warning",
            State::Missing => "missing",
        };
        table.row([finding.what.clone(), state.to_owned(), finding.seen.clone(), finding.hint.clone()]);
    }
    let usable = match report.usable.as_slice() {
        [] => "no GPU is usable: actors run on the CPU".to_owned(),
        [one] => format!("1 GPU is usable: --devices gpu:{one}"),
        all => {
            let ordinals: Vec<_> = all.iter().map(u32::to_string).collect();
            format!("{} GPUs are usable: --devices gpu:{}", all.len(), ordinals.join(","))
        }
    };
    format!("{}\n{usable}\n", table.render().trim_end())
}
