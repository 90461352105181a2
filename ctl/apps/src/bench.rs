//! The applications' side of `ringfleet bench app`. `ctl/bench` starts the cluster and prints the rows.

use std::time::Duration;

use clap::Subcommand;
use futures_util::future::LocalBoxFuture;
use ringfleet_client::{Client, Session};
use ringfleet_config::error::CtlResult;
use ringfleet_env::Env;
use serde::Serialize;

use crate::driver::Stage;
use crate::driver::half_way::HalfWay;
use crate::driver::progress::Progress;

/// The application to measure, with its flags.
#[derive(Clone, Debug, Subcommand)]
pub enum BenchApp {
    /// Cell updates per second of the wave equation.
    Wavesim(crate::wavesim::bench::BenchArgs),
    /// Frames per second of many streams through the Fourier transform and back.
    Audio(crate::audio::bench::BenchArgs),
    /// Paths per second of option prices with Greeks, and of value at risk.
    Montecarlo(crate::montecarlo::bench::BenchArgs),
    /// Edges per second of PageRank and of the sparse matrix-vector product.
    Graph(crate::graph::ranges::bench::BenchArgs),
}

impl BenchApp {
    /// Makes the input and times the serial reference, while no cluster competes for the cores.
    ///
    /// # Errors
    /// The flags do not fit together, or a file cannot be read or written.
    pub fn prepare(&self, env: &Env, is_on_gpu: bool) -> CtlResult<Prepared> {
        Ok(Prepared(match self {
            Self::Wavesim(args) => Box::new(args.prepare(env, is_on_gpu)?),
            Self::Audio(args) => Box::new(args.prepare(env, is_on_gpu)),
            Self::Montecarlo(args) => Box::new(args.prepare(env, is_on_gpu)),
            Self::Graph(args) => Box::new(args.prepare(env)?),
        }))
    }
}

/// What an application implements to be measured.
pub(crate) trait Benchmark {
    /// The manifests of its actor sets.
    fn sets(&self) -> String;

    /// Measures its rows, and fails if a result is wrong. Nothing happens half-way on this stage.
    fn measure<'a>(&'a self, stage: &'a Stage<'a>) -> LocalBoxFuture<'a, CtlResult<Vec<Row>>>;
}

/// A benchmark that waits for its cluster.
pub struct Prepared(Box<dyn Benchmark>);

impl Prepared {
    /// The manifests to apply first.
    #[must_use]
    pub fn sets(&self) -> String {
        self.0.sets()
    }

    /// Measures the rows.
    ///
    /// # Errors
    /// The cluster has failed, or a result is wrong.
    pub async fn measure(&self, env: &Env, session: &Session, operator: &Client) -> CtlResult<Vec<Row>> {
        let (progress, half_way) = (Progress::hidden(), HalfWay::default());
        half_way.done();
        let stage = Stage { env, session, operator, progress: &progress, half_way: &half_way, span_min: None };
        self.0.measure(&stage).await
    }
}

/// A measurement whose result was checked.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// What was measured.
    pub row: String,
    /// What `count` counts, in the plural.
    pub unit: &'static str,
    /// How much was done.
    pub count: u64,
    /// How long it took.
    pub seconds: f64,
    /// `count` by `seconds`.
    pub per_second: f64,
    /// The rate of the plain serial reference on one thread.
    pub serial_per_second: f64,
    /// `per_second` by `serial_per_second`.
    pub ratio: f64,
}

impl Row {
    pub(crate) fn new(row: String, unit: &'static str, count: u64, took: Duration, serial_per_second: f64) -> Self {
        let (seconds, per_second) = (took.as_secs_f64(), rate(count, took));
        Self { row, unit, count, seconds, per_second, serial_per_second, ratio: per_second / serial_per_second }
    }
}

/// Units per second.
pub(crate) fn rate(count: u64, took: Duration) -> f64 {
    count as f64 / took.as_secs_f64().max(1e-9)
}
