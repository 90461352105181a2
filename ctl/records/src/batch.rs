//! Many messages as one JSON array.

use std::borrow::Cow;

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::cell::Cell;
use crate::{Error, Key, Keys, Layout, json};

/// One `{"key": ..., "fields": {...}}` of a batch. Its fields are read exactly as [`Layout::encode_text`] reads them.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Item {
    key: Value,
    #[serde(default)]
    fields: Map<String, Value>,
    /// Whether `key` is a string only to keep the digits of a number.
    #[serde(skip)]
    is_key_number: bool,
}

impl Item {
    /// The items of a JSON array.
    pub fn parse_all(text: &str) -> serde_json::Result<Vec<Self>> {
        let mut items: Vec<Self> = json::parse_exact(text)?;
        if items.iter().any(|item| item.key.as_str().is_some_and(json::is_inexact)) {
            for (item, masked) in items.iter_mut().zip(json::parse_masked::<Vec<Self>>(text)?) {
                item.is_key_number = masked.key.is_null();
            }
        }
        Ok(items)
    }

    /// Its key and payload.
    pub fn encode(self, keys: &Keys, layout: &Layout) -> Result<(Key, Vec<u8>), Error> {
        let key = match &self.key {
            Value::String(text) if self.is_key_number => keys.read_cell(&Cell::Decimal(Cow::Borrowed(text)))?,
            other => keys.read_json(other)?,
        };
        Ok((key, layout.encode(&Value::Object(self.fields))?))
    }
}
