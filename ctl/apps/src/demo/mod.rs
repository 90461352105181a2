//! `ringfleet demo`: the whole thing, end to end, with every result checked.
//!
//! ```text
//!   start 3 coordinators, 3 nodes ─▶ apply the application's sets ─▶ run it ───────────────────▶ quiet ─▶ ask ─▶ compare ─▶ C7 ─▶ stop
//!                                                                     └─ half-way: SIGKILL the leader,
//!                                                                        apply and use a second set
//! ```
//! The checks, all of which must hold for exit code 0:
//! - early in the application a node was killed, and the journaled sets recovered (C5);
//! - the leader was killed, and a second set was applied and used, before the application ended;
//! - in between, a node was drained and another added, and every shard kept its state (C8);
//! - every message was acknowledged as handled, none lost (C3);
//! - every result is equal to that of a computation written independently of the actors;
//! - the conservation sum of all nodes is exact, nothing is in flight, and only the rollback dropped messages (C7);
//! - every process stopped by itself when asked.

mod accounting;
mod chaos;
mod choice;
mod crash;
mod leader;
mod quiet;
mod reshape;
mod serve;

use std::io::{BufWriter, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use ringfleet_client::Session;
use ringfleet_commands::app::{App, Cluster};
use ringfleet_commands::cmd::boxed::Running;
use ringfleet_commands::cmd::{apply, tell};
use ringfleet_commands::devices::announce_devices;
use ringfleet_commands::files::Stdout;
use ringfleet_commands::settings::asked_to_stop;
use ringfleet_commands::{document, out};
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_link::Role;
use ringfleet_local::cluster::{LocalCluster, LocalConfig};
use ringfleet_proto::control::Durability;
use tempfile::TempDir;

use self::choice::AppFlags;
pub use self::choice::Name;
use crate::accnet::Accnet;
use crate::audio::Audio;
use crate::demo::accounting::Accounting;
use crate::demo::quiet::{node_pages, wait_quiet};
use crate::demo::serve::ServeArgs;
use crate::driver::checks::Checks;
use crate::driver::half_way::HalfWay;
use crate::driver::output::Csv;
use crate::driver::progress::Progress;
use crate::driver::{Application, Served, Stage};
use crate::graph::ranges::{GraphArgs, Ranges};
use crate::montecarlo::Montecarlo;
use crate::procint::Procint;
use crate::txmon::Txmon;
use crate::wavesim::Wavesim;
use crate::{flights, graph, nexmark};

/// How long starting the cluster may take.
const START_PATIENCE: Duration = Duration::from_secs(60);
/// How long one call to the cluster may take.
const CALL_PATIENCE: Duration = Duration::from_secs(20);
/// How long processes may take to stop before they are killed.
const STOP_PATIENCE: Duration = Duration::from_secs(10);
/// How long telling the peers that the demonstration is over may take.
const GOODBYE_LIMIT: Duration = Duration::from_millis(200);
/// How long the application takes at least when links are cut, so that each of them is.
const CHAOS_SPAN: Duration = Duration::from_secs(15);
/// The cluster's name.
const NAME: &str = "demo";

/// Arguments of `demo`.
#[derive(Debug, Args)]
pub struct DemoArgs {
    /// Sample application to run.
    #[arg(long, value_enum, default_value_t)]
    pub app: Name,
    /// CSV, JSON Lines or Parquet file, optionally gzipped, or what --app says; `-` for stdin [default: the built-in data].
    #[arg(long, value_name = "FILE", visible_alias = "events")]
    pub input: Option<PathBuf>,
    /// Number of nodes.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=16))]
    pub nodes: u16,
    /// Number of coordinators. The leader failover is skipped with fewer than 3.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=7))]
    pub coordinators: u16,
    /// Workers of each node's CPU device.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub workers: u16,
    /// What the nodes run on: auto (each a GPU of its own while there are some, else cpu), or what a node's --devices may say.
    #[arg(long, value_name = "LIST", default_value = "auto")]
    pub devices: String,
    /// Keep the folder with certificates, data and logs.
    #[arg(long)]
    pub keep: bool,
    /// Cut each link between nodes and to the client for a second, at random moments.
    #[arg(long)]
    pub chaos: bool,
    /// Run without checkpoints and journal, and kill no node.
    #[arg(long)]
    pub volatile: bool,
    /// Start no cluster: say how the input is read, and print its rows as CSV.
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    app_flags: AppFlags,
}

/// [`run`], compiled in this crate.
pub fn start(app: &App, args: DemoArgs) -> Running<'_> {
    Box::pin(async move { run(app, &args).await })
}

