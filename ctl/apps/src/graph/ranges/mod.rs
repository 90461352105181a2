//! `graph` with an actor per range of vertices: PageRank, a matrix-vector product, a search, and both kinds of components.

pub(crate) mod bench;
mod client;
mod report;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use ringfleet_actor::ActorRef;
use ringfleet_app_actors::graph::csr::Csr;
use ringfleet_app_actors::graph::forest::{Find, Forest, Root};
use ringfleet_app_actors::graph::layout::{Layout, TooLarge};
use ringfleet_app_actors::graph::range::Program;
use ringfleet_app_actors::graph::serial;
use ringfleet_commands::out::{self, thousands};
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_records::read::Options;

use super::direction::{Direction, mirrored};
use super::edges::{self, Named};
use super::{ROUNDS, read};
use crate::driver::checks::Checks;
use crate::driver::dialect::Dialect;
use crate::driver::input::decimal_mark;
use crate::driver::output::{Csv, Folder, Written};
use crate::driver::reading::Reading;
use crate::driver::stream::{STALL_PATIENCE, flush};
use crate::driver::{Application, Stage};

/// Even a small graph gets so many ranges, so that every node has some.
const RANGES_MIN: u32 = 8;
/// The longest pause after a round of PageRank while faults are injected.
const FAULT_PAUSE: Duration = Duration::from_secs(1);

/// The flags of `demo --app graph`.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub(crate) struct GraphArgs {
    /// graph: Use an actor per range of vertices, and add a search, strong components and a matrix-vector product. The other flags of graph imply it.
    #[arg(long)]
    ranges: bool,
    /// graph: A list of edges instead of --input, with `from to [weight]` on each line, or `-` for stdin.
    #[arg(long, value_name = "FILE")]
    edges: Option<PathBuf>,
    /// graph: Vertex from which to search [default: the one with most successors].
    #[arg(long, value_name = "NAME")]
    source: Option<String>,
    /// graph: Each edge leads both ways [default: as the file declares, else directed].
    #[arg(long)]
    undirected: bool,
    /// graph: Each edge leads one way, whatever the file declares.
    #[arg(long, conflicts_with = "undirected")]
    directed: bool,
    /// graph: Take `from`, `to`, `weight` or `type` of --edges from a column with another name, or with `FIELD=` from none.
    #[arg(long, value_name = "FIELD=COLUMN")]
    column: Vec<String>,
    /// graph: Encoding of --edges.
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    /// graph: Decimal mark of the weights.
    #[arg(long, value_name = "MARK", value_parser = decimal_mark)]
    decimal_mark: Option<char>,
    /// graph: Folder for vertices.csv.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

impl GraphArgs {
    /// Whether the command line asks for [`Ranges`].
    pub(crate) fn wants_ranges(&self) -> bool {
        *self != Self::default()
    }
}

/// The application with its graph.
pub(crate) struct Ranges {
    named: Named,
    transposed: Csr,
    layout: Layout,
    program: Program,
    out: Option<Folder>,
    /// How many rounds it has taken.
    rounds: u64,
}

impl Ranges {
    /// Reads a list of edges or of vertices, or the built-in graph.
    pub(crate) fn open(path: Option<&Path>, args: &GraphArgs) -> CtlResult<Self> {
        let usage = |cause: String| CtlError::usage("reading the command line", out::escape_controls(&cause));
        let named = match (&args.edges, path) {
            (Some(_), Some(_)) => return Err(usage("give --edges or --input, not both".to_owned())),
            (Some(path), None) => {
                let options =
                    Options { encoding: args.encoding.clone(), decimal_mark: args.decimal_mark, ..Options::default() };
                let dialect = Dialect { columns: args.column.clone(), time_format: None, options };
                edges::read(path, &dialect, (args.undirected || args.directed).then_some(args.undirected))?
            }
            (None, _) if !args.column.is_empty() || args.encoding.is_some() => {
                return Err(usage("--column and --encoding need --edges".to_owned()));
            }
            (None, _) => {
                let list = read::graph(path, args.undirected)?;
                let edges = (0..).zip(&list.to).flat_map(|(from, row)| row.iter().map(move |to| (from, *to, 1.0)));
                let graph = if args.undirected {
                    let mut reading = Reading::new("the edges");
                    let listed = Vec::from_iter(edges.map(|edge| (edge, Direction::Undirected)));
                    let edges = mirrored(&listed, &mut reading).map_err(usage)?;
                    reading.print(format_args!("{} in both directions", thousands(edges.len() as u64)));
                    Csr::new(list.vertices(), edges.iter().copied())
                } else {
                    Csr::new(list.vertices(), edges)
                };
                Named { graph, names: list.names }
            }
        };
        let Named { names, graph } = &named;
        let source = match &args.source {
            Some(name) => names.iter().position(|known| known == name).map(|at| at as u32),
            None => (0..graph.vertices()).rev().max_by_key(|vertex| graph.row(*vertex).len()),
        };
        let unknown = || usage(format!("the graph has no vertex `{}`", args.source.as_deref().unwrap_or_default()));
        let program = Program { rank_rounds: ROUNDS, products: 1, source: source.ok_or_else(unknown)? };
        let transposed = graph.transposed();
        let layout = Layout::new(graph, &transposed, RANGES_MIN, program).map_err(|cause| {
            let text = match cause {
                TooLarge::Hub(vertex) => format!("`{}` is too large a hub: {cause}", names[vertex as usize]),
                TooLarge::Table => cause.to_string(),
            };
            CtlError::usage("cutting the graph into ranges", out::escape_controls(&text))
        })?;
        let out = args.out.as_deref().map(Folder::create).transpose()?;
        Ok(Self { named, transposed, layout, program, out, rounds: 0 })
    }
}

