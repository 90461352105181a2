//! Avro's binary encoding, as cells.

use std::borrow::Cow;

use serde_json::Map;

use super::DEPTH_MAX;
use super::types::{Id, Logical, Type};
use crate::cell::Cell;
use crate::error::Error;
use crate::schemas::{connect, damaged};
use crate::{time, typed};

/// Fields and items of one record. Nulls take no bytes, so its size does not bound them.
const VALUES_MAX: u64 = 1 << 20;

/// The rest of a record.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    pub bytes: &'a [u8],
    table: &'a [Type],
    values: u64,
}

impl<'a> Input<'a> {
    pub(crate) const fn new(bytes: &'a [u8], table: &'a [Type]) -> Self {
        Self { bytes, table, values: 0 }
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

    /// `size` is that of a `fixed`.
    #[inline]
    fn binary(&mut self, size: Option<usize>) -> Result<&'a [u8], Error> {
        match size {
            Some(size) => self.fixed(size),
            None => self.sized(),
        }
    }

    pub(super) fn skip(&mut self, id: Id, depth: usize) -> Result<(), Error> {
        let table = self.table;
        match &table[id] {
            Type::String => self.sized().map(drop),
            Type::Bytes(size) => self.binary(*size).map(drop),
            Type::Logical(_, inner, _) => self.skip(*inner, depth),
            Type::Array(item) => self.items(depth, |input| input.skip(*item, depth + 1)),
            Type::Map(item) => self.items(depth, |input| input.sized().and_then(|_| input.skip(*item, depth + 1))),
            Type::Union(branches) => self.choice(branches).and_then(|branch| self.skip(*branch, depth)),
            Type::Record(fields) => {
                self.count(fields.len() as u64, depth)?;
                fields.iter().try_for_each(|field| self.skip(field.ty, depth + 1))
            }
            _ => self.value(id, depth, false).map(drop),
        }
    }

    /// `is_time`: whether the field that takes it has a unit of time.
    pub(super) fn value(&mut self, id: Id, depth: usize, is_time: bool) -> Result<Cell<'a>, Error> {
        let table = self.table;
        Ok(match &table[id] {
            Type::Null => Cell::Null,
            Type::Boolean => match self.array()? {
                [byte @ (0 | 1)] => Cell::Bool(byte == 1),
                _ => return Err(damaged("a boolean is neither 0 nor 1")),
            },
            Type::Int => Cell::Int(self.int()?),
            Type::Long => Cell::Int(self.long()?.into()),
            Type::Float => Cell::Float(f32::from_le_bytes(self.array()?).into()),
            Type::Double => Cell::Float(f64::from_le_bytes(self.array()?)),
            Type::String => Cell::Text(Cow::Borrowed(self.text()?)),
            Type::Bytes(size) => typed::binary(self.binary(*size)?),
            Type::Enum(symbols) => Cell::Text(Cow::Borrowed(self.choice(symbols)?)),
            Type::Logical(logical, inner, _) => return self.logical(*logical, *inner, depth, is_time),
            Type::Union(branches) => return self.choice(branches).and_then(|it| self.value(*it, depth, is_time)),
            Type::Array(item) => {
                let mut items = Vec::new();
                self.items(depth, |input| input.value(*item, depth + 1, is_time).map(|item| items.push(item)))?;
                Cell::List(items)
            }
            Type::Map(item) => {
                let mut entries = Vec::new();
                self.items(depth, |input| {
                    entries.push((Cell::Text(input.text()?.into()), input.value(*item, depth + 1, is_time)?));
                    Ok(())
                })?;
                Cell::Map(entries)
            }
            // JSON would keep neither the types of its times nor their order.
            Type::Record(fields) if is_time => {
                self.count(fields.len() as u64, depth)?;
                let members =
                    fields.iter().map(|it| Ok((Cell::Text((&it.name).into()), self.value(it.ty, depth + 1, true)?)));
                Cell::Map(members.collect::<Result<_, Error>>()?)
            }
            Type::Record(fields) => {
                self.count(fields.len() as u64, depth)?;
                let members = fields.iter().map(|it| {
                    let cell = self.value(it.ty, depth + 1, time::unit(&it.name).is_some())?;
                    Ok((it.name.clone(), connect::member(&it.name, cell)))
                });
                Cell::Nested(Cow::Owned(members.collect::<Result<Map<_, _>, Error>>()?.into()))
            }
        })
    }

    fn logical(&mut self, logical: Logical, inner: Id, depth: usize, is_time: bool) -> Result<Cell<'a>, Error> {
        let decimal = |digits, scale| {
            typed::packed_decimal(digits, scale).ok_or_else(|| damaged("a decimal has over 64 bytes or 127 places"))
        };
        let table = self.table;
        Ok(match (logical, &table[inner]) {
            (Logical::Local(unit), Type::Int) => Cell::Moment(self.int()? * unit, None),
            (Logical::Local(unit), _) => Cell::Moment(i128::from(self.long()?) * unit, None),
            (Logical::Ticks(unit), Type::Int) => Cell::Nanos(self.int()? * unit),
            (Logical::Ticks(unit), _) => Cell::Nanos(i128::from(self.long()?) * unit),
            (Logical::Time(time), _) if is_time => time.read(self.value(inner, depth, false)?),
            (Logical::Decimal { scale, .. }, Type::Bytes(size)) => decimal(self.binary(*size)?, scale)?,
            (Logical::BigDecimal, _) => {
                let mut parts = Self::new(self.sized()?, table);
                decimal(parts.sized()?, parts.long()?)?
            }
            (Logical::VariableDecimal, _) => {
                let scale = self.long()?;
                connect::decimal(self.sized()?, scale)
            }
            (Logical::Bits, Type::Bytes(size)) => connect::bits(self.binary(*size)?),
            (Logical::Uuid, Type::Bytes(size)) => match self.binary(*size)? {
                bytes if bytes.len() == 16 => typed::uuid(bytes),
                _ => return Err(damaged("a UUID needs 16 bytes")),
            },
            (Logical::Uuid, _) => Cell::Text(self.text()?.to_ascii_lowercase().into()),
            (Logical::Duration, _) => self.skip(inner, depth).map(|()| Cell::Binary)?,
            _ => self.value(inner, depth, false)?,
        })
    }
}
