//! `ringfleet bench files`: `load` against the Rust client, and `export` against asking each key, on a temporary local cluster.
//!
//! The commands run as child processes, at two sizes, so that their peak memory can be compared. Every export is read back and checked.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use futures_util::{StreamExt, TryStreamExt};
use ringfleet_actor::prelude::*;
use ringfleet_actors::counter::{Add, Count, Counter, Read};
use ringfleet_client::{Session, Tell};
use ringfleet_commands::app::{App, Cluster};
use ringfleet_commands::cmd::apply;
use ringfleet_commands::out::{self, Table, thousands};
use ringfleet_commands::{actor_types, files};
use ringfleet_config::config::ConfigFile;
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_env::Env;
use ringfleet_link::Role;
use ringfleet_proto::control::{ActorSet, Durability};
use ringfleet_records::read::{self, Column, Input, Reader};
use ringfleet_records::write::{self, Writer};
use ringfleet_records::{Format, Layout};
use serde::Serialize;

use crate::testbed::{STEP_TIMEOUT, Testbed, memory_bytes};

const ATTEMPT: &str = "measuring load and export";
const FORMATS: &[(Format, &str)] = &[
    (Format::Csv, "csv"),
    (Format::JsonLines, "jsonl"),
    #[cfg(feature = "parquet")]
    (Format::Parquet, "parquet"),
];
const ADD: Add = Add { amount: 3 };
/// Tells per call, and outstanding asks.
const BATCH: usize = 4096;
/// Asks are slow, so their rate is taken from at most so many.
const ASKS_MAX: u64 = 200_000;

/// Arguments of `bench files`.
#[derive(Debug, Args)]
pub struct FilesArgs {
    /// Rows of each file, one per actor. Memory is also measured at a tenth of it.
    #[arg(long, value_name = "N", default_value_t = 4_000_000, value_parser = clap::value_parser!(u64).range(10..=1 << 26))]
    rows: u64,
}

#[derive(Debug, Serialize)]
struct Row {
    operation: String,
    rows_per_second: f64,
    /// Of the client's tells for `load`, of the row before for `--producer`, and of asks for `export`.
    times_baseline: f64,
    peak_bytes: Option<u64>,
    peak_bytes_at_a_tenth: Option<u64>,
}

fn failed(error: impl std::error::Error) -> CtlError {
    CtlError::failed(ATTEMPT, chain(&error))
}

/// Runs the benchmark. It fails if a row is missing or wrong.
pub async fn run(app: &App, args: &FilesArgs) -> CtlResult {
    let measure = async |bed: &mut Testbed| {
        let (context, folder) = (bed.local.context(Role::Operator), bed.local.folder());
        let mut contexts = ConfigFile::default();
        contexts.put(context.clone());
        contexts.save(&folder.join("config.yaml"))?;
        let bench = Bench { app, cluster: &bed.cluster, session: bed.session().await?, folder, context: context.name };
        let tenth = bench.measure("tenth", args.rows / 10).await?;
        let mut rows = bench.measure("whole", args.rows).await?;
        rows.iter_mut().zip(tenth).for_each(|(row, tenth)| row.peak_bytes_at_a_tenth = tenth.peak_bytes);
        Ok(rows)
    };
    let rows = Testbed::run(&app.env, |_| {}, measure).await?;
    out::print(app.global.output, &rows, |rows| table(rows))
}

struct Bench<'a> {
    app: &'a App,
    cluster: &'a Cluster,
    session: Session,
    folder: &'a Path,
    context: String,
}

