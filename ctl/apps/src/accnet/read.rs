//! A ledger from a file with a row for each posting.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::path::Path;

use ringfleet_commands::files::count;
use ringfleet_commands::out::thousands;
use ringfleet_config::error::CtlResult;
use ringfleet_records::excerpt;
use ringfleet_records::names::alike;
use ringfleet_records::read::Place;

use super::amounts::{Amounts, Negative, Written};
use super::ledger::{Entry, Ledger, Posting};
use crate::driver::dialect::{self, Dialect, Field, Names, milliseconds};
use crate::driver::input::Table;
use crate::driver::output::{DAY_MS, date};
use crate::driver::source::Source;

/// The ledger is sorted in memory, so a longer one is refused.
const POSTINGS_MAX: usize = 1 << 22;

/// The first three are required.
const FIELDS: [Field; 9] = [
    ("entry", &["txnidx", "entry id", "journal id", "transaction id", "voucher"]),
    ("date", &["posting date"]),
    ("account", &["account name"]),
    ("cents", &[]),
    ("amount", &[]),
    ("debit", &["debits", "debit amount", "dr", "soll"]),
    ("credit", &["credits", "credit amount", "cr", "haben"]),
    ("side", &["d/c", "c/d", "dr/cr", "cr/dr", "debit/credit", "debit or credit", "s/h", "soll/haben", "shkzg"]),
    ("currency", &["commodity"]),
];
const ENTRY: usize = 0;
const DATE: usize = 1;
const ACCOUNT: usize = 2;
pub(super) const CENTS: usize = 3;
pub(super) const AMOUNT: usize = 4;
pub(super) const DEBIT: usize = 5;
pub(super) const CREDIT: usize = 6;
pub(super) const SIDE: usize = 7;
pub(super) const CURRENCY: usize = 8;

/// A column that the user has named for the first field switches off the others, which give amounts in another way.
const RIVALS: [(usize, &[usize]); 5] = [
    (CENTS, &[AMOUNT, DEBIT, CREDIT]),
    (AMOUNT, &[CENTS, DEBIT, CREDIT]),
    (DEBIT, &[CENTS, AMOUNT, SIDE]),
    (CREDIT, &[CENTS, AMOUNT, SIDE]),
    (SIDE, &[DEBIT, CREDIT]),
];
const TOTALS: [&str; 5] = ["total", "totals", "subtotal", "grand total", "sum"];

struct Row {
    account: u32,
    written: Written,
    line: u64,
}

/// An entry whose signs are not decided yet.
struct Draft {
    /// Empty if the file gives none.
    name: String,
    day: i32,
    rows: Vec<Row>,
}

/// The entries so far. An entry is the rows with one name and date, wherever they are.
#[derive(Default)]
struct Entries {
    list: Vec<Draft>,
    places: HashMap<(String, i32), usize>,
    latest: Option<usize>,
    /// The sums of the latest rows of one entry, without and with negative credits.
    open: [i64; 2],
}

pub(super) fn ledger(path: &Path, dialect: &Dialect, negative: Option<Negative>) -> CtlResult<Ledger> {
    let is_named = |column: usize| dialect.chosen(FIELDS[column].0).is_some_and(|name| !name.is_empty());
    let rivals = RIVALS.iter().filter(|(column, _)| is_named(*column)).flat_map(|(_, rivals)| *rivals);
    let off = rivals.filter(|rival| !is_named(**rival)).map(|rival| format!("{}=", FIELDS[*rival].0));
    let dialect = Dialect { columns: dialect.columns.iter().cloned().chain(off).collect(), ..dialect.clone() };
    let mut table = dialect.table(&Source::open(path)?, &FIELDS, 3, &[AMOUNT, DEBIT, CREDIT], Some(DATE))?;
    let (mut accounts, mut entries, mut amounts) = (Names::default(), Entries::default(), Amounts::default());
    let mut postings = 0;
    while table.advance()? {
        let Some(written) = posting(&mut table, &mut amounts, &mut entries)? else { continue };
        postings += 1;
        if postings > POSTINGS_MAX {
            return Err(table.row_error(format_args!("more than {} postings", thousands(POSTINGS_MAX as u64))));
        }
        let account = accounts.number(dialect::name(&table, ACCOUNT, "account")?.trim());
        let (Place::Line(line) | Place::Row(line)) = table.reader.place();
        entries.of_row(&table)?.rows.push(Row { account, written, line });
        entries.open[0] += written.cents(Negative::None);
        entries.open[1] += written.cents(Negative::Credits);
    }
    let mut drafts = entries.list;
    drop_virtual(&mut drafts, &mut accounts.list, &mut table);
    drafts.retain(|draft| !draft.rows.is_empty());
    if drafts.is_empty() {
        return Err(table.error("no postings in it"));
    }
    let negative = negative.map_or_else(|| negative_side(&drafts, &mut table), Ok)?;
    amounts.describe(negative, &mut table);
    let ledger = complete(drafts, &accounts.list, negative, &mut table)?;
    table.report();
    Ok(ledger)
}

