//! Protocol Buffers without a schema: the fields of a message, by their numbers in `onnx.proto`.

use crate::error::{Result, refuse};

#[derive(Clone, Copy)]
enum Field<'a> {
    Varint(u64),
    /// A string, a message, packed numbers, or one number of a fixed size.
    Bytes(&'a [u8]),
}

#[derive(Clone, Default)]
pub(super) struct Message<'a>(Vec<(u64, Field<'a>)>);

fn varint(bytes: &mut &[u8]) -> Result<u64> {
    let mut value = 0;
    for (at, byte) in bytes.iter().take(10).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            *bytes = &bytes[at + 1..];
            return Ok(value);
        }
    }
    refuse!("it is not valid ONNX: a number is cut short")
}

impl<'a> Message<'a> {
    pub(super) fn parse(mut bytes: &'a [u8]) -> Result<Self> {
        let mut fields = Vec::new();
        while !bytes.is_empty() {
            let tag = varint(&mut bytes)?;
            let length = match tag & 7 {
                0 => {
                    fields.push((tag >> 3, Field::Varint(varint(&mut bytes)?)));
                    continue;
                }
                1 => 8,
                2 => usize::try_from(varint(&mut bytes)?).unwrap_or(usize::MAX),
                5 => 4,
                other => refuse!("it is not valid ONNX: a field has the wire type {other}"),
            };
            let Some((field, rest)) = bytes.split_at_checked(length) else { refuse!("it is truncated") };
            fields.push((tag >> 3, Field::Bytes(field)));
            bytes = rest;
        }
        Ok(Self(fields))
    }

    pub(super) fn bytes(&self, number: u64) -> impl Iterator<Item = &'a [u8]> {
        self.0.iter().filter_map(move |field| match *field {
            (found, Field::Bytes(bytes)) if found == number => Some(bytes),
            _ => None,
        })
    }

    pub(super) fn texts(&self, number: u64) -> Vec<&'a str> {
        self.bytes(number).map(|bytes| str::from_utf8(bytes).unwrap_or("\u{fffd}")).collect()
    }

    /// Empty if the field is absent.
    pub(super) fn text(&self, number: u64) -> &'a str {
        self.texts(number).pop().unwrap_or_default()
    }

    pub(super) fn messages(&self, number: u64) -> Result<Vec<Self>> {
        self.bytes(number).map(Self::parse).collect()
    }

    /// Empty if the field is absent.
    pub(super) fn message(&self, number: u64) -> Result<Self> {
        Self::parse(self.bytes(number).last().unwrap_or_default())
    }

    /// Packed or not.
    pub(super) fn integers(&self, number: u64) -> Result<Vec<i64>> {
        let mut values = Vec::new();
        for (_, field) in self.0.iter().filter(|field| field.0 == number) {
            match *field {
                Field::Varint(value) => values.push(value as i64),
                Field::Bytes(mut bytes) => {
                    while !bytes.is_empty() {
                        values.push(varint(&mut bytes)? as i64);
                    }
                }
            }
        }
        Ok(values)
    }

    /// Numbers of `N` bytes each, packed or not.
    pub(super) fn fixed<const N: usize>(&self, number: u64, read: fn([u8; N]) -> f64) -> Vec<f64> {
        self.bytes(number).flat_map(|bytes| bytes.as_chunks().0).map(|bytes| read(*bytes)).collect()
    }
}
