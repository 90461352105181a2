//! Loads between actors: a fixed number of chains of messages runs until a deadline, and the actors' state must add up afterwards.

use std::time::Duration;

use ringfleet_actor::AnyMessage;
use ringfleet_actors::bank::Totals;
use ringfleet_actors::courier::{Deliveries, DeliveriesAsked, Letter, Parcel, Route, SET_A, SET_B};
use ringfleet_actors::sums::StartSums;
use ringfleet_client::Session;
use ringfleet_config::error::{CtlError, CtlResult};

use super::report::Measured;
use super::run::{Run, random_key};
use super::usage::Usage;
use super::{ATTEMPT, check};
use crate::bank::Bank;

const POLL: Duration = Duration::from_millis(20);

/// Creates a set that is driven like the bank, and returns its driver.
async fn create_bank(run: &Run<'_>, name: &'static str) -> CtlResult<Bank> {
    run.create(name, name, "n1").await?;
    let bank = Bank::new(run.env, run.bed.session().await?, run.args.actors, run.args.timeout).on_set(name);
    bank.open().await?;
    run.bed.wait_for_final_code().await?;
    Ok(bank)
}

fn between(started_ms: u64, ended_ms: u64) -> Duration {
    Duration::from_millis(ended_ms.saturating_sub(started_ms).max(1))
}

/// Counts messages, three to a transfer.
pub(super) async fn bank(run: &Run<'_>, zipf: bool) -> CtlResult<Measured> {
    let (bank, chains) = (create_bank(run, "bank").await?, run.args.in_flight);
    let before = Usage::now(run.bed).await;
    let started_ms = bank.start(chains, zipf, run.args.duration).await?;
    run.env.sleep(run.args.duration).await;
    let used = before.elapsed(run.bed).await;
    let totals = bank.finish(chains).await?;
    bank.check(chains, &totals).map_err(|cause| CtlError::failed(ATTEMPT, cause))?;
    Ok(Measured::new(3 * totals.transfers, between(started_ms, totals.last_ms)).costing(used))
}

/// Counts additions, merged ones included.
pub(super) async fn sums(run: &Run<'_>, zipf: bool, combine: bool) -> CtlResult<Measured> {
    let (sums, chains) = (create_bank(run, "sums").await?, run.args.in_flight);
    let started_ms = sums.open().await?;
    let mut start = StartSums::new(run.args.actors, chains, u32::MAX, zipf, combine);
    start.chain.until_ms = started_ms + run.args.duration.as_millis() as u64;
    let before = Usage::now(run.bed).await;
    sums.tell(&start).await?;
    run.env.sleep(run.args.duration).await;
    let used = before.elapsed(run.bed).await;
    // Additions may be in flight after their chains have ended.
    let (deadline, mut last) = (run.env.now() + run.args.timeout, Totals::default());
    loop {
        let totals = sums.finish(chains).await?;
        match sums.check(chains, &totals) {
            Ok(()) if totals == last => {
                return Ok(Measured::new(totals.transfers, between(started_ms, totals.last_ms)).costing(used));
            }
            Err(cause) if run.env.now() >= deadline => return Err(CtlError::failed(ATTEMPT, cause)),
            _ => last = totals,
        }
    }
}

pub(super) async fn short(run: &Run<'_>) -> CtlResult<Measured> {
    Ok(couriers(run, "n1", Letter::new).await?.1.of_bytes(size_of::<Letter>()))
}

pub(super) async fn long(run: &Run<'_>) -> CtlResult<Measured> {
    Ok(couriers(run, "n1", Parcel::new).await?.1.of_bytes(size_of::<Parcel>()))
}

/// Every hop crosses between two nodes, whose counters must agree.
pub(super) async fn link(run: &Run<'_>) -> CtlResult<Measured> {
    let (hops, measured) = couriers(run, "n2", Letter::new).await?;
    let deadline = run.env.now() + run.args.timeout;
    loop {
        // Acknowledgements, and the metrics after them, lag behind the actors.
        let crossed = run.bed.metric("ringfleet_agent_node_out_total").await? as u64;
        if crossed >= hops || run.env.now() >= deadline {
            check("messages acknowledged between the nodes", crossed, hops)?;
            return Ok(measured);
        }
        run.env.sleep(POLL).await;
    }
}

/// Passes messages between a set on `n1` and one on `other_node`. Returns the hops and their figures.
async fn couriers<M: AnyMessage>(
    run: &Run<'_>,
    other_node: &str,
    message: fn(Route) -> M,
) -> CtlResult<(u64, Measured)> {
    let (actors, chains) = (run.args.actors, run.args.in_flight);
    run.create(SET_A, "courier", "n1").await?;
    run.create(SET_B, "courier", other_node).await?;
    let session = run.bed.session().await?;
    deliveries(run, &session).await?;
    run.bed.wait_for_final_code().await?;

    let before = Usage::now(run.bed).await;
    // The nodes are on this machine, so its clock is the cluster's.
    let (started_ms, end) = (run.env.wall_ms(), run.env.now() + run.args.duration);
    let until_ms = started_ms + run.args.duration.as_millis() as u64;
    let first = |seed: u32| (random_key(seed.into(), actors), message(Route { until_ms, hops: 0, seed, actors }));
    run.tell_all(&session, SET_A, (0..chains).map(first)).await?;
    run.env.sleep_until(end + POLL).await;
    let used = before.elapsed(run.bed).await;
    while deliveries(run, &session).await?.finished < chains && run.env.now() < end + run.args.timeout {
        run.env.sleep(POLL).await;
    }
    // Once more, because reading the actors is not a snapshot.
    let total = deliveries(run, &session).await?;
    check("chains finished", total.finished.into(), chains.into())?;
    check("messages handled", total.handled, total.hops + u64::from(chains))?;
    check("corrupt words", total.corrupt.into(), 0)?;
    Ok((total.hops, Measured::new(total.hops, between(started_ms, total.last_ms)).costing(used)))
}

/// The sum over both sets.
async fn deliveries(run: &Run<'_>, session: &Session) -> CtlResult<Deliveries> {
    let mut total = Deliveries::default();
    for set in [SET_A, SET_B] {
        for seen in run.read::<Deliveries>(session, set, &DeliveriesAsked {}).await? {
            total.handled += seen.handled;
            total.hops += seen.hops;
            total.last_ms = total.last_ms.max(seen.last_ms);
            total.finished += seen.finished;
            total.corrupt += seen.corrupt;
        }
    }
    Ok(total)
}
