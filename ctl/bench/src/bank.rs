//! `ringfleet bench bank`: a checked load on the cluster of the current context.

use std::time::Duration;

use clap::Args;
use ringfleet_actor::prelude::*;
use ringfleet_actors::bank::{Account, Audit, OPENING_BALANCE, Open, Start, Totals, TotalsAsked};
use ringfleet_client::{AskError, RefusedReason, Session};
use ringfleet_commands::app::{App, Cluster};
use ringfleet_commands::args::duration;
use ringfleet_commands::cmd::{apply, tell};
use ringfleet_commands::out::{self, Table, thousands};
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_env::{Env, Instant};
use ringfleet_proto::control::{ActorSet, Keys};
use serde::Serialize;

const ATTEMPT: &str = "running the bank";
/// The name of the set and of its actor type.
const SET: &str = "bank";
const ACCOUNTS_DEFAULT: u32 = 100_000;
/// Between two polls of an audit.
const POLL: Duration = Duration::from_millis(20);
/// An ask whose reply is lost with a connection is repeated after this long.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Arguments of `bench bank`.
#[derive(Debug, Args)]
#[non_exhaustive]
pub struct BankArgs {
    /// Number of accounts [default: the keys of the set `bank`, or 100000 if it has to be created].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1 << 26))]
    pub accounts: Option<u32>,
    /// Transfers in flight. A list makes one run for each.
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "1024", value_parser = clap::value_parser!(u32).range(1..))]
    pub in_flight: Vec<u32>,
    /// How long each run starts new transfers.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "5s")]
    pub duration: Duration,
    /// Choose accounts by a Zipf distribution (exponent 1.1) instead of uniformly.
    #[arg(long)]
    pub zipf: bool,
    /// How long to wait for the last transfers and for an audit before they count as lost.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "60s")]
    pub drain_timeout: Duration,
}

/// One run.
#[derive(Debug, Serialize)]
struct Run {
    accounts: u32,
    keys: &'static str,
    in_flight: u32,
    transfers: u64,
    seconds: f64,
    messages_per_second: f64,
    total: i64,
    /// `ok`, or what is wrong.
    check: String,
}

/// Runs the loads, up to the first whose audit fails.
pub async fn run(app: &App, args: &BankArgs) -> CtlResult {
    let cluster = app.cluster()?;
    let accounts = prepare(&cluster, args.accounts).await?;
    let session = tell::open_session(&cluster).await?;
    let bank = Bank::new(&app.env, session, accounts, args.drain_timeout);
    let mut runs = Vec::new();
    let mut ended = Ok(());
    for &in_flight in &args.in_flight {
        ended = measure(&bank, args, in_flight, &mut runs).await;
        if ended.is_err() {
            break;
        }
    }
    if !runs.is_empty() {
        out::print(app.global.output, &runs, |runs| table(runs))?;
    }
    ended
}

/// Creates the set unless it exists, and returns the number of accounts.
async fn prepare(cluster: &Cluster, wanted: Option<u32>) -> CtlResult<u32> {
    let Some(info) = cluster.set(ATTEMPT, SET).await? else {
        let accounts = wanted.unwrap_or(ACCOUNTS_DEFAULT);
        let mut set = ActorSet::new(SET, SET);
        set.spec.keys = Keys::Dense { count: accounts.into() };
        set.spec.shards = (accounts / 4096).clamp(24, 256).min(accounts) as u16;
        apply::apply(cluster, set, "bench bank", true).await?;
        return Ok(accounts);
    };
    let spec = info.document.spec;
    if spec.actor_type != SET {
        return Err(CtlError::refused(ATTEMPT, format!("the set `bank` has the actor type `{}`", spec.actor_type)));
    }
    apply::wait_in_effect(cluster, SET).await?;
    let Keys::Dense { count } = spec.keys else { return Ok(wanted.unwrap_or(ACCOUNTS_DEFAULT)) };
    match wanted {
        Some(accounts) if u64::from(accounts) > count => Err(CtlError::refused(
            ATTEMPT,
            format!("the set `bank` has only {count} keys; delete it or lower --accounts"),
        )),
        _ => Ok(wanted.unwrap_or(count.min(1 << 26) as u32)),
    }
}

async fn measure(bank: &Bank, args: &BankArgs, in_flight: u32, runs: &mut Vec<Run>) -> CtlResult {
    let started_ms = bank.start(in_flight, args.zipf, args.duration).await?;
    out::say(format_args!("started: {} transfers in flight", thousands(in_flight.into())));
    bank.env.sleep(args.duration).await;
    let totals = bank.finish(in_flight).await?;
    let checked = bank.check(in_flight, &totals);
    let seconds = totals.last_ms.saturating_sub(started_ms).max(1) as f64 / 1e3;
    runs.push(Run {
        accounts: bank.accounts,
        keys: if args.zipf { "zipf" } else { "uniform" },
        in_flight,
        transfers: totals.transfers,
        seconds,
        messages_per_second: 3.0 * totals.transfers as f64 / seconds,
        total: totals.balance,
        check: checked.clone().err().unwrap_or_else(|| "ok".to_owned()),
    });
    checked.map_err(|cause| CtlError::failed(ATTEMPT, cause))
}

