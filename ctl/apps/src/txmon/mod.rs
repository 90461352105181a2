//! The `txmon` application: transactions are told to their accounts, and at the close of a day accounts are swept for round trips.

mod read;
mod run;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use ringfleet_actors::txmon::account::{Account, AccountAsked, AccountReport};
use ringfleet_actors::txmon::case::{ALERTS, Alert, AlertAsked, Case, places};
use ringfleet_actors::txmon::model::Model;
use ringfleet_actors::txmon::tables::{AlertRow, Results};
use ringfleet_actors::txmon::{ledger, serial};
use ringfleet_commands::out;
use ringfleet_config::error::{CtlError, CtlResult};

use crate::driver::ask::{ask_all, ask_each};
use crate::driver::checks::Checks;
use crate::driver::subscriber::Subscriber;
use crate::driver::{Application, Stage};

/// The application with its ledger.
pub(crate) struct Txmon {
    ledger: ledger::Ledger,
}

impl Txmon {
    /// Reads a ledger, or generates the one that is built in.
    ///
    /// # Errors
    /// What is wrong with the file, and in which line.
    pub(crate) fn open(path: Option<&Path>) -> CtlResult<Self> {
        let Some(path) = path else { return Ok(Self { ledger: Model::BUILT_IN.ledger() }) };
        Ok(Self { ledger: read::ledger(path)? })
    }
}

impl Application for Txmon {
    type Told = (run::Watched, Subscriber<BTreeSet<AlertRow>>);

    const SETS: (&'static str, &'static str) = ("txmon.yaml", ringfleet_actors::txmon::SETS_YAML);
    const UNIT: &'static str = "transactions";

    fn units(&self) -> u64 {
        self.ledger.transactions.len() as u64
    }

    async fn run(self, stage: &Stage<'_>) -> CtlResult<Self::Told> {
        let mut published = Subscriber::<BTreeSet<AlertRow>>::new();
        // The publisher is the first page of the case, whose key is the account.
        published
            .follow(stage.env, stage.session, ALERTS, |rows, alert| {
                rows.extend(AlertRow::of(alert.key as u32, &alert.message))
            })
            .await?;
        Ok((run::watch(self.ledger, stage).await?, published))
    }

    fn summary((told, _): &Self::Told, took: Duration) -> String {
        let transactions = out::thousands(told.ledger.transactions.len() as u64);
        let (sweeps, ends) = (out::thousands(told.sweeps), out::thousands(told.ends));
        format!(
            "{transactions} transactions, {sweeps} sweeps with {ends} completed traces, in {:.1} s",
            took.as_secs_f64()
        )
    }

    async fn judge((told, published): Self::Told, stage: &Stage<'_>, checks: &mut Checks) -> CtlResult {
        let what = "every trace completed without message loss";
        checks.check(what, told.stalled.is_none(), || told.stalled.clone().unwrap_or_default());
        if told.stalled.is_some() {
            return Ok(());
        }
        let results = ask(&told.ledger, stage).await?;
        out::write_text(&out::terminal::fit_lines(results.tables(&told.ledger).to_string(), 4))?;
        let difference = results.difference(&serial::results(&told.ledger));
        let same = difference.is_none();
        let what = "alerts and accounts match a serial computation";
        checks.check(what, same, || difference.unwrap_or_default());

        let filed: BTreeSet<AlertRow> = results.alerts.into_iter().collect();
        let differs = |rows: &BTreeSet<AlertRow>| {
            rows.symmetric_difference(&filed).next().map(|row| format!("only one side has {row:?}"))
        };
        let (rows, difference) = published.settle(stage.env, differs).await;
        let what = format!("the {} alerts that were published are those on file", rows.len());
        checks.check(&what, difference.is_none(), || difference.clone().unwrap_or_default());
        Ok(())
    }
}

/// Asks every account, and its case for each alert.
async fn ask(ledger: &ledger::Ledger, stage: &Stage<'_>) -> CtlResult<Results> {
    let Stage { env, session, .. } = *stage;
    let accounts = ledger.accounts();
    let keys = accounts.iter().map(|account| u64::from(*account)).collect();
    let reports = ask_all::<Account, _, AccountReport>(env, session, keys, || AccountAsked {}).await?;
    let of = |(account, report): (&u32, &AccountReport)| {
        let account = *account;
        places(account, report.alerts).map(move |place| (account, place)).collect::<Vec<_>>()
    };
    let alerts: Vec<(u32, (u64, u32))> = accounts.iter().zip(&reports).flat_map(of).collect();
    let questions = alerts.iter().map(|(_, (page, at))| (*page, AlertAsked { at: *at })).collect();
    let answers = ask_each::<Case, _, Alert>(env, session, questions).await?;
    let rows = alerts.iter().zip(&answers).map(|((account, _), alert)| AlertRow::of(*account, alert));
    let rows: Option<Vec<AlertRow>> = rows.collect();
    let mut alerts = rows.ok_or_else(|| CtlError::failed("asking for the alerts", "an alert names an unknown rule"))?;
    alerts.sort_unstable();
    Ok(Results { alerts, accounts: accounts.into_iter().zip(reports).collect() })
}
