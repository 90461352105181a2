//! The `montecarlo` application: prices, Greeks and the risk of a book of options.

pub(crate) mod bench;
mod client;
mod convergence;
mod history;
mod read;
mod report;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, value_parser};
use ringfleet_app_actors::montecarlo::serial;
use ringfleet_app_actors::montecarlo::valuation::{Settings, Valuation};
use ringfleet_commands::out::{self, thousands};
use ringfleet_config::error::CtlResult;
use ringfleet_records::read::Options;

use crate::driver::checks::Checks;
use crate::driver::dialect::Dialect;
use crate::driver::input::decimal_mark;
use crate::driver::output::{Csv, DAY_MS, Folder, Written};
use crate::driver::{Application, Stage};

/// The actors. The results depend on their number, and not on where they run.
const STREAMS: u32 = 16;
/// How long the jobs are spread out at most, while faults are injected.
const FAULT_SPAN: Duration = Duration::from_secs(20);

/// The flags of `demo --app montecarlo`.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct MontecarloArgs {
    /// montecarlo: Paths for each option, and scenarios for the risk [default: 262144].
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(4096..=1 << 34))]
    paths: Option<u64>,
    /// montecarlo: Prices, with a column `date` and one for each underlying.
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// montecarlo: How many of those prices make a year [default: by their dates, such as 252 or 52].
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=366), requires = "history")]
    periods_per_year: Option<u16>,
    /// montecarlo: Take a field of the book, or the history's `date` or an underlying, from a column with another name.
    #[arg(long, value_name = "FIELD=COLUMN")]
    column: Vec<String>,
    /// montecarlo: The form of the history's dates, such as `%m/%d/%Y`.
    #[arg(long, value_name = "FORMAT")]
    time_format: Option<String>,
    /// montecarlo: Encoding of the files.
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    /// montecarlo: Horizon of the risk, in trading days [default: 10].
    #[arg(long, value_name = "DAYS", value_parser = value_parser!(u16).range(1..=252))]
    horizon: Option<u16>,
    /// montecarlo: Level of the value at risk, from 0.9 to 0.9999 [default: 0.99].
    #[arg(long, value_name = "LEVEL", value_parser = confidence)]
    confidence: Option<f64>,
    /// montecarlo: Key of the random numbers [default: 1].
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// montecarlo: Decimal mark of the files, `.` or `,`.
    #[arg(long, value_name = "MARK", value_parser = decimal_mark)]
    decimal_mark: Option<char>,
    /// montecarlo: Folder for positions.csv, risk.csv and convergence.svg.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

fn confidence(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|level| (0.9..=0.9999).contains(level)).ok_or("expected a number from 0.9 to 0.9999")
}

/// The application with its book.
pub(crate) struct Montecarlo {
    valuation: Valuation,
    /// Where the correlations come from.
    source: String,
    out: Option<Folder>,
}

impl Montecarlo {
    /// Reads a book, or the built-in one.
    pub(crate) fn open(path: Option<&Path>, args: &MontecarloArgs, now_ms: u64) -> CtlResult<Self> {
        let options =
            Options { encoding: args.encoding.clone(), decimal_mark: args.decimal_mark, ..Options::default() };
        let dialect = Dialect { columns: args.column.clone(), time_format: args.time_format.clone(), options };
        let (per_year, today) = (args.periods_per_year, (now_ms as i64 / DAY_MS) as i32);
        let prices = args.history.as_deref().map(|path| read::Prices { path, per_year, today });
        let (book, source) = read::book(path, prices, &dialect)?;
        let settings = Settings {
            seed: args.seed.unwrap_or(1),
            paths: args.paths.unwrap_or(1 << 18),
            streams: STREAMS,
            days: args.horizon.unwrap_or(10).into(),
            confidence: args.confidence.unwrap_or(0.99),
        };
        let out = args.out.as_deref().map(Folder::create).transpose()?;
        Ok(Self { valuation: Valuation::new(book, settings), source, out })
    }
}

impl Application for Montecarlo {
    type Told = Self;

    const SETS: (&'static str, &'static str) = ("montecarlo.yaml", "");
    const UNIT: &'static str = "jobs";

    fn sets(&self) -> String {
        client::sets(STREAMS)
    }

    fn units(&self) -> u64 {
        self.valuation.jobs() as u64
    }

    fn write_input(&mut self, csv: &mut Csv<'_>) -> Written {
        report::book(&self.valuation.book, csv)
    }

    async fn run(mut self, stage: &Stage<'_>) -> CtlResult<Self> {
        let Stage { env, progress, half_way, span_min, .. } = *stage;
        let (started, jobs, mut runner) = (env.now(), self.valuation.jobs() as u32, client::Runner::default());
        while let Some(job) = self.valuation.next_job() {
            if job.index >= jobs / 2 {
                half_way.reach();
            }
            if job.index + 1 == jobs {
                half_way.wait_done().await;
            }
            let sums = runner.run(stage, &job).await?;
            self.valuation.record(&job, &sums);
            progress.told(u64::from(job.index) + 1);
            half_way.linger(env, FAULT_SPAN / jobs).await;
        }
        // A book without exposure ends early.
        half_way.reach();
        half_way.wait_done().await;
        env.sleep_until(started + span_min.unwrap_or_default()).await;
        crate::driver::stream::flush(env, stage.session, "simulating").await?;
        Ok(self)
    }

    fn summary(told: &Self, took: Duration) -> String {
        let Valuation { book, finished, .. } = &told.valuation;
        let paths = thousands(finished.iter().map(|(job, _)| job.paths()).sum());
        let (positions, seconds) = (book.positions.len(), took.as_secs_f64());
        format!("{positions} positions, {paths} paths and scenarios on {STREAMS} streams, in {seconds:.1} s")
    }

    async fn judge(told: Self, _stage: &Stage<'_>, checks: &mut Checks) -> CtlResult {
        out::write_text(&report::text(&told.valuation, &told.source))?;
        let difference = told.valuation.finished.iter().find_map(|(job, sums)| {
            Some(format!("job {}: {}", job.index, client::difference(sums, &serial::sums(job))?))
        });
        let same = difference.is_none();
        checks.check("all sums match a serial computation bit for bit", same, || difference.unwrap_or_default());
        let Some(folder) = told.out else { return Ok(()) };
        report::save(&told.valuation, &folder)?;
        folder.write("convergence.svg", |file| convergence::write(file, &told.valuation))
    }
}
