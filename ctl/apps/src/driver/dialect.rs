//! How a user's file of records names its columns and writes its names, times and amounts.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;

use ringfleet_commands::out::escape_controls;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_records::names::alike;
use ringfleet_records::read::{Column, Form, Options, Reader};
use ringfleet_records::{Error, ErrorKind, excerpt};

use super::input::Table;
use super::reading::Reading;
use super::source::Source;
use super::survey;

/// The years 1 to 9999, in Unix milliseconds.
const TIMES_MS: Range<i128> = -62_135_596_800_000..253_402_300_800_000;

/// What an application reads from a column, and other names that the column may have.
pub(crate) type Field<'a> = (&'a str, &'static [&'static str]);

/// What the flags say about the file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dialect {
    /// Each as `FIELD=COLUMN`, or `FIELD=` for none.
    pub columns: Vec<String>,
    pub time_format: Option<String>,
    pub options: Options,
}

impl Dialect {
    /// The column that the user has named for a field; empty for none.
    pub(crate) fn chosen(&self, field: &str) -> Option<&str> {
        self.columns.iter().rev().find_map(|flag| flag.strip_prefix(field)?.strip_prefix('='))
    }

    /// A column for each field. The first `required` must exist, and so must those that the user has named.
    pub(crate) fn wanted(&self, fields: &[Field<'_>], required: usize) -> CtlResult<Vec<Column>> {
        let is_known =
            |flag: &&String| flag.split_once('=').is_some_and(|(name, _)| fields.iter().any(|it| it.0 == name));
        if let Some(flag) = self.columns.iter().find(|flag| !is_known(flag)) {
            let fields = Vec::from_iter(fields.iter().map(|field| field.0)).join(", ");
            let cause = format!("--column {flag} is not FIELD=COLUMN; the fields are {fields}");
            return Err(CtlError::usage("reading the command line", cause));
        }
        // With `debit=amount`, the field `amount` must not read that column too.
        let is_free = |name: &str| !fields.iter().filter_map(|it| self.chosen(it.0)).any(|chosen| alike(chosen, name));
        let column = |(at, &(field, aliases)): (usize, &Field<'_>)| {
            let aliases = aliases.iter().copied().filter(|alias| is_free(alias));
            match self.chosen(field) {
                Some("") => Column::unread(),
                Some(name) => Column::required(name),
                None if at < required => Column::required(field).or(aliases),
                None if is_free(field) => Column::optional(field).or(aliases),
                None => Column::unread(),
            }
        };
        Ok(fields.iter().enumerate().map(column).collect())
    }

    /// Opens the rows. Where no flag decides, the values in the columns `numbers` give the decimal mark, and those in `time` its form.
    pub(crate) fn table(
        &self,
        source: &Source,
        fields: &[Field<'_>],
        required: usize,
        numbers: &[usize],
        time: Option<usize>,
    ) -> CtlResult<Table> {
        let (columns, mut options) = (self.wanted(fields, required)?, self.options.clone());
        let open = |options: &Options| {
            Reader::open(source.input()?, &columns, options).map_err(|error| source.error(advised(&error)))
        };
        let mut reading = Reading::new(&source.name);
        if let Some(encoding) = &options.encoding {
            reading.note("encoding", format_args!("{encoding}, by --encoding"));
        }
        if let Some(mark) = options.decimal_mark {
            reading.note("numbers", format_args!("decimal mark `{mark}`, by --decimal-mark"));
        } else if !numbers.is_empty() {
            let reader = Some(open(&options)?).filter(|reader| matches!(reader.form(), Form::Csv { .. }));
            if let Some((mark, example)) = reader.and_then(|reader| survey::decimal_mark(reader, numbers)) {
                reading.note("numbers", format_args!("decimal mark `{mark}`, as in `{example}`"));
                options.decimal_mark = Some(mark);
            }
        }
        let mut time_format = self.time_format.clone();
        if let Some(column) = time.filter(|column| columns[*column] != Column::unread()) {
            if time_format.is_none() {
                time_format = survey::time_format(open(&options)?, column).map_err(|cause| source.error(cause))?;
            }
            let cause = if self.time_format.is_some() { "by --time-format" } else { "the only form that fits" };
            reading.note("dates", time_format.as_ref().map_or("ISO 8601".to_owned(), |it| format!("'{it}', {cause}")));
        }
        let mut table = Table::of(open(&options)?, &source.name, &columns);
        let watched = |(field, column): (&Field<'_>, Column)| {
            let is_open = self.chosen(field.0).is_none() && column != Column::unread();
            (field.0.to_owned(), is_open.then_some(column))
        };
        table.fields = fields.iter().zip(columns).map(watched).collect();
        (table.reading, table.time_format, table.is_adjustable) = (reading, time_format, true);
        Ok(table)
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
    // Different identifiers may have become the same, unless every digit is still there.
    let lacks_digits = text.split_once("E+").is_some_and(|(mantissa, exponent)| {
        exponent.parse::<usize>().is_ok_and(|exponent| mantissa.bytes().filter(u8::is_ascii_digit).count() <= exponent)
    });
    if lacks_digits && text.contains(['.', ',']) && text.replace(',', ".").parse::<f64>().is_ok() {
        let cause = "looks like a number that a spreadsheet has rounded; save the column as text";
        return Err(table.row_error(format_args!("the {field} `{}` {cause}", excerpt(&text))));
    }
    Ok(text)
}

/// Warns of names that differ only in case, spaces, a final dot, the width of letters, or the spelling of a number. They stay apart.
pub(crate) fn warn_of_twins(names: &[String], what: &str, reading: &mut Reading) {
    let mut seen = HashMap::new();
    let mut twins = names.iter().filter_map(|name| {
        let narrow = |c: char| if ('！'..='～').contains(&c) { char::from((u32::from(c) - 0xfee0) as u8) } else { c };
        let letters = name.trim_end_matches('.').chars().filter(|c| !c.is_whitespace()).map(narrow);
        let mut key = String::from_iter(letters.flat_map(char::to_lowercase));
        let digits = key.strip_suffix(".00").or(key.strip_suffix(".0")).unwrap_or(&key).replace([',', '\''], "");
        if let Ok(number) = digits.parse::<u128>() {
            key = number.to_string();
        }
        Some((seen.insert(key, name)?, name))
    });
    if let Some((a, b)) = twins.next() {
        let (a, b, more) = (excerpt(a), excerpt(b), twins.count());
        let more = if more > 0 { format!(", and so are {more} more pairs") } else { String::new() };
        reading.warn(format_args!("`{a}` and `{b}` are read as different {what}{more}"));
    }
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
