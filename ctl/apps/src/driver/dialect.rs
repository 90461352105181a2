//! How a user's file of records names its columns and writes its names, times and amounts.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;

use ringfleet_commands::out::escape_controls;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_records::read::{Column, Input, Moment, Options, Reader};
use ringfleet_records::{Error, ErrorKind, excerpt};

use super::input::Table;

/// The years 1 to 9999, in Unix milliseconds.
const TIMES_MS: Range<i128> = -62_135_596_800_000..253_402_300_800_000;

/// What the flags say about the file.
#[derive(Debug, Default)]
pub(crate) struct Dialect {
    /// Each as `FIELD=COLUMN`.
    pub columns: Vec<String>,
    pub time_format: Option<String>,
    pub options: Options,
}

impl Dialect {
    /// Opens the rows, with a column for each field. The first `required` must exist, and so must those that the user has named.
    pub(crate) fn table(&self, input: Input, name: &str, fields: &[&str], required: usize) -> CtlResult<Table> {
        let column = |(at, it): (usize, &&str)| if at < required { Column::required(it) } else { Column::optional(it) };
        let mut columns = Vec::from_iter(fields.iter().enumerate().map(column));
        for flag in &self.columns {
            let (field, column) = flag.split_once('=').unwrap_or_default();
            let Some(at) = fields.iter().position(|known| *known == field && !column.is_empty()) else {
                let cause = format!("--column {flag} is not FIELD=COLUMN; the fields are {}", fields.join(", "));
                return Err(CtlError::usage("reading the command line", cause));
            };
            // With `debit=amount`, the field `amount` must not read that column too.
            for (other, field) in fields.iter().enumerate().skip(required) {
                if ringfleet_records::names::alike(field, column) && columns[other] == Column::optional(field) {
                    columns[other] = Column::unread();
                }
            }
            columns[at] = Column::required(column);
        }
        let reader = Reader::open(input, &columns, &self.options);
        let reader = reader.map_err(|error| CtlError::usage(format!("reading {name}"), advised(&error)))?;
        Ok(Table::of(reader, name))
    }

    /// A time of the current row.
    pub(crate) fn time(&self, table: &Table, column: usize, field: &str) -> CtlResult<Moment> {
        let moment = table.reader.time(column, self.time_format.as_deref()).map_err(|error| match error.kind() {
            ErrorKind::Value if self.time_format.is_none() => {
                table.error(format_args!("{error}; for another form, pass --time-format, such as '%d/%m/%Y %H:%M'"))
            }
            _ => table.error(advised(&error)),
        })?;
        moment.ok_or_else(|| table.row_error(format_args!("`{field}` is missing")))
    }
}

/// The error, and the flag that helps.
pub(crate) fn advised(error: &Error) -> String {
    let advice = match error.kind() {
        ErrorKind::MissingColumn => "; name another with --column FIELD=COLUMN",
        ErrorKind::Decimal => "; pass --decimal-mark",
        ErrorKind::Encoding => "; pass --encoding, such as windows-1252",
        _ => "",
    };
    escape_controls(&format!("{error}{advice}"))
}

/// Unix nanoseconds as milliseconds.
pub(crate) fn milliseconds(nanos: i128) -> Result<i64, &'static str> {
    let ms = nanos.div_euclid(1_000_000);
    if TIMES_MS.contains(&ms) { Ok(ms as i64) } else { Err("the time is not within the years 1 to 9999") }
}

/// A name or an identifier of the current row.
pub(crate) fn name<'a>(table: &'a Table, column: usize, field: &str) -> CtlResult<Cow<'a, str>> {
    let unreadable = |error| table.error(advised(&error));
    let text = table.reader.text(column).map_err(unreadable)?;
    if table.reader.integer_text(column).map_err(unreadable)?.is_empty() {
        return Err(table.row_error(format_args!("`{field}` is missing")));
    }
    // Different identifiers may have become the same.
    if text.contains("E+") && text.contains(['.', ',']) && text.replace(',', ".").parse::<f64>().is_ok() {
        let cause = "looks like a number that a spreadsheet has rounded; save the column as text";
        return Err(table.row_error(format_args!("the {field} `{}` {cause}", excerpt(&text))));
    }
    Ok(text)
}

/// Numbers names in the order of their first use.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Names {
    pub list: Vec<String>,
    numbers: HashMap<String, u32>,
}

impl Names {
    pub(crate) fn number(&mut self, name: &str) -> u32 {
        self.numbers.get(name).copied().unwrap_or_else(|| {
            self.numbers.insert(name.to_owned(), self.list.len() as u32);
            self.list.push(name.to_owned());
            self.list.len() as u32 - 1
        })
    }
}
