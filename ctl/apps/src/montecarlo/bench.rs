//! `bench app montecarlo`: a European option, an Asian one, and scenarios of risk. `tests/peers/montecarlo.cu` does the same work.

use clap::{Args, value_parser};
use futures_util::future::LocalBoxFuture;
use ringfleet_app_actors::montecarlo::samples::{Contract, Loss};
use ringfleet_app_actors::montecarlo::serial;
use ringfleet_app_actors::montecarlo::stream::{Job, Sums};
use ringfleet_app_actors::montecarlo::valuation::Settings;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::Env;

use super::client::{self, Runner};
use crate::bench::{Benchmark, Row, rate};
use crate::driver::Stage;

/// The normal numbers of a row by default, on CPUs and on a GPU. The reference draws no more than the first.
const NUMBERS_CPU: u64 = 1 << 25;
const NUMBERS_GPU: u64 = 1 << 36;
const FIXINGS: u32 = 16;
const FACTORS: u32 = 8;

/// Arguments of `bench app montecarlo`.
#[derive(Clone, Debug, Args)]
pub struct BenchArgs {
    /// Normal numbers that each row draws [default: enough for about a second].
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1 << 12..=1 << 40))]
    numbers: Option<u64>,
    /// Actors [default: 24, or 528 on a GPU].
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=4096))]
    streams: Option<u32>,
}

/// A row: the job whose sums are checked, and the one that is timed.
struct Case {
    name: &'static str,
    checked: Job,
    expected: Sums,
    timed: Job,
    serial_per_second: f64,
}

/// The rows, with the reference's results.
pub(crate) struct Bench {
    streams: u32,
    cases: Vec<Case>,
}

/// A one-year call at the money, with a rate of 5 % and a volatility of 20 %.
fn call(steps: u32) -> Contract {
    let (drift, diffusion) = (0.03 / steps as f32, 0.2 / (steps as f32).sqrt());
    Contract { strike: 1.0, sign: 1.0, drift, diffusion, shift: 0.0, interest: 0.05, steps }
}

fn loss() -> Loss {
    let mut loss = Loss { offset: -2.7, twist: 2.3, spacing: 0.1, blocks: FACTORS / 4, ..Loss::default() };
    loss.linear[..FACTORS as usize].fill(0.35);
    loss.quadratic[..FACTORS as usize].fill(0.01);
    loss
}

impl BenchArgs {
    pub(crate) fn prepare(&self, env: &Env, is_on_gpu: bool) -> Bench {
        let streams = self.streams.unwrap_or(if is_on_gpu { 528 } else { 24 });
        let numbers = self.numbers.unwrap_or(if is_on_gpu { NUMBERS_GPU } else { NUMBERS_CPU });
        let settings = |paths| Settings { seed: 1, paths, streams, days: 0.0, confidence: 0.0 };
        let case = |name, job: &dyn Fn(u64) -> Job| {
            let (checked, started) = (job(numbers.min(NUMBERS_CPU)), env.now());
            let expected = serial::sums(&checked);
            let serial_per_second = rate(checked.paths(), env.now() - started);
            Case { name, checked, expected, timed: job(numbers), serial_per_second }
        };
        let cases = vec![
            case("European", &|numbers| settings(2 * numbers).pricing_job(call(1))),
            case("Asian", &|numbers| settings(2 * numbers / u64::from(FIXINGS)).pricing_job(call(FIXINGS))),
            case("risk", &|numbers| settings(numbers / u64::from(FACTORS)).risk_job(&loss())),
        ];
        Bench { streams, cases }
    }
}

impl Bench {
    async fn run(&self, stage: &Stage<'_>) -> CtlResult<Vec<Row>> {
        let (mut runner, mut rows) = (Runner::default(), Vec::new());
        for (case, index) in self.cases.iter().zip((0..).step_by(2)) {
            let sums = runner.run(stage, &Job { index, ..case.checked }).await?;
            if let Some(wrong) = client::difference(&sums, &case.expected) {
                return Err(CtlError::failed("measuring montecarlo", format!("{}: {wrong}", case.name)));
            }
            let started = stage.env.now();
            runner.run(stage, &Job { index: index + 1, ..case.timed }).await?;
            let took = stage.env.now() - started;
            rows.push(Row::new(case.name.to_owned(), "paths", case.timed.paths(), took, case.serial_per_second));
        }
        Ok(rows)
    }
}

impl Benchmark for Bench {
    fn sets(&self) -> String {
        client::sets(self.streams)
    }

    fn measure<'a>(&'a self, stage: &'a Stage<'a>) -> LocalBoxFuture<'a, CtlResult<Vec<Row>>> {
        Box::pin(self.run(stage))
    }
}
