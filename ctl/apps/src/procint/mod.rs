//! The `procint` application: the process behind an event log, and the cases that deviate from it.

mod client;
mod files;
mod generate;
mod log;
mod model;
mod page;
mod report;
mod results;
mod serial;
#[cfg(test)]
mod tests;
mod xes;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use ringfleet_app_actors::procint::case::{ALERTS, Deviation};
use ringfleet_commands::out::{self, thousands};
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_records::read::Options;

use self::log::Log;
use self::model::Model;
use self::results::Graph;
use crate::driver::checks::Checks;
use crate::driver::dialect::Dialect;
use crate::driver::feed::{Feed, difference, hashed_sets};
use crate::driver::input::decimal_mark;
use crate::driver::output::{Csv, Folder, Written};
use crate::driver::stream::flush;
use crate::driver::subscriber::Subscriber;
use crate::driver::{Application, Stage};

/// The flags of `demo --app procint`.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ProcintArgs {
    /// procint: The allowed steps, with the columns `from`, `to` and `hours` [default: learnt from the first half of --input].
    #[arg(long, value_name = "FILE")]
    model: Option<PathBuf>,
    /// procint: Take `case`, `activity`, `time` or `lifecycle` from a column with another name, or with `FIELD=` from none.
    #[arg(long, value_name = "FIELD=COLUMN")]
    column: Vec<String>,
    /// procint: The form of times other than ISO 8601, such as `%d/%m/%Y %H:%M`.
    #[arg(long, value_name = "FORMAT")]
    time_format: Option<String>,
    /// procint: Encoding of the files, if not UTF-8.
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    /// procint: Decimal mark of the model.
    #[arg(long, value_name = "MARK", value_parser = decimal_mark)]
    decimal_mark: Option<char>,
    /// procint: Seed of the built-in log [default: 1].
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// procint: Folder for the graph, variants, cases, alerts and model.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// The application with its log.
pub(crate) struct Procint {
    log: Log,
    /// `None`: it is learnt half-way.
    model: Option<Model>,
    /// The model that was learnt, for the page.
    learnt: Arc<OnceLock<Model>>,
    is_synthetic: bool,
    out: Option<Folder>,
}

/// A finished stream.
pub(crate) struct Streamed {
    procint: Procint,
    model: Model,
    /// What the actors knew after the first half of the events.
    half_way: Graph,
    published: Subscriber<BTreeSet<Deviation>>,
}

impl Procint {
    /// Reads a log, or generates one.
    pub(crate) fn open(input: Option<&Path>, args: &ProcintArgs) -> CtlResult<Self> {
        let options =
            Options { encoding: args.encoding.clone(), decimal_mark: args.decimal_mark, ..Options::default() };
        let dialect = Dialect { columns: args.column.clone(), time_format: args.time_format.clone(), options };
        let mut log = match (input, args.seed) {
            (Some(_), Some(_)) => return Err(CtlError::usage("reading the command line", "--input excludes --seed")),
            (Some(path), None) => Log::read(path, &dialect)?,
            (None, seed) => generate::log(seed.unwrap_or(1), generate::CASES),
        };
        let model = match (&args.model, input) {
            (Some(path), _) => Some(Model::open(path, &dialect.options, &mut log)?),
            (None, None) => Some(Model::built_in(&mut log)?),
            (None, Some(_)) => None,
        };
        let out = args.out.as_deref().map(Folder::create).transpose()?;
        Ok(Self { log, model, learnt: Arc::default(), is_synthetic: input.is_none(), out })
    }

    fn half(&self) -> usize {
        self.log.events.len().div_ceil(2)
    }

    /// The events that are told before there is a model.
    fn unchecked(&self) -> usize {
        if self.model.is_some() { 0 } else { self.half() }
    }
}

impl Application for Procint {
    type Told = Streamed;

    const SETS: (&'static str, &'static str) = ("procint.yaml", "");
    const UNIT: &'static str = "events";

    fn sets(&self) -> String {
        hashed_sets(&ringfleet_app_actors::procint::types())
    }

    fn units(&self) -> u64 {
        self.log.events.len() as u64
    }

    fn write_input(&mut self, csv: &mut Csv<'_>) -> Written {
        files::events(&self.log, csv)
    }

    async fn run(self, stage: &Stage<'_>) -> CtlResult<Streamed> {
        let (log, half, mut published) = (&self.log, self.half(), Subscriber::<BTreeSet<Deviation>>::new());
        published.follow(stage.env, stage.session, ALERTS, |all, alert| _ = all.insert(alert.message)).await?;
        if let Some(model) = &self.model {
            client::install(model, log, stage).await?;
        }
        let feed = Feed::new(stage, log.events.len());
        client::stream(log, 0..half, &feed).await?;
        feed.half_way().await;
        let half_way = client::graph_of(half, stage).await?;
        stage.progress.say(&format!("after {} events the graph has {} steps", thousands(half as u64), half_way.len()));
        let model = self.model.clone().unwrap_or_else(|| self.learnt.get_or_init(|| Model::learn(&half_way)).clone());
        if self.model.is_none() {
            client::install(&model, log, stage).await?;
        }
        client::stream(log, half..log.events.len(), &feed).await?;
        flush(stage.env, stage.session, "telling the events").await?;
        Ok(Streamed { procint: self, model, half_way, published })
    }

    fn summary(told: &Streamed, took: Duration) -> String {
        let [events, cases] =
            [told.procint.log.events.len(), told.procint.log.cases.len()].map(|it| thousands(it as u64));
        format!("{events} events of {cases} cases in {:.1} s", took.as_secs_f64())
    }

    async fn judge(told: Streamed, stage: &Stage<'_>, checks: &mut Checks) -> CtlResult {
        let Streamed { procint, model, half_way, published } = told;
        let (log, results) = (&procint.log, client::results(stage).await?);
        out::write_text(&report::text(&procint, &model, &results))?;
        let mut check = |what: &str, difference: Option<String>| {
            checks.check(what, difference.is_none(), || difference.unwrap_or_default());
        };
        let reference = serial::graph(&log.events[..procint.half()]);
        check("the live graph, half-way, matches a serial computation", difference("step", &half_way, &reference));
        let reference = serial::results(log, &model, procint.unchecked());
        check("graph, variants, rework and alerts match a serial computation", results.difference(&reference));
        let (_, missed) = published.settle(stage.env, |all| difference("alert", all, &results.alerts)).await;
        check(&format!("the {} alerts on file are those that were published", results.alerts.len()), missed);
        procint.out.as_ref().map_or(Ok(()), |folder| files::save(log, &model, &results, folder))
    }
}
