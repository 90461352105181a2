//! The semantic types of Kafka Connect and Debezium: a name in the schema says what a plain value stands for.
//!
//! A value that lacks the form of its type is passed on unchanged, so that its field refuses it and shows it.

use serde_json::Value;

use crate::cell::Cell;
use crate::time::{self, Moment};
use crate::{number, typed};

pub(super) const MICRO: i128 = 1_000;
pub(super) const MILLI: i128 = 1_000_000;
pub(super) const SECOND: i128 = 1_000_000_000;
const MINUTE: i128 = 60 * SECOND;
const HOUR: i128 = 60 * MINUTE;
pub(super) const DAY: i128 = 24 * HOUR;
/// Debezium's own length when it writes an interval as a number, so that all its modes agree.
const YEAR: i128 = 1461 * DAY / 4;
const MONTH: i128 = YEAR / 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    Time(Time),
    /// Bytes with the digits as a big-endian two's complement.
    Decimal {
        scale: i64,
    },
    /// A record of `scale`, and of such bytes as `value`.
    VariableDecimal,
    /// Bytes with the lowest bit first.
    Bits,
}

/// How a date, a time of day, a timestamp or a duration is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Time {
    /// A count of so many nanoseconds.
    Ticks(i128),
    /// The same from 1970, for a date or for a timestamp without a zone.
    Local(i128),
    /// `2026-03-14T09:15:00.5+01:00`.
    Timestamp,
    /// `2026-03-14T09:15:00.5Z`, although its column has no zone.
    LocalTimestamp,
    /// `2026-03-14Z`.
    Date,
    /// `09:15:00.5Z`.
    OfDay,
    /// `P1Y2M3DT4H5M6.5S`, each part with its own sign.
    Interval,
    /// A record of the parts.
    Structured,
}

impl Meaning {
    /// `parameters` are those of the schema with this name.
    pub(super) fn of(name: &str, parameters: &Value) -> Option<Self> {
        let (package, name) = name.rsplit_once('.')?;
        Some(match (package, name) {
            ("org.apache.kafka.connect.data", "Decimal") => {
                let scale = &parameters["scale"];
                Self::Decimal { scale: scale.as_i64().or_else(|| scale.as_str()?.parse().ok()).unwrap_or(0) }
            }
            ("org.apache.kafka.connect.data", "Timestamp") => Self::Time(Time::Ticks(MILLI)),
            ("org.apache.kafka.connect.data", "Date" | "Time") | ("io.debezium.time", _) => Self::Time(Time::of(name)?),
            ("io.debezium.data", "VariableScaleDecimal") => Self::VariableDecimal,
            ("io.debezium.data", "Bits") => Self::Bits,
            _ => return None,
        })
    }
}

impl Time {
    /// By the name that Debezium gives the type, without its package.
    pub(super) fn of(name: &str) -> Option<Self> {
        Some(match name {
            "Date" => Self::Local(DAY),
            "Timestamp" => Self::Local(MILLI),
            "MicroTimestamp" => Self::Local(MICRO),
            "NanoTimestamp" => Self::Local(1),
            "Time" => Self::Ticks(MILLI),
            "MicroTime" | "MicroDuration" => Self::Ticks(MICRO),
            "NanoTime" | "NanoDuration" => Self::Ticks(1),
            "ZonedTimestamp" => Self::Timestamp,
            "IsoTimestamp" => Self::LocalTimestamp,
            "IsoDate" => Self::Date,
            "ZonedTime" | "IsoTime" => Self::OfDay,
            "Interval" => Self::Interval,
            "StructuredDate" | "StructuredTime" | "StructuredTimestamp" | "StructuredDuration" => Self::Structured,
            "StructuredZonedTime" | "StructuredZonedTimestamp" => Self::Structured,
            _ => return None,
        })
    }

    /// For a field with a unit of time. Any other field takes the number or the text as it is.
    pub(super) fn read(self, cell: Cell<'_>) -> Cell<'_> {
        let nanos = match (self, &cell) {
            (Self::Ticks(unit) | Self::Local(unit), Cell::Int(count)) => count.checked_mul(unit),
            // Early releases of Debezium wrote durations as doubles.
            (Self::Ticks(unit) | Self::Local(unit), Cell::Float(count)) => {
                count.is_finite().then(|| (count * unit as f64) as i128)
            }
            (Self::Ticks(unit) | Self::Local(unit), Cell::Text(count)) => billionths(count, unit),
            (Self::Timestamp | Self::LocalTimestamp, Cell::Text(text)) => time::nanos(text),
            (Self::Date, Cell::Text(text)) => time::nanos(text.trim_end_matches('Z')),
            (Self::OfDay, Cell::Text(text)) => time::nanos(&format!("1970-01-01T{text}")).map(|it| it.rem_euclid(DAY)),
            (Self::Interval, Cell::Text(text)) => interval(text),
            (Self::Structured, Cell::Nested(parts)) => structured(parts),
            _ => None,
        };
        let Some(nanos) = nanos else { return cell };
        match (self, &cell) {
            (Self::Local(_) | Self::LocalTimestamp | Self::Date, _) => Cell::Moment(nanos, None),
            (Self::Timestamp, Cell::Text(text)) => zoned(nanos, Moment::parse(text, None).map_or(0, |it| it.offset_s)),
            (Self::Structured, Cell::Nested(parts)) if parts.get("year").is_some() => {
                match parts["offsetSeconds"].as_i64().and_then(|offset_s| offset_s.try_into().ok()) {
                    Some(offset_s) => zoned(nanos, offset_s),
                    None => Cell::Moment(nanos, None),
                }
            }
            _ => Cell::Nanos(nanos),
        }
    }
}

/// An instant that was written with this offset from UTC.
pub(super) fn zoned(nanos: i128, offset_s: i32) -> Cell<'static> {
    if offset_s == 0 { Cell::Nanos(nanos) } else { Cell::Moment(nanos, Some(offset_s)) }
}

