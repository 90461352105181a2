//! Cells of the types that binary formats have in common.

use std::borrow::Cow;

use crate::cell::Cell;

/// `19.99` for the digits 1999 with a scale of 2.
pub(crate) fn decimal(digits: impl ToString, scale: i8) -> Cell<'static> {
    let (text, places) = (digits.to_string(), usize::from(scale.unsigned_abs()));
    let (sign, digits) = text.split_at(usize::from(text.starts_with('-')));
    Cell::Decimal(Cow::Owned(if scale > 0 {
        let digits = format!("{digits:0>width$}", width = places + 1);
        let (whole, fraction) = digits.split_at(digits.len() - places);
        format!("{sign}{whole}.{fraction}")
    } else {
        format!("{text}{}", "0".repeat(if digits == "0" { 0 } else { places }))
    }))
}

/// Many writers store text without saying so. A NUL reveals packed numbers that happen to be valid UTF-8.
pub(crate) fn binary(bytes: &[u8]) -> Cell<'_> {
    str::from_utf8(bytes).ok().filter(|text| !text.contains('\0')).map_or(Cell::Binary, |text| Cell::Text(text.into()))
}

/// In lower case with hyphens, as databases print it.
#[cfg(any(feature = "arrow", feature = "avro"))]
pub(crate) fn uuid(bytes: &[u8]) -> Cell<'static> {
    let hex = format!("{:032x}", bytes.iter().fold(0_u128, |all, byte| all << 8 | u128::from(*byte)));
    Cell::Text([&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-").into())
}

/// A decimal whose digits are a big-endian two's complement. `None` beyond 64 bytes or 127 places.
pub(crate) fn packed_decimal(bytes: &[u8], scale: i64) -> Option<Cell<'static>> {
    let (scale, is_negative) = (i8::try_from(scale).ok()?, bytes.first().is_some_and(|first| first & 0x80 != 0));
    if bytes.len() <= 16 {
        let digits = bytes.iter().fold(-i128::from(is_negative), |all, byte| all << 8 | i128::from(*byte));
        return Some(if scale == 0 { Cell::Int(digits) } else { decimal(digits, scale) });
    }
    if bytes.len() > 64 {
        return None;
    }
    // Decimal digits, the lowest first. The magnitude of a negative number is its complement plus one.
    let mut digits = vec![0_u32];
    let flipped = bytes.iter().map(|byte| (256, u32::from(if is_negative { !byte } else { *byte })));
    for (factor, mut carry) in flipped.chain([(1, is_negative.into())]) {
        for digit in &mut digits {
            (*digit, carry) = ((*digit * factor + carry) % 10, (*digit * factor + carry) / 10);
        }
        while carry > 0 {
            digits.push(carry % 10);
            carry /= 10;
        }
    }
    let digits = digits.iter().rev().filter_map(|digit| char::from_digit(*digit, 10));
    Some(decimal(String::from_iter(is_negative.then_some('-').into_iter().chain(digits)), scale))
}
