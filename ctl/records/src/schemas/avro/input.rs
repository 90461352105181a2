//! Avro's binary encoding, as cells.

use std::borrow::Cow;

use apache_avro::Schema;
use apache_avro::schema::{DecimalSchema, InnerDecimalSchema, UuidSchema};
use serde_json::Map;

use super::Named;
use crate::cell::Cell;
use crate::error::Error;
use crate::schemas::damaged;
use crate::typed;

/// How deep values may be nested, which bounds the stack for a recursive type.
const DEPTH_MAX: usize = 64;
/// Fields and items of one record. Nulls take no bytes, so its size does not bound them.
const VALUES_MAX: u64 = 1 << 20;

/// The rest of a record.
pub(crate) struct Input<'a> {
    pub bytes: &'a [u8],
    named: &'a Named,
    values: u64,
}

impl<'a> Input<'a> {
    pub(crate) const fn new(bytes: &'a [u8], named: &'a Named) -> Self {
        Self { bytes, named, values: 0 }
    }

    /// The number in these bytes, which end with the first whose high bit is clear.
    #[inline]
    pub(crate) fn long(&mut self) -> Result<i64, Error> {
        let mut bits = 0_u64;
        for (at, byte) in self.bytes.iter().enumerate().take(10) {
            bits |= u64::from(byte & 0x7f) << (7 * at);
            if *byte < 0x80 && (at < 9 || *byte < 2) {
                self.bytes = &self.bytes[at + 1..];
                return Ok((bits >> 1) as i64 ^ -((bits & 1) as i64));
            }
        }
        Err(damaged("it ends within a number, or has one beyond 64 bits"))
    }

    #[inline]
    fn int(&mut self) -> Result<i128, Error> {
        i32::try_from(self.long()?).map(i128::from).map_err(|_| damaged("an int is beyond 32 bits"))
    }

