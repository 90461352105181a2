//! The field that has the event time of a message.

use std::ops::Range;

use ringfleet_control::Scalar;

use crate::calendar::{DAY, TimeKind};
use crate::cell::Cell;
use crate::layout::Kind;
use crate::number::Punctuation;
use crate::read::Moment;
use crate::rows::{Encoder, Row, Rows};
use crate::time;
use crate::units::{UNITS, nanos_in};

const MILLISECOND: i128 = 1_000_000;
/// From 1976 to 2286. No number lies in it in two units, so a number that does only in another unit is suspect.
pub const PRESENT_MS: Range<u64> = 200_000_000_000..10_000_000_000_000;

/// Where the event time is in the messages of one layout, and how it is stored.
#[derive(Clone, Copy, Debug)]
pub struct TimeField {
    /// Its place among the fields.
    position: usize,
    offset: usize,
    scalar: Scalar,
    /// The nanoseconds per unit of the field, and of the numbers in its column.
    unit: i128,
    column_unit: i128,
    is_datetime: bool,
}

/// How a row has given its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeForm {
    /// As a count of some unit.
    Number,
    /// As a date or time without a zone, which counts as UTC.
    Naive,
    /// As a time with a zone or an offset.
    Zoned,
    /// As a time, in a format whose reader keeps no zones.
    Instant,
}

/// A time as it was given, before its field has rounded it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// From 1970.
    pub nanos: i128,
    /// How it was written.
    pub form: TimeForm,
}

impl Encoder {
    /// The field of this name, or the one that is read from this column. Without a unit it holds milliseconds.
    pub fn time_field(&self, name: &str) -> Result<TimeField, String> {
        let (fields, columns) = (&self.layout.fields, &self.columns[1..]);
        let by_column = || columns[..fields.len()].iter().position(|column| column.name == name);
        let Some(position) = fields.iter().position(|field| field.name == name).or_else(by_column) else {
            let known = Vec::from_iter(fields.iter().map(|field| field.name.as_str()));
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            return Err(format!("the message has no field `{name}` for its time; it has {known}"));
        };
        let field = &fields[position];
        let (offset, unit) = (field.range().start, field.time_unit.unwrap_or(MILLISECOND));
        let (scalar, unit, is_datetime) = match field.kind {
            Kind::Number(scalar @ (Scalar::U64 | Scalar::I64 | Scalar::F64)) => (scalar, unit, false),
            Kind::Number(scalar @ (Scalar::U32 | Scalar::I32)) if unit > MILLISECOND => (scalar, unit, false),
            Kind::Time(TimeKind::DateTime) => (Scalar::I64, 1_000, true),
            Kind::Time(TimeKind::Date) => (Scalar::I32, DAY, true),
            _ => {
                let (name, kind) = (&field.name, &field.kind);
                return Err(format!("the time `{name}` is {kind}, but must be a datetime or a number of 64 bits"));
            }
        };
        Ok(TimeField {
            position,
            offset,
            scalar,
            unit,
            column_unit: columns[position].unit.unwrap_or(unit),
            is_datetime,
        })
    }

    /// Keeps each row's time as it was given, for [`TimeField::stamp`], and its key, for [`Rows::spelling`].
    pub fn keep_originals(&mut self, time: TimeField) {
        self.stamped = Some(time);
    }
}

impl Stamp {
    fn of_text(text: &str) -> Option<Self> {
        let nanos = Moment::parse(text, None).map(|moment| moment.nanos).or_else(|| time::nanos(text))?;
        Some(Self { nanos, form: if time::is_zoned(text) { TimeForm::Zoned } else { TimeForm::Naive } })
    }

    /// Its milliseconds, and the nanoseconds beyond them. `None` before 1970, or if they overflow.
    #[must_use]
    #[inline]
    pub fn split(self) -> Option<(u64, u32)> {
        match u64::try_from(self.nanos) {
            Ok(nanos) => Some((nanos / MILLISECOND as u64, (nanos % MILLISECOND as u64) as u32)),
            Err(_) => Some((self.nanos.div_euclid(MILLISECOND).try_into().ok()?, (self.nanos % MILLISECOND) as u32)),
        }
    }
}

impl TimeField {
    /// The number of its column among the encoder's.
    pub(crate) fn column(self) -> usize {
        self.position + 1
    }

    #[inline]
    fn stored(self, payload: &[u8]) -> Stamp {
        let bytes = &payload[self.offset..];
        let word = || bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        let half = || bytes.first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
        let nanos = match self.scalar {
            Scalar::U32 => i128::from(half()) * self.unit,
            Scalar::I32 => i128::from(half().cast_signed()) * self.unit,
            Scalar::I64 => i128::from(word().cast_signed()) * self.unit,
            Scalar::F64 => nanos_in(&Cell::Float(f64::from_bits(word())), Punctuation::Plain, self.unit).unwrap_or(-1),
            _ => i128::from(word()) * self.unit,
        };
        Stamp { nanos, form: TimeForm::Number }
    }