impl Bench<'_> {
    async fn measure(&self, name: &str, count: u64) -> CtlResult<Vec<Row>> {
        out::say(format_args!("measuring {}", files::count(count, "row")));
        let mut set = ActorSet::new(name, Counter::NAME);
        set.spec.shards = 64;
        apply::apply(self.cluster, set, "bench files", true).await?;
        let (_, ty) = files::find_set(self.app, self.cluster, name).await?;
        let layout = Layout::of_message(&ty, actor_types::handled(&ty, "Add")?);
        let row = |operation: &str, rows_per_second: f64, baseline: f64, peak_bytes| Row {
            operation: operation.to_owned(),
            rows_per_second,
            times_baseline: rows_per_second / baseline,
            peak_bytes,
            peak_bytes_at_a_tenth: None,
        };

        // The first pass activates the actors, which no later one has to.
        self.tell_all(name, count).await?;
        let tells = self.tell_all(name, count).await?;
        let mut rows = vec![row("Rust client, tell_many", tells, tells, None)];
        for (format, extension) in FORMATS {
            let file = format!("in.{extension}");
            write_adds(&self.folder.join(&file), *format, &layout, count).map_err(failed)?;
            let (rate, peak) = self.command(&["load", name, "Add", &file], count).await?;
            rows.push(row(&format!("load {extension}"), rate, tells, peak));
        }
        let total = ADD.amount * (2 + FORMATS.len() as i64);
        let asks = self.ask_all(name, count.min(ASKS_MAX), total).await?;
        rows.push(row("Rust client, ask each key", asks, asks, None));
        for (_, extension) in FORMATS {
            let file = format!("out.{extension}");
            let (rate, peak) = self.command(&["export", name, &file], count).await?;
            check_export(&self.folder.join(&file), count, total)?;
            rows.push(row(&format!("export {extension}"), rate, asks, peak));
        }

        let journaled = format!("{name}-journal");
        let mut set = ActorSet::new(&journaled, Counter::NAME);
        (set.spec.shards, set.spec.durability) = (64, Durability::Journal);
        apply::apply(self.cluster, set, "bench files", true).await?;
        self.tell_all(&journaled, count).await?;
        let load = ["load", &journaled, "Add", "in.csv", "--producer", "bench"];
        let (plain, peak) = self.command(&load[..4], count).await?;
        rows.push(row("load csv, journal", plain, tells, peak));
        let (rate, peak) = self.command(&load, count).await?;
        rows.push(row("load csv, journal, --producer", rate, plain, peak));
        self.command(&["export", &journaled, "out.csv"], count).await?;
        check_export(&self.folder.join("out.csv"), count, 3 * ADD.amount)?;
        Ok(rows)
    }

    async fn tell_all(&self, name: &str, count: u64) -> CtlResult<f64> {
        let (set, payload) = (self.session.set(name).await.map_err(failed)?, ADD.amount.to_le_bytes());
        let started = self.app.env.now();
        for first in (0..count).step_by(BATCH) {
            let keys = first..count.min(first + BATCH as u64);
            let tells: Vec<_> = keys.map(|key| Tell { set, key, kind: Add::KIND, payload: &payload }).collect();
            self.session.tell_many(&tells).await.map_err(failed)?;
        }
        self.session.flush().await.map_err(failed)?;
        Ok(count as f64 / (self.app.env.now() - started).as_secs_f64())
    }

    async fn ask_all(&self, name: &str, count: u64, total: i64) -> CtlResult<f64> {
        let ask = |key: u64| async move {
            let reply: Count =
                self.session.ask_of(Counter::in_set(name, key), &Read {}, STEP_TIMEOUT).await.map_err(failed)?;
            let wrong = || CtlError::failed(ATTEMPT, format!("actor {key} has {}, expected {total}", reply.total));
            (reply.total == total).then_some(()).ok_or_else(wrong)
        };
        let started = self.app.env.now();
        futures_util::stream::iter(0..count).map(Ok).try_for_each_concurrent(BATCH, ask).await?;
        Ok(count as f64 / (self.app.env.now() - started).as_secs_f64())
    }

    /// The command's own rate, which leaves out connecting, and its peak memory.
    async fn command(&self, arguments: &[&str], count: u64) -> CtlResult<(f64, Option<u64>)> {
        let mut command = tokio::process::Command::new(std::env::current_exe().map_err(failed)?);
        command.args(arguments).args(["-o", "json", "--config", "config.yaml", "--deadline", "10m", "--context"]);
        command.arg(&self.context).current_dir(self.folder).stdin(Stdio::null()).stdout(Stdio::piped());
        let child = command.kill_on_drop(true).spawn().map_err(failed)?;
        let (pid, mut peak) = (child.id().unwrap_or(0), None);
        let output = tokio::select! {
            output = child.wait_with_output() => output.map_err(failed)?,
            never = watch_memory(&self.app.env, pid, &mut peak) => match never {},
        };
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        match report["seconds"].as_f64() {
            Some(seconds) if report["rows"] == count => Ok((count as f64 / seconds, peak)),
            _ => Err(CtlError::failed(ATTEMPT, format!("`{}` did not report {count} rows", arguments.join(" ")))),
        }
    }
}

async fn watch_memory(env: &Env, pid: u32, peak: &mut Option<u64>) -> std::convert::Infallible {
    loop {
        *peak = memory_bytes(pid, "VmHWM:").or_else(|| memory_bytes(pid, "VmRSS:")).max(*peak);
        env.sleep(Duration::from_millis(5)).await;
    }
}

fn write_adds(path: &Path, format: Format, layout: &Layout, count: u64) -> Result<(), ringfleet_records::Error> {
    let mut writer = Writer::new(format, layout, Box::new(std::fs::File::create(path)?), write::Options::default())?;
    (0..count).try_for_each(|key| writer.push(key, &ADD.amount.to_le_bytes()))?;
    writer.finish()
}

fn check_export(path: &Path, count: u64, total: i64) -> CtlResult {
    let (input, columns) = (Input::open(path).map_err(failed)?, ["key", "total"].map(Column::required));
    let mut reader = Reader::open(input, &columns, &read::Options::default()).map_err(failed)?;
    let (mut seen, total) = (vec![false; count as usize], total.to_string());
    let wrong = |cause| CtlError::failed(ATTEMPT, format!("{}: {cause}", path.display()));
    while reader.advance().map_err(failed)? {
        let key: usize = reader.text(0).map_err(failed)?.parse().map_err(failed)?;
        let is_new = seen.get_mut(key).is_some_and(|seen| !std::mem::replace(seen, true));
        if !is_new || reader.text(1).map_err(failed)? != total {
            return Err(wrong(format!("{} is wrong or repeated", reader.place())));
        }
    }
    seen.iter().position(|seen| !seen).map_or(Ok(()), |key| Err(wrong(format!("key {key} is missing"))))
}

fn table(rows: &[Row]) -> String {
    let mib = |bytes: Option<u64>| bytes.map_or_else(|| "-".to_owned(), |bytes| (bytes >> 20).to_string());
    let mut table = Table::new(&["OPERATION", "ROWS/S", "X BASELINE", "PEAK MIB", "AT A TENTH"]);
    for row in rows {
        let (rate, ratio) = (thousands(row.rows_per_second as u64), format!("{:.2}", row.times_baseline));
        table.row([row.operation.clone(), rate, ratio, mib(row.peak_bytes), mib(row.peak_bytes_at_a_tenth)]);
    }
    table.render()
}