/// Runs the demonstration.
pub async fn run(app: &App, args: &DemoArgs) -> CtlResult {
    let (input, flags) = (args.input.as_deref(), &args.app_flags);
    flags.check(args.app)?;
    match args.app {
        Name::Flights => demonstrate(app, args, flights::Flights::open(input)?).await,
        Name::Graph => match flags.of::<GraphArgs>()? {
            graph if graph.wants_ranges() => demonstrate(app, args, Ranges::open(input, &graph)?).await,
            _ => demonstrate(app, args, graph::Graph::open(input)?).await,
        },
        Name::Txmon => match Txmon::open(input, &flags.of()?)? {
            Some(txmon) => show(app, args, txmon).await,
            None => Ok(()),
        },
        Name::Nexmark => demonstrate(app, args, nexmark::Nexmark::open(input)?).await,
        Name::Wavesim => match Wavesim::open(input, &flags.of()?)? {
            Some(wavesim) => show(app, args, wavesim).await,
            None => Ok(()),
        },
        Name::Montecarlo => demonstrate(app, args, Montecarlo::open(input, &flags.of()?, app.env.wall_ms())?).await,
        Name::Audio => demonstrate(app, args, Audio::open(input, &flags.of()?)?).await,
        Name::Procint => show(app, args, Procint::open(input, &flags.of()?)?).await,
        Name::Accnet => show(app, args, Accnet::open(input, &flags.of()?)?).await,
    }
}

/// Demonstrates an application that has a page, or serves that.
async fn show<A: Served>(app: &App, args: &DemoArgs, application: A) -> CtlResult {
    let (ServeArgs { serve: Some(port), span }, false) = (args.app_flags.of()?, args.dry_run) else {
        return demonstrate(app, args, application).await;
    };
    let page = application.page()?;
    let (folder, config) = configure(app, args, args.nodes)?;
    let mut cluster = LocalCluster::create(&app.env, &config)?;
    let outcome = tokio::select! {
        outcome = Box::pin(serve::run(app, args, (port, span), (application, page), &mut cluster)) => outcome,
        () = asked_to_stop() => Ok(()),
    };
    let stopped = cluster.stop_all(STOP_PATIENCE).await;
    drop(cluster);
    let finished = finish(folder, args.keep || outcome.is_err());
    outcome.and(stopped).and(finished)
}

/// A temporary folder, and a cluster in it with devices for so many nodes.
fn configure(app: &App, args: &DemoArgs, nodes_max: u16) -> CtlResult<(TempDir, LocalConfig)> {
    let folder = tempfile::Builder::new().prefix("ringfleet-demo-").tempdir();
    let folder = folder.map_err(|error| CtlError::failed("making a temporary folder", error))?;
    let mut config = LocalConfig::new(folder.path().to_owned(), NAME);
    config.coordinators = args.coordinators;
    config.nodes = args.nodes;
    config.workers = args.workers;
    config.devices = announce_devices(&args.devices, nodes_max, args.workers)?;
    if cfg!(debug_assertions) {
        out::say(
            "this is a debug build, which is several times slower; for real speed, use `cargo run --release -- demo`",
        );
    }
    config.proxied = args.chaos;
    config.log = app.global.log.clone().unwrap_or(config.log);
    Ok((folder, config))
}

