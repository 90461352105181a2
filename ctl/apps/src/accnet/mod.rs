//! The `accnet` application: the network of a ledger's accounts, and an auditor's tests on it.

mod amounts;
mod client;
mod files;
mod generate;
mod ledger;
mod page;
mod read;
mod report;
mod results;
mod serial;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use ringfleet_commands::out::{self, thousands};
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_records::read::Options;

use self::amounts::Negative;
use self::ledger::Ledger;
use crate::driver::checks::Checks;
use crate::driver::dialect::Dialect;
use crate::driver::feed::hashed_sets;
use crate::driver::input::decimal_mark;
use crate::driver::output::{Csv, Folder, Written};
use crate::driver::{Application, Stage};

/// The flags of `demo --app accnet`.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct AccnetArgs {
    /// accnet: Likewise `entry`, `date`, `account`, `amount`, `cents`, `debit`, `credit`, `side` or `currency`.
    #[arg(long, value_name = "FIELD=COLUMN")]
    column: Vec<String>,
    /// accnet: That of dates, such as `%d.%m.%Y`.
    #[arg(long, value_name = "FORMAT")]
    time_format: Option<String>,
    /// accnet: Encoding of the ledger.
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    /// accnet: Decimal mark of the amounts.
    #[arg(long, value_name = "MARK", value_parser = decimal_mark)]
    decimal_mark: Option<char>,
    /// accnet: The side whose amounts have a minus although a column names it [default: as the entries balance].
    #[arg(long, value_name = "SIDE", value_enum)]
    negative: Option<Negative>,
    /// accnet: Seed of the built-in ledger [default: 1].
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// accnet: Folder for the balances, network, findings and their entries.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// The application with its ledger.
pub(crate) struct Accnet {
    ledger: Ledger,
    is_synthetic: bool,
    out: Option<Folder>,
}

impl Accnet {
    /// Reads a ledger, or generates one.
    pub(crate) fn open(input: Option<&Path>, args: &AccnetArgs) -> CtlResult<Self> {
        let options =
            Options { encoding: args.encoding.clone(), decimal_mark: args.decimal_mark, ..Options::default() };
        let dialect = Dialect { columns: args.column.clone(), time_format: args.time_format.clone(), options };
        let ledger = match (input, args.seed) {
            (Some(_), Some(_)) => return Err(CtlError::usage("reading the command line", "--input excludes --seed")),
            (Some(path), None) => read::ledger(path, &dialect, args.negative)?,
            (None, seed) => generate::ledger(seed.unwrap_or(1), generate::SALES_PER_DAY),
        };
        let out = args.out.as_deref().map(Folder::create).transpose()?;
        Ok(Self { ledger, is_synthetic: input.is_none(), out })
    }
}

impl Application for Accnet {
    type Told = Self;

    const SETS: (&'static str, &'static str) = ("accnet.yaml", "");
    const UNIT: &'static str = "entries";

    fn sets(&self) -> String {
        hashed_sets(&ringfleet_app_actors::accnet::types())
    }

    fn units(&self) -> u64 {
        self.ledger.entries.len() as u64
    }

    fn write_input(&mut self, csv: &mut Csv<'_>) -> Written {
        files::postings(&self.ledger, csv)
    }

    async fn run(self, stage: &Stage<'_>) -> CtlResult<Self> {
        client::stream(&self.ledger, stage).await?;
        Ok(self)
    }

    fn summary(told: &Self, took: Duration) -> String {
        let (entries, flows) = (thousands(told.units()), thousands(told.ledger.flows.len() as u64));
        format!("{entries} entries with {flows} flows in {:.1} s", took.as_secs_f64())
    }

    async fn judge(told: Self, stage: &Stage<'_>, checks: &mut Checks) -> CtlResult {
        let results = client::results(&told.ledger, stage).await?;
        out::write_text(&report::text(&told.ledger, &results, told.is_synthetic))?;
        let difference = results.difference(&serial::results(&told.ledger));
        let what = "balances, network, findings and their entries match a serial computation";
        checks.check(what, difference.is_none(), || difference.unwrap_or_default());
        told.out.map_or(Ok(()), |folder| files::save(&told.ledger, &results, &folder))
    }
}
