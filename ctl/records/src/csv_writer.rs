//! The one place where text becomes a cell of a CSV file, with the [guard](crate::formulas) against formulas.

use std::fmt::{Display, Write as _};
use std::io::{self, Write};

use crate::formulas;

/// Writes rows of any values. Every cell is guarded, except a negative number, which is no formula.
#[derive(Debug)]
pub struct CsvWriter<W> {
    output: W,
    /// The current row, with a comma after each cell.
    row: Vec<u8>,
    cell: String,
}

impl<W: Write> CsvWriter<W> {
    /// It writes each row at once, and does not flush.
    pub fn new(output: W) -> Self {
        Self { output, row: Vec::new(), cell: String::new() }
    }

    /// Adds cells to the current row.
    pub fn cells(&mut self, values: impl IntoIterator<Item = impl Display>) -> &mut Self {
        for value in values {
            self.cell.clear();
            write!(self.cell, "{value}").expect("a string has room");
            let is_negative_number = self.cell.starts_with('-') && self.cell.parse::<f64>().is_ok();
            let is_guarded = !is_negative_number && formulas::needs_guard(&self.cell);
            push(&self.cell, is_guarded, is_guarded, &mut self.row);
            self.row.push(b',');
        }
        self
    }

    /// Ends the current row.
    pub fn end(&mut self) -> io::Result<()> {
        self.row.pop();
        self.row.push(b'\n');
        let written = self.output.write_all(&self.row);
        self.row.clear();
        written
    }

    /// Adds cells of several types, and ends the row.
    pub fn row(&mut self, values: &[&dyn Display]) -> io::Result<()> {
        self.cells(values).end()
    }

    /// Writes a row of names, which are separated by spaces.
    pub fn header(&mut self, names: &str) -> io::Result<()> {
        self.cells(names.split(' ')).end()
    }
}

/// Appends a text of an export.
pub(crate) fn push_text(text: &str, verbatim: bool, out: &mut Vec<u8>) {
    push(text, !verbatim && formulas::needs_guard(text), false, out);
}

/// Quotes more than the csv crate would: spaces at the ends, which a reader takes for padding, a byte-order mark, which it drops,
/// and the delimiters of other locales, at which a spreadsheet would start a new cell.
fn push(text: &str, is_guarded: bool, is_quoted: bool, out: &mut Vec<u8>) {
    let guard = if is_guarded { "'" } else { "" };
    if is_quoted || text.contains([',', ';', '\t', '"', '\r', '\n', '\u{feff}']) || text.trim().len() != text.len() {
        out.extend_from_slice(format!("\"{guard}{}\"", text.replace('"', "\"\"")).as_bytes());
    } else {
        out.extend_from_slice(guard.as_bytes());
        out.extend_from_slice(text.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_values_stay_text_and_negative_numbers_stay_numbers() {
        let mut file = Vec::new();
        let mut csv = CsvWriter::new(&mut file);
        csv.header("a =1+1").unwrap();
        csv.cells([-1.5, 2.0]).row(&[&"-1+1", &"x;=\"a\"", &"", &"@a"]).unwrap();
        assert_eq!(str::from_utf8(&file).unwrap(), "a,\"'=1+1\"\n-1.5,2,\"'-1+1\",\"x;=\"\"a\"\"\",,\"'@a\"\n");
    }
}
