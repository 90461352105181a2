//! A key as users write and see it.

use std::fmt;

use ringfleet_control::{KeyType, TextKey};
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::Value;

use crate::error::escape_controls;

/// An actor's key. Keys of one set sort as they are shown.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// Its spelling in a set with text keys, where a key that no client has named spells its hash.
    pub text: Option<String>,
    /// What handlers see.
    pub hash: u64,
}

impl Key {
    /// A key of a set of this key type, with the text that the cluster has for it.
    #[must_use]
    pub fn new(key_type: KeyType, hash: u64, text: Option<String>) -> Self {
        Self { text: key_type.has_texts().then(|| text.unwrap_or_else(|| TextKey::unnamed(hash).text.into())), hash }
    }

    /// The `key` of a JSON output: what reaches this actor when it is sent back.
    #[must_use]
    pub fn to_json(&self) -> Value {
        self.text.as_deref().map_or(self.hash.into(), Value::from)
    }

    /// The `key_hex` of a JSON output, because many readers round numbers above 2^53.
    #[must_use]
    pub fn hex(&self) -> String {
        format!("{:#018x}", self.hash)
    }
}

/// For a terminal: control characters are escaped.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.text {
            Some(text) => f.write_str(&escape_controls(text)),
            None => write!(f, "{}", self.hash),
        }
    }
}

/// The members `key` and `key_hex`, to flatten into a row.
impl Serialize for Key {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(2))?;
        map.serialize_entry("key", &self.to_json())?;
        map.serialize_entry("key_hex", &self.hex())?;
        map.end()
    }
}
