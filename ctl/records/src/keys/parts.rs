//! The parts of keys: signed integers, and the columns of a key that has several.

use std::borrow::Cow;

use ringfleet_control::{KeyColumn, KeyPart, KeyType, join_key};
use serde_json::Value;

use super::{KeyError, KeyForm, Keys, digits};
use crate::cell::{self, Cell};
use crate::error::{Error, ErrorKind, excerpt};
use crate::key::Key;
use crate::names;
use crate::number::{self, Punctuation};
use crate::read::Column;
use crate::time::Moment;

pub(crate) const DAY_NANOS: i128 = 86_400 * 1_000_000_000;

impl Keys {
    /// The set's columns, if its keys have several.
    pub(crate) fn several_columns(&self) -> &[KeyColumn] {
        if matches!(self.key_type, KeyType::Columns(_)) { &self.columns } else { &[] }
    }

    /// The column of this name, as the part of a key at that position.
    pub(crate) fn column(&self, position: usize, column: Column) -> Column {
        let is_time = self.several_columns().get(position).is_some_and(|it| it.part == KeyPart::Date);
        Column { is_time, ..column }
    }

    /// Whether a key may have so many parts, which is not one.
    pub(crate) fn check_parts(&self, count: usize) -> Result<(), KeyError> {
        Err(KeyError(match self.key_type {
            _ if count == 0 => "a key needs at least one part".to_owned(),
            _ if self.form == KeyForm::U64 => format!("with {}u64, a key has one part, not {count}", self.option),
            KeyType::Number | KeyType::Text => return Ok(()),
            KeyType::Columns(parts) if parts.iter().count() == count => return Ok(()),
            KeyType::Columns(_) => format!("a key of this set has the parts {}, not {count} parts", self.listed()),
            other => format!("a key of this set is one {other}, not {count} parts"),
        }))
    }

    pub(crate) fn listed(&self) -> String {
        names::list(&Vec::from_iter(self.columns.iter().map(|column| column.name.as_str())))
    }

