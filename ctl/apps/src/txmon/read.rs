//! A ledger from a file.

use std::ops::Range;
use std::path::Path;

use ringfleet_actors::txmon::ledger::{Ledger, LedgerProblem, Transaction};
use ringfleet_config::error::CtlResult;
use ringfleet_records::Error;
use ringfleet_records::read::{Column, Options, Reader};

use crate::driver::input::Table;

/// The ledger is held in memory, so a longer one is refused.
const TRANSACTIONS_MAX: usize = 1 << 26;
/// Unix seconds from 2001 to 2286. As milliseconds they would all fall into early 1970.
const LIKE_SECONDS: Range<u64> = 1_000_000_000..10_000_000_000;

/// Reads a ledger. The first wrong row ends it.
pub(crate) fn ledger(path: &Path) -> CtlResult<Ledger> {
    let mut columns = Vec::from(["time_ms", "kind", "payer", "payee", "cents"].map(Column::required));
    columns.push(Column::optional("label"));
    let mut table = Table::open(path, &columns, &Options::default())?;
    let (mut ledger, mut first_place) = (Ledger::default(), None);
    while table.advance()? {
        let values = values(&table.reader).map_err(|error| table.error(error))?;
        let transaction = Transaction::from_columns(values.each_ref().map(String::as_str));
        transaction
            .and_then(|transaction| ledger.push(transaction))
            .map_err(|cause| table.row_error(explain(&cause)))?;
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

/// Adds what a wrong value should have been.
fn explain(problem: &LedgerProblem) -> String {
    match problem {
        LedgerProblem::Field { field, text } if text.is_empty() => format!("{field} is missing"),
        LedgerProblem::Field { field, .. } => {
            let expected = match *field {
                "time_ms" => "whole Unix milliseconds or an ISO 8601 time",
                "kind" => "purchase, transfer, salary or deposit",
                "label" => "velocity, structuring, round_trip or nothing",
                "payer" | "payee" | "cents" => "a positive 32-bit number without separators",
                _ => return problem.to_string(),
            };
            format!("{problem}; expected {expected}")
        }
        _ => problem.to_string(),
    }
}

/// The current row in the ledger's own spelling.
fn values(reader: &Reader) -> Result<[String; 6], Error> {
    let integer = |column| reader.integer_text(column).map(String::from);
    let word = |column| reader.text(column).map(|text| text.to_lowercase());
    let (kind, payer) = (word(1)?, integer(2)?);
    let payer = if payer.is_empty() && kind == "deposit" { "-".to_owned() } else { payer };
    Ok([integer(0)?, kind, payer, integer(3)?, integer(4)?, word(5)?])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::input::with_file;

    const CLEAN: &str = "time_ms,kind,payer,payee,cents,label\n1767604153000,purchase,1,2,420,\n\
                         1767604160000,deposit,-,3,975000,structuring\n";

    #[test]
    fn a_saved_ledger_gives_the_clean_transactions_or_names_its_fault() {
        let clean = Ledger::parse(CLEAN.as_bytes()).expect("a ledger");
        let saved = CLEAN.replace("420", "420.0").replace("deposit,-", "Deposit,").replace(',', ";");
        assert_eq!(with_file(format!("\u{feff}{saved}\n\n"), ledger), Ok(clean));
        let error = |text: String| with_file(text, ledger).expect_err("a bad ledger");
        let seconds = CLEAN.replace("000,p", ",p").replace("000,d", ",d");
        assert_eq!(error(seconds), "line 2: time_ms is 1767604153, which looks like seconds; multiply by 1000");
        assert_eq!(error(CLEAN.replace(",2,", ",NA,")), "line 2: payee is missing");
        assert!(
            error(CLEAN.replace("purchase", "\x1b")).starts_with("line 2: `\\u{1b}` is no kind; expected purchase")
        );
    }
}