fn dry_run(mut application: impl Application) -> CtlResult {
    let stdout = Stdout::default();
    let mut output = BufWriter::new(stdout.clone());
    let written = application.write_input(&mut Csv::new(&mut output));
    match written.and_then(|()| Ok(output.flush()?)) {
        Err(error) if !stdout.is_closed() => Err(CtlError::failed("writing to stdout", error)),
        _ => Ok(()),
    }
}

async fn demonstrate<A: Application>(app: &App, args: &DemoArgs, application: A) -> CtlResult {
    if args.dry_run {
        return dry_run(application);
    }
    let (folder, config) = configure(app, args, args.nodes + u16::from(args.nodes > 1))?;
    let spare_devices = config.devices.get(usize::from(args.nodes)).map_or("cpu", String::as_str);
    let mut cluster = LocalCluster::create(&app.env, &config)?;
    let (outcome, interrupted) = tokio::select! {
        outcome = story(app, args, application, &mut cluster, spare_devices) => (outcome, false),
        () = asked_to_stop() => (Err(CtlError::failed("demo", "interrupted")), true),
    };
    let stopped = cluster.stop_all(STOP_PATIENCE).await;
    drop(cluster);
    let ended = outcome.and_then(|checks| conclude(checks, stopped));
    // The logs of a failure explain it.
    let finished = finish(folder, args.keep || ended.is_err() && !interrupted);
    ended.and(finished)
}

/// The last check, and whether all of them held.
fn conclude(mut checks: Checks, stopped: CtlResult<Vec<String>>) -> CtlResult {
    let killed = stopped?;
    checks.check("every process shut down cleanly", killed.is_empty(), || format!("killed: {}", killed.join(", ")));
    checks.conclude()
}

/// Removes the folder, or says where it is.
fn finish(folder: TempDir, keep: bool) -> CtlResult {
    if keep {
        out::say(format_args!("certificates, data and logs are kept in {}", folder.keep().display()));
        return Ok(());
    }
    let attempt = format!("removing {}", folder.path().display());
    folder.close().map_err(|error| CtlError::failed(attempt, error))
}

async fn story<A: Application>(
    app: &App,
    args: &DemoArgs,
    application: A,
    cluster: &mut LocalCluster,
    spare_devices: &str,
) -> CtlResult<Checks> {
    let mut checks = Checks::default();
    let proxies = if args.chaos { Some(chaos::Proxies::start(&app.env, cluster)?) } else { None };
    out::say(format_args!("starting {} coordinators and {} nodes", args.coordinators, args.nodes));
    cluster.start_all()?;
    cluster.wait_ready(app.env.now() + START_PATIENCE).await?;

    let mut operator = Cluster::of(&app.env, &cluster.context(Role::Operator), CALL_PATIENCE)?;
    apply_sets(app, args, &application, &mut operator).await?;

    let client = Cluster::of(&app.env, &cluster.context(Role::Client), CALL_PATIENCE)?;
    let session = tell::open_session(&client).await?;
    let spare = (args.nodes > 1).then(|| cluster.add_node(spare_devices, None)).transpose()?;
    let pages = node_pages(cluster);
    let progress = Progress::new(application.units(), A::UNIT);
    let half_way = HalfWay::default();
    let span_min = args.chaos.then_some(CHAOS_SPAN);
    let stage = Stage {
        env: &app.env,
        session: &session,
        operator: &operator.client,
        progress: &progress,
        half_way: &half_way,
        span_min,
    };
    let chaos = proxies.as_ref().map(|proxies| proxies.cut_links(&app.env));
    let running = application.run(&stage);
    let (mut migrated, mut recovered) = (false, crash::Recovered::default());
    let meanwhile = async {
        tokio::select! {
            () = progress.started(&app.env) => {}
            () = half_way.reached() => {}
        }
        if !args.volatile {
            recovered = crash::run(&operator, cluster, &progress).await?;
        }
        migrated = reshape::run(&operator, cluster, spare.as_deref(), &progress).await?;
        leader::kill_and_go_on(app, &operator, cluster, &session, &half_way, &progress).await
    };
    let watching = progress.watch(&app.env, &operator, &pages);
    let started = app.env.now();
    let both = tokio::select! {
        // The first failure of either ends both.
        both = async { tokio::try_join!(running, meanwhile) } => both,
        never = watching => match never {},
    };
    progress.finish();
    let (told, meanwhile) = both?;
    let took = app.env.now() - started;
    drop(chaos);

    report(&A::summary(&told, took), &session);
    let what = "a second set was applied and used before the application ended";
    checks.check(what, meanwhile.used, || meanwhile.what.clone());
    if migrated {
        reshape::check(&operator, &recovered.epochs, &mut checks).await?;
    }
    judge::<A>(told, &stage, &pages, &recovered, &mut checks).await?;
    if let Some(proxies) = &proxies {
        let (links, cuts, dropped) = proxies.counts();
        out::say(format_args!("chaos: {cuts} cuts of {links} links, {dropped} datagrams dropped"));
        checks.check("every link was cut at least once", proxies.all_cut(), || format!("{cuts} cuts of {links} links"));
    }
    drop(session);
    client.client.close(GOODBYE_LIMIT).await;
    operator.client.close(GOODBYE_LIMIT).await;
    Ok(checks)
}

