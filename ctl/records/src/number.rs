//! Numbers as people and spreadsheets write them, parsed exactly.

use std::borrow::Cow;

/// How the numbers of a file are punctuated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Punctuation {
    /// A decimal point and no thousands separators.
    #[default]
    Plain,
    /// As `Plain`, but `1.234` is refused: semicolon-separated files often come from locales where it means 1234.
    Unknown,
    /// `Plain` for floats and `Unknown` for integers. Tabs say nothing about the locale, and `1.000` would pass as 1.
    Probable,
    /// This decimal mark, and optional thousands separators.
    Mark(char),
}

impl Punctuation {
    pub fn for_integers(self) -> Self {
        if self == Self::Probable { Self::Unknown } else { self }
    }
}

/// The number cannot be read without knowing the decimal mark.
pub(crate) struct Ambiguous;

const SPACES: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '\u{2019}'];

/// Rewrites a number with a decimal point, an ASCII minus and no separators. Other text comes back unparsable.
pub(crate) fn plain(text: &str, punctuation: Punctuation) -> Result<Cow<'_, str>, Ambiguous> {
    let text = text.trim();
    if matches!(punctuation, Punctuation::Plain | Punctuation::Probable)
        && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',')
    {
        return Ok(Cow::Borrowed(text));
    }
    let unsigned = text.strip_prefix(['-', '\u{2212}']);
    let sign = if unsigned.is_some() { "-" } else { "" };
    let digits = unsigned.unwrap_or(text);
    let Punctuation::Mark(mark) = punctuation else {
        let is_numeric = digits.chars().all(|c| c.is_ascii_digit() || c == '.' || c == ',' || SPACES.contains(&c));
        let is_grouped = |separator| ungroup(digits, &[separator]).is_some_and(|_| digits.contains(separator));
        if is_numeric && digits.contains(',')
            || SPACES.into_iter().any(is_grouped)
            || is_grouped('.') && (punctuation == Punctuation::Unknown || digits.matches('.').count() > 1)
        {
            return Err(Ambiguous);
        }
        return Ok(Cow::Owned(format!("{sign}{digits}")));
    };
    let other = if mark == ',' { '.' } else { ',' };
    let (whole, fraction) = digits.split_once(mark).map_or((digits, None), |(whole, rest)| (whole, Some(rest)));
    let separators = [&[other][..], &SPACES].concat();
    let whole = if whole.contains(&separators[..]) { ungroup(whole, &separators) } else { Some(whole.to_owned()) };
    Ok(Cow::Owned(match (whole, fraction) {
        (None, _) => String::new(),
        (Some(whole), None) => format!("{sign}{whole}"),
        (Some(whole), Some(fraction)) => format!("{sign}{whole}.{fraction}"),
    }))
}

/// The digits of `1,234,567`, if the groups are well formed.
fn ungroup(text: &str, separators: &[char]) -> Option<String> {
    let mut groups = text.split(separators);
    let first = groups.next().filter(|first| (1..=3).contains(&first.len()) && !first.starts_with('0'))?;
    let mut digits = first.to_owned();
    for group in groups {
        digits += Some(group).filter(|group| group.len() == 3)?;
    }
    digits.bytes().all(|byte| byte.is_ascii_digit()).then_some(digits)
}

/// Sign and magnitude of a plain number that is whole, such as `-5`, `227.0` or `1.5e3`.
pub(crate) fn whole(text: &str) -> Option<(bool, u128)> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, i64::from(exponent.parse::<i16>().ok()?)),
        None => (unsigned, 0),
    };
    let (before, after) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    if before.is_empty() && after.is_empty() {
        return None;
    }
    let point = before.len() as i64 + exponent;
    let (mut magnitude, mut at) = (0_u128, 0);
    for byte in before.bytes().chain(after.bytes()) {
        let digit = char::from(byte).to_digit(10)?;
        if at < point {
            magnitude = magnitude.checked_mul(10)?.checked_add(digit.into())?;
        } else if digit != 0 {
            return None;
        }
        at += 1;
    }
    if magnitude != 0 && at < point {
        magnitude = magnitude.checked_mul(10_u128.checked_pow(u32::try_from(point - at).ok()?)?)?;
    }
    Some((text.starts_with('-'), magnitude))
}

/// A float that is whole, and small enough that no other integer rounds to it.
pub(crate) fn whole_float(value: f64) -> Option<i128> {
    (value.fract() == 0.0 && value.abs() < (1_u64 << 53) as f64).then_some(value as i128)
}
