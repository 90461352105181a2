//! From clients to alerts: columns of events at full speed, or at a fixed rate.
//!
//! Each client owns a range of the accounts, like the consumer of a partition, so every account's events have one order.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use ringfleet_client::{Event, Session, WhenSlow};
use ringfleet_commands::app::Cluster;
use ringfleet_commands::cmd::tell::open_session;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::{Env, Instant};
use ringfleet_link::Role;
use ringfleet_tables::ImportedModel;
use tokio::sync::{Barrier, mpsc};

use super::accounts::{Accounts, check_scores, event, total};
use super::actors::{ALERTS, Account, ReferenceAsked, Spending};
use super::report::Measured;
use super::{ATTEMPT, ScoreArgs, failed};
use crate::cluster::check;
use crate::latency::Latencies;
use crate::threads::{Work, on_own_runtime};

/// The scores of one account in so many are checked.
const CHECKED_ONE_IN: u64 = 4096;
/// The share of the offered rate that counts as reaching it.
const REACHED: f64 = 0.97;

/// Events per second if `rate` is given, and else as many as the node takes.
pub(super) async fn measure(accounts: &Accounts<'_>, model: &ImportedModel, rate: Option<u32>) -> CtlResult<Measured> {
    let (args, env) = (accounts.args, &accounts.bed.cluster.env);
    let subscribed = accounts.session.subscribe_to(ALERTS, WhenSlow::Backpressure, args.timeout).await;
    let (mut subscription, (arrived, mut arrivals)) = (subscribed.map_err(failed)?, mpsc::unbounded_channel());
    let clock = env.clone();
    // Bounded by the events of one row. It ends at a gap, which the count of alerts then shows.
    let collect = async move {
        while let Ok(Event::Message(alert)) = subscription.next().await {
            _ = arrived.send((alert.key, alert.message.id, clock.now()));
        }
    };
    let _collecting = env.spawn("alerts", collect).abort_on_drop();

    let (all, clients) = (u64::from(args.accounts), u64::from(args.clients()));
    let sender = |at: u64| Sender {
        accounts: all * at / clients..all * (at + 1) / clients,
        rate: rate.map(|rate| f64::from(rate) / clients as f64),
        set: accounts.name,
        args: args.clone(),
    };
    let (senders, connected) = (Vec::from_iter((0..clients).map(sender)), Arc::new(Barrier::new(clients as usize)));
    let sending = senders.iter().cloned().map(|sender| {
        let (context, connected) = (accounts.bed.local.context(Role::Client), connected.clone());
        on_own_runtime(env, 2, async move |env| {
            let opened = sender.connect(Cluster::of(&env, &context, sender.args.timeout)).await;
            connected.wait().await;
            let (_cluster, session) = opened?;
            let limit = sender.args.duration + sender.args.timeout;
            env.timeout(limit, sender.send(&env, &session)).await.map_err(failed)?
        })
    });
    let (mut works, checked): (Vec<Work>, Vec<_>) = try_join_all(sending).await?.into_iter().unzip();

    let tallies = accounts.take().await?;
    check("events scored", total(&tallies, |tally| tally.events), Work::total(&works).0)?;
    check_scores(&tallies, &checked.concat(), |features| model.score(features))?;
    let (raised, mut latencies) = (total(&tallies, |tally| tally.marks), Latencies::new());
    while latencies.count() < raised {
        let Ok(Some((key, id, at))) = env.timeout(args.timeout, arrivals.recv()).await else { break };
        let client = senders.partition_point(|sender| sender.accounts.end <= key);
        if event(&senders[client].accounts, id).0 != key {
            return Err(CtlError::failed(ATTEMPT, format!("account {key} raised an alert for another one's event")));
        }
        latencies.record(at - senders[client].due(works[client].started, id));
        works[client].ended = works[client].ended.max(at);
    }
    check("alerts received", latencies.count() + arrivals.len() as u64, raised)?;

    let (count, time) = Work::total(&works);
    let mut measured = Measured { alerts: Some(raised), ..Measured::new(count, time) };
    if let Some(rate) = rate {
        let is_rate_reached = measured.per_second.map(|reached| reached >= REACHED * f64::from(rate));
        measured = Measured { offered_per_second: Some(rate), is_rate_reached, ..measured.timed(&latencies) };
    }
    Ok(measured)
}

/// One client.
#[derive(Clone)]
struct Sender {
    accounts: Range<u64>,
    rate: Option<f64>,
    set: &'static str,
    args: ScoreArgs,
}

impl Sender {
    async fn connect(&self, cluster: CtlResult<Cluster>) -> CtlResult<(Cluster, Session)> {
        let cluster = cluster?;
        let session = open_session(&cluster).await?;
        // Asks that change nothing open the connections before the first event is due.
        let keys: Vec<_> = (0..self.args.batch).map(|id| event(&self.accounts, id).0).collect();
        let asks = vec![ReferenceAsked { row: 0 }; keys.len()];
        let replies = session.ask_columns::<Account, _>(self.set, &keys, &asks, self.args.timeout).await;
        replies.map_err(failed)?.iter().try_for_each(|reply| reply.map(drop).map_err(failed))?;
        Ok((cluster, session))
    }

    /// When an event happens, whether or not it can be sent then. Without a rate, all have happened at the start.
    fn due(&self, started: Instant, id: u32) -> Instant {
        started + self.rate.map_or(Duration::ZERO, |rate| Duration::from_secs_f64(f64::from(id) / rate))
    }

    /// Returns its work until the last acknowledgement, and the events of the accounts that are checked.
    async fn send(&self, env: &Env, session: &Session) -> CtlResult<(Work, Vec<(u64, Spending)>)> {
        let (mut keys, mut spendings, mut checked) = (Vec::new(), Vec::new(), Vec::new());
        let (started, mut sent) = (env.now(), 0_u32);
        let (end, mut next_call) = (started + self.args.duration, started);
        while sent == 0 || env.now() < end {
            let mut until = sent.saturating_add(self.args.batch);
            if let Some(rate) = self.rate {
                // The runtime's timers tick in milliseconds. This is not one of its worker threads.
                while let Some(left) = next_call.checked_since(env.now()).filter(|left| !left.is_zero()) {
                    std::thread::park_timeout(left);
                }
                let happened = (((env.now() - started).as_secs_f64() * rate) as u32).saturating_add(1);
                if happened <= until {
                    (until, next_call) = (happened, env.now() + Duration::from_micros(self.args.send_interval_us));
                }
            }
            keys.clear();
            spendings.clear();
            for (key, spending) in (sent..until).map(|id| event(&self.accounts, id)) {
                keys.push(key);
                spendings.push(spending);
                if (key - self.accounts.start).is_multiple_of(CHECKED_ONE_IN) {
                    checked.push((key, spending));
                }
            }
            session.tell_columns::<Account, _>(self.set, &keys, &spendings).await.map_err(failed)?;
            sent = until;
        }
        session.flush().await.map_err(failed)?;
        Ok((Work { count: sent.into(), started, ended: env.now() }, checked))
    }
}