/// Whether a record of this name is the row of a table, as Debezium names it: `shop.public.orders.Value`.
///
/// Connect's own `Timestamp` is an instant. But Debezium uses it only for columns without a zone.
pub(super) fn is_debezium_row(name: &str) -> bool {
    name.strip_suffix(".Value").is_some_and(|table| table.contains('.'))
}

/// The name of Connect's own timestamp, and that of Debezium's, which has the same unit.
pub(super) const CONNECT_TIMESTAMP: &str = "org.apache.kafka.connect.data.Timestamp";
pub(super) const DEBEZIUM_TIMESTAMP: &str = "io.debezium.time.Timestamp";

/// Nanoseconds in a count of units, which may have a fraction.
fn billionths(count: &str, unit: i128) -> Option<i128> {
    let (digits, exponent) = count.split_once(['e', 'E']).unwrap_or((count, "0"));
    let (is_negative, magnitude) =
        number::whole(&format!("{digits}e{}", exponent.parse::<i8>().ok()?.checked_add(9)?))?;
    let nanos = i128::try_from(magnitude).ok()?.checked_mul(unit)? / SECOND;
    Some(if is_negative { -nanos } else { nanos })
}

fn interval(text: &str) -> Option<i128> {
    let (days, clock) = text.strip_prefix('P')?.split_once('T')?;
    let mut total = 0_i128;
    for (mut rest, units) in
        [(days, [('Y', YEAR), ('M', MONTH), ('D', DAY)]), (clock, [('H', HOUR), ('M', MINUTE), ('S', SECOND)])]
    {
        for (letter, unit) in units {
            if let Some((count, after)) = rest.split_once(letter) {
                (total, rest) = (total.checked_add(billionths(count, unit)?)?, after);
            }
        }
        rest.is_empty().then_some(())?;
    }
    Some(total)
}

fn structured(parts: &Value) -> Option<i128> {
    let part = |name: &str| i128::from(parts[name].as_i64().unwrap_or(0));
    let sum = |units: &[(&str, i128)]| units.iter().map(|(name, unit)| part(name) * unit).sum::<i128>() + part("nanos");
    if parts["specialValue"].as_str().is_some_and(|infinity| !infinity.is_empty()) {
        return None;
    }
    if parts.get("seconds").is_some() {
        let units = [
            ("years", YEAR),
            ("months", MONTH),
            ("days", DAY),
            ("hours", HOUR),
            ("minutes", MINUTE),
            ("seconds", SECOND),
        ];
        return Some(sum(&units));
    }
    let clock = sum(&[("hour", HOUR), ("minute", MINUTE), ("second", SECOND), ("offsetSeconds", -SECOND)]);
    match parts.get("year") {
        Some(_) => Some(midnight(part("year"), part("month"), part("day"))? + clock),
        None => Some(clock.rem_euclid(DAY)),
    }
}

/// Nanoseconds from 1970 to the start of a day.
pub(super) fn midnight(year: i128, month: i128, day: i128) -> Option<i128> {
    time::nanos(&format!("{year:04}-{month:02}-{day:02}"))
}

/// No field takes one of over 64 bytes or 127 places.
pub(super) fn decimal(digits: &[u8], scale: i64) -> Cell<'static> {
    typed::packed_decimal(digits, scale).unwrap_or(Cell::Binary)
}

pub(super) fn bits(bytes: &[u8]) -> Cell<'static> {
    let value = bytes.iter().rev().try_fold(0_i128, |all, byte| Some(all.checked_mul(256)? | i128::from(*byte)));
    value.map_or(Cell::Binary, Cell::Int)
}

/// A member of a record in a list. It fills the field of its own name, so a time takes the unit that ends that name.
pub(super) fn member(name: &str, cell: Cell<'_>) -> Value {
    fn in_unit(cell: Cell<'_>, unit: i128) -> Cell<'_> {
        match cell {
            Cell::Nanos(nanos) | Cell::Moment(nanos, _) => Cell::Int(nanos.div_euclid(unit)),
            Cell::List(items) => Cell::List(items.into_iter().map(|item| in_unit(item, unit)).collect()),
            other => other,
        }
    }
    match time::unit(name) {
        Some(unit) => in_unit(cell, unit).into_json(),
        None => cell.into_json(),
    }
}
