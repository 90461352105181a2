//! Loads, runs and reads the ranges and the forest.

use ringfleet_actor::AnyActor;
use ringfleet_app_actors::graph::csr::Csr;
use ringfleet_app_actors::graph::forest::{self, Forest, Parents, ParentsAsked, Union};
use ringfleet_app_actors::graph::layout::Layout;
use ringfleet_app_actors::graph::range::{Allow, Page, Phase, Range, RangeAsked, RangeStatus, Vertex, WORDS};
use ringfleet_client::tables::NewTable;
use ringfleet_config::error::{CtlError, CtlResult, chain};

use crate::driver::Stage;
use crate::driver::ask::ask_each;
use crate::driver::stream::{BATCH, STALL_PATIENCE, tell_batch};
use crate::driver::wide::{ask_until, dense_set, tell};

/// As a limit of rounds: until the program ends.
pub(super) const ALL_ROUNDS: u64 = u64::MAX;

pub(super) fn range_set(layout: &Layout) -> String {
    dense_set(Range::TYPE_NAME, layout.ranges.len() as u64, 1024)
}

pub(super) fn forest_set(graph: &Csr) -> String {
    dense_set(Forest::TYPE_NAME, forest::key_of(graph.vertices() - 1) + 1, 16)
}

/// Puts the table, and gives each range its vertices.
pub(super) async fn load(stage: &Stage<'_>, layout: &Layout) -> CtlResult {
    let put = stage.operator.put_table(NewTable::rows(WORDS, &layout.words), 10 * STALL_PATIENCE).await;
    put.map_err(|error| CtlError::failed("putting the graph's table", chain(&error)))?;
    for (key, assign) in (0..).zip(&layout.ranges) {
        tell::<Range, _>(stage, key, assign).await?;
    }
    Ok(())
}

/// Runs until so many rounds are done in all, and returns their number. Only [`ALL_ROUNDS`] may reach the end of the program.
pub(super) async fn advance(stage: &Stage<'_>, layout: &Layout, rounds: u64) -> CtlResult<u64> {
    for key in 0..layout.ranges.len() as u64 {
        tell::<Range, _>(stage, key, &Allow { rounds }).await?;
    }
    let count = |status: &RangeStatus| if status.phase == Phase::Done { ALL_ROUNDS } else { status.rounds };
    Ok(ask_until::<Range, _, RangeStatus>(stage, 0, &RangeAsked {}, rounds, count).await?.rounds)
}

/// The results of all vertices.
pub(super) async fn results(stage: &Stage<'_>, layout: &Layout) -> CtlResult<Vec<Vertex>> {
    let questions = layout.pages().map(|(key, question, _)| (key, question)).collect();
    let pages = ask_each::<Range, _, Page>(stage.env, stage.session, questions).await?;
    Ok(pages.iter().zip(layout.pages()).flat_map(|(page, (.., count))| &page.vertices[..count]).copied().collect())
}

/// Tells the forest of the edges that leave these vertices.
pub(super) async fn unite(stage: &Stage<'_>, graph: &Csr, vertices: std::ops::Range<u32>) -> CtlResult {
    let attempt = "streaming edges";
    let set = stage.session.set(Forest::TYPE_NAME).await.map_err(|error| CtlError::failed(attempt, chain(&error)))?;
    let union = |a: u32, b: u32| (forest::key_of(a.max(b)), Union { a, b });
    let unions: Vec<_> = vertices.flat_map(|a| graph.row(a).iter().map(move |b| union(a, *b))).collect();
    for batch in unions.chunks(BATCH) {
        tell_batch(stage.env, stage.session, attempt, set, batch).await?;
    }
    Ok(())
}

/// The root of every vertex, once no union is in flight.
pub(super) async fn roots(stage: &Stage<'_>, vertices: u32) -> CtlResult<Vec<u32>> {
    let firsts = (0..vertices).step_by(forest::PAGE_VERTICES);
    let questions = firsts.map(|first| (forest::key_of(first), ParentsAsked { first })).collect();
    let pages = ask_each::<Forest, _, Parents>(stage.env, stage.session, questions).await?;
    Ok(forest::roots(pages.iter().flat_map(|page| page.of).take(vertices as usize).collect()))
}

/// Where two lists of results first differ in their bits.
pub(super) fn difference(ours: &[Vertex], reference: &[Vertex]) -> Option<String> {
    // Devices make every NaN the same one.
    let float = |value: f32| if value.is_nan() { f32::NAN } else { value }.to_bits();
    let bits = |it: Option<&Vertex>| it.map(|it| [float(it.rank), float(it.product), it.depth, it.component]);
    let at = (0..ours.len().max(reference.len())).find(|at| bits(ours.get(*at)) != bits(reference.get(*at)))?;
    Some(format!("vertex {at} has {:?} instead of {:?}", ours.get(at), reference.get(at)))
}
