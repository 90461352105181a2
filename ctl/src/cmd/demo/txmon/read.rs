//! A ledger from a file.

use std::ops::Range;
use std::path::Path;

use ringfleet_actors::txmon::ledger::{Ledger, LedgerProblem, Transaction};
use ringfleet_records::Error;
use ringfleet_records::read::{Column, Options, Reader};

use crate::cmd::demo::input::Table;
use crate::error::CtlResult;

/// The ledger is held in memory, so a longer one is refused.
const TRANSACTIONS_MAX: usize = 1 << 26;
/// Unix seconds from 2001 to 2286. As milliseconds they would all fall into early 1970.
const LIKE_SECONDS: Range<u64> = 1_000_000_000..10_000_000_000;

/// Reads a ledger. The first wrong row ends it.
pub fn ledger(path: &Path) -> CtlResult<Ledger> {
    let mut columns = Vec::from(["time_ms", "kind", "payer", "payee", "cents"].map(Column::required));
    columns.push(Column::optional("label"));
    let mut table = Table::open(path, &columns, &Options::default())?;
    let (mut ledger, mut first_place) = (Ledger::default(), None);
    while table.advance()? {
        let values = values(&table.reader).map_err(|error| table.error(error))?;
        let transaction = Transaction::from_columns(values.each_ref().map(String::as_str));
        transaction.and_then(|transaction| ledger.push(transaction)).map_err(|cause| table.row_error(cause))?;
        if ledger.transactions.len() > TRANSACTIONS_MAX {
            return Err(table.row_error(format_args!("more than {TRANSACTIONS_MAX} transactions")));
        }
        first_place.get_or_insert(table.reader.place());
    }
    let Some(place) = first_place else { return Err(table.error(LedgerProblem::Empty)) };
    if ledger.transactions.iter().all(|transaction| LIKE_SECONDS.contains(&transaction.time_ms)) {
        let first = ledger.transactions[0].time_ms;
        return Err(
            table.error(format_args!("{place}: time_ms is {first}, which looks like seconds; multiply by 1000"))
        );
    }
    Ok(ledger)
}

/// The current row in the ledger's own spelling.
fn values(reader: &Reader) -> Result<[String; 6], Error> {
    let integer = |column| reader.integer_text(column).map(String::from);
    let word = |column| reader.text(column).map(|text| text.to_lowercase());
    let (kind, payer) = (word(1)?, integer(2)?);
    let payer = if payer.is_empty() && kind == "deposit" { "-".to_owned() } else { payer };
    Ok([integer(0)?, kind, payer, integer(3)?, integer(4)?, word(5)?])
}
