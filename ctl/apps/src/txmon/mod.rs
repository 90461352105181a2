//! The `txmon` application: transactions are told to their accounts, whose rules and model are replaced half-way.

mod features;
mod generate;
mod ledger;
mod page;
mod plan;
mod read;
mod report;
mod results;
mod run;
mod serial;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use ringfleet_actors::txmon::account::{AccountAsked, AccountReport};
use ringfleet_actors::txmon::case::{AlertAsked, places};
use ringfleet_actors::txmon::model::Model;
use ringfleet_actors::txmon::v2::account::Account;
use ringfleet_actors::txmon::v2::case::{ALERTS, Case, RuleAlert};
use ringfleet_commands::model_args::ModelArgs;
use ringfleet_commands::out;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_records::read::Options;

use self::ledger::{Accounts, Entry, Scenario};
use self::results::{AlertRow, Results};
use crate::driver::ask::{ask_all, ask_each};
use crate::driver::checks::Checks;
use crate::driver::dialect::Dialect;
use crate::driver::output::{Csv, Written};
use crate::driver::subscriber::Subscriber;
use crate::driver::{Application, Stage};

/// The flags of `demo --app txmon`.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct TxmonArgs {
    /// txmon: the thresholds to switch to half-way, as a file with one row [default: stricter ones, built in].
    #[arg(long, value_name = "FILE")]
    rules: Option<PathBuf>,
    /// txmon: the XGBoost, LightGBM, ONNX or safetensors model to switch to half-way [default: a larger one, built in].
    #[arg(long, value_name = "FILE")]
    model: Option<PathBuf>,
    /// txmon: take a field of the ledger from a column with another name.
    #[arg(long, value_name = "FIELD=COLUMN")]
    column: Vec<String>,
    /// txmon: the encoding of the ledger.
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    /// txmon: the seed of the built-in ledger [default: 2026].
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// txmon: only write each payment's features and label as CSV, to train a model.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["rules", "model"])]
    save_features: Option<PathBuf>,
    #[command(flatten)]
    import: ModelArgs,
}

/// The application with its input.
pub(crate) struct Txmon(Scenario);

/// A finished stream.
pub(crate) struct Streamed {
    scenario: Scenario,
    days: u64,
    published: Subscriber<BTreeSet<AlertRow>>,
}

impl Txmon {
    /// Reads the files, or takes what is built in. `None` if the features were saved instead.
    pub(crate) fn open(input: Option<&Path>, args: &TxmonArgs) -> CtlResult<Option<Self>> {
        let policies = read::policies(args.rules.as_deref(), args.model.as_deref(), &args.import.options())?;
        let options = Options { encoding: args.encoding.clone(), ..Options::default() };
        let dialect = Dialect { columns: args.column.clone(), time_format: None, options };
        let (ledger, accounts) = match (input, args.seed) {
            (Some(_), Some(_)) => return Err(CtlError::usage("reading the command line", "--input excludes --seed")),
            (Some(path), None) => read::ledger(path, &dialect)?,
            (None, seed) => {
                let model = Model { seed: seed.unwrap_or(Model::BUILT_IN.seed), ..Model::BUILT_IN };
                (generate::ledger(model), Accounts::default())
            }
        };
        let Some(path) = &args.save_features else { return Ok(Some(Self(Scenario { ledger, accounts, policies }))) };
        let written = File::create(path).and_then(|file| features::write(&ledger, &mut BufWriter::new(file)));
        written.map(|()| None).map_err(|error| CtlError::failed(format!("writing {}", path.display()), error))
    }
}

impl Application for Txmon {
    type Told = Streamed;

    const SETS: (&'static str, &'static str) = ("txmon-v2.yaml", ringfleet_actors::txmon::v2::SETS_YAML);
    const UNIT: &'static str = "transactions";

    fn units(&self) -> u64 {
        self.0.ledger.len() as u64
    }

    fn write_input(&mut self, csv: &mut Csv<'_>) -> Written {
        csv.header("time_ms kind payer payee cents label country")?;
        for Entry { transaction: it, label, country } in &self.0.ledger {
            let [payer, payee] = [it.payer, it.payee].map(|account| self.0.accounts.name(account));
            let (kind, label) = (format!("{:?}", it.kind).to_lowercase(), label.map_or("", ledger::name));
            let payer = if kind == "deposit" { "" } else { &payer };
            let country = if *country == 0 { String::new() } else { country.to_string() };
            csv.row(&[&it.time_ms, &kind, &payer, &payee, &it.cents, &label, &country])?;
        }
        Ok(())
    }

    async fn run(mut self, stage: &Stage<'_>) -> CtlResult<Streamed> {
        let mut published = Subscriber::<BTreeSet<AlertRow>>::new();
        published
            .follow(stage.env, stage.session, ALERTS, |rows, alert| {
                rows.insert(AlertRow::of(alert.key as u32, &alert.message));
            })
            .await?;
        let days = run::stream(&mut self.0, stage).await?;
        Ok(Streamed { scenario: self.0, days, published })
    }

    fn summary(told: &Streamed, took: Duration) -> String {
        let (transactions, days) = (out::thousands(told.scenario.ledger.len() as u64), out::thousands(told.days));
        format!("{transactions} transactions and {days} day closes in {:.1} s", took.as_secs_f64())
    }

    async fn judge(
        Streamed { scenario, published, .. }: Streamed,
        stage: &Stage<'_>,
        checks: &mut Checks,
    ) -> CtlResult {
        let results = ask(&scenario.ledger, stage).await?;
        out::write_text(&report::text(&results, &scenario))?;
        let difference = results.difference(&serial::results(&scenario));
        let what = "alerts, their versions and scores, and all accounts match a serial computation";
        checks.check(what, difference.is_none(), || difference.clone().unwrap_or_default());

        let what = format!("the {} alerts on file are those that were published", results.alerts.len());
        let filed = BTreeSet::from_iter(results.alerts);
        let differs = |rows: &BTreeSet<AlertRow>| {
            rows.symmetric_difference(&filed).next().map(|row| format!("only one side has {row:?}"))
        };
        let (_, difference) = published.settle(stage.env, differs).await;
        checks.check(&what, difference.is_none(), || difference.clone().unwrap_or_default());
        Ok(())
    }
}

/// Asks every account, and its case for each alert.
async fn ask(ledger: &[Entry], stage: &Stage<'_>) -> CtlResult<Results> {
    let Stage { env, session, .. } = *stage;
    let accounts = BTreeSet::from_iter(ledger.iter().flat_map(|it| [it.transaction.account(), it.transaction.payee]));
    let keys = accounts.iter().map(|account| u64::from(*account)).collect();
    let reports = ask_all::<Account, _, AccountReport>(env, session, keys, || AccountAsked {}).await?;
    let filed = accounts.iter().zip(&reports).flat_map(|(account, report)| places(*account, report.alerts));
    let questions: Vec<_> = filed.map(|(page, at)| (page, AlertAsked { at })).collect();
    let answers = ask_each::<Case, _, RuleAlert>(env, session, questions.clone()).await?;
    // The low half of a page's key is its account.
    let mut alerts =
        Vec::from_iter(questions.iter().zip(&answers).map(|((page, _), it)| AlertRow::of(*page as u32, it)));
    alerts.sort_unstable();
    Ok(Results { alerts, accounts: accounts.into_iter().zip(reports).collect() })
}
