//! A ledger from a file with a row for each posting.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use ringfleet_commands::out::{self, escape_controls, thousands};
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_records::excerpt;
use ringfleet_records::read::{Input, Place};

use super::ledger::{Entry, Ledger, Posting};
use crate::driver::dialect::{self, Dialect, Names, advised, milliseconds};
use crate::driver::input::Table;
use crate::driver::output::DAY_MS;

/// The ledger is sorted in memory, so a longer one is refused.
const POSTINGS_MAX: usize = 1 << 22;

/// The first three are required.
const FIELDS: [&str; 9] = ["entry", "date", "account", "cents", "amount", "debit", "credit", "currency", "commodity"];

fn column(field: &str) -> usize {
    FIELDS.iter().position(|known| *known == field).unwrap_or_default()
}

/// The entries so far. An entry is the rows with one name and date, wherever they are.
#[derive(Default)]
struct Entries {
    list: Vec<Entry>,
    places: HashMap<(String, i32), usize>,
    latest: Option<usize>,
}

pub(super) fn ledger(path: &Path, dialect: &Dialect) -> CtlResult<Ledger> {
    let name = path.display().to_string();
    let input = Input::open(path).map_err(|error| CtlError::usage(format!("reading {name}"), error))?;
    let mut table = dialect.table(input, &name, &FIELDS, 3)?;
    let (mut accounts, mut entries, mut currency) = (Names::default(), Entries::default(), String::new());
    let (mut postings, mut turnover, mut has_credits) = (0, 0_i64, false);
    while table.advance()? {
        postings += 1;
        if postings > POSTINGS_MAX {
            return Err(table.row_error(format_args!("more than {} postings", thousands(POSTINGS_MAX as u64))));
        }
        let account = accounts.number(dialect::name(&table, column("account"), "account")?.trim());
        let (entry, cents) = (entries.of_row(&table, dialect)?, cents(&table)?);
        check_currency(&table, &mut currency)?;
        // No sum of postings can overflow then.
        let sum = cents.checked_abs().and_then(|cents| turnover.checked_add(cents));
        turnover = sum.ok_or_else(|| table.row_error("the debits and credits together exceed 2^63 cents"))?;
        has_credits |= cents < 0;
        let (Place::Line(line) | Place::Row(line)) = table.reader.place();
        entry.postings.push(Posting { account, cents, line });
    }
    if postings == 0 {
        return Err(table.error("no postings in it"));
    }
    if !has_credits {
        return Err(table.error("no posting is a credit; write credits as negative amounts, or in a column `credit`"));
    }
    let mut names = HashSet::new();
    if let Some(entry) = entries.list.iter().find(|entry| !names.insert(&entry.name)) {
        let what = "has several dates; the rows of each date count as an entry of their own";
        out::say(escape_controls(&format!("warning: {name}: entry `{}` {what}", excerpt(&entry.name))));
    }
    Ok(Ledger::new(accounts.list, entries.list))
}

impl Entries {
    /// The entry of the current row. A row without name and date continues the one before.
    fn of_row(&mut self, table: &Table, dialect: &Dialect) -> CtlResult<&mut Entry> {
        let is_blank = |field| table.reader.text(column(field)).is_ok_and(|text| text.is_empty());
        let at = match self.latest {
            Some(latest) if is_blank("entry") && is_blank("date") => latest,
            _ => {
                let name = dialect::name(table, column("entry"), "entry")?.into_owned();
                let written = dialect.time(table, column("date"), "date")?.local_nanos();
                let day = milliseconds(written).map_err(|cause| table.row_error(cause))?.div_euclid(DAY_MS) as i32;
                *self.places.entry((name.clone(), day)).or_insert_with(|| {
                    self.list.push(Entry { name, day, postings: Vec::new() });
                    self.list.len() - 1
                })
            }
        };
        self.latest = Some(at);
        Ok(&mut self.list[at])
    }
}

/// The current row's amount, from the first of `cents`, `amount`, and `debit` with `credit` that it has.
fn cents(table: &Table) -> CtlResult<i64> {
    let read = |field, decimals| table.reader.scaled(column(field), decimals).map_err(|it| table.error(advised(&it)));
    if let Some(cents) = read("cents", 0)? {
        return Ok(cents);
    }
    if let Some(cents) = read("amount", 2)? {
        return Ok(cents);
    }
    match (read("debit", 2)?, read("credit", 2)?) {
        (None, None) => Err(table.row_error("no value in a column `amount`, `cents`, `debit` or `credit`")),
        (debit, credit) => {
            let net = debit.unwrap_or(0).checked_sub(credit.unwrap_or(0));
            net.ok_or_else(|| table.row_error("the amount exceeds 2^63 cents"))
        }
    }
}

/// Amounts in different currencies must not be added.
fn check_currency(table: &Table, currency: &mut String) -> CtlResult {
    let text = |field| table.reader.text(column(field)).map_err(|error| table.error(advised(&error)));
    let own = Some(text("currency")?).filter(|it| !it.is_empty()).map_or_else(|| text("commodity"), Ok)?;
    if currency.is_empty() {
        *currency = own.into_owned();
    } else if !own.is_empty() && !own.eq_ignore_ascii_case(currency) {
        let (own, earlier) = (excerpt(&own), excerpt(currency));
        return Err(table.row_error(format_args!("`{own}` is a second currency, after `{earlier}`; a ledger has one")));
    }
    Ok(())
}