/// Unreadable text is reported where it is needed.
fn text(table: &Table, column: usize) -> Cow<'_, str> {
    table.reader.text(column).unwrap_or(Cow::Borrowed("?"))
}

/// The current row's cents, unless it is one of the totals and headings that reports put between postings.
fn posting(table: &mut Table, amounts: &mut Amounts, entries: &mut Entries) -> CtlResult<Option<Written>> {
    let [entry, date, account] = [ENTRY, DATE, ACCOUNT].map(|column| text(table, column).trim().to_lowercase());
    let is_label = |text: &str| TOTALS.iter().any(|word| alike(text, word));
    let begins_as_label = |text: &str| is_label(text) || text.split_once(' ').is_some_and(|(word, _)| is_label(word));
    let is_alone = entry.is_empty() && date.is_empty();
    let mut is_total =
        account.is_empty() && (begins_as_label(&entry) || begins_as_label(&date)) || is_alone && is_label(&account);
    let written = if is_total { None } else { amounts.of_row(table)? };
    // A row without an account that would change a balance is an error, and `Total Gas` may be an account.
    is_total |= written.is_some_and(|it| {
        let is_even = it.signed == 0 && it.debit.abs() == it.credit.abs();
        is_even && (account.is_empty() || is_alone && begins_as_label(&account))
    });
    if is_total {
        table.skip("of totals");
        entries.latest = None;
    } else if written.is_some() {
        return Ok(written);
    } else if !account.is_empty() {
        return Err(table.row_error("no value in a column `amount`, `cents`, `debit` or `credit`"));
    } else {
        table.skip("with neither account nor amount");
        // A heading with a date begins the entry of the rows below it.
        if !is_alone {
            entries.latest = None;
            if table.time(DATE).is_ok() {
                entries.of_row(table)?;
            }
        }
    }
    Ok(None)
}

impl Entries {
    /// The entry of the current row. Without a date it continues the one before, and without a name until that balances.
    fn of_row(&mut self, table: &Table) -> CtlResult<&mut Draft> {
        let name = match text(table, ENTRY).is_empty() {
            true => String::new(),
            false => dialect::name(table, ENTRY, "entry")?.into_owned(),
        };
        let continued = self.latest.filter(|latest| name.is_empty() || name == self.list[*latest].name);
        let at = match continued {
            Some(latest) if text(table, DATE).is_empty() => latest,
            _ => {
                let written = table.time(DATE)?.local_nanos();
                let day = milliseconds(written).map_err(|cause| table.row_error(cause))?.div_euclid(DAY_MS) as i32;
                let is_open = |latest: &usize| {
                    let latest = &self.list[*latest];
                    latest.name.is_empty() && latest.day == day && (latest.rows.is_empty() || !self.open.contains(&0))
                };
                let at = match name.is_empty() {
                    true => continued.filter(is_open).unwrap_or(self.list.len()),
                    false => *self.places.entry((name.clone(), day)).or_insert(self.list.len()),
                };
                if at == self.list.len() {
                    self.list.push(Draft { name, day, rows: Vec::new() });
                }
                at
            }
        };
        if self.latest.replace(at) != Some(at) {
            self.open = [0; 2];
        }
        Ok(&mut self.list[at])
    }
}

fn balances<'a>(rows: impl IntoIterator<Item = &'a Row>, negative: Negative) -> bool {
    rows.into_iter().map(|row| row.written.cents(negative)).sum::<i64>() == 0
}

