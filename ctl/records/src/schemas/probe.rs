//! One value of a record, by which a source chooses the record's message.

#[cfg(test)]
#[cfg(all(feature = "avro", feature = "protobuf"))]
mod tests;

use super::{Converted, Embedded};
use crate::cell::Cell;
use crate::error::Error;
use crate::read::{Column, JsonObject};
use crate::record::parse_object;
use crate::rows::Row;
use crate::scan::Scanner;

/// What a probe looks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sought {
    /// The value of a column, such as `source.table`.
    Column(String),
    /// The full name of the record's type. In an Avro union it is that of the record's branch.
    SchemaName,
}

impl Sought {
    pub(super) fn columns(&self) -> Vec<Column> {
        match self {
            Self::Column(name) => vec![Column::optional(name)],
            Self::SchemaName => Vec::new(),
        }
    }
}

/// What a probe has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// The value is null or absent.
    Nothing,
    /// A text, or the spelling of a number, a bool or an enum's symbol.
    Text(String),
    /// A nested record, whose members are columns too.
    Record,
    /// Any other value, such as a list.
    Other,
}

impl Found {
    pub(super) fn of(cell: &Cell<'_>) -> Self {
        match cell {
            Cell::Null | Cell::Absent => Self::Nothing,
            Cell::Bool(value) => Self::Text(value.to_string()),
            Cell::Int(value) => Self::Text(value.to_string()),
            Cell::Float(value) => Self::Text(value.to_string()),
            Cell::Text(text) | Cell::Decimal(text) => Self::Text(text.to_string()),
            Cell::Nested(value) if value.is_object() => Self::Record,
            _ => Self::Other,
        }
    }
}

/// Finds one value in JSON objects, where a [`JsonEncoder`](crate::JsonEncoder) would find it.
#[derive(Clone, Debug)]
pub struct JsonProbe {
    /// Empty if the schema's name is sought.
    columns: Vec<Column>,
    scanner: Scanner,
    embedded: Embedded,
}

impl JsonProbe {
    /// Only Kafka Connect's JSON has a schema with a name.
    #[must_use]
    pub fn new(sought: &Sought) -> Self {
        let columns = sought.columns();
        Self { scanner: Scanner::new(&columns), embedded: Embedded::default(), columns }
    }

    /// Fails if a column is sought in something other than an object.
    pub fn find(&mut self, text: &str) -> Result<Found, Error> {
        let text = self.embedded.open(text.trim_start_matches('\u{feff}').trim(), &self.columns);
        if self.columns.is_empty() {
            return Ok(self.embedded.name().map_or(Found::Nothing, |name| Found::Text(name.to_owned())));
        }
        if self.scanner.scan(text) {
            let row = self.scanner.row(text);
            return match row.token(0).bytes().next() {
                Some(b'{') => Ok(Found::Record),
                Some(b'[') => Ok(Found::Other),
                _ => Converted(&self.embedded, row).cell(0).map(|cell| Found::of(&cell)),
            };
        }
        let object = JsonObject { object: &parse_object(text)?, text: text.as_bytes(), columns: &self.columns };
        Converted(&self.embedded, object).cell(0).map(|cell| Found::of(&cell))
    }
}
