//! One value of a row, whatever format it came from.

use std::borrow::Cow;

use serde_json::Value;

use crate::error::{ErrorKind, Misfit, excerpt};

#[derive(Clone, Debug)]
pub(crate) enum Cell<'a> {
    Null,
    Bool(bool),
    Int(i128),
    Float(f64),
    /// The digits of a value that its format types as a number, such as `19.99`.
    Decimal(Cow<'a, str>),
    Text(Cow<'a, str>),
    /// Bytes that are not text. No field takes them.
    #[cfg_attr(not(feature = "arrow"), allow(dead_code))]
    Binary,
    /// A duration, or a timestamp as the time since 1970.
    #[cfg_attr(not(feature = "arrow"), allow(dead_code))]
    Nanos(i128),
    /// An array or an object.
    Nested(Cow<'a, Value>),
}

impl<'a> Cell<'a> {
    pub fn of_json(value: &'a Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Bool(*value),
            Value::Number(number) => {
                number.as_i128().map_or_else(|| Self::Float(number.as_f64().unwrap_or(f64::NAN)), Self::Int)
            }
            Value::String(text) => Self::Text(Cow::Borrowed(text)),
            nested => Self::Nested(Cow::Borrowed(nested)),
        }
    }

    /// Whether it stands for "no value" where a number is expected.
    pub fn is_missing(&self) -> bool {
        match self {
            Self::Null => true,
            Self::Float(value) => value.is_nan(),
            Self::Text(text) | Self::Decimal(text) => is_marker(text),
            _ => false,
        }
    }

    pub fn shown(&self) -> String {
        match self {
            Self::Null => "null".to_owned(),
            Self::Bool(value) => value.to_string(),
            Self::Int(value) => value.to_string(),
            Self::Float(value) => format!("{value:?}"),
            Self::Decimal(text) => excerpt(text),
            Self::Binary => "binary data".to_owned(),
            Self::Text(text) if text.is_empty() => "an empty value".to_owned(),
            Self::Text(text) => format!("`{}`", excerpt(text)),
            Self::Nanos(nanos) => format!("a time ({nanos} ns)"),
            Self::Nested(value) => excerpt(&value.to_string()),
        }
    }

    #[cold]
    pub fn misfit(&self, expected: impl std::fmt::Display) -> Box<Misfit> {
        let kind = if self.is_missing() { ErrorKind::MissingValue } else { ErrorKind::Value };
        Box::new(Misfit { kind, value: self.shown(), expected: expected.to_string() })
    }
}

/// Whether `text` is what databases, spreadsheets and data frames write for a missing value.
pub(crate) fn is_marker(text: &str) -> bool {
    const MARKERS: [&str; 9] = ["", "NA", "NaN", "N/A", "#N/A", "NULL", "None", "\\N", "<NA>"];
    let text = text.trim();
    // In another case, pandas' missing time is a first name.
    text == "NaT" || MARKERS.iter().any(|marker| marker.eq_ignore_ascii_case(text))
}
