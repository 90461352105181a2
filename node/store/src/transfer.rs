//! Copies tables and provenance into the store that a cluster moves to. Each copy skips what is there, so it may be repeated.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::iter;
use futures_util::{Stream, StreamExt};
use ringfleet_proto::control::identity::Lineage;
use ringfleet_proto::control::tables::TableVersion;

use crate::tables::TABLES;
use crate::{ProvenanceHome, Store, StoreError, TableDigest, keys};

/// Objects of provenance that are copied at once.
const COPIES_MAX: usize = 16;
/// How long a store that is being left may fail before it counts as lost. Its outage may be the reason for the move.
const LOST_AFTER: Duration = Duration::from_secs(5);

impl Store {
    /// A clone for reading a store that the cluster leaves. It outlasts a few failed requests, but no outage.
    #[must_use]
    pub fn as_source(&self) -> Self {
        self.with_retries(LOST_AFTER, |_, _| ())
    }

    /// Whether the store answers, and is still there.
    pub async fn is_present(&self) -> bool {
        self.as_source().get(keys::IDENTITY, None).await.is_ok()
    }

    /// Whether every object of a version is here.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`].
    pub async fn has_table(&self, version: &TableVersion) -> Result<bool, StoreError> {
        Ok(self.keys_below(&format!("{TABLES}/{}", version.folder)).await?.len() as u64 >= version.chunks())
    }

    /// Writes a version from its objects. The last one is written only if the digest is right, so [`Store::has_table`] proves a copy.
    ///
    /// # Errors
    /// [`StoreError`], also one of `chunks`.
    pub async fn write_table(
        &self,
        version: &TableVersion,
        chunks: impl Stream<Item = Result<Bytes, StoreError>>,
    ) -> Result<(), StoreError> {
        let (mut chunks, mut digest) = (std::pin::pin!(chunks), TableDigest::default());
        let mut last: Option<(u64, Bytes)> = None;
        while let Some(bytes) = chunks.next().await.transpose()? {
            let hashed = bytes.clone();
            let hash = move || {
                digest.update(&hashed);
                digest
            };
            digest = self.env.run_blocking(hash).await;
            let number = last.as_ref().map_or(0, |(number, _)| number + 1);
            if let Some((number, bytes)) = last.replace((number, bytes)) {
                self.write_table_chunk(version, number, bytes).await?;
            }
        }
        digest.check(version)?;
        match last {
            Some((number, bytes)) => self.write_table_chunk(version, number, bytes).await,
            None => Ok(()),
        }
    }

    /// Copies a cluster's provenance from the hour of `since_ms` on: that of `sets` and their predecessors, or all.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] at once. For an object that is corrupt, after all others are copied.
    pub async fn copy_provenance(
        &self,
        from: &Store,
        cluster: &str,
        sets: Option<&[String]>,
        since_ms: u64,
    ) -> Result<(), StoreError> {
        let mut outcome = Ok(());
        for ((set, hour), entries) in from.hours(cluster).await? {
            let name = Lineage::split(&set).map_or(set.as_str(), |(name, _)| name);
            if hour < since_ms / crate::provenance::HOUR_MS || sets.is_some_and(|it| it.iter().all(|it| it != name)) {
                continue;
            }
            // The entries go first, or a copy that is cut short would never expire.
            let folder = ProvenanceHome { cluster, set: &set }.hour(hour);
            let (present, mut segments) = (self.keys_below(&folder).await?, from.keys_below(&folder).await?);
            segments.retain(|key| present.binary_search(key).is_err());
            let entries = Vec::from_iter(entries.into_iter().map(|(_, key)| key));
            for keys in [entries, segments] {
                let mut copies = iter(keys).map(|key| self.copy_object(from, key)).buffer_unordered(COPIES_MAX);
                while let Some(copied) = copies.next().await {
                    match copied {
                        // It has just expired.
                        Err(StoreError::Missing { .. }) => {}
                        Err(error @ StoreError::Unavailable { .. }) => return Err(error),
                        copied => outcome = outcome.and(copied),
                    }
                }
            }
        }
        outcome
    }

    async fn copy_object(&self, from: &Store, key: String) -> Result<(), StoreError> {
        self.put(&key, from.get(&key, None).await?).await
    }
}