    /// The time of one message in milliseconds. One before 1970, or NaN, is greater than every valid one.
    #[must_use]
    #[inline]
    pub fn read(self, payload: &[u8]) -> u64 {
        self.read_exact(payload).0
    }

    /// The same, with the nanoseconds beyond it that the field holds.
    #[must_use]
    #[inline]
    pub fn read_exact(self, payload: &[u8]) -> (u64, u32) {
        match self.scalar {
            Scalar::U64 | Scalar::I64 if self.unit == MILLISECOND => {
                (payload[self.offset..].first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes)), 0)
            }
            _ => self.stored(payload).split().unwrap_or((u64::MAX, 0)),
        }
    }

    /// The time of each row.
    #[must_use]
    pub fn of(self, rows: &Rows) -> Vec<u64> {
        rows.iter().map(|(_, payload)| self.read(payload)).collect()
    }

    /// The time of a row that is being encoded, unless its field has all that there is to know.
    pub(crate) fn given(self, encoder: &Encoder, row: &(impl Row + ?Sized)) -> Option<Stamp> {
        let column = self.column();
        let cell = row.cell(column).ok().filter(|cell| !cell.is_missing())?;
        let counted = || nanos_in(&cell, row.punctuation(), encoder.columns[column].unit?);
        let counted = || counted().map(|nanos| Stamp { nanos, form: TimeForm::Number });
        match &cell {
            Cell::Nanos(nanos) => Some(Stamp { nanos: *nanos, form: row.time_form(column) }),
            Cell::Moment(nanos, None) => Some(Stamp { nanos: *nanos, form: TimeForm::Naive }),
            Cell::Moment(nanos, Some(_)) => Some(Stamp { nanos: *nanos, form: TimeForm::Zoned }),
            Cell::Text(text) if text.contains([':', '-']) => Stamp::of_text(text).or_else(counted),
            _ => counted(),
        }
    }

    /// The time of one of these rows, from an encoder that [keeps originals](Encoder::keep_originals).
    #[must_use]
    #[inline]
    pub fn stamp(self, rows: &Rows, at: usize) -> Stamp {
        rows.originals.stamp(at).unwrap_or_else(|| self.stored(rows.row(at).1))
    }

    /// Reads ISO 8601, or a number in the field's unit. `None` stands for a field in milliseconds.
    pub fn parse(field: Option<Self>, text: &str) -> Result<Stamp, String> {
        let unit = field.map_or(MILLISECOND, |field| field.unit);
        match nanos_in(&Cell::Text(text.into()), Punctuation::Plain, unit) {
            Some(_) if field.is_some_and(|it| it.is_datetime) => {
                Err("is a number, but the time is a datetime".to_owned())
            }
            Some(nanos) => Ok(Stamp { nanos, form: TimeForm::Number }),
            None => Stamp::of_text(text).ok_or_else(|| "is not a time like 2026-03-14 09:15".to_owned()),
        }
    }

    /// The name of the field's unit, unless it is a `datetime`.
    #[must_use]
    pub fn unit_name(self) -> Option<&'static str> {
        UNITS.iter().find(|it| it.2 == self.unit && !self.is_datetime).map(|it| it.1)
    }

    /// The same field, for numbers in its own unit.
    #[must_use]
    pub fn without_column(self) -> Self {
        Self { column_unit: self.unit, ..self }
    }

    /// For each other unit, its name and what times of the present become if the column is really in that unit.
    pub fn misreadings(self) -> impl Iterator<Item = (&'static str, Range<u64>)> {
        // Days are too small a number to tell.
        UNITS[..4].iter().filter(move |it| it.2 != self.column_unit).map(move |&(_, name, unit)| {
            let misread =
                |time_ms: u64| u64::try_from(i128::from(time_ms) * self.column_unit / unit).unwrap_or(u64::MAX);
            (name, misread(PRESENT_MS.start)..misread(PRESENT_MS.end))
        })
    }

    /// A warning if the earliest time looks like one in another unit.
    #[must_use]
    pub fn doubt(self, first_ms: u64) -> Option<String> {
        let (likely, _) = self.misreadings().find(|(_, times)| times.contains(&first_ms))?;
        let (read, first) = (UNITS.iter().find(|it| it.2 == self.column_unit)?.1, time::shown(first_ms));
        Some(format!("the times are read as {read} and begin at {first}; if they are {likely}, declare that unit"))
    }
}
