//! Output: data to stdout as a table, JSON or YAML; everything else to stderr.

#[doc(hidden)]
pub mod capture;
pub mod terminal;

use std::fmt;
use std::io::{self, Write};

use comfy_table::{CellAlignment, presets};
use serde::Serialize;

use crate::error::{CtlError, CtlResult};

/// The form of what a verb prints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Aligned columns.
    #[default]
    Table,
    /// One JSON value with stable field names.
    Json,
    /// The same value as YAML.
    Yaml,
}

/// Rows under headings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table {
    headings: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A table with these headings.
    pub fn new(headings: &[&str]) -> Self {
        Self { headings: headings.iter().map(|&heading| heading.to_owned()).collect(), rows: Vec::new() }
    }

    /// Adds a row. It has as many cells as there are headings.
    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let row: Vec<String> = cells.into_iter().collect();
        assert_eq!(row.len(), self.headings.len(), "a row has as many cells as there are headings");
        self.rows.push(row);
    }

    /// Aligned text. Columns whose cells are all numbers are aligned to the right.
    ///
    /// Under `ringfleet::run`, the text fits the width of stdout if that is a terminal.
    pub fn render(&self) -> String {
        match terminal::width() {
            Some(width) => terminal::fit_table(self, width),
            None => self.aligned().trim_fmt() + "\n",
        }
    }

    fn aligned(&self) -> comfy_table::Table {
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING).set_header(&self.headings);
        table.add_rows(self.rows.iter().map(|row| row.iter().map(|cell| escape_controls(cell))));
        for (at, column) in table.column_iter_mut().enumerate() {
            column.set_padding((0, 2));
            if self.is_numeric(at) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        table
    }

    fn is_numeric(&self, at: usize) -> bool {
        let number = |cell: &str| {
            cell == "-" || cell.chars().all(|c| c.is_ascii_digit() || "+-.,%".contains(c)) && !cell.is_empty()
        };
        !self.rows.is_empty() && self.rows.iter().all(|row| number(&row[at]))
    }
}

/// Keeps a cell on one line, and keeps its text from being interpreted by the terminal.
pub fn escape_controls(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { c.escape_default().to_string() } else { c.to_string() }).collect()
}

/// `name: value` lines, aligned.
pub fn properties(pairs: &[(&str, String)]) -> String {
    let width = pairs.iter().map(|(name, _)| name.len()).max().unwrap_or(0) + 1;
    let text = pairs.iter().map(|(name, value)| format!("{:width$} {value}\n", format!("{name}:"))).collect();
    terminal::fit_lines(text, width + 1)
}

/// Writes text to stdout. A reader that went away (`| head`) ends the verb quietly, as it should.
pub fn write_text(text: &str) -> CtlResult {
    if capture::keep(text) {
        return Ok(());
    }
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(CtlError::failed("writing to stdout", error)),
        _ => Ok(()),
    }
}

/// Says a line to people, on stderr. If it cannot be written, as where that is closed or on a full disk, the verb goes on.
pub fn say(line: impl fmt::Display) {
    if !capture::keep("") {
        let _ = writeln!(io::stderr(), "{line}");
    }
}

/// Prints `value` in the wanted form; `table` makes the text for people.
pub fn print<T: Serialize>(format: Format, value: &T, table: impl FnOnce(&T) -> String) -> CtlResult {
    write_text(&render(format, value, table)?)
}

pub(crate) fn render<T: Serialize>(format: Format, value: &T, table: impl FnOnce(&T) -> String) -> CtlResult<String> {
    // YAML goes through the JSON value, so that both have the same shape (YAML would write enums as tags).
    let json = |value: &T| -> CtlResult<_> {
        let mut json = serde_json::to_value(value).map_err(|error| CtlError::failed("writing the output", error))?;
        crate::hex_fields::add(&mut json);
        Ok(json)
    };
    Ok(match format {
        Format::Table => table(value),
        Format::Json => format!("{:#}\n", json(value)?),
        Format::Yaml => {
            serde_yaml_ng::to_string(&json(value)?).map_err(|error| CtlError::failed("writing the output", error))?
        }
    })
}

/// A count with thousands separated, for people.
pub fn thousands(count: u64) -> String {
    let digits = count.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_align_text_left_and_numbers_right() {
        let mut table = Table::new(&["NAME", "SHARDS"]);
        table.row(["a".to_owned(), "256".to_owned()]);
        table.row(["flights".to_owned(), "8".to_owned()]);
        assert_eq!(table.render(), "NAME     SHARDS\na           256\nflights       8\n");
    }

    #[test]
    fn tables_align_wide_characters_and_escape_control_characters() {
        let mut table = Table::new(&["NAME", "N"]);
        table.row(["東京".to_owned(), "1".to_owned()]);
        table.row(["\x1b\n".to_owned(), "2".to_owned()]);
        assert_eq!(table.render(), "NAME      N\n東京      1\n\\u{1b}\\n  2\n");
    }

    #[test]
    fn the_three_forms_show_the_same_value() {
        #[derive(Serialize)]
        struct Thing {
            name: &'static str,
            state: Option<u8>,
        }
        let thing = Thing { name: "x", state: Some(3) };
        let form = |format| render(format, &thing, |t| format!("{}\n", t.name)).expect("renders");
        assert_eq!(form(Format::Table), "x\n");
        assert_eq!(form(Format::Json), "{\n  \"name\": \"x\",\n  \"state\": 3\n}\n");
        assert_eq!(form(Format::Yaml), "name: x\nstate: 3\n");
    }

    #[test]
    fn thousands_are_separated() {
        assert_eq!([0, 999, 1000, 336_776, 1_234_567].map(thousands), ["0", "999", "1,000", "336,776", "1,234,567"]);
    }

    #[test]
    fn properties_line_up() {
        assert_eq!(properties(&[("a", "1".into()), ("long", "2".into())]), "a:    1\nlong: 2\n");
    }
}
