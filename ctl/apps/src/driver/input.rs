//! The input files of the applications, read as `load` reads them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;

use ringfleet_commands::files::count;
use ringfleet_commands::out;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_records::names::{self, alike};
use ringfleet_records::read::{Column, Form, Input, Moment, Options, Place, Reader};
use ringfleet_records::{Error, ErrorKind, excerpt};

use super::dialect::advised;
use super::reading::{Reading, say};

/// The members of JSON Lines that are remembered. Further ones are not reported as unused.
const MEMBERS_MAX: usize = 256;

/// Rows, and what there is to say about them.
pub(crate) struct Table {
    pub reader: Reader,
    pub reading: Reading,
    pub time_format: Option<String>,
    /// For each wanted column its field, and the names to watch for unless the user has chosen.
    pub(super) fields: Vec<(String, Option<Column>)>,
    /// Whether the application has `--column` for this file.
    pub(super) is_adjustable: bool,
    /// The columns that the file has.
    names: Vec<String>,
    rows: u64,
    /// For each cause, how many rows were skipped, and the first.
    skipped: BTreeMap<&'static str, (u64, Place)>,
    prints_warnings: bool,
}

impl Table {
    /// Opens a file, a pipe, or stdin for `-`.
    pub(crate) fn open(path: &Path, columns: &[Column], options: &Options) -> CtlResult<Self> {
        let name = path.display().to_string();
        let input = Input::open(path).map_err(|error| CtlError::usage(format!("reading {name}"), error))?;
        Self::new(input, &name, columns, options)
    }

    pub(crate) fn new(input: Input, name: &str, columns: &[Column], options: &Options) -> CtlResult<Self> {
        let reader = Reader::open(input, columns, options);
        let reader = reader.map_err(|error| CtlError::usage(format!("reading {name}"), error))?;
        Ok(Self::of(reader, name, columns))
    }

    pub(super) fn of(reader: Reader, name: &str, columns: &[Column]) -> Self {
        Self {
            names: reader.names().into_iter().map(String::from).collect(),
            reader,
            reading: Reading::new(name),
            time_format: None,
            fields: columns.iter().map(|column| (column.name().to_owned(), Some(column.clone()))).collect(),
            is_adjustable: false,
            rows: 0,
            skipped: BTreeMap::new(),
            prints_warnings: true,
        }
    }

    /// For a second pass over a file, whose warnings the first has printed.
    pub(crate) fn without_warnings(self) -> Self {
        Self { prints_warnings: false, ..self }
    }

    /// Moves to the next row; `false` at the end.
    pub(crate) fn advance(&mut self) -> CtlResult<bool> {
        self.try_advance().map_err(|error| self.error(error))
    }

    /// As [`Table::advance`], with the reader's own error, which tells whether reading can continue.
    pub(crate) fn try_advance(&mut self) -> Result<bool, Error> {
        let advanced = self.reader.advance();
        self.rows += u64::from(!matches!(advanced, Ok(false)));
        for warning in self.reader.take_warnings().iter().filter(|_| self.prints_warnings) {
            say(&format!("warning: {}: {warning}", self.reading.name));
        }
        if self.reader.form() == Form::JsonLines {
            for member in self.reader.names() {
                if self.names.len() < MEMBERS_MAX && !self.names.iter().any(|known| alike(known, member)) {
                    self.names.push(member.to_owned());
                }
            }
        }
        advanced
    }

    /// The file's name for a wanted column, if it has one so far.
    pub(crate) fn source(&self, column: usize) -> Option<&str> {
        self.reader.source(column, &self.names)
    }

    /// The columns of the file that no field reads.
    pub(crate) fn unused(&self) -> Vec<String> {
        let used = Vec::from_iter((0..self.fields.len()).filter_map(|column| self.source(column)));
        self.names.iter().filter(|name| !name.is_empty() && !used.contains(&name.as_str())).cloned().collect()
    }

    /// A number of the current row, if it has one.
    pub(crate) fn number(&self, column: usize) -> CtlResult<Option<f64>> {
        self.reader.number(column).map_err(|error| self.number_error(&error))
    }

    /// The same with its unit: a currency, `%` or nothing.
    pub(crate) fn quantity(&self, column: usize) -> CtlResult<Option<(f64, String)>> {
        self.reader.quantity(column).map_err(|error| self.number_error(&error))
    }

