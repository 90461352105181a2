//! Universal Binary JSON, XGBoost's default format.

use serde_json::{Map, Value};

use crate::error::{Result, refuse};

/// XGBoost nests 7 deep.
const DEPTH_MAX: usize = 32;

/// Floats that are not finite become strings, as they do from XGBoost's JSON.
pub(super) fn parse(bytes: &[u8]) -> Result<Value> {
    let mut parser = Parser(bytes);
    let value = parser.marker().and_then(|marker| parser.value(marker, 0));
    value.map_err(|error| error.at(format_args!("it is not valid UBJSON at byte {}", bytes.len() - parser.0.len())))
}

struct Parser<'a>(&'a [u8]);

impl Parser<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N]> {
        let Some((bytes, rest)) = self.0.split_first_chunk() else { refuse!("it is truncated") };
        self.0 = rest;
        Ok(*bytes)
    }

    fn marker(&mut self) -> Result<u8> {
        self.take().map(u8::from_be_bytes)
    }

    fn skip(&mut self, marker: u8) -> bool {
        self.0.strip_prefix(&[marker]).map(|rest| self.0 = rest).is_some()
    }

    fn value(&mut self, marker: u8, depth: usize) -> Result<Value> {
        let float = |value: f64| if value.is_finite() { value.into() } else { value.to_string().into() };
        Ok(match marker {
            b'Z' => Value::Null,
            b'T' | b'F' => Value::Bool(marker == b'T'),
            b'd' => float(f32::from_be_bytes(self.take()?).into()),
            b'D' => float(f64::from_be_bytes(self.take()?)),
            b'C' => char::from(self.marker()?).to_string().into(),
            b'S' | b'H' => self.text()?.into(),
            b'[' | b'{' if depth == DEPTH_MAX => refuse!("it is nested too deeply"),
            b'[' | b'{' => self.container(marker == b'{', depth + 1)?,
            _ => self.integer(marker)?.into(),
        })
    }

    fn integer(&mut self, marker: u8) -> Result<i64> {
        Ok(match marker {
            b'U' => self.marker()?.into(),
            b'i' => i8::from_be_bytes(self.take()?).into(),
            b'I' => i16::from_be_bytes(self.take()?).into(),
            b'l' => i32::from_be_bytes(self.take()?).into(),
            b'L' => i64::from_be_bytes(self.take()?),
            _ => refuse!("unexpected type {marker:#04x}"),
        })
    }

    /// Of a string or container, whose every item takes a byte at least.
    fn length(&mut self) -> Result<usize> {
        let marker = self.marker()?;
        match usize::try_from(self.integer(marker)?) {
            Ok(length) if length <= self.0.len() => Ok(length),
            _ => refuse!("it is truncated"),
        }
    }

    fn text(&mut self) -> Result<String> {
        let length = self.length()?;
        let (text, rest) = self.0.split_at(length);
        self.0 = rest;
        Ok(String::from_utf8_lossy(text).into_owned())
    }

    fn container(&mut self, is_object: bool, depth: usize) -> Result<Value> {
        let item_marker = self.skip(b'$').then(|| self.marker()).transpose()?;
        let mut left = self.skip(b'#').then(|| self.length()).transpose()?;
        if matches!(item_marker, Some(b'Z' | b'T' | b'F')) {
            refuse!("a container has items without bytes");
        }
        let (mut items, mut members) = (Vec::new(), Map::new());
        while left.map_or_else(|| !self.skip(if is_object { b'}' } else { b']' }), |left| left > 0) {
            left = left.map(|left| left - 1);
            let name = is_object.then(|| self.text()).transpose()?;
            let marker = item_marker.map_or_else(|| self.marker(), Ok)?;
            let value = self.value(marker, depth)?;
            match name {
                Some(name) => _ = members.insert(name, value),
                None => items.push(value),
            }
        }
        Ok(if is_object { members.into() } else { items.into() })
    }
}
