//! Batches of plain numbers and times, encoded a column at a time. Any other batch, and any with a bad value, is left to the row-wise encoder.

use ringfleet_control::Scalar;

use super::columns::Cursor;
use super::zones::Clock;
use crate::calendar::TimeKind;
use crate::cell::Cell;
use crate::event_time::Stamp;
use crate::layout::{Field, Kind};
use crate::number::Punctuation;
use crate::rows::Row;
use crate::{Encoder, Rows};

/// The values of a column.
#[derive(Clone, Copy)]
pub(super) enum Numbers<'a> {
    Signed(&'a [i64]),
    Unsigned(&'a [u64]),
    Float(&'a [f64]),
}

/// The values of a column of times.
#[derive(Clone, Copy)]
pub(super) struct Times<'a> {
    pub ticks: &'a [i64],
    /// The nanoseconds per tick.
    pub unit: i128,
    pub clock: Option<&'a Clock>,
}

/// What a field is filled from.
enum Source<'a> {
    Numbers(Scalar, Numbers<'a>),
    /// With the nanoseconds per unit of the field.
    Ticks(Scalar, i128, Times<'a>),
    Calendar(TimeKind, &'a Clock, Times<'a>),
    /// The same bytes for every row.
    Constant(Vec<u8>),
}

/// The bytes of a field for a cell without a value.
fn filler(field: &Field, default: Option<&Vec<u8>>, cell: &Cell<'_>) -> Option<Vec<u8>> {
    let mut bytes = default.cloned().unwrap_or_else(|| vec![0; field.kind.bytes()]);
    if default.is_none() {
        field.put(cell, Punctuation::Plain, &mut bytes).ok()?;
    }
    Some(bytes)
}

/// That of the field at this position.
fn source<'a>(encoder: &Encoder, cursor: &'a Cursor, at: usize) -> Option<Source<'a>> {
    let (field, default, column) = (&encoder.layout.fields[at], encoder.defaults[at].as_ref(), at + 1);
    if cursor.lacks(column) {
        return filler(field, default, &Cell::Absent).map(Source::Constant);
    }
    let is_stamped = encoder.stamped.is_some_and(|time| time.column() == column);
    match (&field.kind, cursor.times(column)) {
        (Kind::Number(scalar), Some(times)) if times.clock.is_none() => {
            Some(Source::Ticks(*scalar, field.time_unit?, times))
        }
        (Kind::Time(kind), Some(times)) if !is_stamped => Some(Source::Calendar(*kind, times.clock?, times)),
        (Kind::Number(scalar), None) => match cursor.numbers_or_nulls(column)? {
            // A default may stand in for NaN.
            Numbers::Float(_) if default.is_some() => None,
            numbers => Some(Source::Numbers(*scalar, numbers)),
        },
        _ => None,
    }
}

/// Appends all rows of the batch, or none and returns false.
pub(super) fn encode(encoder: &Encoder, cursor: &Cursor, rows: &mut Rows) -> bool {
    let (count, start) = (rows.keys.len(), rows.payloads.len());
    let is_encoded = append(encoder, cursor, rows).is_some();
    if !is_encoded {
        rows.keys.truncate(count);
        rows.payloads.truncate(start);
    }
    is_encoded
}

fn append(encoder: &Encoder, cursor: &Cursor, rows: &mut Rows) -> Option<()> {
    if encoder.key_source.has_parts() {
        return None;
    }
    let key_max = encoder.keys.as_ref().filter(|_| !encoder.converts_units())?.plain_max()?;
    let sources = (0..encoder.layout.fields.len()).map(|at| source(encoder, cursor, at));
    let sources: Vec<_> = sources.collect::<Option<_>>()?;
    let before = rows.keys.len();
    match cursor.numbers(0)? {
        Numbers::Unsigned(keys) => rows.keys.extend_from_slice(keys),
        Numbers::Signed(keys) if keys.iter().all(|key| *key >= 0) => {
            rows.keys.extend(keys.iter().map(|key| key.cast_unsigned()));
        }
        _ => return None,
    }
    if key_max < u64::MAX && rows.keys[before..].iter().any(|key| *key > key_max) {
        return None;
    }
    let (count, start, stride) = (rows.keys.len() - before, rows.payloads.len(), encoder.layout.bytes());
    rows.payloads.resize(start + count * stride, 0);
    for (field, source) in encoder.layout.fields.iter().zip(sources) {
        let place = Place { payloads: &mut rows.payloads[start..], stride, offset: field.range().start };
        match source {
            Source::Numbers(scalar, numbers) => place.fill_numbers(numbers, scalar)?,
            Source::Ticks(scalar, unit, times) => place.fill_integers(in_unit(times, unit)?.as_slice(), scalar)?,
            Source::Calendar(kind, clock, times) => {
                for (payload, ticks) in place.payloads.chunks_exact_mut(stride).zip(times.ticks) {
                    kind.put(&clock.read(i128::from(*ticks) * times.unit), &mut payload[field.range()])?;
                }
            }
            Source::Constant(bytes) if bytes.iter().all(|byte| *byte == 0) => {}
            Source::Constant(bytes) => {
                for payload in place.payloads.chunks_exact_mut(stride) {
                    payload[field.range()].copy_from_slice(&bytes);
                }
            }
        }
    }
    for (at, (field, default)) in encoder.layout.fields.iter().zip(&encoder.defaults).enumerate() {
        let Some(nulls) = cursor.nulls(at + 1) else { continue };
        let filler = filler(field, default.as_ref(), &Cell::Null)?;
        for (payload, _) in rows.payloads[start..].chunks_exact_mut(stride).zip(nulls).filter(|(_, is_valid)| !is_valid)
        {
            payload[field.range()].copy_from_slice(&filler);
        }
    }
    rows.ends.extend((1..=count).map(|row| start + row * stride));
    if let Some(time) = encoder.stamped
        && let Some(times) = cursor.times(time.column())
    {
        let form = cursor.time_form(time.column());
        for ticks in times.ticks {
            rows.originals.push_stamp(Stamp { nanos: i128::from(*ticks) * times.unit, form });
        }
    }
    Some(())
}

