//! Brings a store under a new key while it is in use.
//!
//! An object's name never gets other plaintext, so a rewrite cannot undo a write. It may bring back an object that has just expired,
//! which the next collection deletes again.

use std::collections::BTreeMap;

use futures_util::StreamExt;
use futures_util::stream::iter;
use serde::{Deserialize, Serialize};

use super::{KeyId, blocks};
use crate::backend::PutMode;
use crate::identity::Identity;
use crate::{Store, StoreError, backup, keys, provenance, tables, topics};

/// Every folder with encrypted objects. The store's location may also hold files that are not ours.
const FOLDERS: [&str; 7] = [
    keys::MANIFESTS,
    keys::DATA,
    keys::JOURNAL,
    tables::TABLES,
    topics::TOPICS,
    provenance::PROVENANCE,
    backup::SECURITY,
];
/// Objects that are looked at or rewritten at once. With the size of a pack, this bounds the memory.
const REQUESTS_MAX: usize = 8;
/// A census counts further failures, but keeps no more.
const ERRORS_MAX: usize = 10;

/// What a node with a key file says of itself. It is stored as plain JSON, so that a node with the wrong keys can say so too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyReport {
    /// The keys that it has.
    pub keys: Vec<KeyId>,
    /// Whether it accepts objects that are not encrypted.
    pub plaintext: bool,
    /// The key of all its writes. `None` while they are plaintext, or one with earlier keys is under way.
    pub writing: Option<KeyId>,
}

/// What a pass over the store has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// The number of objects by their key after the pass; `None` for plaintext.
    pub objects: BTreeMap<Option<KeyId>, u64>,
    /// Objects that it has rewritten.
    pub rewritten: u64,
    /// Objects that it could not rewrite. They are as they were.
    pub failed: u64,
    /// The first reasons for that.
    pub errors: Vec<StoreError>,
}

fn report_key(node: &str, incarnation: u64) -> String {
    format!("nodes/{node}-{incarnation}.json")
}

impl Store {
    /// The state of this process's keys.
    #[must_use]
    pub fn key_report(&self) -> KeyReport {
        let versions = self.encryption.versions();
        let (keyring, is_settled) =
            (&versions.current.keyring, versions.former.iter().all(|keys| keys.strong_count() == 0));
        let writing = versions.current.writing.filter(|&id| is_settled && keyring.key(id).is_some());
        KeyReport { keys: keyring.ids(), plaintext: keyring.allows_plaintext(), writing }
    }

    /// Stores a node's report.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`].
    pub async fn write_key_report(&self, node: &str, incarnation: u64, report: &KeyReport) -> Result<(), StoreError> {
        let json = serde_json::to_vec(report).expect("plain data encodes into memory");
        self.put_stored(&report_key(node, incarnation), json.into(), PutMode::Overwrite).await.map(drop)
    }

    /// A node's report. A node of an older release, or without a key file, has none.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`].
    pub async fn read_key_report(&self, node: &str, incarnation: u64) -> Result<Option<KeyReport>, StoreError> {
        match self.get_stored(&report_key(node, incarnation), None).await {
            Ok(json) => Ok(serde_json::from_slice(&json).ok()),
            Err(StoreError::Missing { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Makes `key` the one that writes. From then on, earlier releases refuse the store.
    ///
    /// # Errors
    /// [`StoreError::Unusable`] if this process lacks the key.
    pub async fn switch_key(&self, key: KeyId) -> Result<(), StoreError> {
        self.encryption.key(&self.encryption.current(), key).map_err(StoreError::Unusable)?;
        let identity = Identity::new(self.id(), Some(key));
        self.put_stored(keys::IDENTITY, identity.encode(), PutMode::Overwrite).await?;
        self.encryption.follow(&identity);
        Ok(())
    }

    /// Counts the objects by key, with a request for each. With `rewrite`, brings them under the key that writes.
    /// `progress` is called after each object.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] if the store fails. An object that cannot be decrypted is only counted.
    pub async fn census(&self, rewrite: bool, mut progress: impl FnMut(&Census)) -> Result<Census, StoreError> {
        let (wanted, mut census) = (self.writing_key().filter(|_| rewrite), Census::default());
        for folder in FOLDERS {
            let mut listing = self.listing(folder, "");
            while let Some(page) = listing.next().await? {
                let mut visits = iter(page).map(|key| self.visit(key, wanted)).buffer_unordered(REQUESTS_MAX);
                while let Some(visit) = visits.next().await {
                    let (found, rewritten) = match visit {
                        Err(StoreError::Missing { .. }) => continue,
                        other => other?,
                    };
                    *census.objects.entry(if rewritten == Ok(true) { wanted } else { found }).or_default() += 1;
                    census.rewritten += u64::from(rewritten == Ok(true));
                    census.failed += u64::from(rewritten.is_err());
                    census.errors.extend(rewritten.err().filter(|_| census.errors.len() < ERRORS_MAX));
                    progress(&census);
                }
            }
        }
        Ok(census)
    }

    /// The key that an object had, and whether it was rewritten.
    async fn visit(
        &self,
        key: String,
        wanted: Option<KeyId>,
    ) -> Result<(Option<KeyId>, Result<bool, StoreError>), StoreError> {
        let head = self.get_stored(&key, Some(0..blocks::HEAD_BYTES as u64)).await?;
        let found = blocks::head(&head).map(|(_, id)| id);
        if wanted.is_none() || wanted == found {
            return Ok((found, Ok(false)));
        }
        match self.get_expecting(&key, &|bytes| blocks::head(bytes).is_none()).await {
            Ok(plain) => self.put_joined(&key, &[plain]).await.map(|()| (found, Ok(true))),
            Err(error @ (StoreError::Missing { .. } | StoreError::Unavailable { action: "read", .. })) => Err(error),
            Err(error) => Ok((found, Err(error))),
        }
    }
}
