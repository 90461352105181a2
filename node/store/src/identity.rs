//! `store.json`. It is never encrypted.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::frame::VERSION;
use crate::{KeyId, StoreError, keys};

/// The format of an encrypted store. Release 2b89472 refuses it, and so cannot take its objects for damaged ones.
const ENCRYPTED: u32 = 2;

#[derive(Serialize, Deserialize)]
pub(crate) struct Identity {
    format: u32,
    pub id: String,
    /// The key of new objects. Since format 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyId>,
}

impl Identity {
    pub(crate) fn new(id: &str, key: Option<KeyId>) -> Self {
        Self { format: if key.is_some() { ENCRYPTED } else { VERSION }, id: id.to_owned(), key }
    }

    pub(crate) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("plain data encodes into memory").into()
    }

    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, StoreError> {
        match serde_json::from_slice(bytes) {
            Ok(it @ (Self { format: VERSION, key: None, .. } | Self { format: ENCRYPTED, key: Some(_), .. })) => Ok(it),
            Ok(Self { format, .. }) if !(VERSION..=ENCRYPTED).contains(&format) => {
                Err(StoreError::TooNew { key: keys::IDENTITY.to_owned(), version: format })
            }
            _ => Err(StoreError::corrupt(keys::IDENTITY, "it does not hold a store's identity")),
        }
    }

    /// Whether two versions of the file are of one store. Its key may change.
    pub(crate) fn is_same_store(before: &[u8], now: &[u8]) -> bool {
        before == now || matches!((Self::parse(before), Self::parse(now)), (Ok(before), Ok(now)) if before.id == now.id)
    }
}
