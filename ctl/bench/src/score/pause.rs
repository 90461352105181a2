//! What a new version of a large table does to a stream of asks, each of which reads a row of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ringfleet_abi::hash::mix64;
use ringfleet_actor::ActorRef;
use ringfleet_client::tables::NewTable;
use ringfleet_commands::app::Cluster;
use ringfleet_commands::cmd::tell::open_session;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::Instant;
use ringfleet_link::Role;
use tokio::sync::oneshot;

use super::accounts::Accounts;
use super::actors::{Account, REFERENCE, ReferenceAsked, ReferenceRow};
use super::report::Measured;
use super::{ATTEMPT, failed};
use crate::latency::Latencies;
use crate::threads::on_own_runtime;

/// Asks before the measured ones.
const WARM_UP: u64 = 100;
/// The switch reaches this far before the first reply of the new version, and after the last of the old.
const MARGIN: Duration = Duration::from_millis(10);

fn value(version: u32, row: u64) -> u64 {
    (u64::from(version) << 40) | row
}

/// When a reply came, and its version.
type Reply = (Instant, u32);

/// The gaps between replies: without a put, during all of one, and around the moment that it switches.
pub(super) async fn measure(accounts: &Accounts<'_>) -> CtlResult<[Measured; 3]> {
    let (args, env) = (accounts.args, &accounts.bed.cluster.env);
    let rows = (u64::from(args.table_mb) * 1_000_000 / 8).max(1);
    let table = |version| Vec::from_iter((0..rows).map(|row| value(version, row)));
    // Version 1 is the placeholder that every set of accounts gets.
    let old = accounts.put(NewTable::rows(REFERENCE, &table(2))).await?;
    let new_rows = table(old + 1);
    let new_table = NewTable::rows(REFERENCE, &new_rows);

    let (is_over, (warm, is_warm)) = (Arc::new(AtomicBool::new(false)), oneshot::channel());
    let (context, stop, keys, timeout) =
        (accounts.bed.local.context(Role::Client), is_over.clone(), u64::from(args.accounts), args.timeout);
    let asking = on_own_runtime(env, 1, async move |env| {
        let cluster = Cluster::of(&env, &context, timeout)?;
        let (session, mut warm, mut replies) = (open_session(&cluster).await?, Some(warm), Vec::<Reply>::new());
        loop {
            // Relaxed: it orders nothing. The last ask begins after the put has returned.
            let (is_last, number) = (stop.load(Ordering::Relaxed), replies.len() as u64);
            let (account, row) = (ActorRef::<Account>::at(mix64(number) % keys), mix64(!number) % rows);
            let found: ReferenceRow =
                session.ask_of(account, &ReferenceAsked { row }, timeout).await.map_err(failed)?;
            if found.value != value(found.version, row) {
                return Err(CtlError::failed(ATTEMPT, format!("row {row} is not that of version {}", found.version)));
            }
            replies.push((env.now(), found.version));
            if let Some(warm) = warm.take_if(|_| number == WARM_UP) {
                _ = warm.send(());
            }
            if is_last {
                return Ok(replies);
            }
        }
    });
    let putting = async {
        // If the asks have failed, their error is the one reported.
        _ = is_warm.await;
        let quiet = env.now();
        env.sleep(args.duration).await;
        let began = env.now();
        let put = accounts.put(new_table).await;
        let ended = env.now();
        env.sleep(MARGIN).await;
        is_over.store(true, Ordering::Relaxed);
        put.map(|_| (quiet, began, ended))
    };
    let (replies, (quiet, began, ended)) = tokio::try_join!(asking, putting)?;

    let first_new = replies.iter().find(|(_, version)| *version != old);
    let last_old = replies.windows(2).rfind(|pair| pair[0].1 == old);
    match (first_new, last_old) {
        // The last ask of the old version began after the reply before it, and so may have ended after the put.
        (Some(&(from, _)), Some(&[(last, _), (to, _)])) if from >= began && is_in_time(&replies, last, ended) => {
            let switch = gaps(&replies, began + (from - began).saturating_sub(MARGIN), to + MARGIN);
            Ok([gaps(&replies, quiet, began), gaps(&replies, began, ended), switch])
        }
        _ => Err(CtlError::failed("checking the versions", "they did not change over during the put")),
    }
}

/// Whether the ask that was answered at `answered` began before `deadline`.
fn is_in_time(replies: &[Reply], answered: Instant, deadline: Instant) -> bool {
    replies.iter().rfind(|(at, _)| *at < answered).is_none_or(|(at, _)| *at <= deadline)
}

/// All gaps that overlap this time.
fn gaps(replies: &[Reply], from: Instant, to: Instant) -> Measured {
    let mut latencies = Latencies::new();
    let overlapping = replies.windows(2).filter(|pair| pair[1].0 >= from && pair[0].0 <= to);
    overlapping.for_each(|pair| latencies.record(pair[1].0 - pair[0].0));
    Measured::new(latencies.count(), to - from).timed(&latencies)
}
