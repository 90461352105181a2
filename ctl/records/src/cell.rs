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
    Text(Cow<'a, str>),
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
        const MARKERS: [&str; 8] = ["", "NA", "NaN", "N/A", "#N/A", "NULL", "None", "\\N"];
        match self {
            Self::Null => true,
            Self::Float(value) => value.is_nan(),
            Self::Text(text) => MARKERS.iter().any(|marker| marker.eq_ignore_ascii_case(text.trim())),
            _ => false,
        }
    }

    pub fn shown(&self) -> String {
        match self {
            Self::Null => "null".to_owned(),
            Self::Bool(value) => value.to_string(),
            Self::Int(value) => value.to_string(),
            Self::Float(value) => format!("{value:?}"),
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
