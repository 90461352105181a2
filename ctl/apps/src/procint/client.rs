//! Streams a log through the actors, and reads what they have found.

use std::ops::Range;
use std::time::Duration;

use ringfleet_app_actors::procint::case::{Alert, Case, MODEL, TimePassed};
use ringfleet_client::tables::NewTable;
use ringfleet_config::error::{CtlError, CtlResult, chain};

use super::log::Log;
use super::model::Model;
use super::results::{Graph, Results, graph};
use crate::driver::Stage;
use crate::driver::feed::{Feed, states};
use crate::driver::stream::{STALL_PATIENCE, flush};

/// Between two looks at a graph that lacks events.
const POLL: Duration = Duration::from_millis(20);

/// Every later event is checked against this model.
pub(super) async fn install(model: &Model, log: &Log, stage: &Stage<'_>) -> CtlResult {
    let rows = model.rows(log.activities.list.len());
    let put = stage.operator.put_table(NewTable::rows(MODEL, &rows).note("ringfleet demo"), STALL_PATIENCE).await;
    put.map(drop).map_err(|error| CtlError::failed("putting the model", chain(&error)))
}

pub(super) async fn stream(log: &Log, part: Range<usize>, feed: &Feed<'_>) -> CtlResult {
    for (batch, has_watermark) in feed.batches(part) {
        feed.tell::<Case, _>(&log.events[batch.clone()]).await?;
        if has_watermark {
            feed.broadcast::<Case, _>(&TimePassed { time_ms: log.events[batch.end - 1].1.time_ms }).await?;
        }
        feed.told(&batch).await;
    }
    Ok(())
}

/// The graph, once it has all events that were told. A flush does not wait for what the cases send on.
pub(super) async fn graph_of(events: usize, stage: &Stage<'_>) -> CtlResult<Graph> {
    let attempt = "reading the live graph";
    flush(stage.env, stage.session, attempt).await?;
    let deadline = stage.env.now() + STALL_PATIENCE;
    loop {
        let graph = graph(&states(stage).await?);
        let counted: usize = graph.values().map(|step| step.count as usize).sum();
        if counted == events {
            return Ok(graph);
        }
        if stage.env.now() >= deadline {
            return Err(CtlError::failed(attempt, format!("it has {counted} events instead of {events}")));
        }
        stage.env.sleep(POLL).await;
    }
}

pub(super) async fn results(stage: &Stage<'_>) -> CtlResult<Results> {
    let alerts = states::<Alert>(stage).await?.into_iter().map(|(_, alert)| alert.deviation).collect();
    Ok(Results::new(&states(stage).await?, &states(stage).await?, &states(stage).await?, alerts))
}
