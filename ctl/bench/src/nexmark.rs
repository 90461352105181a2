//! `ringfleet bench nexmark`: the demo's five queries at full speed, on a temporary cluster of one CPU node.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use ringfleet_actors::nexmark::events::{Auction, Bid, Event, Person};
use ringfleet_actors::nexmark::generator::Generator;
use ringfleet_actors::nexmark::plan::panes;
use ringfleet_actors::nexmark::results::Results;
use ringfleet_actors::nexmark::{SETS_YAML, serial};
use ringfleet_apps::nexmark::{send, subscribe};
use ringfleet_commands::app::App;
use ringfleet_commands::out::{self, Table, thousands};
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_env::Env;
use ringfleet_local::cluster::{LocalCluster, LocalConfig};
use ringfleet_records::CsvWriter;
use serde::Serialize;

use crate::testbed::{STEP_TIMEOUT, Testbed};

const ATTEMPT: &str = "measuring NEXMark";
const QUERIES: [&str; 5] = ["q3", "q4", "q5", "q7", "q8"];
/// `USER_HZ`, the unit of times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Arguments of `bench nexmark`.
#[derive(Debug, Args)]
#[non_exhaustive]
pub struct NexmarkArgs {
    /// Events to generate. They are kept in memory, about 200 bytes each.
    #[arg(long, value_name = "N", default_value_t = 2_000_000, value_parser = clap::value_parser!(u32).range(1000..=50_000_000))]
    events: u32,
    /// Workers of the node's CPU device.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=64))]
    workers: u16,
    /// Write the input to DIR/events.csv and the results to DIR/rows.txt, to compare another engine with them.
    #[arg(long, value_name = "DIR")]
    save: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
struct Report {
    version: &'static str,
    events: u64,
    rows: u64,
    /// From the first event sent to the last row received.
    seconds: f64,
    /// Of the client, the node and the coordinator together.
    cpu_seconds: f64,
}

fn failed(error: impl std::error::Error) -> CtlError {
    CtlError::failed(ATTEMPT, chain(&error))
}

/// Runs the benchmark. It fails if the published rows differ from a serial computation.
pub async fn run(app: &App, args: &NexmarkArgs) -> CtlResult {
    let events: Vec<Event> = Generator::new(Generator::DEMO_SEED).take(args.events as usize).collect();
    if let Some(folder) = &args.save {
        save(folder, "events.csv", |file| {
            let mut csv = CsvWriter::new(file);
            events.iter().try_for_each(|event| write_event(&mut csv, event))
        })?;
    }
    let expected = serial::results(&events);
    let (report, rows) = Testbed::run(
        &app.env,
        |config: &mut LocalConfig| config.workers = args.workers,
        async |bed: &mut Testbed| measure(&app.env, bed, &events, &expected).await,
    )
    .await?;
    if let Some(folder) = &args.save {
        save(folder, "rows.txt", |file| {
            QUERIES.iter().try_for_each(|query| rows.rows(query).try_for_each(|row| writeln!(file, "{query}|{row}")))
        })?;
    }
    out::print(app.global.output, &report, table)
}

async fn measure(env: &Env, bed: &mut Testbed, events: &[Event], expected: &Results) -> CtlResult<(Report, Results)> {
    bed.apply_manifests(SETS_YAML).await?;
    let session = bed.session().await?;
    let subscriber = subscribe(env, &session).await?;
    let (started, cpu_before) = (env.now(), cpu_ticks(&bed.local)?);
    for pane in panes(events) {
        env.timeout(STEP_TIMEOUT, send(&session, pane)).await.map_err(failed)?.map_err(failed)?;
    }
    env.timeout(STEP_TIMEOUT, session.flush()).await.map_err(failed)?.map_err(failed)?;
    let (rows, difference) = subscriber.settle(env, |rows| rows.difference(expected)).await;
    let (took, cpu_after) = (env.now() - started, cpu_ticks(&bed.local)?);
    if let Some(difference) = difference {
        return Err(CtlError::failed(ATTEMPT, difference));
    }
    let report = Report {
        version: env!("CARGO_PKG_VERSION"),
        events: events.len() as u64,
        rows: QUERIES.iter().map(|query| rows.rows(query).count() as u64).sum(),
        seconds: took.as_secs_f64(),
        cpu_seconds: cpu_after.saturating_sub(cpu_before) as f64 / TICKS_PER_SECOND,
    };
    Ok((report, rows))
}

/// User and system time of this process and the cluster's.
fn cpu_ticks(cluster: &LocalCluster) -> CtlResult<u64> {
    let pids = cluster.processes().iter().filter_map(|process| process.pid).map(|pid| pid.to_string());
    let of_process = |pid: String| -> CtlResult<u64> {
        let path = format!("/proc/{pid}/stat");
        let stat = fs::read_to_string(&path).map_err(|error| CtlError::failed(format!("reading {path}"), error))?;
        // Fields 14 and 15. The second, the command in parentheses, may contain spaces.
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
        fields.skip(11).take(2).map(|ticks| ticks.parse::<u64>().map_err(failed)).sum()
    };
    pids.chain(["self".to_owned()]).map(of_process).sum()
}

fn save(folder: &Path, name: &str, write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>) -> CtlResult {
    let path = folder.join(name);
    let written = fs::create_dir_all(folder).and_then(|()| {
        let mut file = BufWriter::new(File::create(&path)?);
        write(&mut file)?;
        file.flush()
    });
    written.map_err(|error| CtlError::failed(format!("writing {}", path.display()), error))
}

/// The fields that the queries read: kind, time, id, person, price, category, expiry, name, city, state, channel and URL.
fn write_event(csv: &mut CsvWriter<impl Write>, event: &Event) -> io::Result<()> {
    match event {
        Event::Person(Person { id, name, city, state, time_ms, .. }) => {
            csv.row(&[&0, time_ms, id, &"", &"", &"", &"", name, city, state, &"", &""])
        }
        Event::Auction(Auction { id, seller, category, time_ms, expires_ms, .. }) => {
            csv.row(&[&1, time_ms, id, seller, &"", category, expires_ms, &"", &"", &"", &"", &""])
        }
        Event::Bid(Bid { auction, bidder, price, channel, url, time_ms }) => {
            csv.row(&[&2, time_ms, auction, bidder, price, &"", &"", &"", &"", &"", channel, url])
        }
    }
}

fn table(report: &Report) -> String {
    let rate =
        |seconds: f64| if seconds > 0.0 { thousands((report.events as f64 / seconds) as u64) } else { "-".to_owned() };
    let mut table = Table::new(&["EVENTS", "ROWS", "SECONDS", "EVENTS/S", "CPU SECONDS", "EVENTS/CPU SECOND"]);
    table.row([
        thousands(report.events),
        thousands(report.rows),
        format!("{:.2}", report.seconds),
        rate(report.seconds),
        format!("{:.2}", report.cpu_seconds),
        rate(report.cpu_seconds),
    ]);
    table.render()
}
