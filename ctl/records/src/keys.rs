//! The one rule that turns text and values into actor keys, for files, the command line, HTTP and Python.
//!
//! A number has one decimal spelling. Its other spellings, such as `007` and `7.0`, may as well be text, and neither reading is
//! safe to guess: one merges different texts, and the other sends one number to two actors. They need an explicit [`KeyForm`].
//! A set that declares its key type has no such doubt: its rule is [`KeyType::read`], and a typed integer is its digits.

mod parts;

use std::borrow::Cow;
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use ringfleet_abi::KeySpace;
use ringfleet_abi::hash::fnv1a64;
use ringfleet_control::{KeyColumn, KeyPart, KeyType, SetView, TextKey, split_key};
use serde_json::Value;

#[cfg(feature = "arrow")]
pub(crate) use self::parts::DAY_NANOS;
use crate::cell::{self, Cell};
use crate::error::{Error, ErrorKind, excerpt};
use crate::key::Key;
use crate::key_syntax::{self, Syntax};
use crate::number::{self, Punctuation};

/// How the text of a key is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyForm {
    /// The actor type's own key syntax if it has one; otherwise a number as is, and other text hashed.
    #[default]
    Auto,
    /// A decimal or 0x number, also with leading zeros, a plus sign or a fraction of zeros.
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

impl From<KeyError> for Error {
    fn from(error: KeyError) -> Self {
        Self::new(ErrorKind::Key, error)
    }
}

/// Reads the keys of one actor type or set.
#[derive(Clone, Debug)]
pub struct Keys {
    form: KeyForm,
    syntax: Syntax,
    key_type: KeyType,
    /// Those of integer keys, or of keys that have several.
    columns: Arc<[KeyColumn]>,
    /// The name of a dense set, and how many keys it has.
    dense: Option<(String, u64)>,
    /// What the user writes before the name of a form.
    option: &'static str,
}

impl Keys {
    /// For actors of the type with this name.
    #[must_use]
    pub fn new(form: KeyForm, actor_type: &str) -> Self {
        Self {
            form,
            syntax: Syntax::of_type(actor_type),
            key_type: KeyType::Number,
            columns: Arc::default(),
            dense: None,
            option: "--key-form ",
        }
    }

    /// The same, for a set of this key type.
    #[must_use]
    pub fn typed(self, key_type: KeyType) -> Self {
        Self { key_type, ..self }
    }

    /// The same, for a set with these key columns.
    #[must_use]
    pub fn with_columns(self, columns: Arc<[KeyColumn]>) -> Self {
        Self { columns, ..self }
    }

    /// The same, for the rows of an export, where a text such as `NULL` is a key.
    #[must_use]
    pub fn exported(self) -> Self {
        let is_text = self.form == KeyForm::Auto && matches!(self.key_type, KeyType::Text | KeyType::Columns(_));
        Self { form: if is_text { KeyForm::Text } else { self.form }, ..self }
    }

    /// The set's key columns.
    #[must_use]
    pub fn columns(&self) -> &Arc<[KeyColumn]> {
        &self.columns
    }

    /// Whether its keys are texts.
    #[must_use]
    pub fn has_texts(&self) -> bool {
        self.key_type.has_texts()
    }

    /// The same, but refuses the keys that `set` does not have.
    #[must_use]
    pub fn within(self, set: &SetView) -> Self {
        match KeySpace::from(set.keys) {
            KeySpace::Dense { count } => self.below(&set.name, count),
            KeySpace::Hashed => self,
        }
    }

    pub(crate) fn below(self, set: &str, count: u64) -> Self {
        Self { dense: Some((set.to_owned(), count)), ..self }
    }

    /// The highest key, if integers from 0 up to it are their own keys.
    #[cfg(feature = "arrow")]
    pub(crate) fn plain_max(&self) -> Option<u64> {
        let highest = self.dense.as_ref().map_or(Some(u64::MAX), |(_, count)| count.checked_sub(1));
        highest.filter(|_| !self.has_texts() && self.form != KeyForm::Text)
    }

