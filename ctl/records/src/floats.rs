//! Narrow floats: how type reports describe them, and how numbers are rounded to them.
//!
//! A report has no scalar for one. It shows the struct around the code, which has one field with a reserved name: as `weight.F16 bits` in
//! a flattened list, and as a struct inside a vector. So a reader that does not know these types refuses a number instead of taking it
//! for a code.

use std::cmp::Ordering;

use ringfleet_control::{Scalar, Shape, TypedField};
use ringfleet_ir::floats::{FORMATS, Format, Specials};

use crate::cell::Cell;
use crate::encode::NotRead;
use crate::number::{self, Punctuation};

/// The field under the name that its user gave it. A flattened narrow float, or an array of them, gets its struct back.
#[must_use]
pub fn unflatten(field: &TypedField) -> TypedField {
    let restored =
        |(name, shape): (&str, _)| TypedField { name: name.to_owned(), offset_bytes: field.offset_bytes, shape };
    restore(&field.name, &field.shape).map_or_else(|| field.clone(), restored)
}

/// The name and the type that [`unflatten`] gives a field. `None` unless it is a flattened narrow float, or an array of them.
pub(crate) fn restore<'a>(name: &'a str, shape: &Shape) -> Option<(&'a str, Shape)> {
    let (name, last) = name.rsplit_once('.')?;
    let format = Format::of_field(last)?;
    let element = |shape: &Shape| (*shape == code_shape(format)).then(|| shape_of(format));
    let shape = match shape {
        Shape::Array { element: code, len } => Shape::Array { element: Box::new(element(code)?), len: *len },
        code => element(code)?,
    };
    Some((name, shape))
}

/// A type as text, with narrow floats under their Rust names.
#[must_use]
pub fn type_name(shape: &Shape) -> String {
    FORMATS.iter().fold(shape.to_string(), |text, format| text.replace(&shape_of(format).to_string(), format.name))
}

/// The format, if this is the struct of a narrow float.
#[must_use]
pub fn format_of(shape: &Shape) -> Option<&'static Format> {
    let Shape::Struct { fields, .. } = shape else { return None };
    Format::of_field(&fields.first()?.name).filter(|format| *shape == shape_of(format))
}

fn shape_of(format: &Format) -> Shape {
    let code = TypedField { name: format.field.to_owned(), offset_bytes: 0, shape: code_shape(format) };
    Shape::Struct { bytes: format.bytes as u16, fields: vec![code] }
}

fn code_shape(format: &Format) -> Shape {
    Shape::Scalar(if format.bytes == 1 { Scalar::U8 } else { Scalar::U16 })
}

/// The values other than finite numbers that a format has, as they are printed.
pub(crate) fn specials(format: &Format) -> &'static [&'static str] {
    match format.specials {
        Specials::Finite => &[],
        Specials::Nan => &["NaN"],
        Specials::Ieee => &["NaN", "inf", "-inf"],
    }
}

/// A format and what it holds, for an error message.
pub(crate) fn range(format: &Format) -> String {
    let (name, max) = (format.name, format.max());
    match specials(format) {
        [] => format!("{name}, which holds -{max:?} to {max:?}"),
        others => format!("{name}, which holds -{max:?} to {max:?}, and {}", others.join(", ")),
    }
}

/// The value in these bytes.
pub(crate) fn value(format: &Format, bytes: &[u8]) -> f32 {
    format.decode(bytes.iter().rev().fold(0, |code, byte| (code << 8) | u32::from(*byte)))
}

/// Writes the value that is nearest to the cell's. Overflow is an error, and so is a NaN or infinity that the format lacks.
pub(crate) fn put(format: &Format, cell: &Cell<'_>, punctuation: Punctuation, bytes: &mut [u8]) -> Result<(), NotRead> {
    let code = match cell {
        Cell::Int(value) => round(format, *value as f32, |tie| value.unsigned_abs().cmp(&(tie as u128))),
        Cell::Float(value) if value.is_finite() => {
            round(format, *value as f32, |tie| value.abs().total_cmp(&tie.into()))
        }
        Cell::Float(special) => format.checked_encode(*special as f32),
        Cell::Text(text) | Cell::Decimal(text) => {
            let text = number::plain(text, punctuation).map_err(|_| NotRead::Decimal)?;
            let value = text.parse().map_err(|_| NotRead::Value)?;
            if text.bytes().any(|byte| byte.is_ascii_digit()) {
                round(format, value, |tie| compare_digits(&text, tie))
            } else {
                format.checked_encode(value)
            }
        }
        _ => None,
    };
    bytes.copy_from_slice(&code.ok_or(NotRead::Value)?.to_le_bytes()[..format.bytes]);
    Ok(())
}

/// The code of a finite number, given the `f32` nearest to it.
///
/// Rounding that `f32` again is wrong only if it is a tie and the number is not. `compare` orders the number's magnitude against the tie's.
fn round(format: &Format, nearest: f32, compare: impl FnOnce(f32) -> Ordering) -> Option<u32> {
    let bits = Some(nearest).filter(|value| value.is_finite())?.to_bits();
    // Each tie of a narrower format is an `f32` with an even last bit.
    if nearest != 0.0 && bits.is_multiple_of(2) {
        let [below, above] = [bits - 1, bits + 1].map(|bits| format.checked_encode(f32::from_bits(bits)));
        match (below != above).then(|| compare(nearest.abs())) {
            Some(Ordering::Less) => return below,
            Some(Ordering::Greater) => return above,
            _ => {}
        }
    }
    format.checked_encode(nearest)
}

/// Orders the magnitude of a decimal number against the `f32` that it rounds to.
fn compare_digits(text: &str, nearest: f32) -> Ordering {
    let significant = |text: &str| {
        let digits: String =
            text.chars().take_while(|c| !matches!(c, 'e' | 'E')).filter(char::is_ascii_digit).collect();
        digits.trim_matches('0').to_owned()
    };
    // No `f32` has more than 112 significant digits, so these are exact.
    let (given, exact) = (significant(text), significant(&format!("{nearest:.112e}")));
    // The two are so close that their exponents differ only across a power of ten.
    let is_across = |low: &str, high: &str| low.starts_with('9') && high.starts_with('1');
    if is_across(&given, &exact) || is_across(&exact, &given) { exact.cmp(&given) } else { given.cmp(&exact) }
}
