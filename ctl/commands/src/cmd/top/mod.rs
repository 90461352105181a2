//! `ringfleet top`: a live view of rates, queues, skew and migrations.
//!
//! `crate::survey` reads the cluster, `tables` formats its reports, and `screen` draws them.

mod screen;
mod tables;
mod terminal;

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;

use crate::app::App;
use crate::args::duration;
use crate::error::{CtlError, CtlResult};
use crate::out::{self, Format};
use crate::survey::report::Report;
use crate::survey::sample::Sample;

/// Nodes refresh their counters this often when idle, so shorter intervals would show noise.
const INTERVAL_MIN: Duration = ringfleet_node::agent::TURN_MAX;

/// Arguments of `top`.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// Time between updates; rates are averaged over it.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "1s")]
    interval: Duration,
    /// Measure one interval, print it and exit. Implied by -o json, -o yaml and when stdout is not a terminal.
    #[arg(long)]
    once: bool,
}

/// Runs until the user quits.
pub async fn run(app: &App, args: &TopArgs) -> CtlResult {
    if args.interval < INTERVAL_MIN {
        return Err(CtlError::usage(
            "reading the command line",
            format!("--interval must be at least {INTERVAL_MIN:?}"),
        ));
    }
    let (mut cluster, timeout) = (app.cluster()?, app.global.deadline);
    let first = Sample::take(&mut cluster, timeout, None).await?;
    if !args.once && app.global.output == Format::Table && std::io::stdout().is_terminal() {
        return terminal::run(cluster, first, args.interval).await;
    }
    app.env.sleep(args.interval).await;
    let second = Sample::take(&mut cluster, timeout, Some(&first)).await?;
    out::print(app.global.output, &Report::new(Some(&first), &second), tables::plain)
}
