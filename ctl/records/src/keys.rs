//! Actor keys from text and from the cells of a file.

use std::str::FromStr;

use ringfleet_abi::hash::fnv1a64;
use serde_json::Value;

use crate::cell::Cell;
use crate::error::{Error, ErrorKind, excerpt};
use crate::key_syntax::{self, Syntax};
use crate::number::{self, Punctuation};

/// How the text of a key is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyForm {
    /// The actor type's own key syntax if it has one; otherwise a number as is, and other text hashed.
    #[default]
    Auto,
    /// A decimal or 0x number.
    U64,
    /// Always hash the text (64-bit FNV-1a).
    Text,
}

/// Why something is not a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KeyError(String);

impl FromStr for KeyForm {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        match text {
            "auto" => Ok(Self::Auto),
            "u64" => Ok(Self::U64),
            "text" => Ok(Self::Text),
            other => Err(KeyError(format!("unknown key form `{}`, expected auto, u64 or text", excerpt(other)))),
        }
    }
}

/// Reads the keys of one actor type.
#[derive(Clone, Debug)]
pub struct Keys {
    form: KeyForm,
    syntax: Syntax,
}

impl Keys {
    /// For actors of the type with this name.
    #[must_use]
    pub fn new(form: KeyForm, actor_type: &str) -> Self {
        Self { form, syntax: Syntax::of_type(actor_type) }
    }

    /// The key that `text` names.
    pub fn parse(&self, text: &str) -> Result<u64, KeyError> {
        let hash = || fnv1a64(text.as_bytes());
        match self.form {
            KeyForm::Text => Ok(hash()),
            KeyForm::U64 => literal(text).ok_or_else(|| KeyError(format!("the key `{}` is not a u64", excerpt(text)))),
            KeyForm::Auto => Ok(self.own(text).or_else(|| literal(text)).unwrap_or_else(hash)),
        }
    }

    /// The key that a JSON string or integer names. An integer is the key itself, unless the form is `Text`.
    pub fn from_json(&self, value: &Value) -> Result<u64, KeyError> {
        match value {
            Value::String(text) => self.parse(text),
            other => self.of_cell(&Cell::of_json(other), Punctuation::Plain).map_err(|it| KeyError(it.to_string())),
        }
    }

    fn own(&self, text: &str) -> Option<u64> {
        match self.syntax {
            Syntax::Plain => None,
            Syntax::Name => Some(fnv1a64(text.as_bytes())),
            Syntax::Code => key_syntax::code(text),
        }
    }

    /// As `parse`, but a number that a spreadsheet has formatted must not be hashed into the key of another actor.
    pub(crate) fn of_cell(&self, cell: &Cell<'_>, punctuation: Punctuation) -> Result<u64, Error> {
        let parse = |text: &str| self.parse(text).map_err(|error| Error::new(ErrorKind::Key, error));
        let not_a_key = || Error::new(ErrorKind::Value, format_args!("{} is not a key", cell.shown()));
        let text = match cell {
            Cell::Int(value) => {
                let key = u64::try_from(*value).ok().filter(|_| self.form != KeyForm::Text);
                return key.map_or_else(|| parse(&value.to_string()), Ok);
            }
            Cell::Float(value) => {
                return self.of_cell(&Cell::Int(number::whole_float(*value).ok_or_else(not_a_key)?), punctuation);
            }
            Cell::Text(text) if !text.is_empty() => &**text,
            _ => return Err(not_a_key()),
        };
        let is_own = self.form == KeyForm::Auto && self.own(text).is_some();
        // An address such as 192.168.100.200 only looks like a number with separators.
        let is_address = || text.parse::<std::net::Ipv4Addr>().is_ok();
        if self.form == KeyForm::Text || is_own || literal(text).is_some() || is_address() {
            return parse(text);
        }
        let ambiguous = |what| Error::new(ErrorKind::Key, format_args!("the key {} looks like {what}", cell.shown()));
        if ["total", "totals", "subtotal", "grand total"].iter().any(|word| word.eq_ignore_ascii_case(text)) {
            return Err(ambiguous("the label of a totals row"));
        }
        let plain =
            number::plain(text, punctuation.for_integers()).map_err(|_| ambiguous("a number with separators"))?;
        match number::whole(&plain) {
            // `12E3` may be a part number, but `1.23457E+11` has lost digits.
            Some(_) if plain.contains(['e', 'E']) && plain.contains(['.', '+']) => Err(ambiguous("a rounded number")),
            Some((false, magnitude)) if !plain.contains(['e', 'E']) => parse(&magnitude.to_string()),
            _ => parse(text),
        }
    }
}

fn literal(text: &str) -> Option<u64> {
    match text.strip_prefix("0x") {
        Some(hex) => u64::from_str_radix(&hex.replace('_', ""), 16).ok(),
        None => text.parse().ok(),
    }
}