/// Ledger and hledger write `(Account)` for a posting that need not balance, and `[Account]` for a virtual one that must.
fn drop_virtual(drafts: &mut [Draft], accounts: &mut [String], table: &mut Table) {
    let is_hledger = table.source(ENTRY) == Some("txnidx") || table.unused().iter().any(|name| name == "txnidx");
    let is_virtual = |row: &Row| {
        let inside = accounts[row.account as usize].strip_prefix('(').and_then(|name| name.strip_suffix(')'));
        inside.is_some_and(|inside| !inside.contains(')'))
    };
    let balanced = |has_virtual: bool| {
        let rows = |draft: &Draft, negative| {
            balances(draft.rows.iter().filter(|row| has_virtual || !is_virtual(row)), negative)
        };
        drafts.iter().filter(|draft| rows(draft, Negative::None) || rows(draft, Negative::Credits)).count()
    };
    let lines = Vec::from_iter(drafts.iter().flat_map(|it| &it.rows).filter(|it| is_virtual(it)).map(|it| it.line));
    if let Some(first) = lines.iter().min().filter(|_| is_hledger || balanced(false) > balanced(true)) {
        let rows = count(lines.len() as u64, "virtual posting");
        table.reading.note("skipped", format_args!("{rows} to accounts in round brackets, from line {first}"));
        drafts.iter_mut().for_each(|draft| draft.rows.retain(|row| !is_virtual(row)));
    }
    for name in accounts.iter_mut().filter(|name| is_hledger && name.starts_with('[') && name.ends_with(']')) {
        *name = name[1..name.len() - 1].to_owned();
    }
}

/// A minus beside a named side is a reversal, or the way in which that side is written. Entries balance in only one of the readings.
fn negative_side(drafts: &[Draft], table: &mut Table) -> CtlResult<Negative> {
    let rows = || drafts.iter().flat_map(|draft| &draft.rows);
    let Some(first) = rows().find(|row| row.written.debit < 0 || row.written.credit < 0) else {
        return Ok(Negative::None);
    };
    let only = |this, that| drafts.iter().filter(|it| balances(&it.rows, this) && !balances(&it.rows, that)).count();
    let (plain, signed) = (only(Negative::None, Negative::Credits), only(Negative::Credits, Negative::None));
    let (debits, credits) = rows().fold((0, 0), |sums, row| (sums.0 + row.written.debit, sums.1 + row.written.credit));
    let negative = match plain.cmp(&signed) {
        std::cmp::Ordering::Greater => Negative::None,
        std::cmp::Ordering::Less if debits > credits => Negative::Credits,
        std::cmp::Ordering::Less if debits < credits => Negative::Debits,
        _ => {
            let cause = "a negative debit or credit may be a reversal, or the way in which that side is written";
            return Err(
                table.error(format_args!("line {}: {cause}; pass --negative none, credits or debits", first.line))
            );
        }
    };
    if let other @ 1.. = plain.min(signed) {
        table.reading.warn(format_args!("{other} of the entries would balance with other signs; see --negative"));
    }
    Ok(negative)
}

fn complete(drafts: Vec<Draft>, names: &[String], negative: Negative, table: &mut Table) -> CtlResult<Ledger> {
    let (mut accounts, mut entries, mut unbalanced, mut unnamed) = (Names::default(), Vec::new(), 0, 0);
    for Draft { mut name, day, rows } in drafts {
        let is_balanced = balances(&rows, negative);
        unbalanced += usize::from(!is_balanced);
        if name.is_empty() {
            (name, unnamed) = (format!("line {}", rows[0].line), unnamed + 1);
            if !is_balanced {
                return Err(
                    table.error(format_args!("{name}: `entry` is missing, and the rows from here do not balance"))
                );
            }
        }
        let posting = |row: &Row| {
            let account = accounts.number(&names[row.account as usize]);
            Posting { account, cents: row.written.cents(negative), line: row.line }
        };
        entries.push(Entry { name, day, postings: rows.iter().map(posting).collect() });
    }
    let advice = "if a column has the side, such as D or C, pass --column side=COLUMN";
    if !entries.iter().flat_map(|entry| &entry.postings).any(|posting| posting.cents < 0) {
        return Err(table.error(format_args!("no posting is a credit; a ledger needs both sides, so {advice}")));
    }
    let (reading, mut names) = (&mut table.reading, HashSet::new());
    if 2 * unbalanced >= entries.len() {
        reading.warn(format_args!("{unbalanced} of {} entries do not balance; {advice}", entries.len()));
    }
    if let Some(entry) = entries.iter().find(|entry| !names.insert(&entry.name)) {
        let what = "has several dates; the rows of each date count as an entry of their own";
        reading.warn(format_args!("entry `{}` {what}", excerpt(&entry.name)));
    }
    if unnamed > 0 {
        reading.note("entries", format_args!("those without a name ({unnamed}) are named by their first line"));
    }
    dialect::warn_of_twins(&accounts.list, "accounts", reading);
    let ledger = Ledger::new(accounts.list, entries);
    let [first, last] = [0, ledger.entries.len() - 1].map(|at| date(ledger.entries[at].day));
    reading.note("period", format_args!("{first} to {last}"));
    Ok(ledger)
}
