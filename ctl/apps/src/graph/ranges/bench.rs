//! `bench app graph`: PageRank and the matrix-vector product on a Kronecker graph.

use std::hint::black_box;
use std::io::Write;
use std::path::PathBuf;

use clap::{Args, value_parser};
use futures_util::future::LocalBoxFuture;
use ringfleet_app_actors::graph::csr::{Csr, EDGES_MAX};
use ringfleet_app_actors::graph::layout::Layout;
use ringfleet_app_actors::graph::range::{Program, Vertex};
use ringfleet_app_actors::graph::{UNREACHED, serial};
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::Env;

use super::client;
use crate::bench::{Benchmark, Row, rate};
use crate::driver::Stage;
use crate::driver::output::Folder;

const ATTEMPT: &str = "measuring graph";
/// The edges that each row visits by default.
const VISITS: u64 = 1 << 29;

/// Arguments of `bench app graph`.
#[derive(Clone, Debug, Args)]
pub struct BenchArgs {
    /// The graph has 2^N vertices.
    #[arg(long, value_name = "N", default_value_t = 18, value_parser = value_parser!(u32).range(4..=26))]
    scale: u32,
    /// Edges per vertex. With --scale 24, 6 gives 100 million.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = value_parser!(u32).range(1..=256))]
    degree: u32,
    /// Rounds of each row [default: enough for about a second].
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=100_000))]
    rounds: Option<u32>,
    /// Write the rows and the results into this folder as little-endian arrays, for a peer.
    #[arg(long, value_name = "DIR")]
    save: Option<PathBuf>,
}

/// A graph, and the reference's results.
pub(crate) struct Bench {
    layout: Layout,
    rounds: u64,
    edges: u64,
    expected: Vec<Vertex>,
    /// Of PageRank, and of the product.
    serial_per_second: [f64; 2],
}

impl BenchArgs {
    pub(crate) fn prepare(&self, env: &Env) -> CtlResult<Bench> {
        let edges = u64::from(self.degree) << self.scale;
        if edges > EDGES_MAX as u64 {
            return Err(CtlError::usage(ATTEMPT, format!("{edges} edges are more than {EDGES_MAX}")));
        }
        let rounds = self.rounds.unwrap_or((VISITS / edges).clamp(5, 1000) as u32);
        let graph = Csr::kronecker(self.scale, self.degree, 0);
        let transposed = graph.transposed();
        let program = Program { rank_rounds: rounds, products: rounds, source: UNREACHED };
        let layout = Layout::new(&graph, &transposed, 1, program).map_err(|cause| CtlError::usage(ATTEMPT, cause))?;

        let started = env.now();
        let ranks = serial::ranks(&graph, &transposed, rounds);
        let ranked = env.now();
        let products = (0..rounds).fold(Vec::new(), |_, _| black_box(serial::product(&graph, black_box(&ranks))));
        let serial_per_second =
            [ranked - started, env.now() - ranked].map(|took| rate(edges * u64::from(rounds), took));
        if let Some(folder) = self.save.as_deref().map(Folder::create).transpose()? {
            let save = |name, words: &mut dyn Iterator<Item = u32>| {
                folder.write(name, |file| Ok(file.write_all(&words.flat_map(u32::to_le_bytes).collect::<Vec<_>>())?))
            };
            save("offsets.u32", &mut graph.offsets.iter().copied())?;
            save("columns.u32", &mut graph.columns.iter().copied())?;
            for (name, values) in [("weights.f32", &graph.weights), ("ranks.f32", &ranks), ("products.f32", &products)]
            {
                save(name, &mut values.iter().map(|value| value.to_bits()))?;
            }
        }
        let vertex = |(component, (rank, product))| Vertex { rank, product, depth: UNREACHED, component };
        let expected = (0..).zip(ranks.into_iter().zip(products)).map(vertex).collect();
        Ok(Bench { layout, rounds: rounds.into(), edges, expected, serial_per_second })
    }
}

impl Bench {
    async fn run(&self, stage: &Stage<'_>) -> CtlResult<Vec<Row>> {
        client::load(stage, &self.layout).await?;
        client::advance(stage, &self.layout, 1).await?;
        let (mut rows, visits) = (Vec::new(), self.edges * self.rounds);
        let limits = [("PageRank", 1 + self.rounds), ("SpMV", client::ALL_ROUNDS)];
        for ((name, limit), serial_per_second) in limits.into_iter().zip(self.serial_per_second) {
            let started = stage.env.now();
            client::advance(stage, &self.layout, limit).await?;
            rows.push(Row::new(name.to_owned(), "edges", visits, stage.env.now() - started, serial_per_second));
        }
        match client::difference(&client::results(stage, &self.layout).await?, &self.expected) {
            Some(wrong) => Err(CtlError::failed(ATTEMPT, wrong)),
            None => Ok(rows),
        }
    }
}

impl Benchmark for Bench {
    fn sets(&self) -> String {
        client::range_set(&self.layout)
    }

    fn measure<'a>(&'a self, stage: &'a Stage<'a>) -> LocalBoxFuture<'a, CtlResult<Vec<Row>>> {
        Box::pin(self.run(stage))
    }
}