async fn apply_sets<A: Application>(app: &App, args: &DemoArgs, application: &A, operator: &mut Cluster) -> CtlResult {
    for mut located in document::parse(A::SETS.0, &application.sets())? {
        located.set.spec.durability = if args.volatile { Durability::Volatile } else { Durability::Journal };
        // A GPU compiles the set's type first.
        operator.deadline = app.env.now() + START_PATIENCE;
        let name = located.set.metadata.name.clone();
        apply::apply(operator, located.set, &located.place, true).await?;
        out::say(format_args!("applied {name}"));
    }
    Ok(())
}

/// Checks acknowledgements, results and the conservation sum, and prints the results.
async fn judge<A: Application>(
    told: A::Told,
    stage: &Stage<'_>,
    pages: &[String],
    recovered: &crash::Recovered,
    checks: &mut Checks,
) -> CtlResult {
    let client = stage.session.counters();
    let complete = client.acked == client.sent && client.refused == 0;
    checks.check("every message was acknowledged, none lost", complete, || format!("{client:?}"));

    // What actors told each other is handled when nothing is in flight.
    wait_quiet(stage.env, pages).await?;
    A::judge(told, stage, checks).await?;

    let sum = wait_quiet(stage.env, pages).await?;
    let accounting = Accounting { client, sum, rollback: recovered.rollback.as_ref() };
    accounting.check(checks);
    out::write_text(&out::terminal::fit_lines(format!("{accounting}{}", accounting.conclusion(checks)), 4))
}

fn report(summary: &str, session: &Session) {
    let counters = session.counters();
    out::say(format_args!(
        "{summary}; busy {}, moved {}, links broken {}",
        counters.busy_retries, counters.moved, counters.reconnects
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_that_failed_and_a_process_that_was_killed_are_failures_whose_logs_are_kept() {
        let mut failed = Checks::default();
        failed.check("one and one are two", false, || "they are three".to_owned());
        let ended = conclude(failed, Ok(Vec::new()));
        assert!(ended.as_ref().is_err_and(|error| error.text.contains("they are three")), "{ended:?}");
        assert!(conclude(Checks::default(), Ok(vec!["n1".to_owned()])).is_err());
        assert_eq!(conclude(Checks::default(), Ok(Vec::new())), Ok(()));

        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().to_owned();
        finish(folder, ended.is_err()).expect("kept");
        assert!(path.exists());
        std::fs::remove_dir(path).expect("empty");
    }
}
