//! The `graph` application: edges are told to the vertices, and the rest is asked now and then how far it is.
//! `ranges` is its form with wide actors.

mod direction;
mod edges;
mod plain;
pub(crate) mod ranges;
mod read;
mod run;

use std::path::Path;
use std::time::Duration;

use ringfleet_actors::graph::tables::Results;
use ringfleet_actors::graph::vertex::{RankAsked, Ranked, Vertex};
use ringfleet_actors::graph::{list, serial};
use ringfleet_commands::out;
use ringfleet_config::error::CtlResult;

use crate::driver::ask::ask_all;
use crate::driver::checks::Checks;
use crate::driver::output::{Csv, Written};
use crate::driver::{Application, Stage};

/// Rounds of PageRank.
const ROUNDS: u32 = 20;
/// How far a rank may be from that of a computation in floating point, relative to it.
const FLOAT_ERROR_MAX: f64 = 1e-9;

/// The application with its graph.
pub struct Graph {
    graph: list::Graph,
}

impl Graph {
    /// Reads a list of vertices, or what is built in.
    ///
    /// # Errors
    /// What is wrong with the file, and in which line.
    pub fn open(path: Option<&Path>) -> CtlResult<Self> {
        Ok(Self { graph: read::graph(path, false)? })
    }
}

impl Application for Graph {
    type Told = run::Computed;

    const SETS: (&'static str, &'static str) = ("graph.yaml", ringfleet_actors::graph::SETS_YAML);
    const UNIT: &'static str = "rounds";

    fn units(&self) -> u64 {
        // The last one settles. How many the components take is known when they are there.
        u64::from(ROUNDS) + 1
    }

    fn write_input(&mut self, csv: &mut Csv<'_>) -> Written {
        csv.header("from to")?;
        for (from, row) in self.graph.names.iter().zip(&self.graph.to) {
            row.iter().try_for_each(|to| csv.row(&[from, &self.graph.names[*to as usize]]))?;
        }
        Ok(())
    }

    async fn run(self, stage: &Stage<'_>) -> CtlResult<Self::Told> {
        run::compute(self.graph, ROUNDS, stage).await
    }

    fn summary(told: &Self::Told, took: Duration) -> String {
        let (vertices, edges) = (u64::from(told.graph.vertices()), told.graph.edges());
        let (vertices, edges, begun) = (out::thousands(vertices), out::thousands(edges), out::thousands(told.begun));
        format!(
            "{vertices} vertices, {edges} edges, {} rounds, {begun} vertex updates, in {:.1} s",
            told.closed,
            took.as_secs_f64()
        )
    }

    async fn judge(told: Self::Told, stage: &Stage<'_>, checks: &mut Checks) -> CtlResult {
        let what = "every round completed without message loss";
        checks.check(what, told.stalled.is_none(), || told.stalled.clone().unwrap_or_default());
        if told.stalled.is_some() {
            return Ok(());
        }
        let graph = &told.graph;
        let keys = (0..u64::from(graph.vertices())).collect();
        let answers = ask_all::<Vertex, _, Ranked>(stage.env, stage.session, keys, || RankAsked {}).await?;
        let results = Results {
            ranks: answers.iter().map(|answer| answer.rank).collect(),
            moved: told.moved,
            components: answers.iter().map(|answer| answer.component).collect(),
        };
        out::write_text(&out::terminal::fit_lines(results.tables(graph).to_string(), 4))?;
        let difference = results.difference(&serial::results(graph, ROUNDS));
        let same = difference.is_none();
        let what = "ranks and components match a serial computation bit for bit";
        checks.check(what, same, || difference.unwrap_or_default());
        let error = results.float_error(&serial::float_ranks(graph, ROUNDS));
        let what = "ranks are close to a computation in floating point";
        checks.check(what, error <= FLOAT_ERROR_MAX, || format!("off by {error:e}, {FLOAT_ERROR_MAX:e} is allowed"));
        Ok(())
    }
}