/// Times from 1970 on as counts of so many nanoseconds, rounded down.
fn in_unit(times: Times<'_>, unit: i128) -> Option<Vec<u64>> {
    let (finer, coarser) = (times.unit.min(unit), times.unit.max(unit));
    let factor = u64::try_from(coarser / finer).ok().filter(|_| coarser % finer == 0)?;
    let mut counts = Vec::with_capacity(times.ticks.len());
    for ticks in times.ticks {
        let ticks = u64::try_from(*ticks).ok()?;
        counts.push(match factor {
            _ if times.unit >= unit => ticks.checked_mul(factor)?,
            // A division by a constant is a multiplication.
            1_000 => ticks / 1_000,
            1_000_000 => ticks / 1_000_000,
            _ => ticks / factor,
        });
    }
    Some(counts)
}

/// One field of consecutive payloads.
struct Place<'a> {
    payloads: &'a mut [u8],
    stride: usize,
    offset: usize,
}

impl Place<'_> {
    fn fill<T: Copy, const N: usize>(self, values: &[T], bytes: impl Fn(T) -> Option<[u8; N]>) -> Option<()> {
        for (payload, value) in self.payloads.chunks_exact_mut(self.stride).zip(values) {
            payload[self.offset..][..N].copy_from_slice(&bytes(*value)?);
        }
        Some(())
    }

    fn fill_numbers(self, numbers: Numbers<'_>, scalar: Scalar) -> Option<()> {
        match (numbers, scalar) {
            (Numbers::Signed(values), _) => self.fill_integers(values, scalar),
            (Numbers::Unsigned(values), _) => self.fill_integers(values, scalar),
            (Numbers::Float(values), Scalar::F64) => self.fill(values, |value| Some(value.to_le_bytes())),
            (Numbers::Float(values), Scalar::F32) => self.fill(values, |value| {
                ((value as f32).is_finite() || !value.is_finite()).then_some((value as f32).to_le_bytes())
            }),
            (Numbers::Float(_), _) => None,
        }
    }

    fn fill_integers<T: Copy + Into<i128>>(self, values: &[T], scalar: Scalar) -> Option<()> {
        macro_rules! fill_as {
            ($integer:ty) => {
                self.fill(values, |value| <$integer>::try_from(value.into()).ok().map(<$integer>::to_le_bytes))
            };
        }
        match scalar {
            Scalar::U8 => fill_as!(u8),
            Scalar::U16 => fill_as!(u16),
            Scalar::U32 => fill_as!(u32),
            Scalar::U64 => fill_as!(u64),
            Scalar::I8 => fill_as!(i8),
            Scalar::I16 => fill_as!(i16),
            Scalar::I32 => fill_as!(i32),
            Scalar::I64 => fill_as!(i64),
            Scalar::U128 | Scalar::I128 | Scalar::F32 | Scalar::F64 => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::{ArrayRef, Float64Array, Int64Array, RecordBatch, TimestampMicrosecondArray, UInt64Array};

    use super::*;
    use crate::arrow::Binding;
    use crate::layout::Layout;
    use crate::{KeyForm, Keys};

    /// Columns of two rows: an ordinary value, and one at the edge of some type.
    fn edges() -> Vec<ArrayRef> {
        let around = |bits: u32| [(1_i64 << bits) - 1, 1 << bits, -(1 << bits), -(1 << bits) - 1];
        let signed = [0, 7, 8, 15, 16, 31, 32].into_iter().flat_map(around).chain([i64::MIN, i64::MAX]);
        let signed = signed.map(Some).chain([None]).map(|it| Arc::new(Int64Array::from(vec![Some(1), it])) as ArrayRef);
        let unsigned = [0, 255, 256, 1 << 63, u64::MAX].map(|it| Arc::new(UInt64Array::from(vec![1, it])) as ArrayRef);
        let floats = [0.1, -0.0, 3.0, 1e39, f64::NAN, f64::NEG_INFINITY].map(Some).into_iter().chain([None]);
        signed
            .chain(unsigned)
            .chain(floats.map(|it| Arc::new(Float64Array::from(vec![Some(1.0), it])) as ArrayRef))
            .collect()
    }

    #[test]
    fn columns_give_the_bytes_that_rows_give_or_leave_the_batch_to_them() {
        use Scalar::{F32, F64, I8, I16, I32, I64, I128, U8, U16, U32, U64};
        let plain = Keys::new(KeyForm::Auto, "some.type");
        let all_keys = [plain.clone(), plain.below("set", 256), Keys::new(KeyForm::Text, "some.type")];
        let ones: ArrayRef = Arc::new(Int64Array::from(vec![1, 1]));
        let pairs = edges().into_iter().flat_map(|edge| [(ones.clone(), edge.clone()), (edge, ones.clone())]);
        let (mut taken, mut left) = (0, 0);
        for (key, value) in pairs {
            let batch = RecordBatch::try_from_iter([("key", key), ("a", ones.clone()), ("b", value)]).unwrap();
            for (scalar, keys) in [U8, U16, U32, U64, I8, I16, I32, I64, I128, F32, F64]
                .into_iter()
                .flat_map(|scalar| all_keys.iter().map(move |keys| (scalar, keys)))
            {
                let fields = vec![Field::new("a", 0, Kind::Number(U8)), Field::new("b", 16, Kind::Number(scalar))];
                let encoder = Encoder::new(&Layout::new(fields, 32), "key", keys).unwrap();
                let mut cursor = Binding::new(&batch.schema(), encoder.columns()).unwrap().cursor(&batch).unwrap();
                let mut expected = Rows::new();
                expected.push(9, &[9; 3]);
                let mut rows = expected.clone();
                let is_taken = encode(&encoder, &cursor, &mut rows);
                while is_taken && cursor.advance() {
                    encoder.encode_row(&cursor, &mut expected).unwrap();
                }
                assert_eq!(format!("{rows:?}"), format!("{expected:?}"), "{scalar:?} {batch:?}");
                (taken, left) = (taken + usize::from(is_taken), left + usize::from(!is_taken));
            }
        }
        assert!(taken > 400 && left > 400, "{taken} {left}");
    }

    #[test]
    fn times_and_missing_columns_give_the_bytes_and_stamps_that_rows_give() {
        let (number, datetime) = (Kind::Number(Scalar::I64), Kind::Time(TimeKind::DateTime));
        let keys = Keys::new(KeyForm::Auto, "some.type");
        let cases = [(Some(1_999_999), true), (Some(-1), false), (Some(i64::MAX), false), (None, false)];
        for (micros, is_taken) in cases {
            for (name, zone) in [("at_s", None), ("at_ms", Some("+02:00")), ("at_us", None), ("at_ns", None)] {
                let times = TimestampMicrosecondArray::from(vec![Some(7), micros]).with_timezone_opt(zone);
                let (times, ones): (ArrayRef, ArrayRef) = (Arc::new(times), Arc::new(Int64Array::from(vec![1, 1])));
                let batch =
                    RecordBatch::try_from_iter([("key", ones), (name, times.clone()), ("seen", times)]).unwrap();
                let fields = vec![
                    Field::new(name, 0, number.clone()),
                    Field::new("seen", 8, datetime.clone()),
                    Field::new("missing", 24, number.clone()),
                ];
                let mut encoder = Encoder::new(&Layout::new(fields, 32), "key", &keys).unwrap();
                encoder.set_default("missing", "5").unwrap();
                encoder.keep_originals(encoder.time_field(name).unwrap());
                let mut cursor = Binding::new(&batch.schema(), encoder.columns()).unwrap().cursor(&batch).unwrap();
                let (mut rows, mut expected) = (Rows::new(), Rows::new());
                assert_eq!(encode(&encoder, &cursor, &mut rows), is_taken, "{name} {micros:?}");
                while is_taken && cursor.advance() {
                    encoder.encode_row(&cursor, &mut expected).unwrap();
                }
                assert_eq!(format!("{rows:?}"), format!("{expected:?}"), "{name} {micros:?}");
            }
        }
    }
}
