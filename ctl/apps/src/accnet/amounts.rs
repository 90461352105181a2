//! The amount of a posting, from the columns in which ledgers have it.

use clap::ValueEnum;
use ringfleet_commands::files::count;
use ringfleet_config::error::CtlResult;
use ringfleet_records::excerpt;
use ringfleet_records::read::Place;

use super::read::{AMOUNT, CENTS, CREDIT, CURRENCY, DEBIT, SIDE};
use crate::driver::dialect::advised;
use crate::driver::input::Table;

const DEBIT_MARKS: [&str; 7] = ["d", "dr", "debit", "db", "s", "soll", "débit"];
const CREDIT_MARKS: [&str; 6] = ["c", "cr", "credit", "h", "haben", "crédit"];

/// Which side a ledger writes with a minus, although it also names the side.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Negative {
    None,
    Credits,
    Debits,
}

/// A row's cents as they are written.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Written {
    /// Of an amount that has only its sign to tell the side.
    pub signed: i64,
    pub debit: i64,
    pub credit: i64,
}

impl Written {
    /// Positive for a debit. The three magnitudes together must fit.
    pub(super) fn cents(self, negative: Negative) -> i64 {
        self.signed
            + match negative {
                Negative::None => self.debit - self.credit,
                Negative::Credits => self.debit + self.credit,
                Negative::Debits => -self.debit - self.credit,
            }
    }
}

/// What the amounts so far have shown.
#[derive(Default)]
pub(super) struct Amounts {
    /// From its column, and from the amounts themselves: `USD` and `$` may be the same.
    currencies: [String; 2],
    rounded: u64,
    /// The sum of all magnitudes. No sum of postings can overflow then.
    turnover: i64,
    /// Whether an amount beside a debit or credit has had another sign, and the first amount beside neither.
    is_unsigned: bool,
    lone: Option<Place>,
    /// Whether the side came from its own columns, from a mark, or from the sign.
    sides: [bool; 3],
}

impl Amounts {
    /// The current row's cents, if it has any.
    pub(super) fn of_row(&mut self, table: &Table) -> CtlResult<Option<Written>> {
        let mut read = |column, decimals| {
            let amount = table.reader.amount(column, decimals).map_err(|error| table.error(advised(&error)))?;
            let Some(amount) = amount else { return Ok(None) };
            self.rounded += u64::from(amount.is_rounded);
            check_currency(table, &mut self.currencies[1], &amount.currency)?;
            if amount.is_credit == Some(column == DEBIT) && [DEBIT, CREDIT].contains(&column) {
                return Err(table.row_error("the `CR` or `DR` of an amount contradicts its column"));
            }
            CtlResult::Ok(Some(amount))
        };
        let (cents, amount, debit, credit) = (read(CENTS, 0)?, read(AMOUNT, 2)?, read(DEBIT, 2)?, read(CREDIT, 2)?);
        let currency = table.reader.text(CURRENCY).map_err(|error| table.error(advised(&error)))?;
        check_currency(table, &mut self.currencies[0], &currency)?;
        let differ = |a: usize, b: usize| {
            let [a, b] = [a, b].map(|column| excerpt(table.source(column).unwrap_or_default()));
            let advice = "choose with --column, such as --column debit=COLUMN or --column amount=COLUMN";
            Err(table.row_error(format_args!("`{a}` and `{b}` have different amounts; {advice}")))
        };
        if cents.as_ref().zip(amount.as_ref()).is_some_and(|(cents, amount)| cents.units != amount.units) {
            return differ(CENTS, AMOUNT);
        }
        let (column, amount) = (if cents.is_some() { CENTS } else { AMOUNT }, cents.or(amount));
        let mut written = Written::default();
        if debit.is_some() || credit.is_some() {
            [written.debit, written.credit] = [debit, credit].map(|it| it.map_or(0, |it| it.units));
            let (debit, credit) = (i128::from(written.debit), i128::from(written.credit));
            if let Some(units) = amount.map(|it| i128::from(it.units)) {
                if units.abs() != (debit - credit).abs() && units.abs() != (debit + credit).abs() {
                    return differ(column, if debit == 0 && credit != 0 { CREDIT } else { DEBIT });
                }
                self.is_unsigned |= units != debit - credit && (credit > 0 || units != debit + credit);
            }
            self.sides[0] = true;
        } else {
            let Some(amount) = amount else { return Ok(None) };
            let is_credit = amount.is_credit.map_or_else(|| side(table, amount.units), |it| Ok(Some(it)))?;
            *match is_credit {
                Some(true) => &mut written.credit,
                Some(false) => &mut written.debit,
                None => &mut written.signed,
            } = amount.units;
            self.sides[if is_credit.is_some() { 1 } else { 2 }] |= amount.units != 0;
            self.lone = self.lone.or((written.signed != 0).then(|| table.reader.place()));
        }
        if let Some(place) = self.lone.filter(|_| self.is_unsigned) {
            return Err(table.error(format_args!("{place}: no debit or credit, and the amounts' signs do not tell")));
        }
        let parts = [written.signed, written.debit, written.credit];
        let sum = parts.iter().try_fold(self.turnover, |sum, cents| sum.checked_add(cents.checked_abs()?));
        self.turnover = sum.ok_or_else(|| table.row_error("the debits and credits together exceed 2^63 cents"))?;
        Ok(Some(written))
    }

    pub(super) fn describe(&self, negative: Negative, table: &mut Table) {
        let rules = ["from `debit` and `credit`", "from the mark of each amount", "from the sign: debits are positive"];
        let used = rules.iter().zip(self.sides).filter_map(|(rule, is_used)| is_used.then_some(*rule));
        let minus = match negative {
            Negative::None if self.sides[..2] == [false; 2] => "",
            Negative::None => "; a negative value is a reversal",
            Negative::Credits => "; credits are written negative",
            Negative::Debits => "; debits are written negative",
        };
        table.reading.note("sides", Vec::from_iter(used).join(", or ") + minus);
        let unit = if table.source(CENTS).is_some() { "cents" } else { "whole units with two decimals" };
        let currency = self.currencies.iter().find(|it| !it.is_empty()).map(|it| format!(", of `{}`", excerpt(it)));
        let rounded = (self.rounded > 0).then(|| format!("; {} had a float's error", count(self.rounded, "value")));
        table.reading.note("amounts", format!("{unit}{}{}", currency.unwrap_or_default(), rounded.unwrap_or_default()));
    }
}

/// Whether the column `side` calls the current row a credit.
fn side(table: &Table, cents: i64) -> CtlResult<Option<bool>> {
    let text = table.reader.text(SIDE).map_err(|error| table.error(advised(&error)))?;
    match text.trim().trim_end_matches('.').to_lowercase().as_str() {
        "" if cents == 0 || table.source(SIDE).is_none() => Ok(None),
        mark if DEBIT_MARKS.contains(&mark) => Ok(Some(false)),
        mark if CREDIT_MARKS.contains(&mark) => Ok(Some(true)),
        _ => Err(table.row_error(format_args!(
            "the side `{}` is neither D nor C; if the column means something else, pass --column side=",
            excerpt(&text)
        ))),
    }
}

/// Amounts in different currencies must not be added.
fn check_currency(table: &Table, currency: &mut String, own: &str) -> CtlResult {
    if currency.is_empty() {
        own.clone_into(currency);
    } else if !own.is_empty() && !own.eq_ignore_ascii_case(currency) {
        let (own, earlier) = (excerpt(own), excerpt(currency));
        return Err(table.row_error(format_args!("`{own}` is a second currency, after `{earlier}`; a ledger has one")));
    }
    Ok(())
}
