//! The input files of the applications, read as `load` reads them.

use std::fmt::Display;
use std::path::Path;

use ringfleet_commands::out;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_records::read::{Column, Input, Options, Reader};
use ringfleet_records::{Error, ErrorKind};

/// Rows, and the name of their file for errors.
pub(crate) struct Table {
    pub reader: Reader,
    name: String,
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
        Ok(Self::of(reader, name))
    }

    pub(crate) fn of(reader: Reader, name: &str) -> Self {
        Self { reader, name: name.to_owned(), prints_warnings: true }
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
        for warning in self.reader.take_warnings().iter().filter(|_| self.prints_warnings) {
            out::say(out::escape_controls(&format!("warning: {}: {warning}", self.name)));
        }
        advanced
    }

    /// A number of the current row, if it has one.
    pub(crate) fn number(&self, column: usize) -> CtlResult<Option<f64>> {
        self.reader.number(column).map_err(|error| match error.kind() {
            ErrorKind::Decimal => self.error(format_args!("{error}; pass --decimal-mark")),
            _ => self.error(error),
        })
    }

    /// Something is wrong with the file.
    pub(crate) fn error(&self, cause: impl Display) -> CtlError {
        CtlError::usage(format!("reading {}", self.name), out::escape_controls(&cause.to_string()))
    }

    /// Something is wrong with the current row.
    pub(crate) fn row_error(&self, cause: impl Display) -> CtlError {
        self.error(format_args!("{}: {cause}", self.reader.place()))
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
    read(file.path()).map_err(|error| error.text.replace(&format!("reading {}: ", file.path().display()), ""))
}
