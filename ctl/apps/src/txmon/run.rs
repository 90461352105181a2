//! Carries the plan out on a cluster.

use std::time::Duration;

use ringfleet_actor::{Accepts, Message};
use ringfleet_actors::txmon::v2::account::Account;
use ringfleet_actors::txmon::v2::rules::{MODEL, RULES};
use ringfleet_client::ReplyRef;
use ringfleet_client::tables::NewTable;
use ringfleet_commands::out::thousands;
use ringfleet_config::error::{CtlError, CtlResult, chain};

use super::ledger::{Policy, Scenario};
use super::plan::{Close, Step, steps};
use crate::driver::Stage;
use crate::driver::stream::{BATCH, STALL_PATIENCE, flush, tell_batch};

const ACCOUNTS: &str = "txmon.v2.account";
const ATTEMPT: &str = "posting the transactions";
/// Between two asks for receipts that are still under way.
const POLL: Duration = Duration::from_millis(2);
/// The share of the ledger, in per cent, after which the demo kills the leader. The switch waits until that is over.
const FAILOVER_PERCENT: usize = 40;

fn failed(error: impl std::error::Error) -> CtlError {
    CtlError::failed(ATTEMPT, chain(&error))
}

/// Streams the ledger, and notes in the policies which versions they became. Returns the number of closed days.
pub(super) async fn stream(scenario: &mut Scenario, stage: &Stage<'_>) -> CtlResult<u64> {
    install(&mut scenario.policies[0], 0, stage).await?;
    post(scenario, stage, true).await
}

/// Streams the ledger under the rules in force, which it replaces half-way if it `switches`.
pub(super) async fn post(scenario: &mut Scenario, stage: &Stage<'_>, switches: bool) -> CtlResult<u64> {
    let Stage { env, session, progress, half_way, span_min, .. } = *stage;
    let set = session.set(ACCOUNTS).await.map_err(failed)?;
    let (started, total, mut days) = (env.now(), scenario.ledger.len(), 0);
    for step in steps(scenario) {
        match step {
            Step::Post(range) => {
                for first in range.clone().step_by(BATCH) {
                    let end = range.end.min(first + BATCH);
                    let entries = scenario.ledger[first..end].iter().zip(first as u32 + 1..);
                    let batch =
                        Vec::from_iter(entries.map(|(it, seq)| (it.transaction.account().into(), it.posting(seq))));
                    tell_batch(env, session, ATTEMPT, set, &batch).await?;
                    progress.told(end as u64);
                    if end * 100 >= total * FAILOVER_PERCENT {
                        half_way.reach();
                    }
                    if let Some(span) = span_min {
                        env.sleep_until(started + span.mul_f64(end as f64 / total as f64)).await;
                    }
                }
            }
            Step::Switch if !switches => {}
            Step::Switch => {
                half_way.reach();
                half_way.wait_done().await;
                flush(env, session, ATTEMPT).await?;
                let posted = scenario.switch_at();
                install(&mut scenario.policies[1], posted, stage).await?;
            }
            Step::Close(mut close) => {
                finish(&mut close, stage).await?;
                tell_batch(env, session, ATTEMPT, set, &close.found).await?;
                days += 1;
            }
        }
    }
    flush(env, session, ATTEMPT).await?;
    Ok(days)
}

pub(super) async fn install(policy: &mut Policy, posted: usize, stage: &Stage<'_>) -> CtlResult {
    let began = stage.env.now();
    let put = async |table: NewTable<'_>| {
        let put = stage.operator.put_table(table.note("ringfleet demo"), STALL_PATIENCE).await;
        put.map(|it| it.version).map_err(|error| CtlError::failed("putting the rules and the model", chain(&error)))
    };
    let rules = put(NewTable::rows(RULES, &[policy.rules])).await?;
    let model = put(NewTable::model(MODEL, &policy.model)).await?;
    policy.versions = (rules, model);
    let (posted, seconds) = (thousands(posted as u64), (stage.env.now() - began).as_secs_f64());
    stage.progress.say(&format!("put rules {rules} and model {model} after {posted} transactions, in {seconds:.2} s"));
    Ok(())
}

/// Asks until a close has nothing left to ask.
async fn finish(close: &mut Close, stage: &Stage<'_>) -> CtlResult {
    while !close.chains.is_empty() {
        ask(std::mem::take(&mut close.chains), stage, |asked, reply| close.chain_answered(asked, reply)).await?;
    }
    // Counted in rounds, so that the time of a recovery does not count.
    for _ in 0..STALL_PATIENCE.as_millis() / POLL.as_millis() {
        ask(std::mem::take(&mut close.inflows), stage, |asked, reply| close.inflow_answered(asked, reply)).await?;
        if close.inflows.is_empty() {
            return Ok(());
        }
        stage.env.sleep(POLL).await;
    }
    Err(CtlError::failed(ATTEMPT, format!("account {} never got all its receipts", close.inflows[0].0)))
}

async fn ask<M: Message>(
    asks: Vec<(u64, M)>,
    stage: &Stage<'_>,
    mut answered: impl FnMut((u64, M), ReplyRef<'_>) -> Option<()>,
) -> CtlResult
where
    Account: Accepts<M>,
{
    let (keys, messages): (Vec<u64>, Vec<M>) = asks.iter().copied().unzip();
    let replies = stage.session.ask_columns::<Account, M>(ACCOUNTS, &keys, &messages, STALL_PATIENCE).await;
    for (asked, reply) in asks.into_iter().zip(replies.map_err(failed)?.iter()) {
        let unexpected = || CtlError::failed(ATTEMPT, format!("account {} sent an unexpected reply", asked.0));
        answered(asked, reply.map_err(failed)?).ok_or_else(unexpected)?;
    }
    Ok(())
}