    /// The same, but errors advise `{option}text` instead of `--key-form text`.
    #[must_use]
    pub fn with_option(self, option: &'static str) -> Self {
        Self { option, ..self }
    }

    /// The key that `text` names.
    pub fn read(&self, text: &str) -> Result<Key, KeyError> {
        if self.has_texts() {
            let read = match self.form {
                KeyForm::U64 => TextKey::unnamed(self.of_text(text, None)?),
                _ if self.key_type == KeyType::Integer && !text.is_empty() => {
                    return self.read_cell(&Cell::Text(Cow::Borrowed(text))).map_err(|it| KeyError(it.to_string()));
                }
                _ => self.of_declared_text(Cow::Borrowed(text))?,
            };
            return Ok(Key::new(self.key_type, read.key, Some(read.text.into_owned())));
        }
        Ok(Key::number(self.check(self.of_text(text, None)?, &Cell::Text(Cow::Borrowed(text)))?))
    }

    /// The key that a JSON string or whole number names. A number is the key itself, unless the form is `Text` or keys are texts.
    ///
    /// An array has the parts of a key, and so has an object with the set's columns.
    pub fn read_json(&self, value: &Value) -> Result<Key, KeyError> {
        match value {
            Value::String(text) => self.read(text),
            other => self.read_masked(other, other).map_err(|it| KeyError(it.to_string())),
        }
    }

    /// What handlers see of [`Keys::read`].
    pub fn parse(&self, text: &str) -> Result<u64, KeyError> {
        Ok(self.read(text)?.hash)
    }

    /// What handlers see of [`Keys::read_json`].
    pub fn from_json(&self, value: &Value) -> Result<u64, KeyError> {
        Ok(self.read_json(value)?.hash)
    }

    pub(crate) fn read_cell(&self, cell: &Cell<'_>) -> Result<Key, Error> {
        let (hash, text) = self.of_cell(cell, Punctuation::Plain)?;
        Ok(Key::new(self.key_type, hash, text.map(Cow::into_owned)))
    }

