//! Streams a ledger through the actors, and reads what they have found.

use ringfleet_app_actors::accnet::account::{Account, StatementAsked};
use ringfleet_app_actors::accnet::entry::Entry;
use ringfleet_app_actors::accnet::finding::Finding;
use ringfleet_app_actors::accnet::trail::{DayPassed, Trail};
use ringfleet_config::error::CtlResult;

use super::ledger::Ledger;
use super::results::Results;
use crate::driver::Stage;
use crate::driver::ask::ask_all;
use crate::driver::feed::{Feed, states};
use crate::driver::stream::{BATCH, flush};

pub(super) async fn stream(ledger: &Ledger, stage: &Stage<'_>) -> CtlResult {
    let (total, mut flows) = (ledger.entries.len(), &ledger.flows[..]);
    let feed = Feed::new(stage, total);
    for (batch, has_watermark) in feed.batches(0..total) {
        if batch.contains(&(total / 2)) {
            feed.half_way().await;
        }
        let lines = batch.clone().flat_map(|at| ledger.entries[at].lines().map(move |line| (at as u64, line)));
        // An entry may have more lines than the session's window has room for.
        for lines in Vec::from_iter(lines).chunks(BATCH) {
            feed.tell::<Entry, _>(lines).await?;
        }
        let own;
        (own, flows) = flows.split_at(flows.partition_point(|(_, flow)| (flow.entry as usize) < batch.end));
        for flows in own.chunks(BATCH) {
            feed.tell::<Trail, _>(flows).await?;
        }
        if has_watermark {
            feed.broadcast::<Trail, _>(&DayPassed { day: ledger.entries[batch.end - 1].day }).await?;
        }
        feed.told(&batch).await;
    }
    flush(stage.env, stage.session, "telling the entries").await
}

pub(super) async fn results(ledger: &Ledger, stage: &Stage<'_>) -> CtlResult<Results> {
    let keys = (0..ledger.accounts.len() as u64).collect();
    let accounts = ask_all::<Account, _, _>(stage.env, stage.session, keys, || StatementAsked {}).await?;
    let evidence = Vec::from_iter(states::<Finding>(stage).await?.iter().map(|(_, finding)| finding.evidence));
    Ok(Results::new(ledger, accounts, &states(stage).await?, &evidence))
}
