//! Scoring inside a device: events go from account to account until a deadline, and no client takes part.

use std::time::Duration;

use ringfleet_actor::Accepts;
use ringfleet_config::error::CtlResult;

use super::accounts::{Accounts, check_scores, event, total};
use super::actors::{Lap, Spending};
use super::failed;
use super::report::Measured;
use crate::cluster::check;

/// Events whose scores are checked first. Those of the laps depend on the order of arrival.
const CHECKED: u32 = 256;
/// Laps in flight by default. A GPU's workers take 250,000 messages in one round.
const IN_FLIGHT_GPU: u32 = 1 << 19;
const IN_FLIGHT_CPU: u32 = 1 << 12;
/// How long the laps get to end before they are counted.
const GRACE: Duration = Duration::from_millis(50);

/// `score` is what the accounts should compute.
pub(super) async fn inside<A>(accounts: &Accounts<'_>, score: impl Fn(&[f32]) -> f32) -> CtlResult<Measured>
where
    A: Accepts<Spending> + Accepts<Lap>,
{
    let (Accounts { args, session, name, .. }, env) = (accounts, &accounts.bed.cluster.env);
    let all = 0..u64::from(args.accounts);
    let events: Vec<_> = (0..CHECKED).map(|id| event(&all, id)).collect();
    let (keys, spendings): (Vec<_>, Vec<_>) = events.iter().copied().unzip();
    session.tell_columns::<A, _>(name, &keys, &spendings).await.map_err(failed)?;
    check_scores(&accounts.take().await?, &events, score)?;

    let in_flight = args.in_flight.unwrap_or(if accounts.is_on_gpu { IN_FLIGHT_GPU } else { IN_FLIGHT_CPU });
    let keys: Vec<_> = (0..in_flight).map(|seed| event(&all, seed).0).collect();
    // The node is on this machine, so its clock is the cluster's.
    let (until_ms, end) = (env.wall_ms() + args.duration.as_millis() as u64, env.now() + args.duration);
    let laps: Vec<_> = (0..in_flight).map(|seed| Lap { until_ms, seed, hops: 0, accounts: args.accounts }).collect();
    let told = env.timeout_at(end + args.timeout, session.tell_columns::<A, _>(name, &keys, &laps)).await;
    told.map_err(failed)?.map_err(failed)?;
    env.sleep_until(end + GRACE).await;
    let (mut events, mut ended, mut hops) = (0, 0, 0);
    // Reading the accounts is no snapshot, so the counts agree only after one more pass.
    while (ended < in_flight.into() || events != hops) && env.now() < end + args.timeout {
        let tallies = accounts.take().await?;
        events += total(&tallies, |tally| tally.events);
        ended += total(&tallies, |tally| tally.marks);
        hops += total(&tallies, |tally| tally.hops);
    }
    check("laps ended", ended, in_flight.into())?;
    check("events scored", events, hops)?;
    Ok(Measured::new(events, args.duration))
}