    fn number_error(&self, error: &Error) -> CtlError {
        let advice = if error.kind() == ErrorKind::Decimal { "; pass --decimal-mark" } else { "" };
        self.error(format_args!("{error}{advice}"))
    }

    /// A time of the current row.
    pub(crate) fn time(&self, column: usize) -> CtlResult<Moment> {
        let moment = self.reader.time(column, self.time_format.as_deref()).map_err(|error| match error.kind() {
            ErrorKind::Value if self.time_format.is_none() => {
                self.error(format_args!("{error}; for another form, pass --time-format, such as '%d/%m/%Y %H:%M'"))
            }
            _ => self.error(advised(&error)),
        })?;
        moment.ok_or_else(|| self.row_error(format_args!("`{}` is missing", self.fields[column].0)))
    }

    /// Counts the current row as skipped. `cause` follows a number of rows.
    pub(crate) fn skip(&mut self, cause: &'static str) {
        self.skipped.entry(cause).or_insert((0, self.reader.place())).0 += 1;
    }

    /// Something is wrong with the file.
    pub(crate) fn error(&self, cause: impl Display) -> CtlError {
        CtlError::usage(format!("reading {}", self.reading.name), out::escape_controls(&cause.to_string()))
    }

    /// Something is wrong with the current row.
    pub(crate) fn row_error(&self, cause: impl Display) -> CtlError {
        self.error(format_args!("{}: {cause}", self.reader.place()))
    }

    /// Says how the file was read.
    pub(crate) fn report(mut self) {
        let unused = self.unused();
        for warning in Vec::from_iter(unused.iter().filter_map(|name| self.doubt(name))) {
            self.reading.warn(warning);
        }
        let chosen = self.fields.iter().enumerate().filter_map(|(at, (field, _))| {
            self.source(at)
                .map(|name| if name == field { field.clone() } else { format!("{field}=`{}`", excerpt(name)) })
        });
        let mut notes = vec![("columns", Vec::from_iter(chosen).join(", "))];
        notes.extend((!unused.is_empty()).then(|| ("unused", names::list(&unused))));
        let mut skipped = Vec::new();
        let format = match self.reader.form() {
            Form::Csv { delimiter, header_line, filler_rows } => {
                skipped.extend((header_line > 1).then(|| count(header_line - 1, "line") + " above the header"));
                skipped.extend((filler_rows > 0).then(|| count(filler_rows, "row") + " with no values or the header"));
                format!("CSV, separated by `{}`", char::from(delimiter))
            }
            Form::JsonLines => "JSON Lines".to_owned(),
            Form::Parquet => "Parquet".to_owned(),
            Form::Avro => "Avro".to_owned(),
        };
        let causes = self.skipped.iter();
        skipped.extend(causes.map(|(cause, (rows, first))| format!("{} {cause}, from {first}", count(*rows, "row"))));
        notes.extend((!skipped.is_empty()).then(|| ("skipped", skipped.join("; "))));
        self.reading.notes.splice(..0, notes);
        self.reading.print(format_args!("{} of {format}", count(self.rows, "row")));
    }

    /// The warning for an unused column that may be meant as a field.
    fn doubt(&self, name: &str) -> Option<String> {
        self.fields.iter().enumerate().find_map(|(at, (field, column))| {
            let (mut spellings, shown) = (column.as_ref()?.spellings(), excerpt(name));
            let doubt = match self.source(at) {
                Some(used) if spellings.any(|it| alike(it, name)) => {
                    format!("`{field}` comes from `{}`", excerpt(used))
                }
                None if spellings.any(|it| names::resembles(name, it)) => format!("there is no `{field}`"),
                _ => return None,
            };
            let advice =
                if self.is_adjustable { format!("pass --column '{field}={shown}'") } else { "rename it".into() };
            Some(format!("the column `{shown}` is not read, and {doubt}; if it is meant, {advice}"))
        })
    }
}

/// Parses `--decimal-mark`.
pub(crate) fn decimal_mark(text: &str) -> Result<char, &'static str> {
    text.parse().ok().filter(|mark| matches!(mark, '.' | ',')).ok_or("expected `.` or `,`")
}

/// Passes `read` the path of a file with this content.
#[cfg(test)]
pub(crate) fn with_file<T>(content: impl AsRef<[u8]>, read: impl FnOnce(&Path) -> CtlResult<T>) -> Result<T, String> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, content).expect("written");
    super::reading::forget();
    read(file.path()).map_err(|error| error.text.replace(&format!("reading {}: ", file.path().display()), ""))
}