    #[inline]
    fn fixed(&mut self, count: usize) -> Result<&'a [u8], Error> {
        self.bytes.split_off(..count).ok_or_else(|| damaged("it ends early"))
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        self.fixed(N)?.try_into().map_err(damaged)
    }

    #[inline]
    fn sized(&mut self) -> Result<&'a [u8], Error> {
        let count = usize::try_from(self.long()?).map_err(|_| damaged("a length is negative"))?;
        self.fixed(count)
    }

    #[inline]
    fn text(&mut self) -> Result<&'a str, Error> {
        str::from_utf8(self.sized()?).map_err(|_| damaged("a string is not UTF-8"))
    }

    /// The branch of a union, or the symbol of an enum.
    #[inline]
    pub(super) fn choice<'c, T>(&mut self, choices: &'c [T]) -> Result<&'c T, Error> {
        let number = self.long()?;
        let chosen = usize::try_from(number).ok().and_then(|at| choices.get(at));
        chosen.ok_or_else(|| damaged(format_args!("a union or enum has no choice {number}")))
    }

    fn count(&mut self, values: u64, depth: usize) -> Result<(), Error> {
        self.values = self.values.saturating_add(values);
        if self.values > VALUES_MAX || depth > DEPTH_MAX {
            return Err(damaged(format_args!("it has more than {VALUES_MAX} values, or {DEPTH_MAX} levels of them")));
        }
        Ok(())
    }

    fn items(&mut self, depth: usize, mut each: impl FnMut(&mut Self) -> Result<(), Error>) -> Result<(), Error> {
        loop {
            let count = self.long()?;
            if count == 0 {
                return Ok(());
            }
            if count < 0 {
                // The size of the block follows.
                self.long()?;
            }
            self.count(count.unsigned_abs(), depth)?;
            (0..count.unsigned_abs()).try_for_each(|_| each(self))?;
        }
    }

    pub(super) fn skip(&mut self, schema: &'a Schema, depth: usize) -> Result<(), Error> {
        match self.named.resolve(schema) {
            Schema::Bytes
            | Schema::String
            | Schema::BigDecimal
            | Schema::Uuid(UuidSchema::Bytes | UuidSchema::String)
            | Schema::Decimal(DecimalSchema { inner: InnerDecimalSchema::Bytes, .. }) => self.sized().map(drop),
            Schema::Fixed(fixed)
            | Schema::Duration(fixed)
            | Schema::Uuid(UuidSchema::Fixed(fixed))
            | Schema::Decimal(DecimalSchema { inner: InnerDecimalSchema::Fixed(fixed), .. }) => {
                self.fixed(fixed.size).map(drop)
            }
            Schema::Array(array) => self.items(depth, |input| input.skip(&array.items, depth + 1)),
            Schema::Map(map) => {
                self.items(depth, |input| input.sized().and_then(|_| input.skip(&map.types, depth + 1)))
            }
            Schema::Union(union) => self.choice(union.variants()).and_then(|branch| self.skip(branch, depth)),
            Schema::Record(record) => {
                self.count(record.fields.len() as u64, depth)?;
                record.fields.iter().try_for_each(|field| self.skip(&field.schema, depth + 1))
            }
            plain => self.value(plain, depth).map(drop),
        }
    }

    pub(super) fn value(&mut self, schema: &'a Schema, depth: usize) -> Result<Cell<'a>, Error> {
        let decimal = |digits, scale| {
            typed::packed_decimal(digits, scale).ok_or_else(|| damaged("a decimal has over 64 bytes or 127 places"))
        };
        let uuid = |bytes: &[u8]| {
            (bytes.len() == 16).then(|| typed::uuid(bytes)).ok_or_else(|| damaged("a UUID needs 16 bytes"))
        };
        Ok(match self.named.resolve(schema) {
            Schema::Null => Cell::Null,
            Schema::Boolean => match self.array()? {
                [byte @ (0 | 1)] => Cell::Bool(byte == 1),
                _ => return Err(damaged("a boolean is neither 0 nor 1")),
            },
            Schema::Int => Cell::Int(self.int()?),
            Schema::Long => Cell::Int(self.long()?.into()),
            Schema::Float => Cell::Float(f32::from_le_bytes(self.array()?).into()),
            Schema::Double => Cell::Float(f64::from_le_bytes(self.array()?)),
            Schema::String => Cell::Text(Cow::Borrowed(self.text()?)),
            Schema::Bytes => typed::binary(self.sized()?),
            Schema::Fixed(fixed) => typed::binary(self.fixed(fixed.size)?),
            Schema::Duration(fixed) => self.fixed(fixed.size).map(|_| Cell::Binary)?,
            Schema::Enum(symbols) => Cell::Text(Cow::Borrowed(self.choice(&symbols.symbols)?)),
            Schema::Uuid(UuidSchema::String) => Cell::Text(self.text()?.to_ascii_lowercase().into()),
            Schema::Uuid(UuidSchema::Bytes) => uuid(self.sized()?)?,
            Schema::Uuid(UuidSchema::Fixed(fixed)) => uuid(self.fixed(fixed.size)?)?,
            Schema::Decimal(DecimalSchema { scale, inner, .. }) => {
                let digits = if let InnerDecimalSchema::Fixed(it) = inner { self.fixed(it.size) } else { self.sized() };
                decimal(digits?, i64::try_from(*scale).unwrap_or(i64::MAX))?
            }
            Schema::BigDecimal => {
                let mut inner = Self::new(self.sized()?, self.named);
                decimal(inner.sized()?, inner.long()?)?
            }
            Schema::Date => Cell::Nanos(self.int()? * 86_400_000_000_000),
            Schema::TimeMillis => Cell::Nanos(self.int()? * 1_000_000),
            Schema::TimestampMillis | Schema::LocalTimestampMillis => Cell::Nanos(i128::from(self.long()?) * 1_000_000),
            Schema::TimeMicros | Schema::TimestampMicros | Schema::LocalTimestampMicros => {
                Cell::Nanos(i128::from(self.long()?) * 1_000)
            }
            Schema::TimestampNanos | Schema::LocalTimestampNanos => Cell::Nanos(self.long()?.into()),
            Schema::Union(union) => return self.choice(union.variants()).and_then(|branch| self.value(branch, depth)),
            Schema::Array(array) => {
                let mut items = Vec::new();
                self.items(depth, |input| input.value(&array.items, depth + 1).map(|item| items.push(item)))?;
                Cell::List(items)
            }
            Schema::Map(map) => {
                let mut members = Map::new();
                self.items(depth, |input| {
                    members.insert(input.text()?.to_owned(), input.value(&map.types, depth + 1)?.into_json());
                    Ok(())
                })?;
                Cell::Nested(Cow::Owned(members.into()))
            }
            Schema::Record(record) => {
                self.count(record.fields.len() as u64, depth)?;
                let members = record
                    .fields
                    .iter()
                    .map(|it| Ok((it.name.clone(), self.value(&it.schema, depth + 1)?.into_json())));
                Cell::Nested(Cow::Owned(members.collect::<Result<Map<_, _>, Error>>()?.into()))
            }
            Schema::Ref { name } => return Err(damaged(format_args!("its schema lacks the type {name}"))),
        })
    }
}