    /// The key of a row, and its spelling if keys are texts.
    #[inline]
    pub(crate) fn of_cell<'a>(
        &self,
        cell: &'a Cell<'_>,
        punctuation: Punctuation,
    ) -> Result<(u64, Option<Cow<'a, str>>), Error> {
        if !self.has_texts() {
            if let Cell::Text(text) = cell
                && self.form != KeyForm::Text
                && self.syntax == Syntax::Plain
                && let Some(key) = decimal(text)
            {
                return Ok((self.check(key, cell)?, None));
            }
            return Ok((self.of_number_cell(cell, punctuation)?, None));
        }
        let read = match self.form {
            KeyForm::U64 => TextKey::unnamed(self.of_number_cell(cell, punctuation)?),
            _ if self.key_type == KeyType::Integer && !matches!(cell, Cell::Text(text) if text.starts_with("0x")) => {
                self.of_declared_text(self.part(0, cell.borrowed(), Some(punctuation))?)?
            }
            _ => self.of_declared_text(self.text_of_cell(cell)?)?,
        };
        Ok((read.key, Some(read.text)))
    }

    /// One number has one text, however its format types it.
    fn text_of_cell<'a>(&self, cell: &'a Cell<'_>) -> Result<Cow<'a, str>, Error> {
        Ok(match cell {
            Cell::Text(text) if !text.is_empty() => Cow::Borrowed(text.as_ref()),
            Cell::Int(value) => value.to_string().into(),
            Cell::Float(value) => number::whole_float(*value).ok_or_else(|| not_a_key(cell))?.to_string().into(),
            Cell::Decimal(text) if !cell.is_missing() => match number::whole(text).filter(|_| !is_rounded(text)) {
                Some((is_negative, magnitude)) => digits(is_negative, magnitude).into(),
                None if self.form == KeyForm::Text => Cow::Borrowed(text.as_ref()),
                None => return Err(self.refuse(text, "is not an exact integer").into()),
            },
            _ => return Err(not_a_key(cell)),
        })
    }

    fn of_declared_text<'a>(&self, text: Cow<'a, str>) -> Result<TextKey<'a>, KeyError> {
        let is_marker = |text: &str| self.form == KeyForm::Auto && cell::is_marker(text) && !text.is_empty();
        let marker = match self.key_type {
            KeyType::Text => is_marker(&text).then(|| text.to_string()),
            KeyType::Columns(types) => {
                let mut parts = types.iter().zip(split_key(&text).unwrap_or_default());
                parts.find(|(part, text)| *part == KeyPart::Text && is_marker(text)).map(|(_, text)| text.into_owned())
            }
            _ => None,
        };
        if let Some(marker) = marker {
            return Err(self.missing(&marker));
        }
        let invalid = |cause| KeyError(format!("the key `{}` {cause}", excerpt(&text)));
        self.key_type.read(text.clone()).map_err(invalid)
    }

    fn of_number_cell(&self, cell: &Cell<'_>, punctuation: Punctuation) -> Result<u64, Error> {
        let key = match cell {
            Cell::Text(text) if !text.is_empty() => self.of_text(text, Some(punctuation))?,
            Cell::Int(value) => self.of_integer(*value < 0, value.unsigned_abs())?,
            Cell::Float(value) => {
                let value = number::whole_float(*value).ok_or_else(|| not_a_key(cell))?;
                self.of_integer(value < 0, value.unsigned_abs())?
            }
            Cell::Decimal(text) if !cell.is_missing() => match number::whole(text).filter(|_| !is_rounded(text)) {
                Some((is_negative, magnitude)) => self.of_integer(is_negative, magnitude)?,
                None if self.form == KeyForm::Text => hash(text),
                None => return Err(self.refuse(text, "is not an exact integer").into()),
            },
            _ => return Err(not_a_key(cell)),
        };
        Ok(self.check(key, cell)?)
    }

    /// A number that is no `u64` is read as its digits.
    fn of_integer(&self, is_negative: bool, magnitude: u128) -> Result<u64, KeyError> {
        match u64::try_from(magnitude) {
            Ok(key) if (!is_negative || key == 0) && self.form != KeyForm::Text => Ok(key),
            _ => self.of_text(&digits(is_negative, magnitude), None),
        }
    }

    /// `file` is the punctuation of the table that the text is from.
    fn of_text(&self, text: &str, file: Option<Punctuation>) -> Result<u64, KeyError> {
        let syntax = match self.form {
            KeyForm::Text => return Ok(hash(text)),
            KeyForm::U64 => Syntax::Plain,
            KeyForm::Auto => self.syntax,
        };
        let exact = match syntax {
            Syntax::Plain => decimal(text),
            Syntax::Code => key_syntax::code(text).or_else(|| decimal(text)),
            Syntax::Name => match decimal(text) {
                // Earlier releases exported the hashes of names as decimals.
                Some(key) if file.is_some() && key > u64::from(u32::MAX) => return Err(self.ambiguous(text, key)),
                _ => KeyType::Text.read(text).ok().filter(|read| read.is_hash).map(|read| read.key),
            },
        };
        match exact {
            Some(key) => Ok(key),
            None if cell::is_marker(text) => Err(self.missing(text)),
            None if syntax == Syntax::Name => Ok(hash(text)),
            None => self.of_other_text(text, file),
        }
    }

    /// Text that is not a `u64` in its one decimal spelling.
    fn of_other_text(&self, text: &str, file: Option<Punctuation>) -> Result<u64, KeyError> {
        let is_u64 = self.form == KeyForm::U64;
        if let Some(hex) = text.strip_prefix("0x").map(|hex| hex.replace('_', ""))
            && let Ok(key) = u64::from_str_radix(&hex, 16)
        {
            // More digits are those of an address or a digest that happens to start with zeros.
            let is_plain = hex.len() <= 16 && !hex.starts_with('+');
            return if is_plain || is_u64 { Ok(key) } else { Err(self.ambiguous(text, key)) };
        }
        let plain = match file {
            Some(punctuation) => self.unformatted(text, punctuation)?,
            None => Cow::Borrowed(text.trim()),
        };
        // `12E3` may be a part number.
        if let Some((is_negative, magnitude)) = number::whole(&plain).filter(|_| !plain.contains(['e', 'E'])) {
            // Only thousands separators that the user has announced may have been removed.
            let is_plain = text.trim() == text && plain == magnitude.to_string();
            match u64::try_from(magnitude) {
                Ok(key) if !is_negative && (is_u64 || is_plain) => return Ok(key),
                _ if is_u64 || is_negative && !plain.contains('.') => {}
                Ok(key) if !is_negative => return Err(self.ambiguous(text, key)),
                _ if is_plain => return Ok(hash(&plain)),
                _ => return Err(self.refuse(text, "is another spelling of an integer")),
            }
        }
        if is_u64 { Err(self.refuse(text, "is not a u64")) } else { Ok(hash(text)) }
    }

    /// What a spreadsheet has added or formatted must not be hashed into the key of another actor.
    fn unformatted<'a>(&self, text: &'a str, punctuation: Punctuation) -> Result<Cow<'a, str>, KeyError> {
        // An address such as 192.168.100.200 only looks like a number with separators.
        if text.parse::<std::net::Ipv4Addr>().is_ok() {
            return Ok(Cow::Borrowed(text));
        }
        if ["total", "totals", "subtotal", "grand total"].iter().any(|word| word.eq_ignore_ascii_case(text)) {
            return Err(self.refuse(text, "looks like the label of a totals row"));
        }
        match number::plain(text, punctuation.for_integers()) {
            Ok(plain) if is_rounded(&plain) => Err(self.refuse(text, "looks like a rounded number")),
            Ok(plain) => Ok(plain),
            Err(_) => Err(self.refuse(text, "looks like a number with separators")),
        }
    }

    #[inline]
    fn check(&self, key: u64, typed: &Cell<'_>) -> Result<u64, KeyError> {
        match &self.dense {
            Some((set, count)) if key >= *count => {
                let typed = match typed {
                    Cell::Text(text) if decimal(text) == Some(key) => key.to_string(),
                    other => other.shown(),
                };
                Err(KeyError(format!("set `{set}` has keys 0 to {}, not {typed}", count.saturating_sub(1))))
            }
            _ => Ok(key),
        }
    }

    #[cold]
    fn refuse(&self, text: &str, cause: impl Display) -> KeyError {
        KeyError(format!("the key `{}` {cause} (if keys are text, pass {}text)", excerpt(text), self.option))
    }

    #[cold]
    fn missing(&self, marker: &str) -> KeyError {
        let (text, option) = (excerpt(marker), self.option);
        let case = if self.has_texts() { "it is a real key" } else { "keys are text" };
        KeyError(format!("the key `{text}` looks like a missing value (if {case}, pass {option}text)"))
    }

    #[cold]
    fn ambiguous(&self, text: &str, number: u64) -> KeyError {
        let (text, option) = (excerpt(text), self.option);
        KeyError(format!("the key `{text}` may be the number {number} or text (pass {option}u64 or {option}text)"))
    }
}

#[cold]
fn not_a_key(cell: &Cell<'_>) -> Error {
    Error::new(ErrorKind::Value, format_args!("{} is not a key{}", cell.shown(), cell.lost_digits()))
}

fn digits(is_negative: bool, magnitude: u128) -> String {
    format!("{}{magnitude}", if is_negative && magnitude != 0 { "-" } else { "" })
}

fn hash(text: &str) -> u64 {
    fnv1a64(text.as_bytes())
}

/// Digits without a sign or leading zeros.
#[inline]
fn decimal(text: &str) -> Option<u64> {
    if matches!(text.as_bytes(), [b'1'..=b'9', ..] | [b'0']) { text.parse().ok() } else { None }
}

/// Such as `1.23457E+11`, which has lost digits.
fn is_rounded(plain: &str) -> bool {
    number::whole(plain).is_some() && plain.contains(['e', 'E']) && plain.contains(['.', '+'])
}
