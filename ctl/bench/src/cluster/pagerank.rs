//! PageRank of a generated graph, by the `graph` actors and by a serial loop. Both count edges times rounds.

use std::time::Duration;

use clap::ValueEnum;
use ringfleet_abi::hash::mix64;
use ringfleet_actors::graph::list::Graph;
use ringfleet_actors::graph::rounds::{Rounds, Standing, StandingAsked, Start};
use ringfleet_actors::graph::tables::Results;
use ringfleet_actors::graph::vertex::{RankAsked, Ranked};
use ringfleet_actors::graph::{IDLE, RANK, RANK_COMBINED, SETS_YAML, load, serial};
use ringfleet_client::Session;
use ringfleet_commands::cmd::apply::apply;
use ringfleet_commands::document;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::Env;

use super::report::Measured;
use super::run::{Run, ask_all};
use super::{ATTEMPT, check, failed};

const ROUNDS: u32 = 20;
/// At most so many edges per vertex, on average.
const EDGE_FACTOR: u32 = 16;
/// How far a rank in floating point may be from the one in fixed point, relative to it.
const FLOAT_ERROR_MAX: f64 = 1e-6;
const POLL: Duration = Duration::from_millis(1);
const VERTICES: &str = "graph.vertex";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Shape {
    /// R-MAT with the probabilities 0.57, 0.19, 0.19 and 0.05: a few vertices have very many edges.
    Rmat,
    /// Both ends of each edge are uniformly random.
    Uniform,
}

/// A graph and its exact ranks.
pub(super) struct Ranking {
    graph: Graph,
    expected: Results,
}

impl Ranking {
    pub(super) fn new(shape: Shape, edges: u32) -> Self {
        let graph = generate(shape, edges);
        Self { expected: serial::results(&graph, ROUNDS), graph }
    }

    /// Room in a hashed shard for its vertices or edge blocks, of which there are fewer than twice as many, with a margin for uneven hashes.
    pub(super) fn actors_per_shard(&self, shards: u16) -> u32 {
        (3 * self.graph.vertices() / u32::from(shards) + 256).next_power_of_two()
    }

    fn measured(&self, time: Duration) -> Measured {
        Measured::new(self.graph.edges() * u64::from(ROUNDS), time)
    }

    pub(super) fn serial(&self, env: &Env) -> CtlResult<Measured> {
        let started = env.now();
        let ranks = serial::float_ranks(&self.graph, ROUNDS);
        let time = env.now() - started;
        match self.expected.float_error(&ranks) {
            error if error <= FLOAT_ERROR_MAX => Ok(self.measured(time)),
            error => Err(CtlError::failed(ATTEMPT, format!("a rank in floating point is off by {error:e}"))),
        }
    }

    /// Loading the edges is not timed. Every rank must be exact.
    pub(super) async fn on_actors(&self, run: &Run<'_>, combine: bool) -> CtlResult<Measured> {
        for mut manifest in document::parse("the graph's manifests", SETS_YAML)? {
            if manifest.set.spec.shards > 1 {
                manifest.set.spec.shards = run.args.shards;
            }
            apply(&run.bed.cluster, manifest.set, &manifest.place, true).await?;
        }
        let (session, vertices) = (run.bed.session().await?, self.graph.vertices());
        let edges = load::messages(&self.graph).map(|(vertex, edges)| (vertex.into(), edges));
        run.tell_all(&session, VERTICES, edges).await?;
        run.bed.wait_for_final_code().await?;
        let (what, started) = (if combine { RANK_COMBINED } else { RANK }, run.env.now());
        session.tell_to(Rounds::at(0), &Start { vertices, rounds: ROUNDS, what }).await.map_err(failed)?;
        wait_for_ranks(run, &session).await?;
        let time = run.env.now() - started;
        let found: Vec<Ranked> = ask_all(&session, VERTICES, vertices.into(), &RankAsked {}, run.args.timeout).await?;
        let right = found.iter().zip(&self.expected.ranks).filter(|(found, expected)| found.rank == **expected);
        check("exact ranks", right.count() as u64, vertices.into())?;
        Ok(self.measured(time))
    }
}

async fn wait_for_ranks(run: &Run<'_>, session: &Session) -> CtlResult {
    let (timeout, mut steps, mut progressed) = (run.args.timeout, 0, run.env.now());
    loop {
        let now: Standing = session.ask_of(Rounds::at(0), &StandingAsked {}, timeout).await.map_err(failed)?;
        if now.what == IDLE {
            return Ok(());
        }
        if now.steps != steps {
            (steps, progressed) = (now.steps, run.env.now());
        } else if run.env.now() - progressed > timeout {
            return Err(CtlError::failed(ATTEMPT, format!("round {} made no progress for {timeout:?}", now.round)));
        }
        run.env.sleep(POLL).await;
    }
}

/// The same graph every time. The number of vertices is a power of two.
fn generate(shape: Shape, edges: u32) -> Graph {
    let vertices = edges.div_ceil(EDGE_FACTOR).next_power_of_two();
    // Cumulative percentages of the first three quadrants of the adjacency matrix.
    let bounds = if shape == Shape::Rmat { [57, 76, 95] } else { [25, 50, 75] };
    let edge = |number: u64| {
        (0..u64::from(vertices.ilog2())).fold((0, 0), |(from, to), level| {
            let draw = mix64((number + 1) * 32 + level) % 100;
            let quadrant = bounds.iter().filter(|&&bound| draw >= bound).count() as u32;
            (2 * from + quadrant / 2, 2 * to + quadrant % 2)
        })
    };
    Graph::of_edges(vertices, &(0..edges.into()).map(edge).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn graphs_have_the_chosen_edges_and_only_rmat_has_hubs() {
        // Vertex 0 expects 0.76^10 of the edges with R-MAT, and 16 otherwise.
        for (shape, largest_degree) in [(Shape::Rmat, 900..1200), (Shape::Uniform, 20..45)] {
            let graph = generate(shape, 16_384);
            assert_eq!((graph.vertices(), graph.edges()), (1024, 16_384));
            let largest = graph.to.iter().map(Vec::len).max().expect("vertices");
            assert!(largest_degree.contains(&largest), "{shape:?}: {largest}");
        }
    }
}