/// Drives the set `bank`.
#[doc(hidden)]
#[derive(Debug)]
pub struct Bank {
    env: Env,
    session: Session,
    set: &'static str,
    accounts: u32,
    timeout: Duration,
}

impl Bank {
    /// `timeout` bounds each wait.
    pub fn new(env: &Env, session: Session, accounts: u32, timeout: Duration) -> Self {
        Self { env: env.clone(), session, set: SET, accounts, timeout }
    }

    /// Drives another set, whose actors handle the bank's messages for opening and auditing.
    pub(crate) fn on_set(self, set: &'static str) -> Self {
        Self { set, ..self }
    }

    /// Resets the accounts, and returns the time by the cluster's clock.
    pub(crate) async fn open(&self) -> CtlResult<u64> {
        self.tell(&Open { accounts: self.accounts.into() }).await?;
        self.audit(self.accounts).await?;
        // Opening the root alone reads the clock.
        self.tell(&Open { accounts: 1 }).await?;
        Ok(self.audit(1).await?.last_ms)
    }

    /// Resets the accounts and starts the load. Returns the start time by the cluster's clock, which the local one need not match.
    pub async fn start(&self, in_flight: u32, zipf: bool, duration: Duration) -> CtlResult<u64> {
        let now_ms = self.open().await?;
        let mut start = Start::new(self.accounts, in_flight, u32::MAX, zipf);
        start.chain.until_ms = now_ms.saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX));
        self.tell(&start).await?;
        Ok(now_ms)
    }

    /// Waits until every chain has ended, state was lost or the timeout has passed, and returns the final audit.
    pub async fn finish(&self, in_flight: u32) -> CtlResult<Totals> {
        let deadline = self.env.now() + self.timeout;
        loop {
            // Lets the last transfers end undisturbed.
            self.env.sleep(10 * POLL).await;
            let totals = self.audit(self.accounts).await?;
            if totals.finished >= in_flight || totals.accounts != self.accounts || self.env.now() >= deadline {
                return self.audit(self.accounts).await;
            }
        }
    }

    /// Says what is wrong with a final audit.
    pub fn check(&self, in_flight: u32, totals: &Totals) -> Result<(), String> {
        let expected = i64::from(self.accounts) * OPENING_BALANCE;
        if totals.accounts != self.accounts {
            Err(format!("{} of {} accounts kept their state", totals.accounts, self.accounts))
        } else if totals.finished != in_flight {
            Err(format!("{} of {in_flight} transfers in flight completed", totals.finished))
        } else if totals.balance != expected {
            Err(format!("the total is {}, expected {expected}", totals.balance))
        } else {
            Ok(())
        }
    }

    /// Tells the root, and waits until it has handled the message.
    pub(crate) async fn tell<M: Message>(&self, message: &M) -> CtlResult {
        let failed = |error| CtlError::failed(ATTEMPT, error);
        let (set, payload) = (self.session.set(self.set).await.map_err(failed)?, message.to_payload());
        self.session.tell(set, 0, M::KIND, &payload[..size_of::<M>()]).await.map_err(failed)?;
        match self.env.timeout(self.timeout, self.session.flush()).await {
            Ok(flushed) => flushed.map_err(|error| CtlError::failed(ATTEMPT, error)),
            Err(_) => Err(CtlError::unreachable(ATTEMPT, format!("account 0 took no message for {:?}", self.timeout))),
        }
    }

    async fn audit(&self, accounts: u32) -> CtlResult<Totals> {
        self.tell(&Audit { accounts: accounts.into() }).await?;
        let deadline: Instant = self.env.now() + self.timeout;
        while self.env.now() < deadline {
            match self.session.ask_of::<_, _, Totals>(Account::in_set(self.set, 0), &TotalsAsked {}, ASK_TIMEOUT).await
            {
                Ok(totals) if totals != Totals::default() => return Ok(totals),
                Ok(_) | Err(AskError::Unknown(_) | AskError::Refused(RefusedReason::Deadline)) => {}
                Err(error) => return Err(CtlError::failed(ATTEMPT, chain(&error))),
            }
            self.env.sleep(POLL).await;
        }
        Err(CtlError::failed(ATTEMPT, format!("an audit did not complete within {:?}", self.timeout)))
    }
}

fn table(runs: &[Run]) -> String {
    let mut table = Table::new(&["ACCOUNTS", "KEYS", "IN FLIGHT", "TRANSFERS", "SECONDS", "MSG/S", "TOTAL", "CHECK"]);
    for run in runs {
        table.row([
            thousands(run.accounts.into()),
            run.keys.to_owned(),
            thousands(run.in_flight.into()),
            thousands(run.transfers),
            format!("{:.2}", run.seconds),
            format!("{:.2} M", run.messages_per_second / 1e6),
            run.total.to_string(),
            run.check.clone(),
        ]);
    }
    table.render()
}
