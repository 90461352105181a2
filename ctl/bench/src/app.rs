//! `ringfleet bench app`: a sample application on a temporary cluster of one node, against its serial reference.

use clap::Args;
use ringfleet_apps::bench::{BenchApp, Row};
use ringfleet_commands::app::App;
use ringfleet_commands::devices::devices_of_nodes;
use ringfleet_commands::out::{self, Table, thousands};
use ringfleet_config::error::CtlResult;
use ringfleet_local::cluster::LocalConfig;
use serde::Serialize;

use crate::testbed::Testbed;

/// Arguments of `bench app`.
#[derive(Clone, Debug, Args)]
pub struct AppArgs {
    #[command(subcommand)]
    app: BenchApp,
    /// Devices of the node: auto (a GPU if there is one, else cpu:1), or a list as for `node --devices`.
    #[arg(long, value_name = "LIST", default_value = "auto", global = true)]
    devices: String,
}

#[derive(Debug, Serialize)]
struct Report {
    version: &'static str,
    devices: String,
    rows: Vec<Row>,
}

/// Runs the benchmark. It fails if a result differs from the reference.
pub async fn run(app: &App, args: &AppArgs) -> CtlResult {
    let devices = devices_of_nodes(&args.devices, 1)?.pop().unwrap_or_else(|| "cpu:1".to_owned());
    let prepared = args.app.prepare(&app.env, devices.contains("gpu"))?;
    let measure = async |bed: &mut Testbed| {
        bed.apply_manifests(&prepared.sets()).await?;
        bed.wait_for_final_code().await?;
        prepared.measure(&app.env, &bed.session().await?, &bed.cluster.client).await
    };
    let configure = |config: &mut LocalConfig| config.devices = vec![devices.clone()];
    let rows = Testbed::run(&app.env, configure, measure).await?;
    out::print(app.global.output, &Report { version: env!("CARGO_PKG_VERSION"), devices, rows }, table)
}

fn table(report: &Report) -> String {
    let mut table = Table::new(&["ROW", "DEVICES", "COUNT", "SECONDS", "PER SECOND", "SERIAL", "RATIO"]);
    for row in &report.rows {
        table.row([
            row.row.clone(),
            report.devices.clone(),
            format!("{} {}", thousands(row.count), row.unit),
            format!("{:.2}", row.seconds),
            thousands(row.per_second as u64),
            thousands(row.serial_per_second as u64),
            format!("{:.2}", row.ratio),
        ]);
    }
    table.render()
}