impl Application for Ranges {
    type Told = Self;

    const SETS: (&'static str, &'static str) = ("graph.yaml", "");
    const UNIT: &'static str = "steps";

    fn sets(&self) -> String {
        format!("{}---\n{}", client::range_set(&self.layout), client::forest_set(&self.named.graph))
    }

    fn units(&self) -> u64 {
        u64::from(ROUNDS) + 1
    }

    fn write_input(&mut self, csv: &mut Csv<'_>) -> Written {
        let Named { names, graph } = &self.named;
        csv.header("from to weight")?;
        for (from, row) in names.iter().zip(graph.offsets.windows(2)) {
            for at in row[0] as usize..row[1] as usize {
                csv.row(&[from, &names[graph.columns[at] as usize], &graph.weights[at]])?;
            }
        }
        Ok(())
    }

    /// Each step is a round of PageRank and a part of the edges for the forest. The last one is the rest of the program.
    async fn run(mut self, stage: &Stage<'_>) -> CtlResult<Self> {
        let Stage { env, session, progress, half_way, span_min, .. } = *stage;
        let (started, graph) = (env.now(), &self.named.graph);
        client::load(stage, &self.layout).await?;
        let boundary = |step: u64| (u64::from(graph.vertices()) * step / u64::from(ROUNDS)) as u32;
        for step in 1..=u64::from(ROUNDS) {
            client::unite(stage, graph, boundary(step - 1)..boundary(step)).await?;
            client::advance(stage, &self.layout, step + 1).await?;
            progress.told(step);
            if step >= u64::from(ROUNDS) / 2 {
                half_way.reach();
            }
            half_way.linger(env, FAULT_PAUSE).await;
        }
        half_way.wait_done().await;
        self.rounds = client::advance(stage, &self.layout, client::ALL_ROUNDS).await?;
        progress.told(self.units());
        env.sleep_until(started + span_min.unwrap_or_default()).await;
        flush(env, session, "computing").await?;
        Ok(self)
    }

    fn summary(told: &Self, took: Duration) -> String {
        let graph = &told.named.graph;
        let [vertices, edges] = [graph.vertices().into(), graph.columns.len() as u64].map(thousands);
        let (ranges, rounds, seconds) = (told.layout.ranges.len(), told.rounds, took.as_secs_f64());
        format!("{vertices} vertices, {edges} edges, {ranges} ranges, {rounds} rounds, in {seconds:.1} s")
    }

    async fn judge(told: Self, stage: &Stage<'_>, checks: &mut Checks) -> CtlResult {
        let (graph, source) = (&told.named.graph, told.program.source);
        let vertices = client::results(stage, &told.layout).await?;
        let roots = client::roots(stage, graph.vertices()).await?;
        let results = report::Results { names: &told.named.names, source, vertices: &vertices, roots: &roots };
        out::write_text(&results.text())?;

        let difference = client::difference(&vertices, &serial::results(graph, &told.transposed, told.program));
        let what = "ranks, products, depths and strong components match a serial computation bit for bit";
        checks.check(what, difference.is_none(), || difference.clone().unwrap_or_default());
        let expected = serial::weak_components(graph, &told.transposed);
        let wrong = roots.iter().zip(&expected).position(|(ours, theirs)| ours != theirs);
        let what = "the forest's components match a serial search";
        checks.check(what, wrong.is_none(), || format!("vertex {} has another root", wrong.unwrap_or_default()));
        let find = Find { vertex: source };
        let root = stage.session.ask_of::<Forest, _, Root>(ActorRef::at(0), &find, STALL_PATIENCE).await;
        let root = root.map_err(|error| CtlError::failed("asking the forest", chain(&error)))?.vertex;
        checks.check("the forest finds the source's root", root == expected[source as usize], || root.to_string());
        told.out.as_ref().map_or(Ok(()), |folder| results.save(folder))
    }
}
