//! Looks for objects that something else has deleted. Packs and segments are found in listings, and not read.

use std::collections::BTreeSet;

use ringfleet_proto::control::durability::StreamRef;

use crate::identity::Identity;
use crate::{PutMode, Store, StoreError, keys};

/// The key of the object that an error is about, unless the store itself has failed.
fn lost(checked: Result<Option<String>, StoreError>) -> Result<Option<String>, StoreError> {
    match checked {
        Err(StoreError::Missing { key } | StoreError::Corrupt { key, .. }) => Ok(Some(key)),
        other => other,
    }
}

impl Store {
    /// The key of an object that a recovery from this checkpoint would need and not find. Sends one request at a time.
    ///
    /// Only its writer knows where an open stream ends; see [`Store::vanished_tail`].
    ///
    /// # Errors
    /// [`StoreError::Unavailable`], or [`StoreError::TooNew`].
    pub async fn vanished(&self, prefix: &str, checkpoint: u64) -> Result<Option<String>, StoreError> {
        let check = async {
            let (_, manifest) = self.find(prefix, checkpoint).await?;
            for stream in self.streams_after(&manifest).await? {
                self.journal_end(&stream).await?;
            }
            self.first_missing(&format!("{}/{prefix}", keys::DATA), self.packs_of(&manifest).await?).await
        };
        lost(check.await)
    }

    /// The key of the last of the segments that were `written` to a stream, if it is missing and a recovery would need it.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`].
    pub async fn vanished_tail(&self, stream: &StreamRef, written: u64) -> Result<Option<String>, StoreError> {
        let last = (stream.from..written).next_back().map(|number| keys::segment(stream, number));
        self.first_missing(&keys::stream(stream), BTreeSet::from_iter(last)).await
    }

    /// Writes the store's identity again if it is gone, and returns its key then. The next node to start would make up a new one.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`]. So for a folder without its identity, which may be a mount point without its volume.
    pub async fn restore_identity(&self) -> Result<Option<String>, StoreError> {
        let Some(key) = lost(self.get(keys::IDENTITY, None).await.map(|_| None))? else { return Ok(None) };
        self.page(keys::MANIFESTS, "").await?;
        let identity = Identity::new(self.id(), self.writing_key());
        self.put_stored(keys::IDENTITY, identity.encode(), PutMode::Create).await?;
        Ok(Some(key))
    }
}