    /// The one spelling of the part at this position. `file` is the punctuation of the table that it is from.
    pub(crate) fn part<'a>(
        &self,
        position: usize,
        cell: Cell<'a>,
        file: Option<Punctuation>,
    ) -> Result<Cow<'a, str>, Error> {
        let declared = match self.key_type {
            KeyType::Columns(parts) => parts.iter().nth(position),
            KeyType::Integer => Some(KeyPart::Integer),
            _ => None,
        };
        let misfit = |cell: &Cell<'_>, expected: &str| {
            Error::new(ErrorKind::Key, format_args!("the key has {}, which is not {expected}", cell.shown()))
        };
        let text: Cow<'a, str> = match (declared, cell) {
            (Some(KeyPart::Bool), Cell::Bool(value)) => value.to_string().into(),
            // Files spell a bool in several ways, and only a declared column makes one key of them.
            (None | Some(KeyPart::Text), cell @ Cell::Bool(_)) => {
                return Err(misfit(&cell, "text or an integer (declare the key's columns, and this one as bool)"));
            }
            (None | Some(KeyPart::Text | KeyPart::Date), Cell::Nanos(nanos) | Cell::Moment(nanos, None)) => {
                date(nanos).ok_or_else(|| misfit(&Cell::Nanos(nanos), "a date or a midnight in UTC"))?.into()
            }
            (Some(KeyPart::Date), Cell::Text(text)) if text.len() >= "2026-03-14".len() => {
                Moment::parse(&text, None).and_then(|moment| date(moment.nanos)).map_or(text, Cow::Owned)
            }
            (Some(KeyPart::Integer), Cell::Text(text)) if !text.is_empty() && text.parse::<i64>().is_err() => {
                let plain = number::plain(&text, file.unwrap_or_default().for_integers()).ok();
                let whole = plain.filter(|plain| !plain.contains(['e', 'E'])).and_then(|plain| number::whole(&plain));
                whole.map_or(text, |(is_negative, magnitude)| digits(is_negative, magnitude).into())
            }
            (None | Some(KeyPart::Text), Cell::Text(text)) if !text.is_empty() => self.text_part(text, file)?,
            (_, Cell::Text(text)) if !text.is_empty() => text,
            (_, other) => self.text_of_cell(&other)?.into_owned().into(),
        };
        match declared {
            Some(part) => part.read(text.clone()).ok_or_else(|| misfit(&Cell::Text(text), part.expected())),
            None => Ok(text),
        }
    }

    /// Where keys are numbers, a part raises the doubts that a whole key would.
    fn text_part<'a>(&self, text: Cow<'a, str>, file: Option<Punctuation>) -> Result<Cow<'a, str>, KeyError> {
        if self.form != KeyForm::Auto {
            return Ok(text);
        }
        if cell::is_marker(&text) {
            return Err(self.missing(&text));
        }
        if self.has_texts() {
            return Ok(text);
        }
        self.of_other_text(&text, file)?;
        let plain = file.map(|punctuation| self.unformatted(&text, punctuation)).transpose()?;
        let number = plain.filter(|plain| *plain != text && number::whole(plain).is_some()).map(Cow::into_owned);
        Ok(number.map_or(text, Cow::Owned))
    }

    /// The key of what [`join_key`] has made of parts, or of the spelling of a hash.
    pub(crate) fn of_joined(&self, text: &str) -> Result<u64, KeyError> {
        let read = KeyType::Text.read(text).map_err(|cause| KeyError(format!("the key `{}` {cause}", excerpt(text))));
        self.check(read?.key, &Cell::Text(Cow::Borrowed(text)))
    }

    /// The key with these parts.
    pub(crate) fn read_parts(&self, cells: Vec<Cell<'_>>) -> Result<Key, Error> {
        if let [only] = &cells[..] {
            return match only {
                Cell::Text(text) => Ok(self.read(text)?),
                other => self.read_cell(other),
            };
        }
        self.check_parts(cells.len())?;
        let named = |at: usize, error: Error| match self.several_columns().get(at) {
            Some(column) => error.at(format_args!("column `{}`", column.name)),
            None => error,
        };
        let parts =
            cells.into_iter().enumerate().map(|(at, cell)| self.part(at, cell, None).map_err(|it| named(at, it)));
        let text = join_key(&parts.collect::<Result<Vec<_>, _>>()?);
        Ok(Key::new(self.key_type, self.of_joined(&text)?, Some(text)))
    }

    /// The key of a JSON value. An array has its parts, and so has an object with the set's columns.
    ///
    /// `masked` is the same value with null for each string that only keeps the digits of a number.
    pub(crate) fn read_masked(&self, value: &Value, masked: &Value) -> Result<Key, Error> {
        fn cell<'a>(value: &'a Value, masked: &Value) -> Cell<'a> {
            match value {
                Value::String(text) if masked.is_null() => Cell::Decimal(Cow::Borrowed(text)),
                other => Cell::of_json(other),
            }
        }
        self.read_parts(match value {
            Value::Array(items) => items.iter().enumerate().map(|(at, item)| cell(item, &masked[at])).collect(),
            Value::Object(members) if !self.several_columns().is_empty() => {
                self.members(members.keys())?.into_iter().map(|name| cell(&value[name], &masked[name])).collect()
            }
            other => vec![cell(other, masked)],
        })
    }

    /// The set's columns, as they are read.
    pub(crate) fn wanted(&self) -> Vec<Column> {
        let columns = self.several_columns().iter().enumerate();
        columns.map(|(at, column)| self.column(at, Column::required(&column.name))).collect()
    }

    /// Which of these names each of the set's columns has.
    pub(crate) fn members<'a>(&self, names: impl Iterator<Item = &'a String>) -> Result<Vec<&'a str>, Error> {
        let names = Vec::from_iter(names.map(String::as_str));
        Ok(names::bind(&names, &self.wanted())?.into_iter().flatten().map(|at| names[at]).collect())
    }
}

/// The day that begins at this time in UTC.
fn date(nanos: i128) -> Option<String> {
    let days = i64::try_from(nanos / DAY_NANOS).ok().filter(|_| nanos % DAY_NANOS == 0)?;
    let day = jiff::civil::date(1970, 1, 1).checked_add(jiff::Span::new().try_days(days).ok()?).ok()?;
    (day.year() > 0).then(|| day.to_string())
}
