//! One JSON object per line.

use serde_json::{Map, Value};

use super::lines::Lines;
use super::{Column, Place, Table, not_utf8};
use crate::cell::Cell;
use crate::error::{Error, ErrorKind, excerpt};
use crate::rows::Row;
use crate::{json, names};

pub(super) struct JsonLines {
    lines: Lines,
    line: Vec<u8>,
    columns: Vec<Column>,
    object: Map<String, Value>,
}

impl JsonLines {
    pub fn new(lines: Lines, columns: &[Column]) -> Self {
        Self { lines, line: Vec::new(), columns: columns.to_vec(), object: Map::new() }
    }

    /// The member that a name such as `at.x` or `ends.0.x` leads to.
    fn find<'a>(&self, object: &'a Map<String, Value>, name: &str) -> Result<Option<&'a Value>, Error> {
        if let Some(value) = object.get(name) {
            return Ok(Some(value));
        }
        let keys: Vec<&String> = object.keys().collect();
        if let Some(at) = names::bind(&keys, &[Column::optional(name)])?[0] {
            let is_taken = |other: &Column| other.name == *keys[at] && !other.name.eq_ignore_ascii_case(name);
            if !self.columns.iter().any(is_taken) {
                return Ok(object.get(keys[at]));
            }
        }
        let Some((outer, last)) = name.rsplit_once('.') else { return Ok(None) };
        match self.find(object, outer)? {
            Some(Value::Object(inner)) => self.find(inner, last),
            Some(Value::Array(items)) => Ok(last.parse().ok().and_then(|at: usize| items.get(at))),
            _ => Ok(None),
        }
    }
}

impl Row for JsonLines {
    fn cell(&self, column: usize) -> Result<Cell<'_>, Error> {
        let column = &self.columns[column];
        match self.find(&self.object, &column.name)? {
            Some(value) => Ok(Cell::of_json(value)),
            None if column.optional => Ok(Cell::Null),
            None => {
                let keys: Vec<&String> = self.object.keys().collect();
                Err(Error::new(ErrorKind::MissingColumn, format_args!("not among the members {}", names::list(&keys))))
            }
        }
    }
}

impl Table for JsonLines {
    fn advance(&mut self) -> Result<bool, Error> {
        if !self.lines.read(&mut self.line)? {
            return Ok(false);
        }
        let text = str::from_utf8(&self.line).map_err(|_| not_utf8())?.trim();
        if text.starts_with('[') || text == "{" {
            let advice = "expected one JSON object per line; convert an array with `jq -c '.[]'`, \
                          and indented objects with `jq -c .`";
            return Err(Error::new(ErrorKind::Format, advice));
        }
        let cause = match json::parse_exact(text) {
            Ok(Value::Object(object)) => {
                self.object = object;
                return Ok(true);
            }
            Ok(_) => format!("`{}` is not a JSON object", excerpt(text)),
            Err(error) => format!("not JSON: {}", error.to_string().replace("at line 1 column", "at column")),
        };
        Err(Error::new(ErrorKind::Row, cause))
    }

    fn place(&self) -> Place {
        Place::Line(self.lines.number)
    }

    fn is_buffered(&self) -> bool {
        memchr::memchr2(b'\n', b'\r', self.lines.text.buffer().trim_ascii_start()).is_some()
    }
}
